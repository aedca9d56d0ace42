//! A cluster with its nodes and credentials.

use mainstay_drivers::engine::{NodePlan, Upstream};
use mainstay_model::{
    Error, ErrorCode, NodeId, Result,
    cluster::Cluster,
    credentials::Accounts,
    node::{Node, NodeRole},
};
use std::net::IpAddr;

/// Everything that requests to the agent need to know about a cluster.
#[derive(Debug, Clone, PartialEq)]
pub struct Topology {
    pub cluster: Cluster,
    pub nodes: Vec<Node>,
    pub accounts: Accounts,
}

impl Topology {
    pub fn node(&self, id: &NodeId) -> Result<&Node> {
        self.nodes.iter().find(|n| &n.id == id).ok_or_else(|| Error::not_found("node", id.as_str()))
    }

    pub fn primary(&self) -> Result<&Node> {
        let id = self.cluster.primary.as_ref().ok_or_else(|| no_primary(&self.cluster))?;
        self.node(id)
    }

    pub fn is_primary(&self, node: &Node) -> bool {
        self.cluster.primary.as_ref() == Some(&node.id)
    }

    /// The nodes that replicate from the primary, or should. A fenced node is not a replica until it was seeded again.
    pub fn replicas(&self) -> impl Iterator<Item = &Node> {
        self.beside_primary().filter(|n| !n.is_fenced())
    }

    /// The primary, if there is one, then its replicas.
    pub fn primary_first(&self) -> impl Iterator<Item = &Node> {
        self.primary().ok().into_iter().chain(self.replicas())
    }

    /// The replicas, then their primary, if there is one.
    pub fn replicas_first(&self) -> impl Iterator<Item = &Node> {
        self.replicas().chain(self.primary().ok())
    }

    /// All nodes except the primary.
    pub fn beside_primary(&self) -> impl Iterator<Item = &Node> {
        self.nodes.iter().filter(|n| !self.is_primary(n))
    }

    pub fn plan(&self, node: &Node) -> Result<NodePlan> {
        Ok(NodePlan {
            id: node.id.clone(),
            name: node.name.clone(),
            cluster: self.cluster.id.clone(),
            cluster_name: self.cluster.name.clone(),
            engine: self.cluster.engine.clone(),
            version: self.cluster.version.clone(),
            address: address(node)?,
            port: node.address.port,
            settings: self.cluster.settings_of(&node.id),
            accounts: self.accounts.clone(),
            keeps_log: self.cluster.log.is_some(),
            server_defaults: self.cluster.setup.server_defaults,
            locale: self.cluster.setup.locale.clone(),
            peers: if self.cluster.is_multi_primary() { Some(self.peers_of(node)?) } else { None },
            endpoint: self.cluster.setup.node_endpoints.get(&node.name).cloned(),
        })
    }

    pub fn plan_of(&self, node: &NodeId) -> Result<NodePlan> {
        self.plan(self.node(node)?)
    }

    pub fn primary_plan(&self) -> Result<NodePlan> {
        self.plan(self.primary()?)
    }

    pub fn plans(&self) -> Result<Vec<NodePlan>> {
        self.nodes.iter().map(|n| self.plan(n)).collect()
    }

    /// `node` as the other side of a replication.
    pub fn peer(&self, node: &Node) -> Result<Upstream> {
        Ok(Upstream { node: node.id.clone(), name: node.name.clone(), address: address(node)?, port: node.address.port })
    }

    pub fn peer_of(&self, node: &NodeId) -> Result<Upstream> {
        self.peer(self.node(node)?)
    }

    /// The other nodes that have an address already.
    fn peers_of(&self, node: &Node) -> Result<Vec<Upstream>> {
        self.nodes.iter().filter(|n| n.id != node.id && !n.address.host.is_empty()).map(|n| self.peer(n)).collect()
    }

    /// The nodes that accept writes.
    pub fn writable(&self) -> impl Iterator<Item = &Node> {
        self.primary_first().filter(|n| self.cluster.role_of(&n.id) == NodeRole::Primary)
    }

    /// The nodes that may replicate from `node`.
    pub fn others(&self, node: &NodeId) -> Result<Vec<Upstream>> {
        self.nodes.iter().filter(|n| &n.id != node && !n.is_fenced()).map(|n| self.peer(n)).collect()
    }
}

fn address(node: &Node) -> Result<IpAddr> {
    node.address.host.parse().map_err(|_| Error::internal(format!("node {} has no address yet", node.name)))
}

fn no_primary(cluster: &Cluster) -> Error {
    Error::conflict(ErrorCode::NoPrimary, format!("cluster {} has no primary", cluster.name))
}
