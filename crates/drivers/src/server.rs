//! Engines whose servers Mainstay runs, and their replicas.

use crate::{
    Result,
    node::{Node, Service, Upstream},
    progress::Progress,
};
use async_trait::async_trait;

#[async_trait]
pub trait Server: Send + Sync {
    /// The node as it can start, looked up before each start: where its data demand more of a setting than
    /// is wanted, it has that. For [`Server::service`].
    async fn startable(&self, node: &Node) -> Result<Node> {
        Ok(node.clone())
    }

    /// An error with the code `data_lost` if the stopped node lacks files without which it would start empty. It changes nothing.
    async fn check_data(&self, _node: &Node) -> Result<()> {
        Ok(())
    }

    /// Files to write and the process to run, from the plan alone. Pure. Does not say whether the
    /// node is primary or replica: that lives in the data directory, which survives restarts.
    fn service(&self, node: &Node) -> Service;

    /// Makes `paths.data` hold a new, empty, primary database with the plan's accounts' admin set
    /// up. Runs before the first start. A directory that an interrupted call left half done is
    /// done again; one that is complete is left alone.
    async fn bootstrap(&self, node: &Node) -> Result<()>;

    /// Runs right before a planned stop of a running node, while clients still work, and does what the stop
    /// would else make them wait for. The node is stopped whatever comes of this.
    async fn stopping(&self, _node: &Node) -> Result<()> {
        Ok(())
    }
}

#[async_trait]
pub trait Replicas: Send + Sync {
    /// Makes `paths.data` (empty or absent) ready to start as a replica of `upstream`, copying
    /// what must be copied before the start. Half done is done again from the start.
    async fn join(&self, node: &Node, upstream: &Upstream, progress: &Progress) -> Result<()>;

    /// On the primary `node`: removes what `leaving` left behind (slots, ACLs). Absent is done.
    async fn leave(&self, _node: &Node, _leaving: &Upstream) -> Result<()> {
        Ok(())
    }
}
