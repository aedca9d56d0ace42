//! Routine maintenance of a running server: repairs, drift and changed collations.

use crate::{Result, node::Node, progress::Progress};
use async_trait::async_trait;

/// Routine maintenance of a running server: repairs, drift and changed collations.
#[async_trait]
pub trait ServerMaintenance: Send + Sync {
    /// Corrects what an earlier version of Mainstay has left in the data of the running `node`.
    /// Runs once for each process of the server and of the agent, on primaries and replicas.
    async fn repair(&self, node: &Node) -> Result<()>;

    /// Adapts to changes that users made directly in the database, for example by updating
    /// privileges. Runs about once a minute, on primaries and replicas.
    async fn maintain(&self, _node: &Node) -> Result<()> {
        Ok(())
    }

    /// Lists, for display, the collations whose version on this host differs from the version that
    /// the data was sorted with.
    async fn changed_collations(&self, _node: &Node) -> Result<Vec<String>> {
        Ok(vec![])
    }

    /// Rebuilds the running primary's indexes that use changed collations, which then no longer
    /// count as changed. Returns how many.
    async fn reindex(&self, _node: &Node, _progress: &Progress) -> Result<u64> {
        Ok(0)
    }
}
