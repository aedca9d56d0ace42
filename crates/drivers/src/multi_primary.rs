//! Clusters whose nodes are equals: each accepts writes, and a majority of them decides what counts.
//!
//! One node begins such a cluster with the data that it has, and the others join it. A node that starts again looks for the
//! others by itself. After all were down there are two ways back. Either one node has to begin anew, the one with the newest
//! data ([`Bootstrap`]). Or the nodes **vote**: their data names the members, none serves before a majority of those runs,
//! and they find the newest data themselves.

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
    /// What people should know before they choose this mode, one sentence each: what it promises and what it does not.
    fn notes(&self) -> &'static [&'static str];

    /// `None` where the nodes vote.
    fn bootstrap(&self) -> Option<&dyn Bootstrap>;

    /// Makes `paths.data` (empty or absent) ready to start beside the others, of which `member` runs. Half done is done
    /// again from the start.
    async fn join(&self, node: &Node, member: &Upstream, progress: &Progress) -> Result<()>;

    /// Called again and again for a started node until it serves: does what is left to make a node that joins a full member.
    /// That it is too early for this is no error.
    async fn admit(&self, _node: &Node) -> Result<()> {
        Ok(())
    }

    /// An error if data would be unavailable while the serving `node` is stopped, although a majority of the nodes runs; or
    /// would be lost with the node's own data.
    async fn may_stop(&self, _node: &Node, _purpose: StopFor) -> Result<()> {
        Ok(())
    }

    /// Asks the serving `node` for data that only `absent` has, which does not serve. The result names that data for people.
    async fn sole_copies(&self, _node: &Node, _absent: &Upstream) -> Result<Option<String>> {
        Ok(None)
    }

    /// Moves the data of the serving `node` to the others before it is removed. An error if they do not take it.
    async fn evacuate(&self, _node: &Node) -> Result<()> {
        Ok(())
    }

    /// Lets the serving `node` take data again after [`MultiPrimary::evacuate`].
    async fn end_evacuation(&self, _node: &Node) -> Result<()> {
        Ok(())
    }

    /// At the running `node`: `leaving` no longer counts towards the majority. Where the nodes vote, it may still run.
    /// Forgotten already is done. Others notice by themselves that a node has left.
    async fn leave(&self, _node: &Node, _leaving: &Upstream) -> Result<()> {
        Ok(())
    }

    /// Files of `node` that a node on another host asks for by [`FarFiles`](crate::peers::FarFiles). The name comes from that host.
    async fn lend(&self, node: &Node, _name: &str) -> Result<Box<dyn Source>> {
        Err(Error::forbidden(format!("{} has no files for other nodes", node.plan.name)))
    }

    /// How the running `node` stands with the others.
    async fn membership(&self, node: &Node) -> Result<Membership>;
}

#[async_trait]
pub trait Bootstrap: Send + Sync {
    /// [`Engine::service`](crate::engine::Engine::service) of the node that begins the cluster: it looks for no others. Its
    /// process is not started again by itself, or it would begin a second cluster.
    fn first_service(&self, node: &Node) -> Service;

    /// Where the data of the stopped `node` ends. Positions of the same history compare, whichever node wrote.
    async fn last_position(&self, node: &Node) -> Result<Position>;
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum StopFor {
    Restart,
    /// It joins again without its data.
    Resync,
    Removal,
    /// It is removed after a new node has joined.
    Move,
}

#[derive(Debug, Clone, PartialEq)]
pub struct Membership {
    /// It belongs to the majority and accepts writes.
    pub serves: bool,
    /// The other nodes that it is connected to, by name.
    pub others: Vec<String>,
    pub position: Option<Position>,
    /// One sentence where something is not as it should be.
    pub detail: Option<String>,
}
