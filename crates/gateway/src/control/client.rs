//! The agent's side of the control socket.

use super::protocol::{self, Call, ControlResult, Description, MAX_REPLY_BYTES};
use mainstay_model::{
    ClusterId, Error, ErrorCode, ErrorKind, NodeId, Result,
    connection::ConnectionReport,
    fleet::{TunnelConfig, TunnelProblems},
    leader::LeaseGate,
    route::{ClusterRoute, MovedSessions, PasswordVerifiers, RouteStatus},
};
use serde::de::DeserializeOwned;
use std::{
    collections::BTreeMap,
    net::SocketAddr,
    path::{Path, PathBuf},
    time::Duration,
};
use tokio::{io::BufReader, net::UnixStream, time::timeout};

/// A call ends long before this unless the gateway hangs.
const CALL_LIMIT: Duration = Duration::from_secs(15);

/// Speaks to the gateway at a socket. It connects for each call, so one client serves through
/// restarts of the gateway.
#[derive(Debug, Clone)]
pub struct Client {
    socket: PathBuf,
}

impl Client {
    pub fn new(socket: impl AsRef<Path>) -> Self {
        Client { socket: socket.as_ref().into() }
    }

    /// Puts a route in force. When it returns, the listeners are open (or `problem` says why
    /// not), and no session is left that the route does not admit. An older generation than the
    /// one in force is a conflict, `stale_generation`; calling it twice is the same as once.
    pub async fn set(&self, route: &ClusterRoute) -> Result<RouteStatus> {
        self.call(Call::Set(route.clone().into())).await
    }

    /// Stops serving a cluster and ends its sessions; one that is not served is no error.
    pub async fn remove(&self, cluster: &ClusterId) -> Result<()> {
        self.call(Call::Remove(cluster.clone())).await
    }

    /// Puts the table of nodes on other hosts in force. A gateway that is too old for that answers
    /// `Malformed`.
    pub async fn set_tunnels(&self, table: &TunnelConfig) -> Result<TunnelProblems> {
        self.call(Call::SetTunnels(table.clone())).await
    }

    /// In place of the gates that were set on behalf of this node. When it returns, no byte passes
    /// one that is closed.
    pub async fn set_gates(&self, node: &NodeId, gates: &[LeaseGate]) -> Result<()> {
        self.call(Call::SetGates(node.clone(), gates.to_vec())).await
    }

    /// The route must hold new connections. A gateway that is too old for this answers `Malformed`.
    pub async fn pause_sessions(
        &self,
        cluster: &ClusterId,
        verifiers: PasswordVerifiers,
        within_ms: u64,
    ) -> Result<()> {
        self.call(Call::PauseSessions { cluster: cluster.clone(), verifiers, within_ms }).await
    }

    pub async fn moved_sessions(&self, cluster: &ClusterId) -> Result<Option<MovedSessions>> {
        self.call(Call::MovedSessions(cluster.clone())).await
    }

    /// A gateway that is too old for this answers `Malformed`. Such a gateway also ignores that a
    /// route requires TLS.
    pub async fn connections(&self, cluster: &ClusterId) -> Result<ConnectionReport> {
        self.call(Call::Connections(cluster.clone())).await
    }

    pub async fn status(&self) -> Result<BTreeMap<ClusterId, RouteStatus>> {
        self.call(Call::Status).await
    }

    /// Whether the gateway serves.
    pub async fn ping(&self) -> Result<()> {
        self.is_outdated().await.map(drop)
    }

    /// Whether it is of an older version than this client.
    pub async fn is_outdated(&self) -> Result<bool> {
        Ok(self.call::<Option<u32>>(Call::Ping).await? < Some(protocol::REVISION))
    }

    /// `None` from a gateway that is too old for this, and for handing its connections over.
    pub async fn describe(&self) -> Result<Option<Description>> {
        match self.call(Call::Describe).await {
            Err(e) if e.kind == ErrorKind::Malformed => Ok(None),
            described => described.map(Some),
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
        let at = self.socket.display();
        let value = timeout(CALL_LIMIT, self.exchange(call)).await.map_err(|_| {
            Error::timed_out(format!("the gateway at {at} does not answer; check its log"))
        })??;
        serde_json::from_value(value).map_err(|e| {
            Error::failed(ErrorCode::GatewayVersion, format!("the gateway at {at} answered {e}"))
        })
    }

    async fn exchange(&self, call: Call) -> Result<serde_json::Value> {
        let unreachable = |why: &dyn std::fmt::Display| {
            Error::unavailable(
                ErrorCode::GatewayDown,
                format!("the gateway at {} cannot be reached: {why}", self.socket.display()),
            )
        };
        let (from, mut to) =
            UnixStream::connect(&self.socket).await.map_err(|e| unreachable(&e))?.into_split();
        protocol::send(&mut to, call).await.map_err(|e| unreachable(&e))?;
        match protocol::receive(&mut BufReader::new(from), MAX_REPLY_BYTES).await? {
            Some(ControlResult::Ok(value)) => Ok(value),
            Some(ControlResult::Error(error)) => Err(error),
            None => Err(unreachable(&"it closed the connection")),
        }
    }
}
