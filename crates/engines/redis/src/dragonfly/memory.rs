//! Sizes a Dragonfly server from `maxmemory` and the plan.
//!
//! Unlike Redis, the server refuses to load data that took over 5 % more than its limit, from a
//! snapshot or from a primary. Data can grow when it is loaded, so a full server may write a
//! snapshot that it would refuse.

use crate::{info::Info, sizing};
use mainstay_drivers::{
    Result,
    engine::{Node, ResourceShare},
};
use mainstay_model::{
    Error, ErrorCode,
    amount::{approximate_size, format_size, parse_size},
    engine::RecommendedSetting,
};
use std::collections::BTreeMap;

pub(super) const MAX_MEMORY: &str = "maxmemory";
/// The server exits if `maxmemory` is less than this for each thread.
const THREAD_BYTES: u64 = 256 << 20;

type Settings = BTreeMap<String, String>;

/// Returns `maxmemory` in bytes, or `None` if the server chooses its limit.
pub(super) fn memory_limit(settings: &Settings) -> Option<u64> {
    parse_size(settings.get(MAX_MEMORY)?).filter(|limit| *limit > 0)
}

/// Returns the limit for a replica. It neither refuses nor evicts what its primary sends, so its
/// limit only decides whether it accepts a full copy. A far higher limit would turn off
/// defragmentation, which begins at 70 % of it.
pub(super) fn replica_limit(limit: u64) -> u64 {
    limit / 2 * 3
}

/// Returns the number of threads: one for each processor of the plan, as far as `maxmemory` allows.
pub(super) fn thread_count(node: &Node) -> u64 {
    let processors = std::thread::available_parallelism().map_or(1, |n| n.get() as u64);
    let planned = node.plan.limits.map_or(u64::MAX, |limits| limits.cpus);
    let fitting = memory_limit(&node.plan.settings).map_or(u64::MAX, |limit| limit / THREAD_BYTES);
    processors.min(planned).min(fitting).max(1)
}

pub(super) fn validate(settings: &Settings) -> Result<()> {
    if memory_limit(settings).is_some_and(|limit| limit < THREAD_BYTES) {
        let message = "maxmemory must be 0 or at least 256MB: Dragonfly does not start with less";
        return Err(Error::invalid("settings.maxmemory", message));
    }
    Ok(())
}

pub(super) fn recommended(share: &ResourceShare) -> Vec<RecommendedSetting> {
    if share.memory_bytes / 4 * 3 >= THREAD_BYTES {
        return sizing::recommended(share);
    }
    vec![RecommendedSetting {
        name: MAX_MEMORY.into(),
        value: format_size(THREAD_BYTES),
        reason: "the lowest limit that Dragonfly starts with".into(),
    }]
}

/// Returns the limit of `wanted`, if it is lower than the one in force.
pub(super) fn lowered_limit(in_force: &Settings, wanted: &Settings) -> Option<u64> {
    memory_limit(wanted)
        .filter(|wanted| memory_limit(in_force).is_none_or(|current| *wanted < current))
}

/// Fails if the data of the server with this `INFO` does not fit the new limit.
pub(super) fn require_data_fits(info: &Info, limit: u64) -> Result<()> {
    let Some(used) = info.number::<u64>("used_memory").filter(|used| *used > limit) else {
        return Ok(());
    };
    let message = format!(
        "maxmemory cannot be lowered to {}, because the data takes {} of memory; delete keys first, or choose a higher limit",
        approximate_size(limit),
        approximate_size(used)
    );
    Err(Error::invalid("settings.maxmemory", message).with_code(ErrorCode::DoesNotFit))
}

/// Returns a warning if restored data of this size exceeds the limit.
pub(super) fn excess_warning(used: u64, settings: &Settings) -> Option<String> {
    let limit = memory_limit(settings).filter(|limit| used > *limit)?;
    let effect = if evicts_keys(settings) {
        "keys are evicted until the rest fits"
    } else {
        "writes are refused until keys are deleted or maxmemory is raised"
    };
    Some(format!(
        "the data takes {} of memory, but maxmemory is {}: {effect}",
        approximate_size(used),
        approximate_size(limit)
    ))
}

/// Returns warnings, or an error if no replica could copy data of this size.
pub(super) fn check_restore_target(used: u64, settings: &Settings) -> Result<Vec<String>> {
    if let Some(limit) = memory_limit(settings).filter(|limit| used > replica_limit(*limit)) {
        let message = format!(
            "the backup needs {} of memory, but the cluster's maxmemory is {}; raise it, or choose a larger plan",
            approximate_size(used),
            approximate_size(limit)
        );
        return Err(Error::conflict(ErrorCode::DoesNotFit, message));
    }
    Ok(excess_warning(used, settings).into_iter().collect())
}

pub(super) fn evicts_keys(settings: &Settings) -> bool {
    settings.get("cache_mode").is_some_and(|mode| mode == "on")
}

#[cfg(test)]
mod tests {
    use super::*;

    const MB: u64 = 1 << 20;

    fn limited(value: &str) -> Settings {
        BTreeMap::from([(MAX_MEMORY.to_string(), value.to_string())])
    }

    #[test]
    fn every_recommended_limit_lets_the_server_start() {
        for (megabytes, expected) in [(2048, "1536MB"), (400, "300MB"), (300, "256MB")] {
            let share = ResourceShare { memory_bytes: megabytes * MB, disk_bytes: 1, cpus: 1 };
            let value = recommended(&share).remove(0).value;
            assert_eq!(value, expected);
            assert!(validate(&limited(&value)).is_ok());
        }
        assert!(validate(&limited("0")).is_ok());
        assert!(validate(&limited("255MB")).is_err());
    }

    #[test]
    fn a_backup_above_the_limit_is_a_warning_and_far_above_it_an_error() {
        let checked = |megabytes: u64| check_restore_target(megabytes * MB, &limited("256MB"));
        assert!(checked(256).unwrap().is_empty());
        assert!(checked(291).unwrap()[0].contains("writes are refused"));
        assert_eq!(checked(400).unwrap_err().code, ErrorCode::DoesNotFit);
    }
}
