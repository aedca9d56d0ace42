//! The parameters that users can set, with types and limits. None of them names files, loads code,
//! opens the network or disables the append-only file that restarts, replicas and restores need.
//!
//! Each `Row` has the name, the type, the default, whether a change needs a restart, and the
//! description.

use mainstay_drivers::Result;
use mainstay_engine_support::Row;
use mainstay_model::{
    Error,
    amount::{format_size, parse_bool, parse_size},
    engine::{Parameter, ParameterKind, ParameterUnit, PendingSetting},
    error::sanitize,
};
use std::collections::BTreeMap;

/// Whether a change of a parameter takes effect only after a restart.
const NEEDS_RESTART: bool = true;
const NO_RESTART: bool = false;

const MB: u64 = 1 << 20;
const TB: u64 = 1 << 40;

fn integer(min: i64, max: i64) -> ParameterKind {
    ParameterKind::Integer { min, max, unit: None }
}
fn integer_with_unit(min: i64, max: i64, unit: ParameterUnit) -> ParameterKind {
    ParameterKind::Integer { min, max, unit: Some(unit) }
}
fn one_of(values: &[&str]) -> ParameterKind {
    ParameterKind::OneOf { values: values.iter().map(|v| v.to_string()).collect() }
}

const EVICTION_POLICIES: [&str; 8] = [
    "noeviction",
    "allkeys-lru",
    "allkeys-lfu",
    "allkeys-random",
    "volatile-lru",
    "volatile-lfu",
    "volatile-random",
    "volatile-ttl",
];
/// The server accepts any subset of eleven letters. These are the values that the documentation of
/// client libraries asks for.
const KEYSPACE_EVENTS: [&str; 7] = ["none", "KEA", "Ex", "Kx", "KEx", "Egx", "Kgx"];

/// Returns all parameters. `lazyfree_default` is the only default that differs between the engines.
fn rows(lazyfree_default: &'static str) -> Vec<Row> {
    [memory_rows(lazyfree_default), connection_rows(), monitoring_rows(), encoding_rows()]
        .into_iter()
        .flatten()
        .collect()
}

fn memory_rows(lazyfree_default: &'static str) -> Vec<Row> {
    vec![
        Row(
            "maxmemory",
            ParameterKind::Size { min: 0, max: 64 * TB },
            "0MB",
            NO_RESTART,
            "Memory limit for data; 0 means no limit",
        ),
        Row(
            "maxmemory-policy",
            one_of(&EVICTION_POLICIES),
            "noeviction",
            NO_RESTART,
            "Which keys to delete when the memory limit is reached",
        ),
        Row(
            "maxmemory-samples",
            integer(1, 64),
            "5",
            NO_RESTART,
            "Number of keys compared to find one to evict",
        ),
        Row(
            "lazyfree-lazy-eviction",
            ParameterKind::Boolean,
            lazyfree_default,
            NO_RESTART,
            "Free evicted values in the background",
        ),
        Row(
            "lazyfree-lazy-expire",
            ParameterKind::Boolean,
            lazyfree_default,
            NO_RESTART,
            "Free expired values in the background",
        ),
        Row(
            "maxmemory-eviction-tenacity",
            integer(0, 100),
            "10",
            NO_RESTART,
            "How long a command can wait for memory to be freed",
        ),
        Row(
            "lfu-log-factor",
            integer(0, 255),
            "10",
            NO_RESTART,
            "How slowly the access counter of frequently used keys grows",
        ),
        Row(
            "lfu-decay-time",
            integer_with_unit(0, 1440, ParameterUnit::Minutes),
            "1",
            NO_RESTART,
            "Minutes after which the access counter of unused keys decreases",
        ),
        Row("active-expire-effort", integer(1, 10), "1", NO_RESTART, "Effort to find expired keys"),
        Row(
            "lazyfree-lazy-server-del",
            ParameterKind::Boolean,
            lazyfree_default,
            NO_RESTART,
            "Free overwritten values in the background",
        ),
        Row(
            "lazyfree-lazy-user-del",
            ParameterKind::Boolean,
            lazyfree_default,
            NO_RESTART,
            "Let DEL free values in the background, like UNLINK",
        ),
        Row(
            "appendfsync",
            one_of(&["always", "everysec"]),
            "everysec",
            NO_RESTART,
            "When writes are flushed to disk: after each write, or every second (a crash can then lose up to two seconds)",
        ),
        Row(
            "auto-aof-rewrite-percentage",
            integer(10, 1000),
            "100",
            NO_RESTART,
            "Growth of the append-only file, in percent, that triggers a rewrite",
        ),
        Row(
            "auto-aof-rewrite-min-size",
            ParameterKind::Size { min: MB, max: TB },
            "64MB",
            NO_RESTART,
            "Minimum size of the append-only file for a rewrite",
        ),
    ]
}

fn connection_rows() -> Vec<Row> {
    vec![
        Row(
            "maxclients",
            integer(100, 100_000),
            "10000",
            NO_RESTART,
            "Maximum number of client connections",
        ),
        Row(
            "timeout",
            integer_with_unit(0, 86_400, ParameterUnit::Seconds),
            "0",
            NO_RESTART,
            "Seconds after which idle clients are disconnected; 0 turns it off",
        ),
        Row(
            "tcp-keepalive",
            integer_with_unit(0, 86_400, ParameterUnit::Seconds),
            "300",
            NO_RESTART,
            "Seconds between TCP keepalives on idle connections",
        ),
        Row(
            "client-query-buffer-limit",
            ParameterKind::Size { min: MB, max: TB },
            "1GB",
            NO_RESTART,
            "Memory limit for the unfinished command of one client",
        ),
        Row(
            "proto-max-bulk-len",
            ParameterKind::Size { min: MB, max: TB },
            "512MB",
            NO_RESTART,
            "Maximum size of a value in a command",
        ),
        Row(
            "tracking-table-max-keys",
            integer(0, 1_000_000_000),
            "1000000",
            NO_RESTART,
            "Maximum number of keys tracked for client-side caching",
        ),
        Row("hz", integer(1, 500), "10", NO_RESTART, "How often background tasks run per second"),
        Row(
            "io-threads",
            integer(1, 16),
            "1",
            NEEDS_RESTART,
            "Number of threads that read from and write to clients",
        ),
    ]
}

fn monitoring_rows() -> Vec<Row> {
    vec![
        Row(
            "notify-keyspace-events",
            one_of(&KEYSPACE_EVENTS),
            "none",
            NO_RESTART,
            "Events to publish when keys change",
        ),
        Row(
            "slowlog-log-slower-than",
            integer_with_unit(-1, 3_600_000_000, ParameterUnit::Microseconds),
            "10000",
            NO_RESTART,
            "Log commands that take longer than this, in microseconds; -1 turns it off",
        ),
        Row(
            "busy-reply-threshold",
            integer_with_unit(0, 3_600_000, ParameterUnit::Milliseconds),
            "5000",
            NO_RESTART,
            "Milliseconds after which a script can be killed",
        ),
        Row(
            "latency-tracking",
            ParameterKind::Boolean,
            "yes",
            NO_RESTART,
            "Measure the latency of each command",
        ),
        Row(
            "slowlog-max-len",
            integer(0, 100_000),
            "128",
            NO_RESTART,
            "Maximum number of entries in the slow log",
        ),
        Row(
            "latency-monitor-threshold",
            integer_with_unit(0, 3_600_000, ParameterUnit::Milliseconds),
            "0",
            NO_RESTART,
            "Record delays longer than this, in milliseconds; 0 turns it off",
        ),
    ]
}

fn encoding_rows() -> Vec<Row> {
    vec![
        Row(
            "hash-max-listpack-entries",
            integer(0, 65_536),
            "512",
            NO_RESTART,
            "Maximum number of fields in a compact hash",
        ),
        Row(
            "hash-max-listpack-value",
            integer(0, 65_536),
            "64",
            NO_RESTART,
            "Maximum size in bytes of a field in a compact hash",
        ),
        Row(
            "zset-max-listpack-value",
            integer(0, 65_536),
            "64",
            NO_RESTART,
            "Maximum size in bytes of a member in a compact sorted set",
        ),
        Row(
            "list-compress-depth",
            integer(0, 1000),
            "0",
            NO_RESTART,
            "Number of uncompressed nodes at each end of a list; 0 turns compression off",
        ),
        Row(
            "stream-node-max-entries",
            integer(0, 100_000),
            "100",
            NO_RESTART,
            "Maximum number of entries in one node of a stream",
        ),
        Row(
            "activerehashing",
            ParameterKind::Boolean,
            "yes",
            NO_RESTART,
            "Rehash the key tables while the server is idle",
        ),
        Row(
            "zset-max-listpack-entries",
            integer(0, 65_536),
            "128",
            NO_RESTART,
            "Maximum number of members in a compact sorted set",
        ),
        Row(
            "set-max-intset-entries",
            integer(0, 65_536),
            "512",
            NO_RESTART,
            "Maximum number of integers in a compact set",
        ),
        Row(
            "list-max-listpack-size",
            integer(-5, 65_536),
            "-2",
            NO_RESTART,
            "Size of the nodes of a list: number of entries, or -1 to -5 for 4 to 64 kB",
        ),
    ]
}

pub(super) fn all_parameters(lazyfree_default: &'static str) -> Vec<Parameter> {
    rows(lazyfree_default).into_iter().map(Parameter::from).collect()
}

/// One parameter, with its value in the server's notation.
pub(super) struct RedisSetting {
    pub name: &'static str,
    kind: ParameterKind,
    /// The value that the user chose, or else the default.
    pub value: String,
    pub is_chosen: bool,
    pub needs_restart: bool,
}

/// Returns every parameter with the value that it should have. Fails if a chosen value is invalid.
pub(super) fn desired_settings(
    lazyfree_default: &'static str,
    settings: &BTreeMap<String, String>,
) -> Result<Vec<RedisSetting>> {
    let setting = |Row(name, kind, default, needs_restart, _)| {
        let chosen = settings.get(name);
        let text = chosen.map_or(default, String::as_str);
        let value = to_server_notation(&kind, text).ok_or_else(|| {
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
    rows(lazyfree_default).into_iter().map(setting).collect()
}

/// Returns the chosen values as lines for the configuration file. An unknown name or an invalid
/// value never reaches the file, even if it is in the plan.
pub(super) fn chosen_lines(settings: &BTreeMap<String, String>) -> Vec<(&'static str, String)> {
    // Defaults do not matter here.
    rows("no")
        .into_iter()
        .filter_map(|row| Some((row.0, to_server_notation(&row.1, settings.get(row.0)?)?)))
        .collect()
}

impl RedisSetting {
    /// Converts a value from the server's notation to the one that users type.
    pub fn to_user_notation(&self, reported: &str) -> String {
        match self.kind {
            ParameterKind::Size { .. } => {
                reported.parse().map_or_else(|_| reported.into(), format_size)
            }
            ParameterKind::OneOf { .. } if reported.is_empty() => "none".into(),
            _ => reported.into(),
        }
    }

    /// Returns the pending change if the server's `current` value differs from this one.
    pub fn pending_change(&self, current: &BTreeMap<String, String>) -> Option<PendingSetting> {
        let reported = current.get(self.name).filter(|reported| **reported != self.value)?;
        Some(PendingSetting {
            name: self.name.into(),
            value: self.to_user_notation(&self.value),
            in_force: self.to_user_notation(reported),
            primary_first: false,
            replicas_first: false,
        })
    }
}

/// Converts a value to the server's notation. `None` if it is invalid.
fn to_server_notation(kind: &ParameterKind, value: &str) -> Option<String> {
    match kind {
        // In the server's notation `1m` and `1mb` differ, so sizes are passed in bytes.
        ParameterKind::Size { .. } => Some(parse_size(value)?.to_string()),
        ParameterKind::Integer { .. } => Some(value.trim().parse::<i64>().ok()?.to_string()),
        ParameterKind::Boolean => parse_bool(value).map(|on| if on { "yes" } else { "no" }.into()),
        ParameterKind::OneOf { values } => values
            .iter()
            .any(|v| v == value)
            .then(|| if value == "none" { String::new() } else { value.into() }),
        ParameterKind::Duration { .. }
        | ParameterKind::Decimal { .. }
        | ParameterKind::Text { .. }
        | ParameterKind::Unknown(_) => None,
    }
}

/// A line of the configuration file: a name and its value.
pub(super) type Line = (&'static str, String);

#[cfg(test)]
mod tests {
    use super::*;

    fn settings(pairs: &[(&str, &str)]) -> BTreeMap<String, String> {
        pairs.iter().map(|(k, v)| (k.to_string(), v.to_string())).collect()
    }

    #[test]
    fn names_are_unique_and_harmless_and_defaults_are_values() {
        let all = all_parameters("yes");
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
        assert_eq!(desired_settings("no", &BTreeMap::new()).unwrap().len(), all.len());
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
            chosen_lines(&given),
            [("maxmemory", (16 * MB).to_string()), ("notify-keyspace-events", String::new())]
        );
        assert_eq!(
            desired_settings("no", &settings(&[("hz", "fast")]))
                .err()
                .and_then(|e| e.field)
                .as_deref(),
            Some("hz")
        );
    }
}
