//! Sets the gateway's routes from a cluster's endpoints to its nodes.
//!
//! The *gateway* is the proxy on each host that forwards clients. A cluster has the endpoints
//! `read_write` and, optionally, `read_only`.

pub use crate::plan::clusters::topology::{address_on, listen_on};
use crate::{
    App,
    app::{call_agent, call_agent_on},
    services::{
        clusters::topology::{self, Topology},
        nodes::{
            leaders,
            replication::{self, ClientAccess},
        },
    },
};
use mainstay_model::{
    Error, ErrorCode, NodeId, Result,
    cluster::{ClusterMode, DesiredState, SocketAddress},
    extra_endpoint::ExtraRoute,
    fleet::Host,
    node::Node,
    route::{ClusterRoute, Route, RouteTarget},
};
use mainstay_operations::StepContext;
use mainstay_rpc::verbs::{ListRouteStatuses, RemoveRoute, SetRoute};

/// Where a cluster's endpoints lead right now.
#[derive(Debug, Clone, PartialEq)]
pub enum RoutingMode {
    /// `read_write` leads to the primary, `read_only` to the replicas except `without`. Where all
    /// nodes are primaries, `read_write` leads to one of them, and to the next one as soon as that
    /// does not answer.
    ByRole {
        without: Vec<NodeId>,
    },
    /// New connections to `read_write` wait, open ones stay. `read_only` is not affected.
    Hold,
    /// Like `Hold`, and open connections to `read_write` are closed.
    HoldAndCutWriters,
    /// On both endpoints, new connections wait and open ones are closed.
    HoldAndCut,
    /// Only `read_write` works, while the replicas are rebuilt.
    PrimaryOnly,
    Closed,
}

/// Builds the cluster's route for the gateways. A gateway refuses a lower `generation` than it has,
/// and `hold_ms` limits how long new clients wait. The fields that depend on the engine's protocol
/// stay empty, as the agent fills them in.
pub fn build_route(
    topology: &Topology,
    routing_mode: &RoutingMode,
    generation: i64,
    hold_ms: u64,
) -> ClusterRoute {
    let cluster = &topology.cluster;
    let primary: Vec<SocketAddress> =
        topology.primary().ok().map(|n| n.address.clone()).into_iter().collect();
    let replicas = |without: &[NodeId]| -> Vec<SocketAddress> {
        topology
            .replicas()
            .filter(|n| is_in_service(n) && n.is_verified() && !without.contains(&n.id))
            .map(|n| n.address.clone())
            .collect()
    };
    let serving_nodes = |nodes: &mut dyn Iterator<Item = &Node>, without: &[NodeId]| {
        to_or_hold(
            nodes
                .filter(|n| is_in_service(n) && !without.contains(&n.id))
                .map(|n| n.address.clone())
                .collect(),
        )
    };
    let writers = |without: &[NodeId]| match cluster.mode {
        ClusterMode::MultiPrimary => serving_nodes(&mut topology.writable(), without),
        // Every node tells clients where a key is.
        ClusterMode::Sharded => serving_nodes(&mut topology.nodes.iter(), without),
        ClusterMode::Single | ClusterMode::PrimaryReplica => RouteTarget::To(primary.clone()),
    };
    let (read_write, read_only) = match routing_mode {
        RoutingMode::ByRole { without } => (writers(without), to_or_hold(replicas(without))),
        RoutingMode::Hold => (RouteTarget::Hold, to_or_hold(replicas(&[]))),
        RoutingMode::HoldAndCutWriters => (RouteTarget::HoldAndCut, to_or_hold(replicas(&[]))),
        RoutingMode::HoldAndCut => (RouteTarget::HoldAndCut, RouteTarget::HoldAndCut),
        RoutingMode::PrimaryOnly => (RouteTarget::To(primary.clone()), RouteTarget::HoldAndCut),
        RoutingMode::Closed => (RouteTarget::Closed, RouteTarget::Closed),
    };
    let node_route = |node: &Node| {
        let target = match routing_mode {
            RoutingMode::HoldAndCut => RouteTarget::HoldAndCut,
            RoutingMode::Closed => RouteTarget::Closed,
            _ => RouteTarget::To(vec![node.address.clone()]),
        };
        Some(Route { listen: cluster.setup.node_endpoints.get(&node.name)?.clone(), target })
    };
    ClusterRoute {
        nodes: topology.nodes.iter().filter_map(node_route).collect(),
        cluster: cluster.id.clone(),
        generation,
        allow_list: cluster.allow_list.clone(),
        read_write: Route { listen: cluster.read_write.clone(), target: read_write },
        read_only: cluster.read_only.clone().map(|listen| Route { listen, target: read_only }),
        in_order: cluster.has_own_failover(),
        hold_ms,
        cancel_request_code: None,
        protocol: None,
        login_protocol: None,
        pooled: cluster.setup.pooling.as_ref().map(|pooling| pooling.route.clone()),
        extra: cluster.extra_endpoint().map(ExtraRoute::new),
        refusal: vec![],
        require_tls: cluster.setup.require_tls,
        plain_text_refusal: vec![],
    }
}

/// A node has a phase while it is being created or rebuilt, or is fenced.
fn is_in_service(node: &Node) -> bool {
    node.phase.is_none()
}

/// Routes to these addresses. If there are none, clients wait.
fn to_or_hold(targets: Vec<SocketAddress>) -> RouteTarget {
    if targets.is_empty() { RouteTarget::HoldAndCut } else { RouteTarget::To(targets) }
}

/// Adapts the route's listen addresses to this host.
pub(crate) fn adapt_to_host(mut route: ClusterRoute, host: &Host) -> ClusterRoute {
    std::iter::once(&mut route.read_write)
        .chain(&mut route.read_only)
        .chain(&mut route.nodes)
        .for_each(|route| route.listen = listen_on(&route.listen, host));
    route.pooled.iter_mut().for_each(|pooled| pooled.listen = listen_on(&pooled.listen, host));
    route.extra.iter_mut().for_each(|extra| extra.listen = listen_on(&extra.listen, host));
    route
}

/// Sets the cluster's route on all hosts. If the route keeps clients from a serving node, automatic
/// failover is paused first.
pub(crate) async fn set_mode(
    cx: &StepContext<App>,
    topology: &Topology,
    routing_mode: &RoutingMode,
) -> Result<()> {
    if topology.cluster.setup.attached {
        return Ok(());
    }
    // After an interrupted operation, no client is let in until a user has decided which data
    // counts.
    let is_closed = topology.cluster.setup.interrupted_by.is_some()
        && matches!(routing_mode, RoutingMode::ByRole { .. } | RoutingMode::PrimaryOnly);
    let routing_mode = if is_closed { &RoutingMode::Closed } else { routing_mode };
    let excludes_serving_node = match routing_mode {
        RoutingMode::ByRole { without } => {
            without.iter().any(|node| topology.node(node).is_ok_and(is_in_service))
        }
        _ => true,
    };
    if excludes_serving_node {
        leaders::pause_failover_via_primary(&cx.app, topology).await?;
    }
    // The replication mode must apply before clients are let in, and until they are shut out.
    if matches!(routing_mode, RoutingMode::ByRole { .. } | RoutingMode::PrimaryOnly) {
        replication::send_mode(&cx.app, topology, ClientAccess::Open)
            .await
            .or_else(ignore_unreachable)?;
    }
    let route = build_route(topology, routing_mode, cx.generation, cx.app.options.hold_ms);
    let engine = &topology.cluster.engine;
    let others = cx.app.agent.joined_hosts();
    let verb_for = |host: &Host| {
        (
            host.id_unless_first(),
            SetRoute { route: adapt_to_host(route.clone(), host), engine: engine.clone() },
        )
    };
    let mut calls = vec![];
    for (host, verb) in others.iter().map(|entry| verb_for(&entry.host)) {
        calls.push(async move {
            call_agent_on(cx, host.as_ref(), verb).await.map(drop).or_else(ignore_unreachable)
        });
    }
    let on_first_host = call_agent(cx, SetRoute { route: route.clone(), engine: engine.clone() });
    let (on_first_host, on_other_hosts) =
        tokio::join!(on_first_host, futures::future::try_join_all(calls));
    cx.app.failover.invalidate_route(&topology.cluster.id);
    on_first_host.and(on_other_hosts)?;
    if matches!(routing_mode, RoutingMode::HoldAndCut | RoutingMode::Closed) {
        replication::send_mode(&cx.app, topology, ClientAccess::Closed)
            .await
            .or_else(ignore_unreachable)?;
    }
    Ok(())
}

/// Ignores an unreachable host, which gets the route when it is back.
fn ignore_unreachable(e: Error) -> Result<()> {
    if e.code == ErrorCode::AgentUnreachable { Ok(()) } else { Err(e) }
}

/// `read_write` leads to the recorded primary, `read_only` to its replicas.
pub(crate) async fn route_by_role(
    cx: &StepContext<App>,
    cluster: &mainstay_model::ClusterId,
) -> Result<()> {
    let topology = topology::load(&cx.app, cluster).await?;
    set_mode(cx, &topology, &RoutingMode::ByRole { without: vec![] }).await
}

/// As [`route_by_role`] if the cluster should run, else both endpoints are closed.
pub(crate) async fn route_as_desired(cx: &StepContext<App>, topology: &Topology) -> Result<()> {
    let routing_mode = match topology.cluster.desired_state {
        DesiredState::Running => RoutingMode::ByRole { without: vec![] },
        DesiredState::Stopped | DesiredState::Deleted => RoutingMode::Closed,
    };
    set_mode(cx, topology, &routing_mode).await
}

/// An error if another process has the address of an endpoint: clients reach that process, not this
/// cluster.
pub(crate) async fn require_endpoint_listening(
    cx: &StepContext<App>,
    cluster: &mainstay_model::ClusterId,
) -> Result<()> {
    let status = cx.app.agent.call(&ListRouteStatuses {}).await?.remove(cluster.as_str());
    match status.and_then(|status| status.problem) {
        Some(problem) => Err(Error::conflict(
            ErrorCode::EndpointUnavailable,
            format!("clients cannot reach this cluster: {problem}"),
        )),
        None => Ok(()),
    }
}

/// Removes the cluster's route from all hosts.
pub(crate) async fn close(
    cx: &StepContext<App>,
    cluster: &mainstay_model::ClusterId,
) -> Result<()> {
    if leaders::load_state(&cx.app).await?.agent_managed.contains(cluster) {
        leaders::pause_failover_via_primary(&cx.app, &topology::load(&cx.app, cluster).await?)
            .await?;
    }
    for entry in cx.app.agent.joined_hosts() {
        call_agent_on(cx, Some(&entry.host.id), RemoveRoute { cluster: cluster.clone() })
            .await
            .map(drop)
            .or_else(ignore_unreachable)?;
    }
    // The task `leaders` has to send the members and the route again if the cluster comes back.
    cx.app.failover.last_sent.lock().values_mut().for_each(|sent| _ = sent.members.remove(cluster));
    cx.app.failover.invalidate_route(cluster);
    call_agent(cx, RemoveRoute { cluster: cluster.clone() }).await.map(drop)
}
