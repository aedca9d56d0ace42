//! Passes routes on to the gateway, a separate process that outlives the agent.

use crate::{
    agent::{Act, Agent},
    host::files::blocking,
};
use async_trait::async_trait;
use mainstay_drivers::{
    engine::WireProtocol,
    runtime::{InstanceId, InstanceSpec, InstanceState, Runtime, Signal},
};
use mainstay_gateway::Client;
use mainstay_model::{
    ClusterId, Error, ErrorCode, NodeId, Result,
    connection::ConnectionReport,
    fleet::{TunnelProblems, Tunnels},
    leader::Gate,
    route::{ClusterRoute, MovedSessions, RouteStatus, Verifiers},
};
use mainstay_rpc::verbs::{CountSessions, Done, ListConnections, PauseSessions, RemoveRoute, RouteStatuses, SessionVerifiers, SetRoute};
use std::{
    collections::BTreeMap,
    net::SocketAddr,
    path::{Path, PathBuf},
    time::Duration,
};

pub use mainstay_drivers::endpoint::Endpoint;

const NOT_ALLOWED: &str =
    "your address is not in the allow-list of this cluster; an administrator can add it with `mainstay cluster allow`";
const TLS_REQUIRED: &str = "this cluster requires TLS; turn TLS on in your client";

/// The client of the gateway's control socket.
pub struct Gateway(pub Client);

#[async_trait]
impl Endpoint for Gateway {
    async fn set(&self, route: &ClusterRoute) -> Result<RouteStatus> {
        self.0.set(route).await
    }
    async fn remove(&self, cluster: &ClusterId) -> Result<()> {
        self.0.remove(cluster).await
    }
    async fn pause_sessions(&self, cluster: &ClusterId, verifiers: Verifiers, within_ms: u64) -> Result<()> {
        self.0.pause_sessions(cluster, verifiers, within_ms).await
    }
    async fn moved_sessions(&self, cluster: &ClusterId) -> Result<Option<MovedSessions>> {
        self.0.moved_sessions(cluster).await
    }
    async fn statuses(&self) -> Result<BTreeMap<String, RouteStatus>> {
        Ok(self.0.status().await?.into_iter().map(|(id, status)| (id.to_string(), status)).collect())
    }
    async fn connections(&self, cluster: &ClusterId) -> Result<ConnectionReport> {
        self.0.connections(cluster).await
    }
    async fn set_tunnels(&self, tunnels: &Tunnels) -> Result<TunnelProblems> {
        self.0.set_tunnels(tunnels).await
    }
    async fn is_outdated(&self) -> Result<bool> {
        self.0.is_outdated().await
    }
    async fn set_gates(&self, node: &NodeId, gates: &[Gate]) -> Result<()> {
        self.0.set_gates(node, gates).await
    }
    async fn stranger_at(&self, address: SocketAddr, expected: Option<i32>) -> Result<Option<(i32, String)>> {
        blocking(move || Ok(mainstay_gateway::stranger_at(address, expected))).await
    }
}

impl Agent {
    pub(crate) async fn set_route(&self, verb: SetRoute, _: &Act) -> Result<RouteStatus> {
        self.guard_ports(&verb.route).await;
        let engine = self.engine(&verb.engine).ok();
        let wire = engine.map_or(WireProtocol::PLAIN, |engine| engine.info().wire);
        let (told_to_all, refusal) = (wire.cancel_request_code, (wire.refusal)(NOT_ALLOWED));
        let plain_text_refusal = if verb.route.require_tls { (wire.plain_text_refusal)(TLS_REQUIRED) } else { vec![] };
        // Clients that connect to every node find the new primary themselves.
        let sessions = engine.and_then(|engine| engine.abilities().sessions).filter(|_| verb.route.nodes.is_empty());
        let protocol = sessions.map(|_| verb.engine.clone());
        let unpooled = verb.route.pooled.is_none().then(|| verb.route.cluster.clone());
        let first_node = verb.route.nodes.first().map(|node| node.listen.clone());
        let status = self.lead_by(ClusterRoute { told_to_all, refusal, plain_text_refusal, protocol, ..verb.route }).await?;
        if first_node.is_some_and(|listen| !status.listens.contains(&listen)) {
            let sentence = "the gateway is of an older version and has no endpoints for single nodes; end it: it starts again by itself";
            return Err(Error::conflict(ErrorCode::OldGateway, sentence));
        }
        if let Some(cluster) = unpooled {
            self.remove_pooler(&cluster).await?;
        }
        Ok(status)
    }

    pub(crate) async fn session_verifiers(&self, verb: SessionVerifiers, _: &Act) -> Result<Option<Verifiers>> {
        let Some(sessions) = self.engine(&verb.plan.engine)?.abilities().sessions else { return Ok(None) };
        sessions.verifiers(&self.node(&verb.plan).await?).await.map(Some)
    }

    pub(crate) async fn pause_sessions(&self, verb: PauseSessions, _: &Act) -> Result<Done> {
        self.parts.endpoint.pause_sessions(&verb.cluster, verb.verifiers, verb.within_ms).await.map(|()| Done {})
    }

    pub(crate) async fn count_sessions(&self, verb: CountSessions, _: &Act) -> Result<Option<MovedSessions>> {
        self.parts.endpoint.moved_sessions(&verb.cluster).await
    }

    pub(crate) async fn list_connections(&self, verb: ListConnections, _: &Act) -> Result<ConnectionReport> {
        let report = self.parts.endpoint.connections(&verb.cluster).await;
        if !report.as_ref().is_err_and(|e| e.code == ErrorCode::Malformed) {
            return report;
        }
        let pid = self.parts.runtime.inspect(&InstanceId("gateway".into())).await?.pid;
        let command = pid.map(|pid| format!(" with `kill {pid}`")).unwrap_or_default();
        let sentence = format!(
            "the gateway was started by an older version of Mainstay, and can neither require TLS nor list connections; end it{command}, \
             which closes the open connections of clients. It starts again by itself"
        );
        Err(Error::conflict(ErrorCode::OldGateway, sentence))
    }

    pub(crate) async fn remove_route(&self, verb: RemoveRoute, _: &Act) -> Result<Done> {
        self.forget_lead(&verb.cluster).await?;
        self.parts.endpoint.remove(&verb.cluster).await?;
        self.remove_pooler(&verb.cluster).await?;
        self.free_ports(&verb.cluster).await;
        Ok(Done {})
    }

    pub(crate) async fn route_statuses(&self, _: RouteStatuses, _: &Act) -> Result<BTreeMap<String, RouteStatus>> {
        self.parts.endpoint.statuses().await
    }
}

/// Starts the gateway of this data directory if it does not run. A running one is not replaced, even if the program has
/// changed, as clients are connected through it.
pub async fn ensure_gateway(runtime: &dyn Runtime, exe: PathBuf, data_dir: &Path) -> Result<()> {
    let id = InstanceId("gateway".into());
    if runtime.inspect(&id).await?.state == InstanceState::Running {
        return Ok(());
    }
    let spec = InstanceSpec {
        program: exe,
        args: vec!["gateway".into(), "--data-dir".into(), data_dir.to_string_lossy().into_owned()],
        env: BTreeMap::new(),
        working_dir: data_dir.into(),
        user: None,
        log_file: data_dir.join("agent/gateway.log"),
        stop_signal: Signal::Term,
        grace: Duration::from_secs(5),
        // It is always restarted, as all clients connect through it.
        restarts: u32::MAX,
        offline: false,
        background: false,
        lock_files: vec![],
        slow_log_file: None,
        sandbox: None,
    };
    runtime.ensure(&id, &spec).await.map(drop)
}
