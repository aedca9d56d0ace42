//! Synchronous replication: the primary acknowledges a write only when a replica has it too.

use crate::{
    Result,
    node::{ClusterPeer, Node},
};
use async_trait::async_trait;
use mainstay_model::node::WalPosition;
use std::collections::BTreeMap;

/// Configures and monitors synchronous replication, in which a write is acknowledged only when a
/// replica has it too.
#[async_trait]
pub trait SyncReplication: Send + Sync {
    /// Sets the primary's synchronous replicas, and returns the position from which that applies. A
    /// write is then acknowledged only when one of `replicas` has it on disk; other replicas do not
    /// count. An empty list turns this off, and releases waiting writes. The setting survives
    /// restarts, but no replica or restored backup inherits it.
    async fn set_sync_replicas(&self, node: &Node, replicas: &[ClusterPeer])
    -> Result<WalPosition>;

    /// Opens a session that monitors replication on the running primary.
    async fn open_monitor(&self, node: &Node) -> Result<Box<dyn ReplicationMonitor>>;

    /// The highest position that the running replica has ever confirmed. Fails while that is
    /// unknown, such as just after its start.
    async fn confirmed_position(&self, node: &Node) -> Result<WalPosition>;
}

/// A monitoring session that stays open, as a primary is polled twice a second and a login costs
/// far more than the query.
#[async_trait]
pub trait ReplicationMonitor: Send + Sync {
    /// Returns the primary's position and, by name, the position in bytes that each caught-up
    /// replica has on disk. Fails if the node is no longer a primary.
    async fn flushed_positions(&self) -> Result<(WalPosition, BTreeMap<String, u64>)>;
}
