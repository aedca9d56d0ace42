//! Estimates the memory that settings need, and recommends `maxmemory` for a node's share of the
//! host.

use crate::info::Info;
use mainstay_drivers::engine::{Resource, ResourceNeed, ResourceShare};
use mainstay_model::{
    amount::{approximate_size, format_size, parse_size},
    engine::RecommendedSetting,
};
use std::collections::BTreeMap;

const MB: u64 = 1 << 20;
const MAX_MEMORY: &str = "maxmemory";

/// Returns `maxmemory` as the memory that the settings need, or nothing if it is not set.
pub(super) fn resource_needs(settings: &BTreeMap<String, String>) -> Vec<ResourceNeed> {
    let bytes = settings.get(MAX_MEMORY).and_then(|value| parse_size(value));
    bytes
        .map(|bytes| ResourceNeed { bytes, resource: Resource::Memory, settings: vec![MAX_MEMORY] })
        .into_iter()
        .collect()
}

/// Warns if restored data that used `memory_bytes` at its source exceeds `maxmemory`. A `maxmemory`
/// of 0 means no limit.
pub(super) fn restore_warning(
    memory_bytes: u64,
    settings: &BTreeMap<String, String>,
) -> Option<String> {
    let limit = settings
        .get(MAX_MEMORY)
        .and_then(|value| parse_size(value))
        .filter(|limit| (1..memory_bytes).contains(limit))?;
    let effect = match settings.get("maxmemory-policy").map(String::as_str) {
        None | Some("noeviction") => "no writes are possible until some data is deleted",
        Some(_) => "keys are evicted until they fit",
    };
    Some(format!(
        "the data used {} of memory, but {MAX_MEMORY} here is {}: {effect}",
        approximate_size(memory_bytes),
        approximate_size(limit)
    ))
}

/// Warns if these settings lower `maxmemory` to near or below the memory use in `info`. `evicts`
/// says whether the server evicts keys at the limit, or refuses writes.
pub(super) fn lowered_limit_warning(
    info: &Info,
    settings: &BTreeMap<String, String>,
    evicts: bool,
) -> Option<String> {
    let wanted = settings
        .get(MAX_MEMORY)
        .and_then(|value| parse_size(value))
        .filter(|wanted| *wanted > 0)?;
    let used = info
        .number::<u64>("used_memory")?
        .saturating_sub(info.number("mem_not_counted_for_evict").unwrap_or(0));
    let is_lowered =
        info.number::<u64>(MAX_MEMORY).is_none_or(|current| current == 0 || wanted < current);
    let is_over_90_percent = used > wanted / 10 * 9;
    if !is_lowered || !is_over_90_percent {
        return None;
    }
    let effect = match (used > wanted, evicts) {
        (true, true) => "keys are evicted at once until the rest fits",
        (true, false) => "writes are refused until some data is deleted",
        (false, true) => "keys will soon be evicted",
        (false, false) => "writes will soon be refused",
    };
    Some(format!(
        "the data takes {} of memory; with a {MAX_MEMORY} of {}, {effect}",
        approximate_size(used),
        approximate_size(wanted)
    ))
}

/// Recommends a limit, because a server without one can take the memory of the whole host. A
/// quarter stays free for the pages that are copied on write during a snapshot.
pub(super) fn recommended(share: &ResourceShare) -> Vec<RecommendedSetting> {
    let value = format_size((share.memory_bytes / 4 * 3 / MB * MB).max(64 * MB));
    let reason = format!(
        "three quarters of the {} of memory available to one node here",
        approximate_size(share.memory_bytes)
    );
    vec![RecommendedSetting { name: MAX_MEMORY.into(), value, reason }]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn data_that_does_not_fit_is_told() {
        let set = |all: &[(&str, &str)]| {
            all.iter().map(|(k, v)| (k.to_string(), v.to_string())).collect::<BTreeMap<_, _>>()
        };
        assert!(
            restore_warning(
                20 * MB,
                &set(&[("maxmemory", "10MB"), ("maxmemory-policy", "allkeys-lru")])
            )
            .unwrap()
            .contains("evicted")
        );
        assert!(
            restore_warning(20 * MB, &set(&[("maxmemory", "10MB")])).unwrap().contains("no writes")
        );
        for fits in [&[][..], &[("maxmemory", "0MB")], &[("maxmemory", "20MB")]] {
            assert_eq!(restore_warning(20 * MB, &set(fits)), None);
        }
    }

    #[test]
    fn a_limit_that_is_lowered_to_the_data_is_told() {
        for (now, wanted, evicts, expected) in [
            (0, "50MB", true, Some("evicted at once")),
            (200, "50MB", false, Some("writes are refused")),
            (200, "105MB", false, Some("soon be refused")),
            (200, "150MB", true, None),
            (200, "0MB", true, None),
            (100, "100MB", true, None),
        ] {
            let info =
                Info::parse(&format!("used_memory:{}\r\nmaxmemory:{}\r\n", 100 * MB, now * MB));
            let warning = lowered_limit_warning(
                &info,
                &BTreeMap::from([(MAX_MEMORY.to_string(), wanted.to_string())]),
                evicts,
            );
            assert_eq!(warning.is_some(), expected.is_some(), "{now} {wanted}");
            assert!(
                warning.unwrap_or_default().contains(expected.unwrap_or_default()),
                "{now} {wanted}"
            );
        }
    }

    #[test]
    fn a_server_leaves_room_for_others() {
        let chosen = recommended(&ResourceShare { memory_bytes: 4 << 30, disk_bytes: 1, cpus: 1 });
        assert_eq!((chosen[0].name.as_str(), chosen[0].value.as_str()), ("maxmemory", "3GB"));
        let needs = resource_needs(&chosen.into_iter().map(|r| (r.name, r.value)).collect());
        assert_eq!((needs[0].bytes, needs[0].resource), (3 << 30, Resource::Memory));
    }
}
