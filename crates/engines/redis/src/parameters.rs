//! The parameters that users can set, with types and limits. None of them names files, loads code,
//! opens the network or disables the append-only file that restarts, replicas and restores need.

use mainstay_drivers::Result;
use mainstay_engine_support::Row;
use mainstay_model::{
    Error,
    amount::{format_size, parse_bool, parse_size},
    engine::{Parameter, ParameterKind, ParameterUnit, PendingSetting},
    error::sanitize,
};
use std::collections::BTreeMap;

const MB: u64 = 1 << 20;
const TB: u64 = 1 << 40;

fn integer(min: i64, max: i64) -> ParameterKind {
    ParameterKind::Integer { min, max, unit: None }
}
fn count(min: i64, max: i64, unit: ParameterUnit) -> ParameterKind {
    ParameterKind::Integer { min, max, unit: Some(unit) }
}
fn one_of(values: &[&str]) -> ParameterKind {
    ParameterKind::OneOf { values: values.iter().map(|v| v.to_string()).collect() }
}

const POLICIES: [&str; 8] = [
    "noeviction",
    "allkeys-lru",
    "allkeys-lfu",
    "allkeys-random",
    "volatile-lru",
    "volatile-lfu",
    "volatile-random",
    "volatile-ttl",
];
/// Any subset of eleven letters would do; these are the ones documentation of clients asks for.
const EVENTS: [&str; 7] = ["none", "KEA", "Ex", "Kx", "KEx", "Egx", "Kgx"];

/// `lazy` is what values that are freed in the background are by default: the one default that
/// differs within the family.
fn rows(lazy: &'static str) -> Vec<Row> {
    [memory(lazy), connections(), watching(), encodings()].into_iter().flatten().collect()
}

fn memory(lazy: &'static str) -> Vec<Row> {
    vec![
        Row(
            "maxmemory",
            ParameterKind::Size { min: 0, max: 64 * TB },
            "0MB",
            false,
            "Memory limit for data; 0 means no limit",
        ),
        Row(
            "maxmemory-policy",
            one_of(&POLICIES),
            "noeviction",
            false,
            "Which keys to delete when the memory limit is reached",
        ),
        Row(
            "maxmemory-samples",
            integer(1, 64),
            "5",
            false,
            "Number of keys compared to find one to evict",
        ),
        Row(
            "lazyfree-lazy-eviction",
            ParameterKind::Boolean,
            lazy,
            false,
            "Free evicted values in the background",
        ),
        Row(
            "lazyfree-lazy-expire",
            ParameterKind::Boolean,
            lazy,
            false,
            "Free expired values in the background",
        ),
        Row(
            "maxmemory-eviction-tenacity",
            integer(0, 100),
            "10",
            false,
            "How long a command can wait for memory to be freed",
        ),
        Row(
            "lfu-log-factor",
            integer(0, 255),
            "10",
            false,
            "How slowly the access counter of frequently used keys grows",
        ),
        Row(
            "lfu-decay-time",
            count(0, 1440, ParameterUnit::Minutes),
            "1",
            false,
            "Minutes after which the access counter of unused keys decreases",
        ),
        Row("active-expire-effort", integer(1, 10), "1", false, "Effort to find expired keys"),
        Row(
            "lazyfree-lazy-server-del",
            ParameterKind::Boolean,
            lazy,
            false,
            "Free overwritten values in the background",
        ),
        Row(
            "lazyfree-lazy-user-del",
            ParameterKind::Boolean,
            lazy,
            false,
            "Let DEL free values in the background, like UNLINK",
        ),
        Row(
            "appendfsync",
            one_of(&["always", "everysec"]),
            "everysec",
            false,
            "When writes are flushed to disk: after each write, or every second (a crash can then lose up to two seconds)",
        ),
        Row(
            "auto-aof-rewrite-percentage",
            integer(10, 1000),
            "100",
            false,
            "Growth of the append-only file, in percent, that triggers a rewrite",
        ),
        Row(
            "auto-aof-rewrite-min-size",
            ParameterKind::Size { min: MB, max: TB },
            "64MB",
            false,
            "Minimum size of the append-only file for a rewrite",
        ),
    ]
}

fn connections() -> Vec<Row> {
    vec![
        Row(
            "maxclients",
            integer(100, 100_000),
            "10000",
            false,
            "Maximum number of client connections",
        ),
        Row(
            "timeout",
            count(0, 86_400, ParameterUnit::Seconds),
            "0",
            false,
            "Seconds after which idle clients are disconnected; 0 turns it off",
        ),
        Row(
            "tcp-keepalive",
            count(0, 86_400, ParameterUnit::Seconds),
            "300",
            false,
            "Seconds between TCP keepalives on idle connections",
        ),
        Row(
            "client-query-buffer-limit",
            ParameterKind::Size { min: MB, max: TB },
            "1GB",
            false,
            "Memory limit for the unfinished command of one client",
        ),
        Row(
            "proto-max-bulk-len",
            ParameterKind::Size { min: MB, max: TB },
            "512MB",
            false,
            "Maximum size of a value in a command",
        ),
        Row(
            "tracking-table-max-keys",
            integer(0, 1_000_000_000),
            "1000000",
            false,
            "Maximum number of keys tracked for client-side caching",
        ),
        Row("hz", integer(1, 500), "10", false, "How often background tasks run per second"),
        Row(
            "io-threads",
            integer(1, 16),
            "1",
            true,
            "Number of threads that read from and write to clients",
        ),
    ]
}

fn watching() -> Vec<Row> {
    vec![
        Row(
            "notify-keyspace-events",
            one_of(&EVENTS),
            "none",
            false,
            "Events to publish when keys change",
        ),
        Row(
            "slowlog-log-slower-than",
            count(-1, 3_600_000_000, ParameterUnit::Microseconds),
            "10000",
            false,
            "Log commands that take longer than this, in microseconds; -1 turns it off",
        ),
        Row(
            "busy-reply-threshold",
            count(0, 3_600_000, ParameterUnit::Milliseconds),
            "5000",
            false,
            "Milliseconds after which a script can be killed",
        ),
        Row(
            "latency-tracking",
            ParameterKind::Boolean,
            "yes",
            false,
            "Measure the latency of each command",
        ),
        Row(
            "slowlog-max-len",
            integer(0, 100_000),
            "128",
            false,
            "Maximum number of entries in the slow log",
        ),
        Row(
            "latency-monitor-threshold",
            count(0, 3_600_000, ParameterUnit::Milliseconds),
            "0",
            false,
            "Record delays longer than this, in milliseconds; 0 turns it off",
        ),
    ]
}

fn encodings() -> Vec<Row> {
    vec![
        Row(
            "hash-max-listpack-entries",
            integer(0, 65_536),
            "512",
            false,
            "Maximum number of fields in a compact hash",
        ),
        Row(
            "hash-max-listpack-value",
            integer(0, 65_536),
            "64",
            false,
            "Maximum size in bytes of a field in a compact hash",
        ),
        Row(
            "zset-max-listpack-value",
            integer(0, 65_536),
            "64",
            false,
            "Maximum size in bytes of a member in a compact sorted set",
        ),
        Row(
            "list-compress-depth",
            integer(0, 1000),
            "0",
            false,
            "Number of uncompressed nodes at each end of a list; 0 turns compression off",
        ),
        Row(
            "stream-node-max-entries",
            integer(0, 100_000),
            "100",
            false,
            "Maximum number of entries in one node of a stream",
        ),
        Row(
            "activerehashing",
            ParameterKind::Boolean,
            "yes",
            false,
            "Rehash the key tables while the server is idle",
        ),
        Row(
            "zset-max-listpack-entries",
            integer(0, 65_536),
            "128",
            false,
            "Maximum number of members in a compact sorted set",
        ),
        Row(
            "set-max-intset-entries",
            integer(0, 65_536),
            "512",
            false,
            "Maximum number of integers in a compact set",
        ),
        Row(
            "list-max-listpack-size",
            integer(-5, 65_536),
            "-2",
            false,
            "Size of the nodes of a list: number of entries, or -1 to -5 for 4 to 64 kB",
        ),
    ]
}

pub(super) fn all(lazy: &'static str) -> Vec<Parameter> {
    rows(lazy).into_iter().map(Parameter::from).collect()
}

/// One parameter as the server reads and shows it.
pub(super) struct RedisSetting {
    pub name: &'static str,
    kind: ParameterKind,
    /// What was chosen, or else the default.
    pub value: String,
    pub is_chosen: bool,
    pub needs_restart: bool,
}

pub(super) fn wanted(
    lazy: &'static str,
    settings: &BTreeMap<String, String>,
) -> Result<Vec<RedisSetting>> {
    let one = |Row(name, kind, default, needs_restart, _)| {
        let chosen = settings.get(name);
        let text = chosen.map_or(default, String::as_str);
        let value = as_server_reads(&kind, text).ok_or_else(|| {
            Error::invalid(
                name,
                format!(
                    "\"{}\" is not a valid value for {name}; the default is {default}",
                    sanitize(text)
                ),
            )
        })?;
        Ok(RedisSetting { name, kind, value, is_chosen: chosen.is_some(), needs_restart })
    };
    rows(lazy).into_iter().map(one).collect()
}

/// The chosen values, as lines for the configuration file. What is not in the list, or is no value
/// of its kind, never reaches the file, whoever let it into the plan.
pub(super) fn chosen(settings: &BTreeMap<String, String>) -> Vec<(&'static str, String)> {
    // Defaults do not matter here.
    rows("no")
        .into_iter()
        .filter_map(|row| Some((row.0, as_server_reads(&row.1, settings.get(row.0)?)?)))
        .collect()
}

impl RedisSetting {
    /// What the server reports, as people write it.
    pub fn in_words(&self, reported: &str) -> String {
        match self.kind {
            ParameterKind::Size { .. } => {
                reported.parse().map_or_else(|_| reported.into(), format_size)
            }
            ParameterKind::OneOf { .. } if reported.is_empty() => "none".into(),
            _ => reported.into(),
        }
    }

    /// Where it is not what `now` says: that it waits.
    pub fn waiting(&self, now: &BTreeMap<String, String>) -> Option<PendingSetting> {
        let reported = now.get(self.name).filter(|reported| **reported != self.value)?;
        Some(PendingSetting {
            name: self.name.into(),
            value: self.in_words(&self.value),
            in_force: self.in_words(reported),
            primary_first: false,
            replicas_first: false,
        })
    }
}

fn as_server_reads(kind: &ParameterKind, value: &str) -> Option<String> {
    match kind {
        // The server's own reading of units changes with their case, so it gets bytes.
        ParameterKind::Size { .. } => Some(parse_size(value)?.to_string()),
        ParameterKind::Integer { .. } => Some(value.trim().parse::<i64>().ok()?.to_string()),
        ParameterKind::Boolean => parse_bool(value).map(|on| if on { "yes" } else { "no" }.into()),
        ParameterKind::OneOf { values } => values
            .iter()
            .any(|v| v == value)
            .then(|| if value == "none" { String::new() } else { value.into() }),
        ParameterKind::Duration { .. }
        | ParameterKind::Decimal { .. }
        | ParameterKind::Text { .. } => None,
    }
}

pub(super) type Line = (&'static str, String);

#[cfg(test)]
mod tests {
    use super::*;

    fn settings(pairs: &[(&str, &str)]) -> BTreeMap<String, String> {
        pairs.iter().map(|(k, v)| (k.to_string(), v.to_string())).collect()
    }

    #[test]
    fn names_are_unique_and_harmless_and_defaults_are_values() {
        let all = all("yes");
        let names: std::collections::HashSet<_> = all.iter().map(|p| p.name.as_str()).collect();
        assert_eq!(names.len(), all.len());
        for part in [
            "dir",
            "file",
            "module",
            "bind",
            "port",
            "auth",
            "acl",
            "save",
            "appendonly",
            "replica",
            "enable",
        ] {
            assert!(!names.iter().any(|n| n.contains(part)), "{part}");
        }
        assert_eq!(wanted("no", &BTreeMap::new()).unwrap().len(), all.len());
    }

    #[test]
    fn what_is_not_listed_or_no_value_is_not_written() {
        let given = settings(&[
            ("maxmemory", "16MB"),
            ("dir", "/etc"),
            ("hz", "10\nappendonly no"),
            ("notify-keyspace-events", "none"),
        ]);
        assert_eq!(
            chosen(&given),
            [("maxmemory", (16 * MB).to_string()), ("notify-keyspace-events", String::new())]
        );
        assert_eq!(
            wanted("no", &settings(&[("hz", "fast")])).err().and_then(|e| e.field).as_deref(),
            Some("hz")
        );
    }
}
