//! The agent's interface to the gateway, the separate process behind client endpoints. Routes are
//! always sent whole.
//!
//! The gateway outlives the agent, so it may be of another version. Setting, removing and reading
//! routes are idempotent.

use crate::Result;
use async_trait::async_trait;
use mainstay_model::{
    ClusterId, NodeId,
    connection::ConnectionReport,
    fleet::{TunnelConfig, TunnelProblems},
    gateway::GatewayState,
    leader::LeaseGate,
    route::{ClusterRoute, MovedSessions, PasswordVerifiers, RouteStatus},
};
use std::{collections::BTreeMap, net::SocketAddr};

/// Controls this host's gateway, the proxy process that forwards client connections to nodes.
#[async_trait]
pub trait GatewayControl: Send + Sync {
    /// Replaces a cluster's route. A lower generation than the applied one is refused; the same
    /// generation changes nothing.
    async fn set_route(&self, route: &ClusterRoute) -> Result<RouteStatus>;

    /// Closes the cluster's listeners and sessions. Succeeds if the cluster has no route.
    async fn remove_route(&self, cluster: &ClusterId) -> Result<()>;

    /// Pauses the open `read_write` sessions where possible, so that they continue at the route's
    /// next target. Call it while new connections are held. Returns when no more sessions are
    /// expected to pause, or after `within_ms`.
    async fn pause_sessions(
        &self,
        cluster: &ClusterId,
        verifiers: PasswordVerifiers,
        within_ms: u64,
    ) -> Result<()>;

    /// How many sessions of the last pause were kept and closed. `None` if there was no pause.
    async fn moved_sessions(&self, cluster: &ClusterId) -> Result<Option<MovedSessions>>;

    /// The status of every applied route, by cluster ID.
    async fn route_statuses(&self) -> Result<BTreeMap<String, RouteStatus>>;

    /// Reports the cluster's connections, even if it has no route. A gateway that is too old for
    /// this, and so also for requiring TLS, answers `Malformed`.
    async fn connections(&self, cluster: &ClusterId) -> Result<ConnectionReport>;

    /// Replaces the table of tunnels to nodes on other hosts.
    async fn set_tunnels(&self, tunnels: &TunnelConfig) -> Result<TunnelProblems>;

    /// Whether an older version of Mainstay started the gateway. Fails if the gateway does not
    /// answer.
    async fn is_outdated(&self) -> Result<bool> {
        Ok(false)
    }

    /// Reports whether the gateway is outdated, and which replaced gateways still hold connections.
    async fn gateway_state(&self) -> Result<GatewayState> {
        Ok(GatewayState::default())
    }

    /// Closes the cluster's connections that gateways of other versions hold. `nodes` are the
    /// addresses of its nodes on this host.
    async fn end_old_connections(&self, _cluster: &ClusterId, _nodes: &[SocketAddr]) -> Result<()> {
        Ok(())
    }

    /// Replaces outdated gateways. Afterwards only one gateway runs, and it is of this version.
    async fn replace_gateway(&self) -> Result<()> {
        Ok(())
    }

    /// Replaces the gates that were set on behalf of this node. A gate lets connections through to
    /// a node until its lease ends.
    async fn set_gates(&self, node: &NodeId, gates: &[LeaseGate]) -> Result<()>;

    /// The pid and name of the process that listens on exactly `address`, unless it is the pid
    /// `expected` or a child of it.
    async fn foreign_listener(
        &self,
        address: SocketAddr,
        expected: Option<i32>,
    ) -> Result<Option<(i32, String)>>;
}
