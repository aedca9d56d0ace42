//! Estimates the memory and disk that settings need, and recommends settings for a node's share of
//! the host.

use mainstay_drivers::engine::{Resource, ResourceNeed, ResourceShare};
use mainstay_model::{
    amount::{approximate_size, format_size, parse_size},
    engine::{Parameter, RecommendedSetting},
};
use std::collections::BTreeMap;

const MB: u64 = 1 << 20;
const BUFFER_POOL: &str = "innodb_buffer_pool_size";
/// The other settings whose value is memory that the server or one session may take at once.
const CACHES: [&str; 7] = [
    "key_buffer_size",
    "query_cache_size",
    "innodb_log_buffer_size",
    "temptable_max_ram",
    "binlog_cache_size",
    "binlog_stmt_cache_size",
    "read_buffer_size",
];
/// The monitoring settings that are recommended for every size: name, value and reason.
const MONITORING: [(&str, &str, &str); 3] = [
    ("performance_schema", "on", "to show top queries and who blocks whom"),
    ("slow_query_log", "on", "to find slow queries in the log"),
    ("long_query_time", "1", "to find slow queries in the log"),
];

/// The parameter that sets the size of the redo log, and the reason to recommend a larger one.
pub(super) struct RedoLog {
    pub name: &'static str,
    pub reason: &'static str,
}

pub(super) const MARIADB: RedoLog =
    RedoLog { name: "innodb_log_file_size", reason: "for backups while many changes are written" };

/// Returns the memory for the buffer pool and the disk space for the redo log. If `settings` lacks
/// one of these, it is taken from the defaults in `parameters`. Each of [`CACHES`] is added only if
/// it is set.
pub(super) fn resource_needs(
    log: &RedoLog,
    parameters: &[Parameter],
    settings: &BTreeMap<String, String>,
) -> Vec<ResourceNeed> {
    let default =
        |name: &str| parameters.iter().find(|p| p.name == name).map(|p| p.default.clone());
    let need = |name: &'static str, resource| {
        let bytes = settings
            .get(name)
            .cloned()
            .or_else(|| default(name))
            .and_then(|value| parse_size(&value))?;
        Some(ResourceNeed { bytes, resource, settings: vec![name] })
    };
    let caches = CACHES.into_iter().filter(|name| settings.contains_key(*name));
    [need(BUFFER_POOL, Resource::Memory), need(log.name, Resource::Disk)]
        .into_iter()
        .chain(caches.map(|name| need(name, Resource::Memory)))
        .flatten()
        .collect()
}

/// Recommends half of the memory for the buffer pool, because sessions, temporary tables and
/// backups need the rest. The redo log grows with the share too: a backup fails if the server
/// overwrites the log before the storage has taken it. A size is recommended only if it exceeds the
/// default, and a monitoring setting only if it differs from the default.
pub(super) fn recommended(
    log: &RedoLog,
    defaults: &[Parameter],
    share: &ResourceShare,
) -> Vec<RecommendedSetting> {
    let round_down = |bytes: u64| bytes / (128 * MB) * (128 * MB);
    let pool_bytes = round_down(share.memory_bytes / 2).max(128 * MB);
    let log_bytes = round_down((share.memory_bytes / 8).min(share.disk_bytes / 20)).min(1024 * MB);
    let reason = format!(
        "half of the {} of memory available to one node here",
        approximate_size(share.memory_bytes)
    );
    let sizes = [(BUFFER_POOL, pool_bytes, reason), (log.name, log_bytes, log.reason.to_string())];
    let exceeds_default = |name: &str, bytes: u64| {
        defaults.iter().any(|p| p.name == name && parse_size(&p.default) < Some(bytes))
    };
    let raised = sizes.into_iter().filter(|(name, bytes, _)| exceeds_default(name, *bytes));
    let monitoring = MONITORING
        .into_iter()
        .filter(|(name, value, _)| defaults.iter().any(|p| p.name == *name && p.default != *value));
    let monitoring = monitoring.map(|(name, value, reason)| (name, value.into(), reason.into()));
    let settings =
        raised.map(|(name, bytes, reason)| (name, format_size(bytes), reason)).chain(monitoring);
    settings
        .map(|(name, value, reason)| RecommendedSetting { name: name.into(), value, reason })
        .collect()
}

/// Returns the memory that `mariadb-backup --prepare` may use, between 100 MiB and 1 GiB. With its
/// default of 100 MiB, the tool writes and reads the same pages again and again. It gets only a
/// quarter of the buffer pool, because the node's server may be running at the same time.
pub(super) fn memory_to_prepare(settings: &BTreeMap<String, String>) -> u64 {
    (settings.get(BUFFER_POOL).and_then(|value| parse_size(value)).unwrap_or(0) / 4)
        .clamp(100 << 20, 1 << 30)
}

#[cfg(test)]
mod tests {
    use super::{
        super::parameters::{describe, parameter_table},
        *,
    };

    #[test]
    fn a_server_leaves_room_for_others() {
        let all = describe(parameter_table());
        let chosen = recommended(
            &MARIADB,
            &all,
            &ResourceShare { memory_bytes: 4 << 30, disk_bytes: 100 << 30, cpus: 1 },
        );
        let named: Vec<_> = chosen.iter().map(|r| (r.name.as_str(), r.value.as_str())).collect();
        assert_eq!(named[..2], [(BUFFER_POOL, "2GB"), (MARIADB.name, "512MB")]);
        let needs = resource_needs(
            &MARIADB,
            &all,
            &chosen.into_iter().map(|r| (r.name, r.value)).collect(),
        );
        assert_eq!(
            (needs[0].bytes, needs[0].resource, needs[1].bytes),
            (2 << 30, Resource::Memory, 512 * MB)
        );
        let tiny = recommended(
            &MARIADB,
            &all,
            &ResourceShare { memory_bytes: 256 * MB, disk_bytes: 1, cpus: 1 },
        );
        assert!(tiny.iter().all(|r| ![BUFFER_POOL, MARIADB.name].contains(&r.name.as_str())));
    }
}
