//! The agent's side of the control socket.
//!
//! A *gate* is a deadline until which connections to a node pass; it enforces the lease of a
//! primary. A *draining* gateway was replaced by a newer one, and only keeps its open connections.

use super::protocol::{self, Call, ControlResult, Description, MAX_REPLY_BYTES};
use mainstay_model::{
    ClusterId, Error, ErrorCode, ErrorKind, NodeId, Result,
    connection::ConnectionReport,
    fleet::{TunnelConfig, TunnelProblems},
    leader::LeaseGate,
    route::{CertificatesByNode, ClusterRoute, MovedSessions, PasswordVerifiers, RouteStatus},
};
use serde::de::{DeserializeOwned, IgnoredAny};
use std::{
    collections::BTreeMap,
    net::SocketAddr,
    path::{Path, PathBuf},
    time::Duration,
};
use tokio::{io::BufReader, net::UnixStream, time::timeout};

/// Only a gateway that hangs takes this long to answer.
const CALL_TIMEOUT: Duration = Duration::from_secs(15);

/// A client of the gateway's control socket. It connects for each call, so it survives restarts of
/// the gateway.
#[derive(Debug, Clone)]
pub struct Client {
    socket: PathBuf,
}

impl Client {
    pub fn new(socket: impl AsRef<Path>) -> Self {
        Client { socket: socket.as_ref().into() }
    }

    /// Applies a route. On return, the listeners are open (or `problem` says why not), and every
    /// session that the route does not admit has ended. A generation older than the active one
    /// fails with `stale_generation`. The call is idempotent.
    pub async fn set(&self, route: &ClusterRoute) -> Result<RouteStatus> {
        self.call(Call::Set(route.clone().into())).await
    }

    /// Stops serving a cluster and ends its sessions. An unknown cluster is not an error.
    pub async fn remove(&self, cluster: &ClusterId) -> Result<()> {
        self.call(Call::Remove(cluster.clone())).await
    }

    /// Applies the table of tunnels to other hosts.
    pub async fn set_tunnels(&self, table: &TunnelConfig) -> Result<TunnelProblems> {
        self.call(Call::SetTunnels(table.clone())).await
    }

    /// Replaces the gates that were set for this node. On return, no byte passes a closed gate.
    pub async fn set_gates(&self, node: &NodeId, gates: &[LeaseGate]) -> Result<()> {
        self.call(Call::SetGates(node.clone(), gates.to_vec())).await
    }

    /// Returns how many connections the gate of this address has closed since the last call.
    pub async fn take_closed_count(&self, address: SocketAddr) -> Result<u64> {
        self.call(Call::TakeClosedCount(address)).await
    }

    /// Pauses the cluster's sessions. Its route must already hold new connections. The call waits
    /// at most `within_ms` for the sessions to pause.
    pub async fn pause_sessions(
        &self,
        cluster: &ClusterId,
        verifiers: PasswordVerifiers,
        within_ms: u64,
    ) -> Result<()> {
        self.call(Call::PauseSessions { cluster: cluster.clone(), verifiers, within_ms }).await
    }

    /// Returns how many sessions the last pause has kept or closed. `None` if the gateway knows of
    /// no pause of this cluster.
    pub async fn moved_sessions(&self, cluster: &ClusterId) -> Result<Option<MovedSessions>> {
        self.call(Call::MovedSessions(cluster.clone())).await
    }

    /// Gives the gateway the certificates of nodes, so that it can read their TLS logins.
    pub async fn set_node_certificates(
        &self,
        cluster: &ClusterId,
        certificates: CertificatesByNode,
    ) -> Result<()> {
        self.call(Call::SetNodeCertificates(cluster.clone(), certificates)).await
    }

    /// Returns the cluster's open and logged connections.
    pub async fn connections(&self, cluster: &ClusterId) -> Result<ConnectionReport> {
        self.call(Call::Connections(cluster.clone())).await
    }

    pub async fn status(&self) -> Result<BTreeMap<ClusterId, RouteStatus>> {
        self.call(Call::Status).await
    }

    /// Succeeds if the gateway answers.
    pub async fn ping(&self) -> Result<()> {
        self.call::<IgnoredAny>(Call::Ping).await.map(drop)
    }

    /// Describes the gateway's process. Fails with `old_gateway` if the gateway is too old for this
    /// call, and therefore for a hand-over.
    pub async fn describe(&self) -> Result<Description> {
        match self.call(Call::Describe).await {
            Err(e) if e.kind == ErrorKind::Malformed => {
                let gateway = UnixStream::connect(&self.socket).await?.peer_cred()?;
                let pid = gateway.pid().ok_or(e)?;
                let message = format!(
                    "a gateway of Mainstay 0.1.0 is still running, and this version cannot use \
                     it; end it with `kill {pid}`, which closes the connections of clients, and \
                     start Mainstay again"
                );
                Err(Error::conflict(ErrorCode::OldGateway, message))
            }
            described => described,
        }
    }

    /// Ends all draining gateways with their connections.
    pub async fn end_draining(&self) -> Result<()> {
        self.call(Call::EndDraining).await
    }

    /// Closes the cluster's connections in the draining gateways. `nodes` are the addresses of its
    /// nodes on this host.
    pub async fn end_draining_of(&self, cluster: &ClusterId, nodes: &[SocketAddr]) -> Result<()> {
        self.call(Call::EndDrainingOf { cluster: cluster.clone(), nodes: nodes.to_vec() }).await
    }

    pub(super) async fn call<T: DeserializeOwned>(&self, call: Call) -> Result<T> {
        let path = self.socket.display();
        let value = timeout(CALL_TIMEOUT, self.exchange(call)).await.map_err(|_| {
            Error::timed_out(format!("the gateway at {path} does not answer; check its log"))
        })??;
        serde_json::from_value(value).map_err(|e| {
            Error::failed(ErrorCode::GatewayVersion, format!("the gateway at {path} answered {e}"))
        })
    }

    async fn exchange(&self, call: Call) -> Result<serde_json::Value> {
        let unreachable = |reason: &dyn std::fmt::Display| {
            Error::unavailable(
                ErrorCode::GatewayDown,
                format!("the gateway at {} cannot be reached: {reason}", self.socket.display()),
            )
        };
        let (reader, mut writer) =
            UnixStream::connect(&self.socket).await.map_err(|e| unreachable(&e))?.into_split();
        protocol::send(&mut writer, call).await.map_err(|e| unreachable(&e))?;
        match protocol::receive(&mut BufReader::new(reader), MAX_REPLY_BYTES).await? {
            Some(ControlResult::Ok(value)) => Ok(value),
            Some(ControlResult::Error(error)) => Err(error),
            None => Err(unreachable(&"it closed the connection")),
        }
    }
}
