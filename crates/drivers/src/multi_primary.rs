//! Multi-primary clusters: every node accepts writes, and a majority of the nodes (the quorum)
//! decides what is committed.
//!
//! One node bootstraps the cluster with its data, and the others join it. A restarted node finds
//! the others by itself. After all nodes were down, engines recover in one of two ways. Either the
//! node with the newest data must bootstrap the cluster again ([`Bootstrap`]). Or the nodes
//! **vote**: their data lists the members, none serves until a majority runs, and they find the
//! newest data themselves.

use crate::{
    Result,
    node::{Node, Service, Upstream},
    progress::Progress,
    storage::Source,
};
use async_trait::async_trait;
use mainstay_model::{Error, node::Position};
use serde::{Deserialize, Serialize};

#[async_trait]
pub trait MultiPrimary: Send + Sync {
    /// What this mode does and does not guarantee, for users who are about to choose it. One
    /// sentence each.
    fn notes(&self) -> &'static [&'static str];

    /// `None` if the nodes vote, and so need no bootstrap after all were down.
    fn bootstrap(&self) -> Option<&dyn Bootstrap>;

    /// Prepares `paths.data` (empty or absent) so that the node can join the cluster of the running
    /// `member`. After an interrupted call it starts over.
    async fn join(&self, node: &Node, member: &Upstream, progress: &Progress) -> Result<()>;

    /// Makes a joining node a full member, for example by promoting an etcd learner. Called
    /// repeatedly for a started node until it serves. A call that comes too early is not an error.
    async fn admit(&self, _node: &Node) -> Result<()> {
        Ok(())
    }

    /// Fails if stopping the serving `node` would make data unavailable although a majority of the
    /// nodes runs, or if data would be lost with the node's own data.
    async fn may_stop(&self, _node: &Node, _purpose: StopFor) -> Result<()> {
        Ok(())
    }

    /// Asks the serving `node` which data exists only on `absent`, a node that does not serve.
    /// Returns a description for users.
    async fn sole_copies(&self, _node: &Node, _absent: &Upstream) -> Result<Option<String>> {
        Ok(None)
    }

    /// Moves the data of the serving `node` to the other nodes before its removal. Fails if they do
    /// not take it.
    async fn evacuate(&self, _node: &Node) -> Result<()> {
        Ok(())
    }

    /// Lets the serving `node` take data again after [`MultiPrimary::evacuate`].
    async fn end_evacuation(&self, _node: &Node) -> Result<()> {
        Ok(())
    }

    /// Removes `leaving` from the quorum, through the running `node`. If the nodes vote, `leaving`
    /// may still be running. Idempotent. Nodes that do not vote notice by themselves that a node
    /// has left.
    async fn leave(&self, _node: &Node, _leaving: &Upstream) -> Result<()> {
        Ok(())
    }

    /// Serves the files of `node` that a node on another host requests through
    /// [`FarFiles`](crate::peers::FarFiles). The name is input from that host.
    async fn lend(&self, node: &Node, _name: &str) -> Result<Box<dyn Source>> {
        Err(Error::forbidden(format!("{} has no files for other nodes", node.plan.name)))
    }

    /// The running node's view of its membership in the cluster.
    async fn membership(&self, node: &Node) -> Result<Membership>;
}

/// For engines in which one node must bootstrap the cluster after all nodes were down.
#[async_trait]
pub trait Bootstrap: Send + Sync {
    /// Like `Server::service`, for the node that bootstraps the cluster: it looks for no other
    /// nodes. Its process is not restarted automatically, as it would bootstrap a second cluster.
    fn first_service(&self, node: &Node) -> Service;

    /// The last position in the data of the stopped `node`. Positions of the same history are
    /// comparable across nodes.
    async fn last_position(&self, node: &Node) -> Result<Position>;
}

/// Why a node is about to be stopped.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum StopFor {
    Restart,
    /// The node rejoins without its data.
    Resync,
    Removal,
    /// The node is removed after a new node has joined.
    Move,
}

#[derive(Debug, Clone, PartialEq)]
pub struct Membership {
    /// Whether the node belongs to the majority and accepts writes.
    pub serves: bool,
    /// The names of the other nodes that this node is connected to.
    pub others: Vec<String>,
    pub position: Option<Position>,
    /// One sentence that describes a problem, if there is one.
    pub detail: Option<String>,
}
