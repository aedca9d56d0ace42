//! Start a cluster: the primary, the endpoint, the replicas. Also brings clusters back after the
//! machine restarted. Nodes that already run are left alone.
//!
//! Once clients can connect, the operation only goes forward: a replica that fails to start is no
//! reason to stop the primary again.

pub use super::State;
use crate::{
    App,
    app::call_agent,
    ops::features,
    ops::nodes::{cold_start, node_steps},
    services::{
        clusters::{
            preconditions,
            routes::{self, RoutingMode},
            topology::{self, Topology},
        },
        monitoring::probe,
        nodes::{leaders, multi_primary},
    },
};
use mainstay_model::{
    ErrorCode, Result,
    cluster::DesiredState,
    leader::ReplicationMode,
    node::{EngineState, Node, NodeObservation, NodeRole},
    output,
};
use mainstay_operations::{LockMode, Operation, StepContext, Tx, Wording, steps};
use mainstay_rpc::verbs::{
    EnsureAccounts, FenceNode, FollowPrimary, PromoteReplica, ReleaseFence, StartNode,
};
use mainstay_store as store;
use serde::Serialize;

const FORWARD: &str = "past the point of no return; the primary serves";
/// The errors with which a primary would fail again at the next start.
const IS_BROKEN: [ErrorCode; 5] = [
    ErrorCode::StartFailed,
    ErrorCode::EngineHangs,
    ErrorCode::DataMissing,
    ErrorCode::DataLost,
    ErrorCode::NotFound,
];

steps! {
    Want = db("want", "Record that the cluster should run", undo),
    StartPrimary = effect("start_primary", "Start the primary", undo),
    OpenEndpoint = effect("open_endpoint", "Open the endpoint", undo),
    StartReplicas = effect("start_replicas", "Start the replicas", no_undo(FORWARD)).no_return().shown_with(features::REPLICAS),
    WaitRunning = effect("wait_running", "Wait until all nodes are running", no_undo(FORWARD)),
}

pub struct StartCluster;

impl Operation for StartCluster {
    type AppState = App;
    type State = State;
    type Steps = Steps;
    const KIND: &'static str = "start_cluster";
    const WORDING: Wording =
        Wording::new("Start", "could not start {}").progress("Starting {}", "Started {}");
    const LOCK: LockMode = LockMode::ExclusiveWithShared;
    const PREEMPTIBLE: bool = true;

    async fn check(&self, app: &App, state: &State) -> Result<()> {
        let topology = topology::load(app, &state.cluster).await?;
        preconditions::require_not_interrupted(&topology.cluster)?;
        preconditions::require_hosts(app, needed_nodes(app, &topology).await?).await
    }

    async fn effect(&self, step: Effect, cx: &StepContext<App>, state: &mut State) -> Result<()> {
        let topology = topology::load(&cx.app, &state.cluster).await?;
        match step {
            Effect::StartPrimary => start_primary(cx, &topology, state).await,
            Effect::OpenEndpoint => open_endpoint(cx, &topology).await,
            Effect::StartReplicas => start_replicas(cx, &topology).await,
            Effect::WaitRunning => {
                let is_awaited =
                    |node: &Node, seen: &NodeObservation| !needs_resync(&topology, node, seen);
                node_steps::wait_for(cx, &state.cluster, &is_awaited).await
            }
        }
    }

    async fn db(
        &self,
        Db::Want: Db,
        _cx: &StepContext<App>,
        tx: &mut Tx,
        state: &mut State,
    ) -> Result<()> {
        state.set_wanted(tx, DesiredState::Running).await
    }

    /// A cluster that was already meant to run keeps serving with the nodes that run.
    async fn undo(&self, step: UndoEffect, cx: &StepContext<App>, state: &mut State) -> Result<()> {
        if state.wanted_before == Some(DesiredState::Running) {
            return Ok(());
        }
        let topology = topology::load(&cx.app, &state.cluster).await?;
        match step {
            UndoEffect::StartPrimary if topology.cluster.is_sharded() => {
                node_steps::stop_nodes(cx, topology.replicas_first()).await
            }
            UndoEffect::StartPrimary => node_steps::stop_nodes(cx, topology.writable()).await,
            UndoEffect::OpenEndpoint => routes::set_mode(cx, &topology, &RoutingMode::Closed).await,
        }
    }

    async fn undo_db(
        &self,
        UndoDb::Want: UndoDb,
        _cx: &StepContext<App>,
        tx: &mut Tx,
        state: &mut State,
    ) -> Result<()> {
        state.reset_wanted(tx).await
    }

    fn output(&self, state: &State) -> impl Serialize {
        output::ClusterOutput { cluster: state.cluster.clone() }
    }
}

/// Returns the nodes whose hosts must answer before the cluster can start. Usually these are the
/// primaries. An engine with its own failover needs none in particular, unless it has several
/// primaries without a quorum and none of them runs: then all are needed, as any may have the
/// newest data.
async fn needed_nodes<'a>(app: &App, topology: &'a Topology) -> Result<Vec<&'a Node>> {
    let cluster = &topology.cluster;
    if !cluster.has_own_failover() {
        return Ok(topology.primaries().collect());
    }
    let is_served = topology.nodes.iter().any(|node| multi_primary::is_serving(app, node));
    let needs_all = cluster.is_multi_primary()
        && !is_served
        && !multi_primary::needs_quorum(app, cluster).await?;
    Ok(topology.primary_first().filter(|_| needs_all).collect())
}

/// Starts the primary. If it is held back, or is broken and has a replica, the replicas are
/// started, so that one of them can take over. The error is returned all the same. The agent holds
/// a primary back if a replica has writes that the primary's files lack.
async fn start_primary(
    cx: &StepContext<App>,
    topology: &Topology,
    state: &mut State,
) -> Result<()> {
    if topology.cluster.setup.is_start_due {
        align_fences(cx, topology).await?;
    }
    let started = cold_start::start_primary(cx, topology).await;
    let has_successor =
        !topology.cluster.has_own_failover() && topology.replicas().next().is_some();
    let needs_failover = started.as_ref().is_err_and(|e| {
        e.code == ErrorCode::HeldBack || has_successor && IS_BROKEN.contains(&e.code)
    });
    if needs_failover {
        // With this, the undo leaves the nodes running and the desired state at `Running`.
        state.wanted_before = Some(DesiredState::Running);
        cold_start::start_replicas_if_possible(cx, topology).await?;
    }
    started?;
    finish_takeover(cx, topology).await
}

/// Promotes the primary and connects the replicas to it, if a rebuild of etcd has kept the agents
/// from that. A replica that cannot follow must not keep clients out.
async fn finish_takeover(cx: &StepContext<App>, topology: &Topology) -> Result<()> {
    let stored = leaders::load_state(&cx.app).await?;
    let Some(primary) = topology.primaries().find(|node| stored.to_promote.contains(&node.id))
    else {
        return Ok(());
    };
    // The replicas include the replaced primary, as its rewind needs the WAL from now on.
    let replicas = topology.non_primaries().filter_map(|node| topology.peer(node).ok()).collect();
    call_agent(cx, PromoteReplica { plan: topology.plan(primary)?, replicas }).await?;
    for replica in startable_replicas(&cx.app, topology).await? {
        let verb =
            FollowPrimary { plan: topology.plan(replica)?, upstream: topology.peer(primary)? };
        if let Err(e) = call_agent(cx, verb).await {
            tracing::warn!(inside = e.internal_detail, "{} does not replicate: {e}", replica.name);
        }
    }
    leaders::change(&cx.app, |stored| _ = stored.to_promote.remove(&primary.id)).await
}

/// Makes the agents fence (bar from starting) exactly the nodes that are recorded as fenced. An
/// abandoned operation may have left the two different.
async fn align_fences(cx: &StepContext<App>, topology: &Topology) -> Result<()> {
    let to_release = leaders::load_state(&cx.app).await?.to_unfence.clone();
    for node in
        topology.nodes.iter().filter(|node| !cx.app.agent.is_unreachable(node.host.as_ref()))
    {
        if node.is_fenced() {
            call_agent(cx, FenceNode { node: node.id.clone() }).await?;
        } else if to_release.contains(&node.id) {
            call_agent(cx, ReleaseFence { node: node.id.clone() }).await?;
        }
        if to_release.contains(&node.id) {
            leaders::change(&cx.app, |stored| _ = stored.to_unfence.remove(&node.id)).await?;
        }
    }
    Ok(())
}

/// Opens the endpoint. After an abandoned operation, it first applies the stored accounts, because
/// the servers may refuse logins or have other accounts. Nodes that could not be told are recorded
/// in `missed_accounts`.
async fn open_endpoint(cx: &StepContext<App>, topology: &Topology) -> Result<()> {
    let id = &topology.cluster.id;
    let setup = &topology.cluster.setup;
    if !setup.is_start_due && setup.missed_accounts.is_empty() {
        return routes::route_by_role(cx, id).await;
    }
    let observations = probe::probe_cluster(&cx.app, topology).await?;
    let (serving, others): (Vec<_>, Vec<_>) = topology
        .nodes
        .iter()
        .zip(observations)
        .filter(|(node, _)| node.phase.is_none())
        .partition(|(_, observation)| observation.is_serving());
    let (primaries, replicas): (Vec<_>, Vec<_>) = serving
        .into_iter()
        .partition(|(node, _)| topology.cluster.role_of(&node.id) == NodeRole::Primary);
    // The rules of a replica must limit a user before the primary creates it. A replica that fails
    // must not keep clients out.
    for (node, _) in replicas {
        if let Err(e) = call_agent(cx, EnsureAccounts { plan: topology.plan(node)? }).await {
            tracing::warn!(
                inside = e.internal_detail,
                "{} may not have the current accounts: {e}",
                node.name
            );
        }
    }
    // While clients are kept out, the primary waits for no replica.
    if lacks_strict_replica(&cx.app, topology).await? {
        routes::set_mode(cx, topology, &RoutingMode::HoldAndCut).await?;
    }
    for (node, _) in primaries {
        call_agent(cx, EnsureAccounts { plan: topology.plan(node)? }).await?;
    }
    routes::route_by_role(cx, id).await?;
    let mut tx = cx.app.store.begin_write().await?;
    let mut cluster = store::clusters::get(&mut tx, id).await?;
    cluster.setup.is_start_due = false;
    // A node without a process is started with the current accounts.
    cluster.setup.missed_accounts = others
        .into_iter()
        .filter(|(_, observation)| {
            matches!(observation.state, EngineState::Unknown | EngineState::Starting)
        })
        .map(|(node, _)| node.id.clone())
        .collect();
    store::clusters::update(&mut tx, &cluster).await?;
    store::commit(tx).await
}

/// Whether a write to the primary would wait for a replica that is not there, by the latest probes.
async fn lacks_strict_replica(app: &App, topology: &Topology) -> Result<bool> {
    if leaders::replication_mode(app, &topology.cluster).await? != ReplicationMode::Strict {
        return Ok(false);
    }
    let primary = topology.primary()?;
    let confirms =
        |node: &Node| node.host != primary.host && app.observed(&node.id).link_up == Some(true);
    Ok(!topology.replicas().any(confirms))
}

/// Whether the node is a replica without data. No start helps it, and the cluster's status advises
/// its resync.
fn needs_resync(topology: &Topology, node: &Node, seen: &NodeObservation) -> bool {
    !topology.cluster.has_own_failover() && !topology.is_primary(node) && seen.needs_data()
}

/// Probes the cluster, and returns the replicas that have data and whose host answers.
async fn startable_replicas<'a>(app: &App, topology: &'a Topology) -> Result<Vec<&'a Node>> {
    probe::probe_cluster(app, topology).await?;
    let is_startable = |node: &&Node| {
        !app.agent.is_unreachable(node.host.as_ref())
            && !needs_resync(topology, node, &app.observed(&node.id))
    };
    Ok(topology.replicas().filter(is_startable).collect())
}

/// Starts all replicas at once; one whose host does not answer is started when that is back. If the
/// engine has its own failover, the nodes are started one after the other.
async fn start_replicas(cx: &StepContext<App>, topology: &Topology) -> Result<()> {
    if topology.cluster.has_own_failover() {
        // This includes the primary: where nodes vote, the others may have started without it.
        return node_steps::start_nodes(
            cx,
            topology,
            topology.primary_first().filter(|node| cold_start::is_there(cx, node)),
        )
        .await;
    }
    let replicas = startable_replicas(&cx.app, topology).await?;
    let plans = replicas.into_iter().map(|node| topology.plan(node)).collect::<Result<Vec<_>>>()?;
    futures::future::try_join_all(plans.into_iter().map(|plan| call_agent(cx, StartNode { plan })))
        .await
        .map(drop)
}
