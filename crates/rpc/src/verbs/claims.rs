//! Verbs for the aftermath of a recovery: a replaced control plane, and nodes that the recovered
//! one does not know.

use super::{Done, Verb};
use mainstay_model::{ClusterId, NodeId, Secret, claim::LeadershipClaim, node::NodeRole};
use serde::{Deserialize, Serialize};
use std::net::SocketAddr;

verbs! {
    /// Returns the highest claim that this host knows. A replaced control plane may call this too.
    ShowClaim {} -> LeadershipClaim;
    /// Lists the nodes of this host that other hosts may have to reach.
    ListHostedNodes {} -> Vec<HostedNode>;
    /// Starts the node with this name or ID unless it runs, and returns its address and login. Sent
    /// by this host's command line.
    OpenNode { name: String } -> OpenedNode;
    /// Stops the node with this name or ID. Sent by this host's command line. A control plane that
    /// wants the node running restarts it.
    CloseNode { name: String } -> Done;
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct HostedNode {
    pub id: NodeId,
    pub cluster: ClusterId,
    pub engine: String,
    pub address: SocketAddr,
    /// Whether the node's cluster is sharded or multi-primary, so that the engine fails over by
    /// itself.
    pub has_own_failover: bool,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct OpenedNode {
    pub name: String,
    pub engine: String,
    pub role: Option<NodeRole>,
    pub url_scheme: String,
    pub address: SocketAddr,
    pub user: String,
    pub password: Secret,
    pub database: Option<String>,
}
