//! Engines whose servers Mainstay runs, and their replicas.

use crate::{
    Result,
    node::{ClusterPeer, Node, ServiceSpec},
    progress::Progress,
};
use async_trait::async_trait;

/// Initializes a node's data and describes its server process, for engines that Mainstay runs.
#[async_trait]
pub trait ManagedServer: Send + Sync {
    /// Returns the node with its settings adjusted to what its data requires, for
    /// [`ManagedServer::service`]: a PostgreSQL replica needs limits as high as its primary's.
    /// Called before each start, and may also update the node's configuration files.
    async fn prepare_start(&self, node: &Node) -> Result<Node> {
        Ok(node.clone())
    }

    /// Fails with the code `data_lost` if the stopped node lacks files without which it would start
    /// empty. Changes nothing.
    async fn check_data(&self, _node: &Node) -> Result<()> {
        Ok(())
    }

    /// Returns the files to write and the process to run, as a pure function of the plan. It does
    /// not decide whether the node is primary or replica: the data directory holds that, so that it
    /// survives restarts.
    fn service(&self, node: &Node) -> ServiceSpec;

    /// Raise this when a release changes [`ManagedServer::service`] so that running servers need a
    /// restart. `mainstay doctor` then names the nodes that started with a lower revision.
    fn service_revision(&self) -> u32 {
        0
    }

    /// Initializes `paths.data` as a new, empty primary with the plan's admin account. Runs before
    /// the first start. After an interrupted call it starts over; a complete directory is left
    /// alone.
    async fn bootstrap(&self, node: &Node) -> Result<()>;

    /// Does work that would make clients wait during a planned stop, such as a checkpoint. Called
    /// right before the stop, while clients are still served. The node is stopped even if this
    /// fails.
    async fn before_stop(&self, _node: &Node) -> Result<()> {
        Ok(())
    }
}

/// Adds replicas to a primary, and removes them.
#[async_trait]
pub trait Replicas: Send + Sync {
    /// Prepares `paths.data` (empty or absent) to start as a replica of `upstream`, and copies the
    /// data that is needed before the start. After an interrupted call it starts over.
    async fn join(&self, node: &Node, upstream: &ClusterPeer, progress: &Progress) -> Result<()>;

    /// Removes the slots and ACLs of the replica `leaving` from the primary `node`. Idempotent.
    async fn remove_replica(&self, _node: &Node, _leaving: &ClusterPeer) -> Result<()> {
        Ok(())
    }
}
