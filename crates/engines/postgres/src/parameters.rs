//! The parameters that users can set, with types and limits. None of them runs programs, names
//! files, opens the network, or weakens durability without saying so.
//!
//! Parameters that the user has not set are left to the server, whose defaults improve from version
//! to version. A parameter that a later version adds is refused until it is listed.

pub(crate) mod custom;
mod list;
mod refusals;

use mainstay_drivers::{Result, engine::NodePlan};
use mainstay_engine_support::{OF_OTHER_VERSIONS, Row, find_refusal, version_key};
use mainstay_model::{
    Error,
    amount::{format_duration, format_size, parse_bool, parse_duration, parse_size},
    engine::{Parameter, ParameterKind},
    error::sanitize,
};
use std::collections::BTreeMap;

const REVIEWED: &str = include_str!("parameters/reviewed.txt");

/// Mainstay's own defaults, so that neither a disconnected replica nor a single query can fill the
/// disk. They are lowered on a disk with less free space.
pub(super) const DISK_DEFAULTS: [(&str, &str); 2] =
    [("max_slot_wal_keep_size", "8GB"), ("temp_file_limit", "1000GB")];

/// The values that earlier versions of Mainstay gave every cluster. Those clusters keep them until
/// a user applies other settings, so that an upgrade of Mainstay changes nothing.
const LEGACY_DEFAULTS: [(&str, &str); 29] = [
    ("max_connections", "100"),
    ("shared_buffers", "32MB"),
    ("work_mem", "4MB"),
    ("maintenance_work_mem", "64MB"),
    ("temp_buffers", "8MB"),
    ("temp_file_limit", "1000GB"),
    ("wal_buffers", "1MB"),
    ("wal_keep_size", "0MB"),
    ("max_slot_wal_keep_size", "8GB"),
    ("min_wal_size", "80MB"),
    ("max_wal_size", "1GB"),
    ("checkpoint_timeout", "5min"),
    ("wal_compression", "off"),
    ("synchronous_commit", "on"),
    ("effective_cache_size", "4GB"),
    ("effective_io_concurrency", "1"),
    ("default_statistics_target", "100"),
    ("jit", "on"),
    ("max_parallel_workers_per_gather", "2"),
    ("statement_timeout", "0ms"),
    ("lock_timeout", "0ms"),
    ("idle_in_transaction_session_timeout", "0ms"),
    ("log_min_duration_statement", "-1"),
    ("max_locks_per_transaction", "64"),
    ("autovacuum_max_workers", "3"),
    ("autovacuum_naptime", "1min"),
    ("autovacuum_vacuum_cost_limit", "200"),
    ("max_standby_streaming_delay", "30s"),
    ("hot_standby_feedback", "off"),
];

fn major(version: &str) -> u32 {
    version_key(version).first().copied().unwrap_or_default()
}

/// Returns the parameters beyond the common ones.
fn advanced_rows(version: &str) -> impl Iterator<Item = Row> {
    Row::parse_table(REVIEWED, Some(version))
        .into_iter()
        .chain(crate::extensions::parameters::rows())
}

pub(super) fn all(version: &str) -> Vec<Parameter> {
    let common = list::rows(major(version)).into_iter().map(Parameter::from);
    common.chain(advanced_rows(version).map(Row::into_advanced)).collect()
}

/// Says why a name that [`all`] lacks cannot be set.
pub(super) fn refusal(name: &str) -> Option<&'static str> {
    let is_reviewed = Row::parse_table(REVIEWED, None).iter().any(|row| row.0 == name);
    if is_reviewed { Some(OF_OTHER_VERSIONS) } else { find_refusal(refusals::ALL, name) }
}

/// The sizes and durations that the server counts neither in bytes nor in milliseconds, by the size
/// of their unit.
const OWN_UNITS: [(u64, &str); 4] = [
    (
        1 << 10,
        "work_mem maintenance_work_mem temp_file_limit vacuum_buffer_usage_limit \
         logical_decoding_work_mem gin_pending_list_limit max_stack_depth",
    ),
    (
        8 << 10,
        "shared_buffers temp_buffers wal_buffers effective_cache_size io_combine_limit \
         min_parallel_index_scan_size min_parallel_table_scan_size commit_timestamp_buffers \
         multixact_member_buffers multixact_offset_buffers notify_buffers serializable_buffers \
         subtransaction_buffers transaction_buffers backend_flush_after bgwriter_flush_after \
         checkpoint_flush_after wal_writer_flush_after",
    ),
    (1 << 20, "wal_keep_size max_slot_wal_keep_size min_wal_size max_wal_size"),
    (1000, "checkpoint_timeout checkpoint_warning autovacuum_naptime authentication_timeout"),
];

pub(super) fn own_unit(name: &str) -> Option<u64> {
    let has_name = |names: &str| names.split(' ').any(|listed| listed == name);
    OWN_UNITS.iter().find(|(_, names)| has_name(names)).map(|(unit, _)| *unit)
}

/// Refuses a time zone with which a new server would not start. Offsets are refused too, as the
/// server reads `+02:00` as west of Greenwich.
pub(super) fn validate(settings: &BTreeMap<String, String>) -> Result<()> {
    let is_named =
        |zone: &str| jiff::tz::TimeZone::get(zone).is_ok_and(|zone| zone.iana_name().is_some());
    for name in ["timezone", "cron.timezone"] {
        if let Some(zone) = settings.get(name).filter(|zone| !is_named(zone)) {
            let message = format!(
                "\"{}\" is not the name of a time zone; examples: Europe/Berlin, UTC",
                sanitize(zone)
            );
            return Err(Error::invalid(&format!("settings.{name}"), message));
        }
    }
    crate::extensions::faults::validate(settings)
}

/// A parameter with the value that a node's plan gives it.
pub(super) struct PostgresSetting {
    pub name: &'static str,
    pub kind: ParameterKind,
    pub needs_restart: bool,
    /// The value with its unit. `None` leaves it to the server.
    pub value: Option<String>,
    pub default: &'static str,
}

/// Returns every parameter with its value in the plan. An unknown name or an invalid value is
/// ignored, so that it never reaches the server, however it got into the plan.
pub(super) fn planned_settings(plan: &NodePlan) -> Vec<PostgresSetting> {
    let lookup = |name: &str, list: &[(&str, &str)]| {
        list.iter().find(|(n, _)| *n == name).map(|(_, value)| value.to_string())
    };
    let to_setting = |Row(name, kind, default, needs_restart, _)| {
        let chosen = plan.settings.get(name).and_then(|value| with_unit(&kind, value));
        let own_default =
            lookup(name, if plan.server_defaults { &DISK_DEFAULTS } else { &LEGACY_DEFAULTS });
        PostgresSetting { name, needs_restart, value: chosen.or(own_default), default, kind }
    };
    let common = list::rows(major(&plan.version)).into_iter();
    common.chain(advanced_rows(&plan.version)).map(to_setting).collect()
}

/// Returns the parameters that have a value, for the configuration file.
pub(super) fn config_lines(plan: &NodePlan) -> Vec<(&'static str, String)> {
    planned_settings(plan)
        .into_iter()
        .filter_map(|setting| Some((setting.name, setting.value?)))
        .collect()
}

/// Validates a value and writes it with a unit. The server reads a bare number in the parameter's
/// own unit (blocks, kB or seconds), while stored values are in bytes and milliseconds.
fn with_unit(kind: &ParameterKind, value: &str) -> Option<String> {
    match kind {
        ParameterKind::Size { .. } => parse_size(value).map(format_size),
        ParameterKind::Duration { .. } => parse_duration(value).map(format_duration),
        ParameterKind::Integer { .. } => value.parse::<i64>().ok().map(|n| n.to_string()),
        ParameterKind::Decimal { .. } => {
            value.parse::<f64>().ok().filter(|n| n.is_finite()).map(|n| n.to_string())
        }
        ParameterKind::Boolean => parse_bool(value).map(|on| if on { "on" } else { "off" }.into()),
        ParameterKind::OneOf { values } => values.iter().any(|v| v == value).then(|| value.into()),
        ParameterKind::Text { .. } => (!value.contains(char::is_control)).then(|| value.into()),
        ParameterKind::Unknown(_) => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn plan(settings: &[(&str, &str)], server_defaults: bool) -> NodePlan {
        let settings: std::collections::BTreeMap<_, _> =
            settings.iter().map(|(k, v)| (k.to_string(), v.to_string())).collect();
        let secret = serde_json::json!("x");
        serde_json::from_value(serde_json::json!({
            "id": mainstay_model::NodeId::new(), "name": "a-1", "cluster": mainstay_model::ClusterId::new(), "cluster_name": "abc",
            "engine": "postgres", "version": "17.2", "address": "127.0.0.1", "port": 1, "settings": settings,
            "server_defaults": server_defaults,
            "accounts": { "user": { "user": "a", "password": secret, "database": null }, "admin": secret, "replication": secret },
        }))
        .unwrap()
    }

    #[test]
    fn names_are_unique_and_harmless_and_defaults_are_values() {
        for version in ["15.20", "18.1"] {
            let all = all(version);
            let names: std::collections::HashSet<_> = all.iter().map(|p| p.name.as_str()).collect();
            assert_eq!(names.len(), all.len());
            for part in ["_command", "preload", "directory", "fsync", "listen", "hba", "_file"] {
                assert!(!names.iter().any(|name| name.ends_with(part)), "{part}");
            }
            assert!(names.iter().all(|name| !custom::is_custom(name)));
            assert!(all.iter().all(|p| with_unit(&p.kind, &p.default).is_some()));
            assert!(
                DISK_DEFAULTS.iter().chain(&LEGACY_DEFAULTS).all(|(name, _)| names.contains(name))
            );
        }
    }

    #[test]
    fn only_named_time_zones_are_accepted() {
        for name in ["timezone", "cron.timezone"] {
            for (zone, is_valid) in [("GMT", true), ("Mars/Base", false), ("+02:00", false)] {
                let settings = BTreeMap::from([(name.to_string(), zone.to_string())]);
                assert_eq!(validate(&settings).is_ok(), is_valid, "{name} = {zone}");
            }
        }
    }

    #[test]
    fn every_line_of_the_table_is_read() {
        let lines = REVIEWED.lines().filter(|line| !line.is_empty() && !line.starts_with('#'));
        assert_eq!(Row::parse_table(REVIEWED, None).len(), lines.count());
    }

    #[test]
    fn only_what_was_chosen_is_written_and_with_its_unit() {
        let chosen = [
            ("work_mem", "8388608"),
            ("checkpoint_timeout", "300000"),
            ("archive_command", "id"),
            ("jit", "off\nfsync = off"),
        ];
        let written = config_lines(&plan(&chosen, true));
        assert_eq!(
            written,
            [
                ("work_mem", "8MB"),
                ("temp_file_limit", "1000GB"),
                ("max_slot_wal_keep_size", "8GB"),
                ("checkpoint_timeout", "5min")
            ]
            .map(|(n, v)| (n, v.to_string()))
        );
    }

    #[test]
    fn a_cluster_of_before_keeps_what_it_ran_with() {
        let written = config_lines(&plan(&[("jit", "off")], false));
        assert_eq!(written.len(), LEGACY_DEFAULTS.len());
        assert!(written.contains(&("shared_buffers", "32MB".into())));
        assert!(written.contains(&("jit", "off".into())));
    }
}
