//! Parses `CLUSTER NODES`: one node's view of all nodes.

use crate::connect::Session;
use mainstay_drivers::Result;
use mainstay_model::{Error, ErrorCode, error::sanitize, shard::HashSlots};
use sha2::{Digest, Sha256};

/// One node, as a line of `CLUSTER NODES` describes it.
pub(crate) struct Entry {
    pub id: String,
    /// The port is 0 if another node has taken over this node's address.
    pub port: u16,
    flags: Vec<String>,
    /// The ID of the node's primary, or `-` if it is a primary itself.
    primary: String,
    pub epoch: u64,
    pub slots: HashSlots,
    pub importing: HashSlots,
    migrating: HashSlots,
}

impl Entry {
    /// Parses `id address:port@bus,hostname flags primary ping pong epoch link slots…`.
    fn parse(line: &str) -> Option<Entry> {
        let words: Vec<&str> = line.split_whitespace().collect();
        let [id, address, flags, primary, _, _, epoch, _, slots @ ..] = &words[..] else {
            return None;
        };
        let open = |arrow: &str| {
            slots
                .iter()
                .filter_map(|word| word.strip_prefix('[')?.split_once(arrow)?.0.parse().ok())
                .collect()
        };
        Some(Entry {
            id: id.to_string(),
            port: address.split('@').next()?.rsplit(':').next()?.parse().ok()?,
            flags: flags.split(',').map(String::from).collect(),
            primary: primary.to_string(),
            epoch: epoch.parse().ok()?,
            slots: slots
                .iter()
                .copied()
                .filter(|word| !word.starts_with('['))
                .collect::<Vec<_>>()
                .join(",")
                .parse()
                .ok()?,
            importing: open("-<-"),
            migrating: open("->-"),
        })
    }

    fn has_flag(&self, flag: &str) -> bool {
        self.flags.iter().any(|present| present == flag)
    }

    pub fn is_myself(&self) -> bool {
        self.has_flag("myself")
    }

    pub fn is_primary(&self) -> bool {
        self.has_flag("master")
    }

    /// Whether the node has an address and is not suspected to have failed.
    pub fn is_reachable(&self) -> bool {
        !["fail", "fail?", "noaddr"].iter().any(|flag| self.has_flag(flag))
    }

    /// Returns the slots that are in the importing or migrating state.
    pub fn open_slots(&self) -> HashSlots {
        self.importing.iter().chain(self.migrating.iter()).collect()
    }
}

/// The entries of all nodes, starting with the node's own. Nodes that are still in their handshake
/// are left out.
pub(crate) struct Table(Vec<Entry>);

impl Table {
    pub async fn read(session: &mut Session) -> Result<Table> {
        Table::parse(
            &session
                .query::<String>("listing the nodes", redis::cmd("CLUSTER").arg("NODES"))
                .await?,
        )
    }

    pub fn parse(text: &str) -> Result<Table> {
        let unreadable = |text: &str| {
            Error::failed(
                ErrorCode::UnexpectedAnswer,
                format!("CLUSTER NODES answered \"{}\"", sanitize(text)),
            )
        };
        let lines =
            text.lines().filter(|line| !line.trim().is_empty() && !line.starts_with("vars "));
        let mut entries = lines
            .map(|line| Entry::parse(line).ok_or_else(|| unreadable(line)))
            .collect::<Result<Vec<_>>>()?;
        entries.retain(|entry| !entry.has_flag("handshake"));
        entries.sort_by_key(|entry| !entry.is_myself());
        if entries.first().is_some_and(Entry::is_myself) {
            Ok(Table(entries))
        } else {
            Err(unreadable(text))
        }
    }

    pub fn myself(&self) -> &Entry {
        &self.0[0]
    }

    pub fn others(&self) -> &[Entry] {
        &self.0[1..]
    }

    /// Returns the nodes that own slots.
    pub fn owners(&self) -> impl Iterator<Item = &Entry> {
        self.0.iter().filter(|entry| !entry.slots.is_empty())
    }

    pub fn slots_of_own_shard(&self) -> HashSlots {
        self.0
            .iter()
            .find(|entry| entry.id == self.myself().primary)
            .unwrap_or(self.myself())
            .slots
            .clone()
    }

    /// Returns the nodes that were removed or rebuilt. `is_planned` says whether the cluster has a
    /// node with that port.
    pub fn former_nodes(&self, is_planned: impl Fn(u16) -> bool) -> impl Iterator<Item = &Entry> {
        let is_replaced = |entry: &Entry| {
            self.0.iter().any(|other| other.port == entry.port && other.is_reachable())
        };
        let is_gone = move |entry: &Entry| {
            entry.has_flag("noaddr")
                || !entry.is_reachable() && (!is_planned(entry.port) || is_replaced(entry))
        };
        self.others().iter().filter(move |entry| {
            is_gone(entry) && entry.slots.is_empty() && entry.id != self.myself().primary
        })
    }

    /// Returns a digest of the owners of all slots and the roles of the reachable nodes. Nodes that
    /// agree have the same digest.
    pub fn topology_digest(&self) -> String {
        let relevant =
            self.0.iter().filter(|entry| entry.is_reachable() || !entry.slots.is_empty());
        let mut lines: Vec<_> = relevant
            .map(|entry| format!("{} {} {}\n", entry.id, entry.primary, entry.slots))
            .collect();
        lines.sort();
        hex::encode(&Sha256::digest(lines.concat())[..8])
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rand::{RngExt, SeedableRng, rngs::StdRng};

    const NODES: &str = "\
b 10.0.0.1:19102@29102,10.0.0.1 master - 0 1 2 connected 8192-16383
a 10.0.0.1:19101@29101,10.0.0.1 myself,master - 0 0 7 connected 0-8190 8191 [5->-b] [9000-<-b]
c 10.0.0.1:19103@29103 slave a 0 1 7 connected
d :0@0 slave,noaddr b 0 1 2 disconnected
e 127.0.0.5:19105@29105 master,fail - 0 1 0 disconnected
f 127.0.0.6:19106@29106 slave,fail b 0 1 2 disconnected
g 127.0.0.7:19107@29107 handshake - 0 0 0 disconnected
";

    #[test]
    fn slots_and_open_moves_are_read() {
        let table = Table::parse(NODES).unwrap();
        let own = table.myself();
        assert_eq!(
            (own.id.as_str(), own.port, own.epoch, own.slots.to_string()),
            ("a", 19101, 7, "0-8191".into())
        );
        assert_eq!(
            (own.importing.to_string(), own.open_slots().to_string()),
            ("9000".into(), "5,9000".into())
        );
    }

    #[test]
    fn a_node_that_is_only_down_is_not_forgotten() {
        let table = Table::parse(NODES).unwrap();
        assert_eq!(
            table.former_nodes(|port| port != 19105).map(|entry| &*entry.id).collect::<Vec<_>>(),
            ["d", "e"]
        );
    }

    #[test]
    fn nodes_that_agree_have_the_same_view() {
        let view = |text: &str| Table::parse(text).unwrap().topology_digest();
        let of_replica = NODES.replace("myself,", "").replace("slave a", "myself,slave a");
        assert_eq!(view(NODES), view(&of_replica));
        assert_eq!(Table::parse(&of_replica).unwrap().slots_of_own_shard().len(), 8192);
        assert_ne!(view(NODES), view(&NODES.replace(" 8191 ", " ")));
    }

    #[test]
    fn any_text_is_a_table_or_an_error() {
        let mut rng = StdRng::seed_from_u64(31);
        let mut read = 0;
        for _ in 0..2000 {
            let mut text = NODES.as_bytes().to_vec();
            (0..3).for_each(|_| {
                text[rng.random_range(0..NODES.len())] = b" \n-[]9:@,x"[rng.random_range(0..10)]
            });
            read += Table::parse(&String::from_utf8_lossy(&text))
                .map_or(0, |table| usize::from(!table.topology_digest().is_empty()));
        }
        assert!((1..2000).contains(&read), "{read}");
    }
}
