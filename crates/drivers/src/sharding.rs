//! Clusters whose keys are divided among shards. The engine routes clients and fails over by itself; Mainstay forms the
//! cluster, moves slots and observes.

use crate::{
    Result,
    node::{Node, Upstream},
    progress::Progress,
};
use async_trait::async_trait;
use mainstay_model::{
    backup::{Check, Facts},
    shard::HashSlots,
};
use serde::{Deserialize, Serialize};
use std::path::PathBuf;

/// What is restored of one shard, or of a cluster without shards.
pub struct RestoredPart {
    pub directory: PathBuf,
    pub facts: Facts,
}

/// Keys that keep the clients of two shards waiting while they move.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LargeKeys {
    pub keys: Vec<LargeKey>,
    /// Whether there were too many keys to measure all.
    pub is_partial: bool,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LargeKey {
    /// As it is shown to people.
    pub name: String,
    pub bytes: u64,
}

/// Unless it is said otherwise, `node` runs and has a shard in its plan. An error that a failover may have caused is transient.
#[async_trait]
pub trait Sharding: Send + Sync {
    /// An error if the data of the primary of an unsharded cluster cannot be sharded.
    async fn check_conversion(&self, node: &Node) -> Result<()>;
    /// Checks the same, and leaves the data such that the node can start as a shard. It has no clients.
    async fn prepare_conversion(&self, node: &Node) -> Result<()>;

    /// The primary, which no other node knows yet, has these slots from now on.
    async fn claim(&self, node: &Node, slots: &HashSlots) -> Result<()>;
    /// Introduces the node to the others. Those that do not run meet it later.
    async fn meet(&self, node: &Node) -> Result<()>;
    /// Makes a new, empty node a replica. One that has a role in its shard keeps it.
    async fn follow(&self, node: &Node, primary: &Upstream) -> Result<()>;
    /// The replica becomes the primary of its shard. Without `force`, no acknowledged write is lost. With it, neither the primary
    /// nor a majority is needed, so the caller must know that no other shard has one of the node's slots.
    async fn take_over(&self, node: &Node, force: bool) -> Result<()>;
    /// Forgets `leaving`, and nodes that were removed or rebuilt earlier.
    async fn forget(&self, node: &Node, leaving: &[Upstream]) -> Result<()>;

    /// Slots of other shards that the primary imports, or has keys of.
    async fn incoming(&self, node: &Node) -> Result<HashSlots>;
    /// Moves slots with their keys from the primary `node` to the primary `target`, while clients work. It continues an interrupted
    /// move, and can be interrupted at any time. The error `KeysInDoubt` names keys that people must check; a further call continues.
    async fn move_slots(&self, node: &Node, target: &Upstream, slots: &HashSlots, progress: &Progress) -> Result<()>;
    /// Ends the primary's open moves. The caller knows that no key of them is on the way.
    async fn close_slots(&self, node: &Node) -> Result<()>;
    /// All nodes that answer get their usual settings back. After an interrupted move, a replica that has taken over refuses writes
    /// until this is called or the move is continued.
    async fn end_move(&self, _node: &Node) -> Result<()> {
        Ok(())
    }
    /// The large keys that the primary has in these slots. Its cluster may have no shards yet.
    async fn large_keys(&self, _node: &Node, _slots: &HashSlots) -> Result<LargeKeys> {
        Ok(LargeKeys::default())
    }

    /// The isolated `node` has started with the first part. It loads the others, and keeps the keys of `slots`, or without them all
    /// keys. The checks compare counts.
    async fn merge(&self, node: &Node, parts: &[RestoredPart], slots: Option<&HashSlots>) -> Result<Vec<Check>>;
    /// The slot that an assertion is about. `None` if it names no key. `node` may be isolated.
    async fn slot_of(&self, node: &Node, question: &str) -> Result<Option<u16>>;
}
