//! Passes routes on to the gateway, a separate process that outlives the agent.
//!
//! A cluster's endpoint is the address that its clients connect to. The gateway is the proxy that
//! listens there, and a route tells it to which nodes the clients go.

use crate::{
    agent::{Agent, CallContext},
    host::{files::blocking, gateway_processes::GatewayProcesses},
};
use async_trait::async_trait;
use mainstay_drivers::engine::WireProtocol;
use mainstay_model::{
    ActionKind, ClusterId, NodeId, Result,
    connection::ConnectionReport,
    extra_endpoint::ExtraRoute,
    fleet::{TunnelConfig, TunnelProblems},
    gateway::GatewayState,
    leader::LeaseGate,
    route::{CertificatesByNode, ClusterRoute, MovedSessions, PasswordVerifiers, RouteStatus},
};
use mainstay_rpc::verbs::{
    CountMovedSessions, DescribeGateway, Done, EndOldConnections, GetSessionVerifiers,
    ListConnections, ListRouteStatuses, PauseSessions, PollRoutes, Polled, RemoveRoute,
    ReplaceGateway, RouteState, SetRoute, ShareNodeCertificates,
};
use std::{collections::BTreeMap, net::SocketAddr, sync::Arc};

pub use mainstay_drivers::endpoint::GatewayControl;

const TLS_REQUIRED: &str = "this cluster requires TLS; turn TLS on in your client";

/// Returns the text with which the gateway refuses a client that is not in the allow-list.
fn not_allowed_text() -> String {
    format!(
        "your address is not in the allow-list of this cluster; an administrator can add it with {}",
        ActionKind::ChangeAllowList.action()
    )
}

/// The client of the gateway's control socket.
pub struct Gateway(pub Arc<GatewayProcesses>);

#[async_trait]
impl GatewayControl for Gateway {
    async fn set_route(&self, route: &ClusterRoute) -> Result<RouteStatus> {
        self.0.client.set(route).await
    }
    async fn remove_route(&self, cluster: &ClusterId) -> Result<()> {
        self.0.client.remove(cluster).await
    }
    async fn pause_sessions(
        &self,
        cluster: &ClusterId,
        verifiers: PasswordVerifiers,
        within_ms: u64,
    ) -> Result<()> {
        self.0.client.pause_sessions(cluster, verifiers, within_ms).await
    }
    async fn moved_sessions(&self, cluster: &ClusterId) -> Result<Option<MovedSessions>> {
        self.0.client.moved_sessions(cluster).await
    }
    async fn route_statuses(&self) -> Result<BTreeMap<String, RouteStatus>> {
        Ok(self
            .0
            .client
            .status()
            .await?
            .into_iter()
            .map(|(id, status)| (id.to_string(), status))
            .collect())
    }
    async fn connections(&self, cluster: &ClusterId) -> Result<ConnectionReport> {
        self.0.client.connections(cluster).await
    }
    async fn set_node_certificates(
        &self,
        cluster: &ClusterId,
        certificates: CertificatesByNode,
    ) -> Result<()> {
        self.0.client.set_node_certificates(cluster, certificates).await
    }
    async fn set_tunnels(&self, tunnels: &TunnelConfig) -> Result<TunnelProblems> {
        self.0.client.set_tunnels(tunnels).await
    }
    async fn ping(&self) -> Result<()> {
        self.0.client.ping().await
    }
    async fn gateway_state(&self) -> Result<GatewayState> {
        self.0.state().await
    }
    async fn end_old_connections(&self, cluster: &ClusterId, nodes: &[SocketAddr]) -> Result<()> {
        self.0.client.end_draining_of(cluster, nodes).await
    }
    async fn replace_gateway(&self) -> Result<()> {
        self.0.replace_now().await
    }
    async fn set_gates(&self, node: &NodeId, gates: &[LeaseGate]) -> Result<()> {
        self.0.client.set_gates(node, gates).await
    }
    async fn take_closed_count(&self, address: SocketAddr) -> Result<u64> {
        self.0.client.take_closed_count(address).await
    }
    async fn foreign_listener(
        &self,
        address: SocketAddr,
        expected: Option<i32>,
    ) -> Result<Option<(i32, String)>> {
        blocking(move || Ok(mainstay_gateway::unexpected_listener_at(address, expected))).await
    }
}

impl Agent {
    /// Sets the cluster's firewall rules and its route. The gateway knows no engines, so the parts
    /// that depend on the engine's protocol are filled in here, such as the bytes that refuse a
    /// client.
    pub(crate) async fn set_route(&self, verb: SetRoute, _: &CallContext) -> Result<RouteStatus> {
        self.set_firewall_for_route(&verb.route).await;
        let engine = self.engine(&verb.engine).ok();
        let wire = engine.map_or(WireProtocol::PLAIN, |engine| engine.info().wire);
        let cancel_request_code = wire.cancel_request_code;
        let refusal = (wire.refusal)(&not_allowed_text());
        let plain_text_refusal =
            if verb.route.require_tls { (wire.plain_text_refusal)(TLS_REQUIRED) } else { vec![] };
        let extra_wire = engine
            .and_then(|engine| engine.info().extra_endpoint)
            .map_or(WireProtocol::PLAIN, |extra| extra.wire);
        let extra = verb.route.extra.as_ref().map(|extra| ExtraRoute {
            listen: extra.listen.clone(),
            refusal: (extra_wire.refusal)(&not_allowed_text()),
            plain_text_refusal: (extra_wire.plain_text_refusal)(TLS_REQUIRED),
        });
        // Clients that connect to every node find the new primary themselves.
        let sessions = engine
            .and_then(|engine| engine.capabilities().sessions)
            .filter(|_| verb.route.nodes.is_empty());
        let protocol = sessions.map(|_| verb.engine.clone());
        let login_protocol = wire.read_login.map(|_| verb.engine.clone());
        // A route without a pooled port stops the cluster's pooler, once the route is applied.
        let unpooled_cluster = verb.route.pooled.is_none().then(|| verb.route.cluster.clone());
        let status = self
            .apply_route(ClusterRoute {
                cancel_request_code,
                refusal,
                plain_text_refusal,
                protocol,
                login_protocol,
                extra,
                ..verb.route
            })
            .await?;
        if let Some(cluster) = unpooled_cluster {
            self.remove_pooler(&cluster).await?;
        }
        Ok(status)
    }

    /// Returns the password verifiers with which the gateway repeats the logins of sessions that it
    /// moves to a new primary. Returns `None` if the engine's sessions cannot move.
    pub(crate) async fn get_session_verifiers(
        &self,
        verb: GetSessionVerifiers,
        _: &CallContext,
    ) -> Result<Option<PasswordVerifiers>> {
        let Some(sessions) = self.engine(&verb.plan.engine)?.capabilities().sessions else {
            return Ok(None);
        };
        sessions.verifiers(&self.node(&verb.plan).await?).await.map(Some)
    }

    pub(crate) async fn pause_sessions(
        &self,
        verb: PauseSessions,
        _: &CallContext,
    ) -> Result<Done> {
        self.config.endpoint.pause_sessions(&verb.cluster, verb.verifiers, verb.within_ms).await?;
        Ok(Done {})
    }

    pub(crate) async fn count_moved_sessions(
        &self,
        verb: CountMovedSessions,
        _: &CallContext,
    ) -> Result<Option<MovedSessions>> {
        self.config.endpoint.moved_sessions(&verb.cluster).await
    }

    pub(crate) async fn list_connections(
        &self,
        verb: ListConnections,
        _: &CallContext,
    ) -> Result<ConnectionReport> {
        self.config.endpoint.connections(&verb.cluster).await
    }

    pub(crate) async fn share_node_certificates(
        &self,
        verb: ShareNodeCertificates,
        _: &CallContext,
    ) -> Result<Done> {
        self.config.endpoint.set_node_certificates(&verb.cluster, verb.certificates).await?;
        Ok(Done {})
    }

    pub(crate) async fn describe_gateway(
        &self,
        _: DescribeGateway,
        _: &CallContext,
    ) -> Result<GatewayState> {
        self.config.endpoint.gateway_state().await
    }

    /// Closes the cluster's connections that replaced gateway processes still hold. The gateway
    /// gets all addresses of the cluster's nodes on this host.
    pub(crate) async fn end_old_connections(
        &self,
        verb: EndOldConnections,
        _: &CallContext,
    ) -> Result<Done> {
        let mut nodes = vec![];
        for record in
            self.registry.all().into_iter().filter(|record| record.plan.cluster == verb.cluster)
        {
            let address = SocketAddr::new(record.plan.address, record.plan.port);
            nodes.push(address);
            nodes.extend(self.peer_addresses(&record.plan.engine, &record.plan.id, address));
            nodes.extend(self.extra_address(&record.plan.engine, &record.plan.id, address));
        }
        self.config.endpoint.end_old_connections(&verb.cluster, &nodes).await?;
        Ok(Done {})
    }

    pub(crate) async fn replace_gateway(&self, _: ReplaceGateway, _: &CallContext) -> Result<Done> {
        self.config.endpoint.replace_gateway().await?;
        Ok(Done {})
    }

    pub(crate) async fn remove_route(&self, verb: RemoveRoute, _: &CallContext) -> Result<Done> {
        self.forget_leadership(&verb.cluster).await?;
        self.config.endpoint.remove_route(&verb.cluster).await?;
        self.remove_pooler(&verb.cluster).await?;
        self.remove_firewall(&verb.cluster).await;
        Ok(Done {})
    }

    /// Returns the states of the routes, or `None` if they still have the caller's digest.
    pub(crate) async fn poll_routes(
        &self,
        verb: PollRoutes,
        _: &CallContext,
    ) -> Result<Option<Polled<RouteState>>> {
        Ok(Polled::from_routes(self.config.endpoint.route_statuses().await?)
            .unless_known(verb.digest))
    }

    pub(crate) async fn list_route_statuses(
        &self,
        _: ListRouteStatuses,
        _: &CallContext,
    ) -> Result<BTreeMap<String, RouteStatus>> {
        self.config.endpoint.route_statuses().await
    }
}
