//! Where the copies of all shards are.

use super::api::get;
use crate::http::{Api, elements, text};
use mainstay_drivers::Result;
use mainstay_model::error::sanitize;
use serde_json::Value;
use std::collections::BTreeSet;

/// The cluster's state as one node has it.
pub(super) struct Shards(Value);

/// The values of an object; none of anything else.
pub(super) fn values(object: &Value) -> impl Iterator<Item = &Value> {
    object.as_object().into_iter().flat_map(|all| all.values())
}

/// For a sentence.
pub(super) fn named(indices: &BTreeSet<&str>) -> String {
    let more =
        if indices.len() > 5 { format!(" and {} more", indices.len() - 5) } else { String::new() };
    indices.iter().take(5).map(|index| sanitize(index)).collect::<Vec<_>>().join(", ") + &more
}

fn serves(copy: &Value) -> bool {
    ["STARTED", "RELOCATING"].contains(&text(&copy["state"]))
}

impl Shards {
    pub async fn read(api: &Api) -> Result<Shards> {
        let path =
            "/_cluster/state/routing_table,nodes?local=true&filter_path=nodes.*.name,routing_table";
        get(api, "listing the shards", path).await.map(Shards)
    }

    /// Each is an array of its copies.
    fn all(&self) -> impl Iterator<Item = &Value> {
        values(&self.0["routing_table"]["indices"]).flat_map(|index| values(&index["shards"]))
    }

    fn primaries(&self) -> impl Iterator<Item = &Value> {
        self.all().flat_map(elements).filter(|copy| copy["primary"] == true)
    }

    fn is_at(&self, copy: &Value, node: &str) -> bool {
        self.0["nodes"][text(&copy["node"])]["name"] == node
    }

    /// The ID of a node that is connected.
    pub fn id_of(&self, node: &str) -> Option<&str> {
        self.0["nodes"]
            .as_object()?
            .iter()
            .find(|(_, known)| known["name"] == node)
            .map(|(id, _)| id.as_str())
    }

    /// Whether primary shards are being opened at that node, or are still being looked for.
    pub fn are_opened_at(&self, node: &str) -> bool {
        let is_sought = |copy: &Value| {
            ["no_attempt", "fetching_shard_data", "deciders_throttled"]
                .contains(&text(&copy["unassigned_info"]["allocation_status"]))
        };
        self.primaries().any(|copy| match text(&copy["state"]) {
            "INITIALIZING" => self.is_at(copy, node),
            "UNASSIGNED" => is_sought(copy),
            _ => false,
        })
    }

    /// Indices with a shard that no running node has.
    pub fn incomplete(&self) -> BTreeSet<&str> {
        self.primaries()
            .filter(|copy| copy["state"] == "UNASSIGNED")
            .map(|copy| text(&copy["index"]))
            .collect()
    }

    /// What to do about indices that lack a shard.
    pub fn missing(&self) -> Option<String> {
        let indices = self.incomplete();
        let way_out = "start the nodes that are down, or delete these indices, or stop the cluster and restore a backup";
        (!indices.is_empty()).then(|| {
            format!("no running node has some shards of the indices {}; {way_out}", named(&indices))
        })
    }

    /// Indices with a shard that only one node serves. A new index does not count while its first
    /// replicas start.
    pub fn with_one_copy(&self) -> BTreeSet<&str> {
        let is_new = |copy: &Value| {
            copy["state"] == "INITIALIZING" && copy["unassigned_info"]["reason"] == "INDEX_CREATED"
        };
        let has_one = |copies: &&Value| {
            elements(copies).filter(|copy| serves(copy)).count() == 1
                && !elements(copies).any(is_new)
        };
        self.all().filter(has_one).map(|copies| text(&copies[0]["index"])).collect()
    }

    /// Indices with a shard that only this node serves. With `replicated`, only those that should
    /// have another copy.
    pub fn only_at(&self, node: &str, replicated: bool) -> BTreeSet<&str> {
        let is_only_there = |copies: &&Value| {
            let mut serving = elements(copies).filter(|copy| serves(copy)).peekable();
            serving.peek().is_some()
                && serving.all(|copy| self.is_at(copy, node))
                && (!replicated || elements(copies).count() > 1)
        };
        self.all().filter(is_only_there).map(|copies| text(&copies[0]["index"])).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    /// The first copy of each is its primary.
    fn shards(indices: &[(&str, &[(&str, &str)])]) -> Shards {
        let copy = |index: &str, (at, (state, place)): (usize, &(&str, &str))| {
            let node = Some(place).filter(|_| *state != "UNASSIGNED");
            json!({ "index": index, "primary": at == 0, "state": state, "node": node, "unassigned_info": { "allocation_status": place } })
        };
        let index = |(name, copies): &(&str, &[(&str, &str)])| {
            (
                name.to_string(),
                json!({ "shards": { "0": Value::from_iter(copies.iter().enumerate().map(|one| copy(name, one))) } }),
            )
        };
        let indices: Value = indices.iter().map(index).collect();
        Shards(
            json!({ "nodes": { "1": { "name": "a" }, "2": { "name": "b" } }, "routing_table": { "indices": indices } }),
        )
    }

    #[test]
    fn a_copy_that_is_being_made_is_no_copy() {
        let all = shards(&[
            ("both", &[("STARTED", "1"), ("STARTED", "2")]),
            ("copying", &[("STARTED", "1"), ("INITIALIZING", "2")]),
            ("moving", &[("RELOCATING", "1")]),
            ("lost", &[("UNASSIGNED", "no_valid_shard_copy")]),
        ]);
        assert_eq!(
            (all.only_at("a", false), all.only_at("a", true)),
            (["copying", "moving"].into(), ["copying"].into())
        );
        assert!(all.only_at("b", false).is_empty());
        assert!(!all.are_opened_at("b"));
        assert!(all.id_of("b") == Some("2"));
        assert!(all.missing().is_some_and(|why| why.contains("lost") && !why.contains("copying")));
    }

    #[test]
    fn an_index_has_one_copy_unless_a_second_serves_or_the_index_is_new() {
        let mut all = shards(&[
            ("both", &[("STARTED", "1"), ("RELOCATING", "2"), ("UNASSIGNED", "no_attempt")]),
            ("copying", &[("STARTED", "1"), ("INITIALIZING", "2")]),
            ("lost", &[("UNASSIGNED", "no_valid_shard_copy")]),
            ("new", &[("STARTED", "1"), ("INITIALIZING", "2")]),
            ("single", &[("STARTED", "1")]),
            ("waiting", &[("STARTED", "1"), ("UNASSIGNED", "no_attempt")]),
        ]);
        for index in ["new", "waiting"] {
            let replica = &mut all.0["routing_table"]["indices"][index]["shards"]["0"][1];
            replica["unassigned_info"]["reason"] = "INDEX_CREATED".into();
        }
        assert_eq!(all.with_one_copy(), BTreeSet::from(["copying", "single", "waiting"]));
    }

    #[test]
    fn a_node_waits_for_its_own_primaries_and_for_those_that_are_sought() {
        let opening = shards(&[("logs", &[("INITIALIZING", "1")])]);
        assert_eq!(
            [opening.are_opened_at("a"), opening.are_opened_at("b"), opening.missing().is_some()],
            [true, false, false]
        );
        assert!(shards(&[("logs", &[("UNASSIGNED", "fetching_shard_data")])]).are_opened_at("b"));
    }
}
