//! The inputs of each cluster's firewall rules. When the agent starts, they are read from the
//! gateway's saved routes and tunnels.

use crate::host::files::read_json;
use mainstay_model::{
    AllowEntry, ClusterId,
    fleet::{OutboundTunnel, TunnelConfig},
    pooling::PooledRoute,
    route::ClusterRoute,
};
use std::{
    collections::{BTreeMap, BTreeSet},
    path::Path,
};

/// The inputs of one cluster's rules, and the state of its table.
pub(crate) struct ClusterFirewall {
    pub allow_list: Vec<AllowEntry>,
    pub pooled: Option<PooledRoute>,
    pub has_extra_endpoint: bool,
    /// False for a new cluster, whose nodes start before it has a route.
    pub has_route: bool,
    pub table: TableState,
}

/// The state of the nftables table that holds a cluster's rules.
#[derive(Debug, Clone, PartialEq)]
pub(crate) enum TableState {
    Unknown,
    NotNeeded,
    Set,
    /// The table is needed, and could not be set for this reason.
    Failed(String),
}

impl ClusterFirewall {
    pub fn from_route(route: &ClusterRoute) -> ClusterFirewall {
        ClusterFirewall {
            allow_list: route.allow_list.clone(),
            pooled: route.pooled.clone(),
            has_extra_endpoint: route.extra.is_some(),
            has_route: true,
            table: TableState::Unknown,
        }
    }
}

pub(crate) fn saved_firewalls(data_dir: &Path) -> BTreeMap<ClusterId, ClusterFirewall> {
    let routes = mainstay_gateway::saved_routes(&data_dir.join("agent/routes.json"));
    routes.iter().map(|route| (route.cluster.clone(), ClusterFirewall::from_route(route))).collect()
}

/// Reads the nodes on other hosts from the saved tunnels. The gateway has one tunnel for each port
/// of a node, and the first has the node's own address.
pub(crate) fn saved_remote_nodes(data_dir: &Path) -> Vec<OutboundTunnel> {
    let tunnels: TunnelConfig =
        read_json(&data_dir.join("agent/tunnels.json")).ok().flatten().unwrap_or_default();
    let mut seen = BTreeSet::new();
    tunnels.outbound.into_iter().filter(|tunnel| seen.insert(tunnel.node.clone())).collect()
}
