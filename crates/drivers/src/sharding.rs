//! Clusters whose keys are divided among shards. The engine routes clients and fails over by
//! itself; Mainstay forms the cluster, moves slots and observes.

use crate::{
    Result,
    node::{ClusterPeer, Node},
    progress::Progress,
};
use async_trait::async_trait;
use mainstay_model::{
    backup::{BackupMetadata, Check},
    shard::HashSlots,
};
use serde::{Deserialize, Serialize};
use std::path::PathBuf;

/// The restored files of one shard, or of an unsharded cluster.
pub struct RestoredShard {
    /// The directory with the shard's restored files.
    pub directory: PathBuf,
    /// The backup's metadata for this shard, such as its counts.
    pub facts: BackupMetadata,
}

/// Keys so large that moving them blocks the clients of both shards.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LargeKeys {
    /// The keys that were found to be too large to move without blocking clients.
    pub keys: Vec<LargeKey>,
    /// Whether there were too many keys to measure all.
    pub is_partial: bool,
}

/// A key so large that moving it to another shard blocks clients.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LargeKey {
    /// The key, formatted for display.
    pub name: String,
    /// The key's size, with its value.
    pub bytes: u64,
}

/// Forms a sharded cluster and moves hash slots between its shards. Unless a method says otherwise,
/// `node` is running and has a shard in its plan. Errors that a failover may have caused are
/// transient.
#[async_trait]
pub trait Sharding: Send + Sync {
    /// Fails if the data of this primary of an unsharded cluster cannot be sharded.
    async fn check_conversion(&self, node: &Node) -> Result<()>;
    /// Runs the checks of `check_conversion`, and prepares the data so that the node can start as a
    /// shard. The node has no clients.
    async fn prepare_conversion(&self, node: &Node) -> Result<()>;

    /// Assigns these hash slots to a primary that no other node knows yet.
    async fn assign_slots(&self, node: &Node, slots: &HashSlots) -> Result<()>;
    /// Introduces the node to the cluster's other nodes (`CLUSTER MEET`). Those that are not
    /// running meet it later.
    async fn meet(&self, node: &Node) -> Result<()>;
    /// Makes a new, empty node a replica of its shard's `primary`. A node that already has a role
    /// in its shard keeps it.
    async fn follow(&self, node: &Node, primary: &ClusterPeer) -> Result<()>;
    /// Promotes the replica to primary of its shard. Without `force`, no acknowledged write is
    /// lost. With it, neither the primary nor a majority is needed, so the caller must know that no
    /// other shard owns one of the node's slots.
    async fn take_over(&self, node: &Node, force: bool) -> Result<()>;
    /// Removes `leaving`, and nodes that were removed or rebuilt earlier, from this node's list of
    /// cluster members (`CLUSTER FORGET`).
    async fn forget(&self, node: &Node, leaving: &[ClusterPeer]) -> Result<()>;

    /// The slots of other shards that the primary is importing or has keys of.
    async fn incoming_slots(&self, node: &Node) -> Result<HashSlots>;
    /// Moves slots with their keys from the primary `node` to the primary `target`, while clients
    /// are served. It can be interrupted at any time, and resumes an interrupted move. The error
    /// `KeysInDoubt` names keys that a user must check; another call continues.
    async fn move_slots(
        &self,
        node: &Node,
        target: &ClusterPeer,
        slots: &HashSlots,
        progress: &Progress,
    ) -> Result<()>;
    /// Clears the migrating or importing state of the primary's hash slots
    /// (`CLUSTER SETSLOT … STABLE`). The caller must know that none of their keys is in transit.
    async fn close_slots(&self, node: &Node) -> Result<()>;
    /// Restores, on all reachable nodes, the settings that a move has changed. After an interrupted
    /// move, a promoted replica refuses writes until this is called or the move is resumed.
    async fn end_move(&self, _node: &Node) -> Result<()> {
        Ok(())
    }
    /// Finds the primary's large keys in these slots. The cluster may still be unsharded.
    async fn large_keys(&self, _node: &Node, _slots: &HashSlots) -> Result<LargeKeys> {
        Ok(LargeKeys::default())
    }

    /// Merges restored shards: loads the remaining `parts` into the isolated `node`, which was
    /// started with the first one. Keeps only the keys of `slots`, or with `None` all keys. The
    /// returned checks compare counts.
    async fn merge(
        &self,
        node: &Node,
        parts: &[RestoredShard],
        slots: Option<&HashSlots>,
    ) -> Result<Vec<Check>>;
    /// The hash slot of the key that a user's check query (assertion) reads, which decides the
    /// shard to run it on. `None` if the query names no key. `node` may be the temporary instance
    /// of a restore.
    async fn query_slot(&self, node: &Node, query: &str) -> Result<Option<u16>>;
}
