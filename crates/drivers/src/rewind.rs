//! Rewind: turning a former primary into a replica by reusing its data, instead of making a full
//! copy.

use crate::{
    Result,
    disk_state::{DataOnDisk, NodeDiskState, WalEnd},
    node::{ClusterPeer, Node},
    progress::Progress,
};
use async_trait::async_trait;
use mainstay_model::{Error, ErrorCode, node::NodeRole, output::RebuildMethod};
use std::path::Path;

/// Turns a former primary into a replica by reusing its data, like `pg_rewind`. If any method
/// fails, the node gets a full copy, and the error's message is shown as the reason.
#[async_trait]
pub trait Rewinder: Send + Sync {
    /// Grants or revokes the access to the running primary that other nodes need for a rewind.
    async fn set_access(&self, _primary: &Node, _is_allowed: bool) -> Result<()> {
        Ok(())
    }

    /// Plans the rewind by comparing the stopped node's files with `upstream`. Changes no files.
    async fn plan(
        &self,
        old: &Node,
        upstream: &ClusterPeer,
        progress: &Progress,
    ) -> Result<Box<dyn RewindPlan>>;

    /// Checks the running replica for damage that its files did not show.
    async fn verify(&self, _node: &Node) -> Result<()> {
        Ok(())
    }
}

/// A rewind of a former primary that was planned and can now be applied.
#[async_trait]
pub trait RewindPlan: Send + Sync {
    /// Creates `into` from the files of `old`, durable and ready to start as a replica. Writes that
    /// `upstream` lacks stay readable in the directory of `old` at every moment. If there are none,
    /// that directory is gone afterwards.
    async fn apply(
        &self,
        old: &Node,
        into: &Path,
        upstream: &ClusterPeer,
        progress: &Progress,
    ) -> Result<RebuildMethod>;
}

/// Returns the end of the WAL. Fails unless the files are a primary's and include WAL.
pub fn primary_wal_end(stored: Option<NodeDiskState>) -> Result<WalEnd> {
    match stored {
        Some(NodeDiskState { role: NodeRole::Primary, data: DataOnDisk::Wal(end) }) => Ok(end),
        Some(NodeDiskState { role: NodeRole::Replica, .. }) => {
            Err(Error::conflict(ErrorCode::NotAPrimary, "it is not a former primary"))
        }
        _ => Err(Error::failed(ErrorCode::LogMissing, "its log or its data files are missing")),
    }
}
