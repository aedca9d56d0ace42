//! What settings take of a machine, and which ones suit it.

use mainstay_drivers::engine::{Need, Resource, Share};
use mainstay_model::{
    amount::{about, size, write_size},
    engine::RecommendedSetting,
};
use std::collections::BTreeMap;

const MB: u64 = 1 << 20;
const MAX_MEMORY: &str = "maxmemory";

pub(super) fn needs(settings: &BTreeMap<String, String>) -> Vec<Need> {
    let bytes = settings.get(MAX_MEMORY).and_then(|value| size(value));
    bytes.map(|bytes| Need { bytes, of: Resource::Memory, settings: vec![MAX_MEMORY] }).into_iter().collect()
}

/// What becomes of data that took this much where it came from.
pub(super) fn becomes(memory_bytes: u64, settings: &BTreeMap<String, String>) -> Option<String> {
    let most = settings.get(MAX_MEMORY).and_then(|value| size(value)).filter(|most| (1..memory_bytes).contains(most))?;
    let what = match settings.get("maxmemory-policy").map(String::as_str) {
        None | Some("noeviction") => "no writes are possible until some data is deleted",
        Some(_) => "keys are evicted until they fit",
    };
    Some(format!("the data used {} of memory, but {MAX_MEMORY} here is {}: {what}", about(memory_bytes), about(most)))
}

/// Without a limit a server that grows takes the memory of everything else on the machine. A part stays free
/// for the copy that a snapshot makes of what changes meanwhile.
pub(super) fn recommended(share: &Share) -> Vec<RecommendedSetting> {
    let value = write_size((share.memory_bytes / 4 * 3 / MB * MB).max(64 * MB));
    let reason = format!("three quarters of the {} of memory available to one node here", about(share.memory_bytes));
    vec![RecommendedSetting { name: MAX_MEMORY.into(), value, reason }]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn data_that_does_not_fit_is_told() {
        let set = |all: &[(&str, &str)]| all.iter().map(|(k, v)| (k.to_string(), v.to_string())).collect::<BTreeMap<_, _>>();
        assert!(becomes(20 * MB, &set(&[("maxmemory", "10MB"), ("maxmemory-policy", "allkeys-lru")])).unwrap().contains("evicted"));
        assert!(becomes(20 * MB, &set(&[("maxmemory", "10MB")])).unwrap().contains("no writes"));
        for fits in [&[][..], &[("maxmemory", "0MB")], &[("maxmemory", "20MB")]] {
            assert_eq!(becomes(20 * MB, &set(fits)), None);
        }
    }

    #[test]
    fn a_server_leaves_room_for_others() {
        let chosen = recommended(&Share { memory_bytes: 4 << 30, disk_bytes: 1, cpus: 1 });
        assert_eq!((chosen[0].name.as_str(), chosen[0].value.as_str()), ("maxmemory", "3GB"));
        let needs = needs(&chosen.into_iter().map(|r| (r.name, r.value)).collect());
        assert_eq!((needs[0].bytes, needs[0].of), (3 << 30, Resource::Memory));
    }
}
