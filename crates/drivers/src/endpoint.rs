//! The client endpoint as the agent sees it: a process of its own that is told whole routes.
//!
//! The gateway outlives the agent that speaks to it, so it may be of another version.
//! Routes are set, removed and looked at, and each of that may be done twice.

use crate::Result;
use async_trait::async_trait;
use mainstay_model::{
    ClusterId, NodeId,
    connection::ConnectionReport,
    fleet::{TunnelProblems, Tunnels},
    gateway::GatewayState,
    leader::Gate,
    route::{ClusterRoute, MovedSessions, RouteStatus, Verifiers},
};
use std::{collections::BTreeMap, net::SocketAddr};

#[async_trait]
pub trait Endpoint: Send + Sync {
    /// Applies a cluster's route as a whole. A lower generation than the applied one is refused;
    /// the same one again is done already.
    async fn set(&self, route: &ClusterRoute) -> Result<RouteStatus>;

    /// Closes the cluster's listeners and sessions. Absent is done.
    async fn remove(&self, cluster: &ClusterId) -> Result<()>;

    /// While new connections to `read_write` are held: pauses its open sessions where they can, so that they continue at the
    /// next target. Returns when none is worth waiting for any more, or after `within_ms`.
    async fn pause_sessions(&self, cluster: &ClusterId, verifiers: Verifiers, within_ms: u64) -> Result<()>;

    /// What became of the sessions of the last pause. `None` if there was none.
    async fn moved_sessions(&self, cluster: &ClusterId) -> Result<Option<MovedSessions>>;

    /// Every route that is applied, by cluster id.
    async fn statuses(&self) -> Result<BTreeMap<String, RouteStatus>>;

    /// Also for a cluster that has no route. A gateway that is too old for this, and for requiring TLS, answers `Malformed`.
    async fn connections(&self, cluster: &ClusterId) -> Result<ConnectionReport>;

    /// Applies the table of nodes on other hosts as a whole.
    async fn set_tunnels(&self, tunnels: &Tunnels) -> Result<TunnelProblems>;

    /// Whether an older version has started it. An error if it does not answer.
    async fn is_outdated(&self) -> Result<bool> {
        Ok(false)
    }

    async fn gateway_state(&self) -> Result<GatewayState> {
        Ok(GatewayState::default())
    }

    /// Closes the cluster's connections that gateways of other versions hold. `nodes` are the addresses of its nodes on this host.
    async fn end_old_connections(&self, _cluster: &ClusterId, _nodes: &[SocketAddr]) -> Result<()> {
        Ok(())
    }

    /// Afterwards only one gateway runs, and it is of this version.
    async fn replace_gateway(&self) -> Result<()> {
        Ok(())
    }

    /// In place of the gates that were set on behalf of this node.
    async fn set_gates(&self, node: &NodeId, gates: &[Gate]) -> Result<()>;

    /// The process that listens on exactly `address`, unless it is `expected` or a child of it.
    async fn stranger_at(&self, address: SocketAddr, expected: Option<i32>) -> Result<Option<(i32, String)>>;
}
