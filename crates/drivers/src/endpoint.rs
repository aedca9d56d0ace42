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
    route::{CertificatesByNode, ClusterRoute, MovedSessions, PasswordVerifiers, RouteStatus},
};
use std::{collections::BTreeMap, net::SocketAddr};

/// The agent's interface to this host's gateway, the separate proxy process that forwards client
/// connections to nodes.
#[async_trait]
pub trait GatewayControl: Send + Sync {
    /// Replaces a cluster's route, which tells the gateway where to forward clients. A lower
    /// `generation` (fencing token) than the applied one is refused; the same one changes nothing.
    async fn set_route(&self, route: &ClusterRoute) -> Result<RouteStatus>;

    /// Closes the cluster's listeners and sessions. Succeeds if the cluster has no route.
    async fn remove_route(&self, cluster: &ClusterId) -> Result<()>;

    /// Pauses the client sessions of the read-write endpoint where possible, so that they continue
    /// on the new primary after a switchover. Call it while the route holds back new connections.
    /// Returns when no more sessions are expected to pause, or after `within_ms`.
    async fn pause_sessions(
        &self,
        cluster: &ClusterId,
        verifiers: PasswordVerifiers,
        within_ms: u64,
    ) -> Result<()>;

    /// Counts the client sessions that moved to the new primary, or were closed, since the last
    /// `pause_sessions`. `None` if there was no pause.
    async fn moved_sessions(&self, cluster: &ClusterId) -> Result<Option<MovedSessions>>;

    /// The status of every applied route, by cluster ID.
    async fn route_statuses(&self) -> Result<BTreeMap<String, RouteStatus>>;

    /// Reports the cluster's client connections, even if it has no route.
    async fn connections(&self, cluster: &ClusterId) -> Result<ConnectionReport>;

    /// Gives the gateway the certificates of nodes that speak TLS themselves, so that it can read
    /// their logins. The cluster needs no route yet.
    async fn set_node_certificates(
        &self,
        cluster: &ClusterId,
        certificates: CertificatesByNode,
    ) -> Result<()>;

    /// Replaces the gateway's table of tunnels to nodes on other hosts, and reports their problems.
    async fn set_tunnels(&self, tunnels: &TunnelConfig) -> Result<TunnelProblems>;

    /// Fails if the gateway does not answer.
    async fn ping(&self) -> Result<()> {
        Ok(())
    }

    /// Reports whether the gateway is outdated, and which replaced gateways still hold connections.
    async fn gateway_state(&self) -> Result<GatewayState> {
        Ok(GatewayState::default())
    }

    /// Closes the cluster's client connections that gateway processes of other Mainstay versions
    /// still hold. `nodes` are the addresses of the cluster's nodes on this host.
    async fn end_old_connections(&self, _cluster: &ClusterId, _nodes: &[SocketAddr]) -> Result<()> {
        Ok(())
    }

    /// Replaces outdated gateways. Afterwards only one gateway runs, and it is of this version.
    async fn replace_gateway(&self) -> Result<()> {
        Ok(())
    }

    /// Replaces the leases that the gateway enforces on behalf of `node`. Each gate lets
    /// connections through to one node's address only until its lease expires.
    async fn set_gates(&self, node: &NodeId, gates: &[LeaseGate]) -> Result<()>;

    /// Returns how many connections the gate of this address has closed since the last call.
    async fn take_closed_count(&self, _address: SocketAddr) -> Result<u64> {
        Ok(0)
    }

    /// Detects a port conflict: returns the pid and name of the process that listens on exactly
    /// `address`, unless it is the pid `expected` or a child of it.
    async fn foreign_listener(
        &self,
        address: SocketAddr,
        expected: Option<i32>,
    ) -> Result<Option<(i32, String)>>;
}
