//! Verbs for the aftermath of a recovery: a replaced control plane, and nodes that the recovered
//! one does not know.

use super::{Done, Verb};
use mainstay_model::{ClusterId, NodeId, Secret, claim::LeadershipClaim, node::NodeRole};
use serde::{Deserialize, Serialize};
use std::net::SocketAddr;

verbs! {
    /// Returns the highest leadership claim that this host knows: the fencing token of the newest
    /// control plane. A replaced control plane may call this too.
    ShowClaim {} -> LeadershipClaim;
    /// Lists this host's nodes that are members of a cluster, so that a recovered control plane can
    /// keep those that it does not know connected to other hosts.
    ListHostedNodes {} -> Vec<HostedNode>;
    /// Starts the node with this name or ID unless it runs, and returns its address and login. Sent
    /// by this host's command line.
    StartNodeLocally as "OpenNode" { name: String } -> OpenedNode;
    /// Takes this host's node of the cluster out of failover, closes the cluster's endpoint here,
    /// and starts the node, so that it can be read without a lease. Sent by this host's command line.
    DetachNodeLocally { cluster: ClusterId } -> OpenedNode;
    /// Stops the node with this name or ID. Sent by this host's command line. A control plane that
    /// wants the node running restarts it.
    StopNodeLocally as "CloseNode" { name: String } -> Done;
}

/// A node on this host that other hosts may have to reach.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct HostedNode {
    pub id: NodeId,
    /// The ID of the node's cluster.
    pub cluster: ClusterId,
    /// The name of the node's engine.
    pub engine: String,
    /// The address and port that the node's server listens on.
    pub address: SocketAddr,
    /// Whether the node's cluster is sharded or multi-primary, so that the engine fails over by
    /// itself.
    pub has_own_failover: bool,
}

/// The reply of `StartNodeLocally`: how to connect to the node directly, without its endpoint.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct OpenedNode {
    /// The node's name.
    pub name: String,
    /// The name of the node's engine.
    pub engine: String,
    /// Whether the node is a primary or a replica; `None` if the probe could not tell.
    pub role: Option<NodeRole>,
    /// The scheme of the engine's connection URLs, such as `postgresql`.
    pub url_scheme: String,
    /// The address and port that the node's server listens on.
    pub address: SocketAddr,
    /// The name of the cluster's database user.
    pub user: String,
    /// The password of the cluster's database user.
    pub password: Secret,
    /// The cluster's database; `None` if the engine has no named databases.
    pub database: Option<String>,
}
