//! Parses the reply of `INFO`.

use mainstay_model::node::{NodeRole, WalPosition};
use std::collections::{BTreeMap, HashMap};

pub(super) struct Info {
    fields: HashMap<String, String>,
    modules: Vec<String>,
}

/// The key counts of one logical database.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct KeyCounts {
    pub keys: u64,
    /// The number of keys with an expiry time.
    pub expires: u64,
    /// The number of hashes with fields that expire. A hash is deleted with its last field.
    pub expiring_hashes: u64,
}

impl Info {
    pub fn parse(text: &str) -> Info {
        let pairs = text
            .lines()
            .filter(|line| !line.starts_with('#'))
            .filter_map(|line| line.trim_end().split_once(':'));
        let modules = pairs
            .clone()
            .filter(|(key, _)| *key == "module")
            .filter_map(|(_, value)| field(value, "name"))
            .map(String::from)
            .collect();
        Info {
            fields: pairs.map(|(key, value)| (key.to_string(), value.to_string())).collect(),
            modules,
        }
    }

    pub fn modules(&self) -> impl Iterator<Item = &str> {
        self.modules.iter().map(String::as_str)
    }

    /// Returns how often a command was called, from the section `commandstats`.
    pub fn calls(&self, command: &str) -> u64 {
        self.text(&format!("cmdstat_{command}"))
            .and_then(|stats| field(stats, "calls")?.parse().ok())
            .unwrap_or(0)
    }

    /// Returns each command of the section `commandstats`, with its calls and total microseconds.
    pub fn commands(&self) -> impl Iterator<Item = (&str, u64, u64)> {
        self.fields.iter().filter_map(|(key, stats)| {
            Some((
                key.strip_prefix("cmdstat_")?,
                field(stats, "calls")?.parse().ok()?,
                field(stats, "usec")?.parse().ok()?,
            ))
        })
    }

    /// Returns the number of keys in all databases.
    pub fn keys(&self) -> u64 {
        self.keyspace().values().map(|database| database.keys).sum()
    }

    pub fn text(&self, key: &str) -> Option<&str> {
        self.fields.get(key).map(String::as_str)
    }

    pub fn number<T: std::str::FromStr>(&self, key: &str) -> Option<T> {
        self.text(key)?.parse().ok()
    }

    pub fn is(&self, key: &str, value: &str) -> bool {
        self.text(key) == Some(value)
    }

    pub fn is_dragonfly(&self) -> bool {
        self.text("dragonfly_version").is_some()
    }

    pub fn role(&self) -> Option<NodeRole> {
        match self.text("role")? {
            "master" | "active-replica" => Some(NodeRole::Primary),
            "slave" => Some(NodeRole::Replica),
            _ => None,
        }
    }

    /// Returns the replication offset: written on a primary, applied on a replica.
    pub fn position(&self) -> Option<WalPosition> {
        let offset = match self.role()? {
            NodeRole::Primary => "master_repl_offset",
            NodeRole::Replica => "slave_repl_offset",
        };
        self.position_of("master_replid", self.number(offset)?)
    }

    /// Returns the offset that a promoted node had reached under its former replication ID.
    /// `second_repl_offset` is the first byte after that.
    pub fn position_before_promotion(&self) -> Option<WalPosition> {
        self.position_of(
            "master_replid2",
            self.number::<u64>("second_repl_offset")?.checked_sub(1)?,
        )
    }

    fn position_of(&self, id_field: &str, bytes: u64) -> Option<WalPosition> {
        Some(WalPosition::from_bytes(self.text(id_field)?, bytes.to_string(), bytes))
    }

    /// Returns the key counts by database, from lines like `db0:keys=2,expires=1,avg_ttl=0`.
    pub fn keyspace(&self) -> BTreeMap<u32, KeyCounts> {
        let row = |(key, value): (&String, &String)| {
            let db = key.strip_prefix("db")?.parse().ok()?;
            let number = |name| field(value, name)?.parse::<u64>().ok();
            let expiring_hashes =
                number("subexpiry").or(number("keys_with_volatile_items")).unwrap_or(0);
            Some((
                db,
                KeyCounts { keys: number("keys")?, expires: number("expires")?, expiring_hashes },
            ))
        };
        self.fields.iter().filter_map(row).collect()
    }

    /// Returns `ip:port` of each online replica, from lines like
    /// `slave0:ip=10.0.0.2,port=6379,state=online,…`. A backup connects like a replica, but has
    /// no port.
    pub fn replicas(&self) -> Vec<String> {
        let online = |(key, value): (&String, &String)| {
            key.strip_prefix("slave")?.parse::<u32>().ok()?;
            let is_online = ["online", "stable_sync"].contains(&field(value, "state")?)
                && field(value, "port") != Some("0");
            is_online
                .then(|| Some(format!("{}:{}", field(value, "ip")?, field(value, "port")?)))
                .flatten()
        };
        let mut addresses: Vec<_> = self.fields.iter().filter_map(online).collect();
        addresses.sort();
        addresses
    }
}

/// Returns one value of a list like `keys=2,expires=1`.
fn field<'a>(list: &'a str, name: &str) -> Option<&'a str> {
    list.split(',').find_map(|pair| pair.strip_prefix(name)?.strip_prefix('='))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_primary_is_read() {
        let info = Info::parse(
            "# Replication\r\nrole:master\r\nconnected_slaves:2\r\n\
             slave0:ip=10.0.0.2,port=6379,state=online,offset=9,lag=0\r\nslave1:ip=,port=0,state=send_bulk,offset=0,lag=0\r\n\
             master_replid:abc\r\nmaster_replid2:old\r\nmaster_repl_offset:42\r\nsecond_repl_offset:8\r\n\
             slave_read_only:1\r\ndb0:keys=3,expires=1,avg_ttl=7,subexpiry=2\r\ndb11:keys=1,expires=0,avg_ttl=0\r\n",
        );
        assert_eq!(info.role(), Some(NodeRole::Primary));
        assert_eq!(info.position(), Some(WalPosition::from_bytes("abc", "42", 42)));
        assert_eq!(
            info.position_before_promotion().map(|p| (p.history, p.bytes)),
            Some(("old".into(), 7))
        );
        assert_eq!(info.replicas(), ["10.0.0.2:6379"]);
        let keys = |keys, expires, expiring_hashes| KeyCounts { keys, expires, expiring_hashes };
        assert_eq!(info.keyspace(), BTreeMap::from([(0, keys(3, 1, 2)), (11, keys(1, 0, 0))]));
    }

    #[test]
    fn what_is_not_there_is_not_known() {
        let info = Info::parse("role:sentinel\r\nsecond_repl_offset:-1\r\nmaster_replid2:0\r\n");
        assert_eq!(
            (info.role(), info.position(), info.position_before_promotion()),
            (None, None, None)
        );
        assert!(info.keyspace().is_empty());
        assert!(info.replicas().is_empty());
    }
}
