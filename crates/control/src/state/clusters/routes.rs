//! Sets the gateway's routes from a cluster's endpoints to its nodes.

pub use crate::plan::clusters::topology::{address_on, listen_on};
use crate::{
    App,
    app::{act, act_on},
    state::{
        clusters::topology::{self, Topology},
        nodes::{leaders, replication},
    },
};
use mainstay_model::{
    Error, ErrorCode, NodeId, Result,
    cluster::{Mode, SocketAddress, Wanted},
    fleet::Host,
    node::Node,
    route::{ClusterRoute, Route, Target},
};
use mainstay_operations::Cx;
use mainstay_rpc::verbs::{RemoveRoute, RouteStatuses, SetRoute};

/// Where a cluster's endpoints lead right now.
#[derive(Debug, Clone, PartialEq)]
pub enum Lead {
    /// `read_write` leads to the primary, `read_only` to the replicas except `without`. Where all
    /// nodes are primaries, `read_write` leads to one of them, and to the next one as soon as that
    /// does not answer.
    Roles {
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

pub fn route(topology: &Topology, lead: &Lead, generation: i64, hold_ms: u64) -> ClusterRoute {
    let cluster = &topology.cluster;
    let primary: Vec<SocketAddress> =
        topology.primary().ok().map(|n| n.address.clone()).into_iter().collect();
    let replicas = |without: &[NodeId]| -> Vec<SocketAddress> {
        topology
            .replicas()
            .filter(|n| serves(n) && !without.contains(&n.id))
            .map(|n| n.address.clone())
            .collect()
    };
    let any_of = |nodes: &mut dyn Iterator<Item = &Node>, without: &[NodeId]| {
        to_or_hold(
            nodes
                .filter(|n| serves(n) && !without.contains(&n.id))
                .map(|n| n.address.clone())
                .collect(),
        )
    };
    let writers = |without: &[NodeId]| match cluster.mode {
        Mode::MultiPrimary => any_of(&mut topology.writable(), without),
        // Every node tells clients where a key is.
        Mode::Sharded => any_of(&mut topology.nodes.iter(), without),
        Mode::Single | Mode::PrimaryReplica => Target::To(primary.clone()),
    };
    let (read_write, read_only) = match lead {
        Lead::Roles { without } => (writers(without), to_or_hold(replicas(without))),
        Lead::Hold => (Target::Hold, to_or_hold(replicas(&[]))),
        Lead::HoldAndCutWriters => (Target::HoldAndCut, to_or_hold(replicas(&[]))),
        Lead::HoldAndCut => (Target::HoldAndCut, Target::HoldAndCut),
        Lead::PrimaryOnly => (Target::To(primary.clone()), Target::HoldAndCut),
        Lead::Closed => (Target::Closed, Target::Closed),
    };
    let own = |node: &Node| {
        let target = match lead {
            Lead::HoldAndCut => Target::HoldAndCut,
            Lead::Closed => Target::Closed,
            _ => Target::To(vec![node.address.clone()]),
        };
        Some(Route { listen: cluster.setup.node_endpoints.get(&node.name)?.clone(), target })
    };
    ClusterRoute {
        nodes: topology.nodes.iter().filter_map(own).collect(),
        cluster: cluster.id.clone(),
        generation,
        allow_list: cluster.allow_list.clone(),
        read_write: Route { listen: cluster.read_write.clone(), target: read_write },
        read_only: cluster.read_only.clone().map(|listen| Route { listen, target: read_only }),
        in_order: cluster.has_own_failover(),
        hold_ms,
        told_to_all: None,
        protocol: None,
        pooled: cluster.setup.pooling.as_ref().map(|pooling| pooling.route.clone()),
        refusal: vec![],
        require_tls: cluster.setup.require_tls,
        plain_text_refusal: vec![],
    }
}

fn serves(node: &Node) -> bool {
    node.phase.is_none()
}

fn to_or_hold(targets: Vec<SocketAddress>) -> Target {
    if targets.is_empty() { Target::HoldAndCut } else { Target::To(targets) }
}

pub(crate) fn on_host(mut route: ClusterRoute, host: &Host) -> ClusterRoute {
    std::iter::once(&mut route.read_write)
        .chain(&mut route.read_only)
        .chain(&mut route.nodes)
        .for_each(|route| route.listen = listen_on(&route.listen, host));
    route.pooled.iter_mut().for_each(|pooled| pooled.listen = listen_on(&pooled.listen, host));
    route
}

/// On all hosts. Whatever keeps clients from a node that serves takes the decision about roles from
/// the agents first.
pub(crate) async fn lead(cx: &Cx<App>, topology: &Topology, lead: &Lead) -> Result<()> {
    if topology.cluster.setup.attached {
        return Ok(());
    }
    let is_closed = topology.cluster.setup.interrupted_by.is_some()
        && matches!(lead, Lead::Roles { .. } | Lead::PrimaryOnly);
    let lead = if is_closed { &Lead::Closed } else { lead };
    if !matches!(lead, Lead::Roles { without } if !without.iter().any(|node| topology.node(node).is_ok_and(serves)))
    {
        leaders::pause(&cx.world, topology, false).await?;
    }
    if matches!(lead, Lead::Roles { .. } | Lead::PrimaryOnly) {
        replication::apply(&cx.world, topology, true).await.or_else(unless_silent)?;
    }
    let route = route(topology, lead, cx.generation, cx.world.options.hold_ms);
    let engine = &topology.cluster.engine;
    let others = cx.world.agent.others();
    let there = |host: &Host| {
        (host.key(), SetRoute { route: on_host(route.clone(), host), engine: engine.clone() })
    };
    let mut all = vec![];
    for (host, verb) in others.iter().map(|known| there(&known.host)) {
        all.push(
            async move { act_on(cx, host.as_ref(), verb).await.map(drop).or_else(unless_silent) },
        );
    }
    let here = act(cx, SetRoute { route: route.clone(), engine: engine.clone() });
    let (here, there) = tokio::join!(here, futures::future::try_join_all(all));
    cx.world.leaders.unsettle(&topology.cluster.id);
    here.and(there)?;
    if matches!(lead, Lead::HoldAndCut | Lead::Closed) {
        replication::apply(&cx.world, topology, false).await.or_else(unless_silent)?;
    }
    Ok(())
}

/// A host that does not answer is told when it is back.
fn unless_silent(e: Error) -> Result<()> {
    if e.code == ErrorCode::AgentUnreachable { Ok(()) } else { Err(e) }
}

/// `read_write` leads to the recorded primary, `read_only` to its replicas.
pub(crate) async fn lead_by_role(cx: &Cx<App>, cluster: &mainstay_model::ClusterId) -> Result<()> {
    let topology = topology::load(&cx.world, cluster).await?;
    lead(cx, &topology, &Lead::Roles { without: vec![] }).await
}

/// As [`lead_by_role`] if the cluster should run, else both endpoints are closed.
pub(crate) async fn lead_as_wanted(cx: &Cx<App>, topology: &Topology) -> Result<()> {
    let way = match topology.cluster.wanted {
        Wanted::Running => Lead::Roles { without: vec![] },
        Wanted::Stopped | Wanted::Deleted => Lead::Closed,
    };
    lead(cx, topology, &way).await
}

/// An error if another process has the address of an endpoint: clients reach that process, not this
/// cluster.
pub(crate) async fn check_address(cx: &Cx<App>, cluster: &mainstay_model::ClusterId) -> Result<()> {
    let status = cx.world.agent.look(&RouteStatuses {}).await?.remove(cluster.as_str());
    match status.and_then(|status| status.problem) {
        Some(problem) => Err(Error::conflict(
            ErrorCode::EndpointUnavailable,
            format!("clients cannot reach this cluster: {problem}"),
        )),
        None => Ok(()),
    }
}

pub(crate) async fn close(cx: &Cx<App>, cluster: &mainstay_model::ClusterId) -> Result<()> {
    if leaders::stored(&cx.world).await?.led.contains(cluster) {
        leaders::pause(&cx.world, &topology::load(&cx.world, cluster).await?, false).await?;
    }
    for known in cx.world.agent.others() {
        act_on(cx, Some(&known.host.id), RemoveRoute { cluster: cluster.clone() })
            .await
            .map(drop)
            .or_else(unless_silent)?;
    }
    cx.world.leaders.told.lock().values_mut().for_each(|told| _ = told.members.remove(cluster));
    cx.world.leaders.unsettle(cluster);
    act(cx, RemoveRoute { cluster: cluster.clone() }).await.map(drop)
}
