//! What can become wrong about a server without anybody changing it.

use crate::{Result, node::Node, progress::Progress};
use async_trait::async_trait;

#[async_trait]
pub trait Upkeep: Send + Sync {
    /// Corrects what an earlier version of Mainstay has left in the data of the running `node`. Runs once for each process of
    /// the server and of the agent, on primaries and replicas.
    async fn repair(&self, node: &Node) -> Result<()>;

    /// Catches up with what users have changed by themselves. Runs about once a minute, on primaries and replicas.
    async fn maintain(&self, _node: &Node) -> Result<()> {
        Ok(())
    }

    /// Collations that sort by another version of their rules on this host than the data was sorted by, for people.
    async fn changed_collations(&self, _node: &Node) -> Result<Vec<String>> {
        Ok(vec![])
    }

    /// On the running primary: rebuilds the indexes that depend on those, after which none is changed. Returns how many.
    async fn reindex(&self, _node: &Node, _progress: &Progress) -> Result<u64> {
        Ok(0)
    }
}
