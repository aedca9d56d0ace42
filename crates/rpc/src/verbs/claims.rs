//! Verbs for what a recovery leaves behind: a replaced control plane, and nodes that the recovered one does not know.

use super::{Done, Verb};
use mainstay_model::{ClusterId, NodeId, Secret, claim::Claim, node::NodeRole};
use serde::{Deserialize, Serialize};
use std::net::SocketAddr;

verbs! {
    /// The highest claim that this host knows. A replaced control plane may ask for it too.
    ShowClaim {} -> Claim;
    /// The nodes of this host that other hosts may have to reach.
    ListHostedNodes {} -> Vec<HostedNode>;
    /// From the command line on this host: starts the node with this name or ID unless it runs.
    OpenNode { name: String } -> OpenedNode;
    /// From the command line on this host. A control plane that wants the node to run starts it again.
    CloseNode { name: String } -> Done;
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct HostedNode {
    pub id: NodeId,
    pub cluster: ClusterId,
    pub engine: String,
    pub address: SocketAddr,
    /// Whether its cluster is sharded or has several primaries.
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
