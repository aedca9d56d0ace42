//! Reads from the routing table which nodes have the copies of each shard.

use super::api::get;
use crate::http::{Api, elements, text};
use mainstay_drivers::Result;
use mainstay_model::error::sanitize;
use serde_json::Value;
use std::collections::BTreeSet;

/// The routing table and the node names in one node's cluster state.
pub(super) struct Shards(Value);

/// Iterates over the values of a JSON object. Any other value has none.
pub(super) fn object_values(object: &Value) -> impl Iterator<Item = &Value> {
    object.as_object().into_iter().flat_map(|fields| fields.values())
}

/// Lists up to five names for a message.
pub(super) fn format_names(names: &BTreeSet<&str>) -> String {
    let more =
        if names.len() > 5 { format!(" and {} more", names.len() - 5) } else { String::new() };
    names.iter().take(5).map(|name| sanitize(name)).collect::<Vec<_>>().join(", ") + &more
}

fn is_active(copy: &Value) -> bool {
    ["STARTED", "RELOCATING"].contains(&text(&copy["state"]))
}

/// Whether the shard was never placed on a node, so that nothing was written to it. The documents
/// of a clone are still in its source then.
fn was_never_assigned(primary: &Value) -> bool {
    primary["state"] == "UNASSIGNED"
        && ["EMPTY_STORE", "LOCAL_SHARDS"].contains(&text(&primary["recovery_source"]["type"]))
}

impl Shards {
    pub async fn read(api: &Api) -> Result<Shards> {
        let path =
            "/_cluster/state/routing_table,nodes?local=true&filter_path=nodes.*.name,routing_table";
        get(api, "listing the shards", path).await.map(Shards)
    }

    /// Iterates over all shards. Each is an array of its copies.
    fn shards(&self) -> impl Iterator<Item = &Value> {
        object_values(&self.0["routing_table"]["indices"])
            .flat_map(|index| object_values(&index["shards"]))
    }

    fn primaries(&self) -> impl Iterator<Item = &Value> {
        self.shards().flat_map(elements).filter(|copy| copy["primary"] == true)
    }

    fn is_on(&self, copy: &Value, node: &str) -> bool {
        self.0["nodes"][text(&copy["node"])]["name"] == node
    }

    /// Returns the ID of the node with this name, if it is connected.
    pub fn node_id(&self, node: &str) -> Option<&str> {
        self.0["nodes"]
            .as_object()?
            .iter()
            .find(|(_, info)| info["name"] == node)
            .map(|(id, _)| id.as_str())
    }

    /// Whether a primary shard is initializing on that node, or still waits for its allocation.
    pub fn is_recovering_at(&self, node: &str) -> bool {
        let awaits_allocation = |copy: &Value| {
            ["no_attempt", "fetching_shard_data", "deciders_throttled"]
                .contains(&text(&copy["unassigned_info"]["allocation_status"]))
        };
        self.primaries().any(|copy| match text(&copy["state"]) {
            "INITIALIZING" => self.is_on(copy, node),
            "UNASSIGNED" => awaits_allocation(copy),
            _ => false,
        })
    }

    /// Returns the indices with a shard that no running node has.
    pub fn indices_with_unassigned_primaries(&self) -> BTreeSet<&str> {
        self.primaries()
            .filter(|copy| copy["state"] == "UNASSIGNED")
            .map(|copy| text(&copy["index"]))
            .collect()
    }

    /// Returns the indices of which no shard was ever placed on a node, as with an allocation rule
    /// that no node meets. They have no documents.
    pub fn indices_never_assigned(&self) -> BTreeSet<&str> {
        let mut indices = self.indices_with_unassigned_primaries();
        for copy in self.primaries() {
            if !was_never_assigned(copy) {
                indices.remove(text(&copy["index"]));
            }
        }
        indices
    }

    /// Returns the indices whose documents a snapshot with these `failures` lacks, or the first
    /// failure of a shard that a node had.
    pub fn indices_missing_in<'a>(
        &self,
        failures: &'a Value,
    ) -> std::result::Result<BTreeSet<&'a str>, &'a Value> {
        let mut indices = BTreeSet::new();
        for failure in elements(failures) {
            let is_same = |copy: &&Value| {
                copy["index"] == failure["index"] && copy["shard"] == failure["shard_id"]
            };
            match self.primaries().find(is_same) {
                Some(copy) if was_never_assigned(copy) => {}
                Some(copy) if copy["state"] == "UNASSIGNED" => {
                    indices.insert(text(&failure["index"]));
                }
                _ => return Err(failure),
            }
        }
        Ok(indices)
    }

    /// Describes the indices that lack a shard, and what to do about them.
    pub fn describe_missing(&self) -> Option<String> {
        let indices = self.indices_with_unassigned_primaries();
        let advice = "start the nodes that are down, or delete these indices, or stop the cluster and restore a backup";
        (!indices.is_empty()).then(|| {
            format!(
                "no running node has some shards of the indices {}; {advice}",
                format_names(&indices)
            )
        })
    }

    /// Returns the indices with a shard that has only one active copy. A new index does not count
    /// while its first replicas initialize.
    pub fn indices_with_one_copy(&self) -> BTreeSet<&str> {
        let is_new = |copy: &Value| {
            copy["state"] == "INITIALIZING" && copy["unassigned_info"]["reason"] == "INDEX_CREATED"
        };
        let has_one_copy = |copies: &&Value| {
            elements(copies).filter(|copy| is_active(copy)).count() == 1
                && !elements(copies).any(is_new)
        };
        self.shards().filter(has_one_copy).map(|copies| text(&copies[0]["index"])).collect()
    }

    /// Returns the indices with a shard whose only active copy is on this node. With `replicated`,
    /// it returns only indices that have replicas configured.
    pub fn indices_only_on(&self, node: &str, replicated: bool) -> BTreeSet<&str> {
        let is_only_on_node = |copies: &&Value| {
            let mut active = elements(copies).filter(|copy| is_active(copy)).peekable();
            active.peek().is_some()
                && active.all(|copy| self.is_on(copy, node))
                && (!replicated || elements(copies).count() > 1)
        };
        self.shards().filter(is_only_on_node).map(|copies| text(&copies[0]["index"])).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    /// Builds a routing table with one shard for each index. The first copy is the primary.
    fn shards(indices: &[(&str, &[(&str, &str)])]) -> Shards {
        let copy = |index: &str, (position, (state, node_or_status)): (usize, &(&str, &str))| {
            let node = Some(node_or_status).filter(|_| *state != "UNASSIGNED");
            json!({ "index": index, "primary": position == 0, "state": state, "node": node, "unassigned_info": { "allocation_status": node_or_status } })
        };
        let index = |(name, copies): &(&str, &[(&str, &str)])| {
            (
                name.to_string(),
                json!({ "shards": { "0": Value::from_iter(copies.iter().enumerate().map(|entry| copy(name, entry))) } }),
            )
        };
        let indices: Value = indices.iter().map(index).collect();
        Shards(
            json!({ "nodes": { "1": { "name": "a" }, "2": { "name": "b" } }, "routing_table": { "indices": indices } }),
        )
    }

    #[test]
    fn a_copy_that_is_being_made_is_no_copy() {
        let table = shards(&[
            ("both", &[("STARTED", "1"), ("STARTED", "2")]),
            ("copying", &[("STARTED", "1"), ("INITIALIZING", "2")]),
            ("moving", &[("RELOCATING", "1")]),
            ("lost", &[("UNASSIGNED", "no_valid_shard_copy")]),
        ]);
        assert_eq!(table.indices_only_on("a", false), BTreeSet::from(["copying", "moving"]));
        assert_eq!(table.indices_only_on("a", true), BTreeSet::from(["copying"]));
        assert!(table.indices_only_on("b", false).is_empty());
        assert!(!table.is_recovering_at("b"));
        assert!(table.node_id("b") == Some("2"));
        assert!(
            table
                .describe_missing()
                .is_some_and(|reason| reason.contains("lost") && !reason.contains("copying"))
        );
    }

    #[test]
    fn an_index_has_one_copy_unless_a_second_serves_or_the_index_is_new() {
        let mut table = shards(&[
            ("both", &[("STARTED", "1"), ("RELOCATING", "2"), ("UNASSIGNED", "no_attempt")]),
            ("copying", &[("STARTED", "1"), ("INITIALIZING", "2")]),
            ("lost", &[("UNASSIGNED", "no_valid_shard_copy")]),
            ("new", &[("STARTED", "1"), ("INITIALIZING", "2")]),
            ("single", &[("STARTED", "1")]),
            ("waiting", &[("STARTED", "1"), ("UNASSIGNED", "no_attempt")]),
        ]);
        for index in ["new", "waiting"] {
            let replica = &mut table.0["routing_table"]["indices"][index]["shards"]["0"][1];
            replica["unassigned_info"]["reason"] = "INDEX_CREATED".into();
        }
        assert_eq!(table.indices_with_one_copy(), BTreeSet::from(["copying", "single", "waiting"]));
    }

    #[test]
    fn only_a_shard_that_had_data_is_missing_in_a_snapshot() {
        let mut table = shards(&[
            ("empty", &[("UNASSIGNED", "deciders_no")]),
            ("lost", &[("UNASSIGNED", "no_valid_shard_copy")]),
            ("served", &[("STARTED", "1")]),
        ]);
        for (index, source) in [("empty", "EMPTY_STORE"), ("lost", "EXISTING_STORE")] {
            let primary = &mut table.0["routing_table"]["indices"][index]["shards"]["0"][0];
            primary["shard"] = 0.into();
            primary["recovery_source"] = json!({ "type": source });
        }
        let failure = |index: &str| json!({ "index": index, "shard_id": 0 });
        let unassigned = json!([failure("empty"), failure("lost")]);
        assert_eq!(table.indices_missing_in(&unassigned), Ok(BTreeSet::from(["lost"])));
        assert!(table.indices_missing_in(&json!([failure("served")])).is_err());
    }

    #[test]
    fn a_node_waits_for_its_own_primaries_and_for_those_that_are_sought() {
        let opening = shards(&[("logs", &[("INITIALIZING", "1")])]);
        assert_eq!(
            [
                opening.is_recovering_at("a"),
                opening.is_recovering_at("b"),
                opening.describe_missing().is_some()
            ],
            [true, false, false]
        );
        assert!(
            shards(&[("logs", &[("UNASSIGNED", "fetching_shard_data")])]).is_recovering_at("b")
        );
    }
}
