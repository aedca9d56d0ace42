//! A cluster with its nodes and credentials, from which the arguments of agent requests are built.
//!
//! A *plan* is the desired state of one node, as its agent gets it. A *fenced* node is a former
//! primary that may not start until it is rebuilt.

use mainstay_drivers::{
    engine::{ClusterPeer, NodePlan, ShardPlan},
    runtime::ResourceLimits,
};
use mainstay_model::{
    Error, ErrorCode, NodeId, Result,
    cluster::{Cluster, SocketAddress},
    credentials::Accounts,
    fleet::Host,
    node::{Node, NodeRole},
    shard::Shard,
};
use std::net::IpAddr;

/// Everything that requests to the agent need to know about a cluster.
#[derive(Debug, Clone, PartialEq)]
pub struct Topology {
    pub cluster: Cluster,
    pub nodes: Vec<Node>,
    pub accounts: Accounts,
    /// Empty unless the nodes need to know of each other's hosts.
    pub hosts: Vec<Host>,
}

impl Topology {
    pub fn node(&self, id: &NodeId) -> Result<&Node> {
        self.nodes.iter().find(|n| &n.id == id).ok_or_else(|| Error::not_found("node", id.as_str()))
    }

    pub fn primary(&self) -> Result<&Node> {
        let id = self.cluster.primary.as_ref().ok_or_else(|| no_primary(&self.cluster))?;
        self.node(id)
    }

    /// Whether the node is the primary of the cluster, or of its shard.
    pub fn is_primary(&self, node: &Node) -> bool {
        self.cluster.primary_of(&node.id) == Some(&node.id)
    }

    /// The primary that the node follows, or is.
    pub fn primary_of(&self, node: &NodeId) -> Result<&Node> {
        self.node(self.cluster.primary_of(node).ok_or_else(|| no_primary(&self.cluster))?)
    }

    /// The primary, if there is one, or that of each shard.
    pub fn primaries(&self) -> impl Iterator<Item = &Node> {
        self.nodes.iter().filter(|n| self.is_primary(n))
    }

    pub fn shard_primary(&self, number: u32) -> Result<&Node> {
        let shard = self.cluster.setup.shards.iter().find(|shard| shard.number == number);
        self.node(&shard.ok_or_else(|| Error::not_found("shard", &number.to_string()))?.primary)
    }

    /// The nodes that replicate from the primary, or should. A fenced node is not a replica until
    /// it was seeded again.
    pub fn replicas(&self) -> impl Iterator<Item = &Node> {
        self.non_primaries().filter(|n| !n.is_fenced())
    }

    /// The primary, if there is one, then its replicas.
    pub fn primary_first(&self) -> impl Iterator<Item = &Node> {
        self.primaries().chain(self.replicas())
    }

    /// The replicas, then their primary, if there is one.
    pub fn replicas_first(&self) -> impl Iterator<Item = &Node> {
        self.replicas().chain(self.primaries())
    }

    /// All nodes except the primary.
    pub fn non_primaries(&self) -> impl Iterator<Item = &Node> {
        self.nodes.iter().filter(|n| !self.is_primary(n))
    }

    /// Builds the node's desired state for its agent. Fails if the node has no address yet.
    pub fn plan(&self, node: &Node) -> Result<NodePlan> {
        let host_of =
            |node: &Node| self.hosts.iter().find(|host| host.id_unless_first() == node.host);
        let remote_nodes = self
            .nodes
            .iter()
            .filter(|other| other.host != node.host)
            .filter_map(|other| Some((other.id.clone(), host_of(other)?.id.clone())));
        let on_its_host = |endpoint: &SocketAddress| {
            host_of(node).map_or(endpoint.clone(), |host| address_on(endpoint, host))
        };
        let shard = |shard: &Shard| {
            Ok::<_, Error>(ShardPlan { number: shard.number, others: self.peers_of(node)? })
        };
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
            archives_wal: self.cluster.pitr.is_some(),
            server_defaults: self.cluster.setup.server_defaults,
            locale: self.cluster.setup.locale.clone(),
            peers: if self.cluster.is_multi_primary() { Some(self.peers_of(node)?) } else { None },
            shard: self.cluster.shard_of(&node.id).map(shard).transpose()?,
            remote_nodes: remote_nodes.collect(),
            masked: self.cluster.is_masked(),
            upgraded_from: self.cluster.pending_upgrade().map(|pending| pending.from.clone()),
            is_updating: self.cluster.setup.rolling_update.is_some(),
            endpoint: self.cluster.setup.node_endpoints.get(&node.name).map(on_its_host),
            limits: self
                .cluster
                .setup
                .plan_for_node(&node.id)
                .map(|size| ResourceLimits { cpus: size.cpus, memory_bytes: size.memory_bytes }),
            // The node needs the list only until the gateway has a route for the cluster. The list
            // may be long, so it is sent only while the cluster has a phase, such as creating.
            allow_list: if self.cluster.phase.is_some() {
                self.cluster.allow_list.clone()
            } else {
                vec![]
            },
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
    pub fn peer(&self, node: &Node) -> Result<ClusterPeer> {
        Ok(ClusterPeer {
            node: node.id.clone(),
            name: node.name.clone(),
            address: address(node)?,
            port: node.address.port,
        })
    }

    pub fn peer_of(&self, node: &NodeId) -> Result<ClusterPeer> {
        self.peer(self.node(node)?)
    }

    /// The other nodes that have an address already.
    fn peers_of(&self, node: &Node) -> Result<Vec<ClusterPeer>> {
        self.nodes
            .iter()
            .filter(|n| n.id != node.id && !n.address.host.is_empty())
            .map(|n| self.peer(n))
            .collect()
    }

    /// The nodes that accept writes.
    pub fn writable(&self) -> impl Iterator<Item = &Node> {
        self.primary_first().filter(|n| self.cluster.role_of(&n.id) == NodeRole::Primary)
    }

    /// The nodes that may replicate from `node`.
    pub fn others(&self, node: &NodeId) -> Result<Vec<ClusterPeer>> {
        self.nodes
            .iter()
            .filter(|n| &n.id != node && !n.is_fenced())
            .map(|n| self.peer(n))
            .collect()
    }
}

/// The address at which clients reach an endpoint on this host. An endpoint for other machines is
/// at each host's own address.
pub fn address_on(address: &SocketAddress, host: &Host) -> SocketAddress {
    let is_local =
        address.host.parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback() || ip.is_unspecified());
    let own_address = host.address.filter(|_| host.member.is_some() && !is_local);
    own_address.map_or(address.clone(), |own_address| SocketAddress {
        host: own_address.to_string(),
        port: address.port,
    })
}

/// The address on which the host listens for that endpoint.
pub fn listen_on(address: &SocketAddress, host: &Host) -> SocketAddress {
    address_on(address, &Host { address: host.local_address(), ..host.clone() })
}

fn address(node: &Node) -> Result<IpAddr> {
    node.address
        .host
        .parse()
        .map_err(|_| Error::internal(format!("node {} has no address yet", node.name)))
}

fn no_primary(cluster: &Cluster) -> Error {
    Error::conflict(ErrorCode::NoPrimary, format!("cluster {} has no primary", cluster.name))
}
