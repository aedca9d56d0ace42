//! Forced promotion: of a node that may lack acknowledged writes. Used when the primary is down,
//! hangs, or is too far ahead, and an operator accepted the loss; or automatically, when it crashed
//! and did not come back.
//!
//! The old primary is fenced first: killed, and not started again until its data was replaced. So
//! two nodes never take writes at the same time. The new primary then gets what can still be read
//! from the old one's log. A replica that has more data than the new primary cannot replicate from
//! it, and is fenced as well.
//!
//! If no replica can take over in that way, any node with data can be *reinstated*: it is started,
//! and all others are fenced.
//!
//! Fencing can be undone until the new primary takes writes. After that the operation only goes
//! forward.

use crate::{
    App,
    app::call_agent,
    ops::nodes::{node_steps, promote::new_primary},
    plan::nodes::{
        candidate::{self, DataLoss},
        failover,
    },
    services::{
        backups::{
            histories::{self, Replacement},
            wal_catalogue,
        },
        clusters::{
            preconditions,
            routes::{self, RoutingMode},
            topology::{self, Topology},
            unlogged,
        },
        monitoring::probe,
        nodes::{leaders, shards},
    },
};
use mainstay_model::{
    BackupId, ClusterId, Error, ErrorCode, NodeId, Result, Time,
    audit::AuditEntry,
    cluster::{Cluster, LastFailover},
    node::{EngineState, Node, NodeObservation},
    output,
    write_loss::{FailoverLoss, WriteLoss},
};
use mainstay_operations::{Operation, OperationOutcome, StepContext, Tx, Wording, steps};
use mainstay_rpc::verbs::{
    EnsureAccounts, FenceNode, PromoteReplica as PromoteVerb, ReleaseFence, SalvageWal, StartNode,
};
use mainstay_store as store;
use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct State {
    pub cluster: ClusterId,
    /// The node that is promoted.
    pub node: NodeId,
    /// The primary when the operation began.
    pub old: NodeId,
    /// The data loss that was estimated before the promotion.
    pub expected: DataLoss,
    /// The data loss that was measured after the old primary was fenced.
    pub lost: Option<DataLoss>,
    /// Whether the old primary was running, so that an undo starts it again. Never set in an
    /// automatic promotion.
    pub ran: bool,
    /// Replicas that have more data than the new primary.
    pub ahead: Vec<NodeId>,
    /// When clients were paused.
    pub held_at: Option<Time>,
    /// When clients were sent to the new primary.
    pub opened_at: Option<Time>,
    pub backup: Option<BackupId>,
    /// Why the new primary could not be backed up.
    #[serde(default)]
    pub backup_refused: Option<String>,
    /// A sentence about tables that are empty on the new primary.
    #[serde(default)]
    pub emptied: Option<String>,
    /// Whether Mainstay started this promotion by itself.
    #[serde(default)]
    pub automatic: bool,
    /// Whether the old primary was kept from starting because its files have less data than a
    /// replica. Then its log does not tell what was lost.
    #[serde(default)]
    pub was_held_back: bool,
    /// Whether `node` is reinstated. It may then be `old` itself, and `ahead` are all other
    /// replicas.
    #[serde(default)]
    pub reinstates: bool,
}

impl State {
    pub fn new(cluster: &ClusterId, node: &NodeId, old: &NodeId) -> State {
        State {
            cluster: cluster.clone(),
            node: node.clone(),
            old: old.clone(),
            expected: DataLoss::default(),
            lost: None,
            ran: false,
            ahead: vec![],
            held_at: None,
            opened_at: None,
            backup: None,
            backup_refused: None,
            emptied: None,
            automatic: false,
            was_held_back: false,
            reinstates: false,
        }
    }

    fn write_loss(&self) -> WriteLoss {
        self.lost.as_ref().unwrap_or(&self.expected).write_loss()
    }

    /// The nodes that this promotion fences: the old primary and those in `ahead`, but never the
    /// promoted node.
    fn fenced(&self) -> impl Iterator<Item = &NodeId> {
        std::iter::once(&self.old).chain(&self.ahead).filter(|id| **id != self.node)
    }
}

const FORWARD: &str = "past the point of no return; the old primary is let back by a resync";

steps! {
    Check = effect("check", "Check that the node can be promoted", no_undo("only looks")),
    Hold = effect("hold", "Pause client connections and close open ones", undo).disrupts(),
    Fence = effect("fence", "Stop the old primary and fence it", undo),
    Measure = effect("measure", "Copy the remaining changes from the old primary and record any data loss",
        no_undo("the old primary has it too")),
    Promote = effect("promote", "Promote the node", no_undo(FORWARD)).no_return().diverges(),
    Record = db("record", "Record the new primary and the fenced node", no_undo(FORWARD)).diverges(),
    OpenEndpoint = effect("open_endpoint", "Send clients to the new primary", no_undo(FORWARD)),
    Follow = effect("follow", "Connect the other nodes to the new primary", no_undo(FORWARD)),
    WaitRunning = effect("wait_running", "Wait until all nodes are running, except fenced ones", no_undo(FORWARD)),
    BackUp = effect("back_up", "Back up the new primary", no_undo(FORWARD)),
}

pub struct ForcePromote;

impl Operation for ForcePromote {
    type AppState = App;
    type State = State;
    type Steps = Steps;
    const KIND: &'static str = "force_promote";
    const WORDING: Wording = Wording::new("Force promote", "could not promote a replica of {}");
    const PREEMPTIBLE: bool = true;

    async fn check(&self, app: &App, state: &State) -> Result<()> {
        preconditions::require_hosts(
            app,
            [topology::load(app, &state.cluster).await?.node(&state.node)?],
        )
        .await
    }

    async fn effect(&self, step: Effect, cx: &StepContext<App>, state: &mut State) -> Result<()> {
        match step {
            Effect::Check => check(cx, state).await,
            Effect::Hold => hold(cx, state).await,
            Effect::Fence => fence(cx, state).await,
            Effect::Measure => measure(cx, state).await,
            Effect::Promote => promote(cx, state).await,
            Effect::OpenEndpoint => open(cx, state).await,
            Effect::Follow => follow(cx, state).await,
            Effect::WaitRunning => {
                let is_awaited =
                    |node: &Node, seen: &NodeObservation| node.id == state.node || !seen.missing;
                node_steps::wait_for(cx, &state.cluster, &is_awaited).await
            }
            Effect::BackUp => {
                let event = if state.automatic { "a failover" } else { "a promotion" };
                state.backup = new_primary::back_up(
                    cx,
                    &state.cluster,
                    &state.write_loss().backup_label(event),
                    &mut state.backup_refused,
                )
                .await?;
                Ok(())
            }
        }
    }

    async fn db(
        &self,
        Db::Record: Db,
        cx: &StepContext<App>,
        tx: &mut Tx,
        state: &mut State,
    ) -> Result<()> {
        record(cx, tx, state).await
    }

    async fn undo(&self, step: UndoEffect, cx: &StepContext<App>, state: &mut State) -> Result<()> {
        match step {
            UndoEffect::Hold => routes::route_by_role(cx, &state.cluster).await,
            UndoEffect::Fence => unfence(cx, state).await,
        }
    }

    /// If the operation is abandoned between the fence and the promotion, notes the fenced nodes,
    /// so that the next start of the cluster releases them.
    async fn finished(
        &self,
        end: OperationOutcome<'_>,
        cx: &StepContext<App>,
        tx: &mut Tx,
        state: &mut State,
    ) -> Result<()> {
        if end == OperationOutcome::Abandoned
            && cx.may_have_run(Steps::Fence)
            && !cx.may_have_run(Steps::Promote)
        {
            leaders::change_in(tx, |stored| stored.to_unfence.extend(state.fenced().cloned()))
                .await?;
        }
        Ok(())
    }

    fn output(&self, state: &State) -> impl Serialize {
        let fenced = state.fenced().cloned().collect();
        output::NodePromoted {
            cluster: state.cluster.clone(),
            node: state.node.clone(),
            gap_seconds: new_primary::gap_seconds(state.held_at, state.opened_at),
            backup: state.backup.clone(),
            emptied: state.emptied.clone(),
            backup_refused: state.backup_refused.clone(),
            planned: None,
            forced: Some(output::ForcedPromotion {
                lost: state.lost.as_ref().unwrap_or(&state.expected).clone(),
                fenced,
            }),
        }
    }
}

/// Estimates what would be lost. An error if the node cannot take over, or another replica would
/// lose less. Also called before the operation is submitted.
pub async fn may_force(app: &App, topology: &Topology, node: &NodeId) -> Result<DataLoss> {
    let loss = estimate(app, topology, node).await?;
    let observed: Vec<_> =
        topology.replicas().map(|replica| (replica, app.observed(&replica.id))).collect();
    let replicas: Vec<_> =
        observed.iter().map(|(replica, observation)| (*replica, observation)).collect();
    let cluster = topology.cluster.name.as_str();
    let max_lag = app.options.promote_max_lag_bytes;
    candidate::require_best_replica(
        cluster,
        (topology.node(node)?, &app.observed(node)),
        &replicas,
        max_lag,
    )
    .map(|()| loss)
}

/// Whether the node can be reinstated, by the latest probes.
pub fn may_reinstate(app: &App, topology: &Topology, node: &Node) -> bool {
    candidate::may_reinstate(&topology.cluster, node, &shards::latest_probes(app, &topology.nodes))
}

/// Probes the cluster, and returns what the node lacks of the old primary's last known position.
/// Fails if the node cannot take over.
async fn estimate(app: &App, topology: &Topology, node: &NodeId) -> Result<DataLoss> {
    probe::probe_cluster(app, topology).await?;
    let candidate = topology.node(node)?;
    crate::services::hosts::shutdowns::require_host_not_shutting_down(app, candidate)?;
    candidate::forced_promotion_loss(
        candidate,
        &app.observed(node),
        app.probes.last_position(&topology.primary()?.id).as_ref(),
        app.now(),
    )
}

/// Checks that the node can be promoted or reinstated, and notes in `state` the expected loss and
/// the condition of the old primary.
async fn check(cx: &StepContext<App>, state: &mut State) -> Result<()> {
    let topology = topology::load(&cx.app, &state.cluster).await?;
    if state.reinstates {
        probe::probe_cluster(&cx.app, &topology).await?;
        state.ahead = topology.replicas().map(|node| node.id.clone()).collect();
        if !may_reinstate(&cx.app, &topology, topology.node(&state.node)?) {
            return Err(Error::conflict(
                ErrorCode::ClusterChanged,
                "the state of the nodes has changed; check the cluster and try again",
            ));
        }
        return Ok(());
    }
    // An automatic promotion has chosen the best replica that can take over, which may not be the
    // one with the most data.
    state.expected = match state.automatic {
        true => estimate(&cx.app, &topology, &state.node).await?,
        false => may_force(&cx.app, &topology, &state.node).await?,
    };
    state.emptied = unlogged::failover_warning(&cx.app, &topology).await;
    let old = cx.app.observed(&state.old).state;
    if state.automatic && cx.app.observed(&state.old).is_serving() {
        return Err(Error::conflict(
            ErrorCode::PrimaryBack,
            "the old primary answers again, so no other node is promoted",
        ));
    }
    state.was_held_back = cx.app.observed(&state.old).is_held_back();
    state.ran = !state.automatic && !matches!(old, EngineState::Stopped | EngineState::Crashed);
    Ok(())
}

/// Pauses automatic failover and new connections, and closes the connections that may write.
async fn hold(cx: &StepContext<App>, state: &mut State) -> Result<()> {
    let topology = topology::load(&cx.app, &state.cluster).await?;
    state.held_at.get_or_insert(cx.app.now());
    leaders::pause_failover(&cx.app, &topology, !state.automatic).await?;
    routes::set_mode(cx, &topology, &RoutingMode::HoldAndCutWriters).await
}

/// Fences the nodes, and releases the fence of a node that is reinstated. It probes once more
/// before the old primary is killed: if that answers, its last position is known.
async fn fence(cx: &StepContext<App>, state: &State) -> Result<()> {
    let topology = topology::load(&cx.app, &state.cluster).await?;
    probe::probe_cluster(&cx.app, &topology).await?;
    for id in state.fenced() {
        fence_node(cx, topology.node(id)?, state).await?;
    }
    if state.reinstates {
        call_agent(cx, ReleaseFence { node: state.node.clone() }).await?;
    }
    Ok(())
}

/// Fences one node. A node whose host does not answer is fenced when that is back. Until then no
/// endpoint leads to it, and no replica follows it. An automatic promotion, however, fails unless
/// it has really fenced the old primary.
async fn fence_node(cx: &StepContext<App>, node: &Node, state: &State) -> Result<()> {
    match call_agent(cx, FenceNode { node: node.id.clone() }).await {
        Err(e)
            if e.code == ErrorCode::AgentUnreachable
                && node.host.is_some()
                && !(state.automatic && node.id == state.old) =>
        {
            Ok(())
        }
        fenced => fenced.map(drop),
    }
}

/// Undoes [`fence`]: fences a node again that was to be reinstated, releases the others, and starts
/// the old primary if it was running. Other nodes whose hosts do not answer are skipped, as in
/// [`fence_node`]. An automatic promotion skips none, because it requires a real fence.
async fn unfence(cx: &StepContext<App>, state: &State) -> Result<()> {
    let topology = topology::load(&cx.app, &state.cluster).await?;
    if topology.node(&state.node)?.is_fenced() {
        call_agent(cx, FenceNode { node: state.node.clone() }).await?;
    }
    for id in state.fenced() {
        if state.automatic || !cx.app.agent.is_unreachable(topology.node(id)?.host.as_ref()) {
            call_agent(cx, ReleaseFence { node: id.clone() }).await?;
        }
    }
    if state.ran && !cx.app.agent.is_unreachable(topology.node(&state.old)?.host.as_ref()) {
        call_agent(cx, StartNode { plan: topology.plan_of(&state.old)? }).await?;
    }
    Ok(())
}

/// Gives the node what can still be read from the old primary's log. Then records in `state` what
/// is lost, which is what the old primary had at its last probe and the node lacks now, and which
/// replicas are ahead of the node. A node that is reinstated is only started.
async fn measure(cx: &StepContext<App>, state: &mut State) -> Result<()> {
    let topology = topology::load(&cx.app, &state.cluster).await?;
    if state.reinstates {
        return call_agent(cx, StartNode { plan: topology.plan_of(&state.node)? }).await.map(drop);
    }
    let salvaged = match call_agent(
        cx,
        SalvageWal { plan: topology.plan_of(&state.node)?, lost: state.old.clone() },
    )
    .await
    {
        Err(e) if !e.is_transient() => {
            tracing::warn!(
                inside = e.internal_detail,
                "the remaining changes of the old primary could not be copied: {e}"
            );
            None
        }
        // A transient error is retried: the last writes may exist only there.
        salvaged => salvaged?,
    };
    let lost = estimate(&cx.app, &topology, &state.node).await?;
    state.lost = Some(match salvaged {
        Some(log) if !state.was_held_back => lost.with_recovered_wal(log.unreadable),
        _ => lost,
    });
    let own_position = cx.app.observed(&state.node).position;
    let is_ahead = |n: &&Node| {
        let observation = cx.app.observed(&n.id);
        // A replica whose position is unknown or not comparable counts as ahead, as it may have
        // more.
        !observation.needs_data()
            && own_position.as_ref().zip(observation.position.as_ref()).and_then(
                |(own_position, other_position)| own_position.bytes_behind(other_position),
            ) != Some(0)
    };
    state.ahead = topology
        .replicas()
        .filter(|n| n.id != state.node)
        .filter(is_ahead)
        .map(|n| n.id.clone())
        .collect();
    Ok(())
}

async fn promote(cx: &StepContext<App>, state: &State) -> Result<()> {
    let topology = topology::load(&cx.app, &state.cluster).await?;
    let plan = topology.plan_of(&state.node)?;
    // The replicas of the new primary include the old one, as its rewind needs the log from now on.
    let follow = |n: &NodeId| !state.ahead.contains(n);
    let replicas =
        topology.others(&state.node)?.into_iter().filter(|peer| follow(&peer.node)).collect();
    call_agent(cx, PromoteVerb { plan, replicas }).await.map(drop)
}

/// Saves the new primary and the fenced nodes. An automatic promotion is also written to the audit
/// log. A reinstated node begins a new history of the data, which ends the WAL archive's chain.
async fn record(cx: &StepContext<App>, tx: &mut Tx, state: &State) -> Result<()> {
    let now = cx.app.now();
    let mut cluster = store::clusters::get(tx, &state.cluster).await?;
    cluster.primary = Some(state.node.clone());
    if state.automatic {
        let old = store::nodes::get(tx, &state.old).await?;
        let new = store::nodes::get(tx, &state.node).await?;
        let lost = state.write_loss().sentence();
        let cause = if state.was_held_back {
            "came back with less data than its replica"
        } else {
            "crashed and did not start again"
        };
        let outcome = failover::describe_failover(
            cluster.name.as_str(),
            (&old.name, cause),
            &new.name,
            &lost,
        );
        store::audit::append(tx, &audit_entry(now, &cluster, state, &outcome)).await?;
        cluster.failover = Some(LastFailover { at: now, from: old.id, outcome: Some(outcome) });
    }
    for id in state.fenced() {
        let node = store::nodes::get(tx, id).await?;
        node_steps::record_fence(cx, tx, node).await?;
    }
    let fenced = state.fenced().cloned().collect();
    cluster.setup.failover_loss = Some(Box::new(FailoverLoss { fenced, loss: state.write_loss() }));
    store::clusters::update(tx, &cluster).await?;
    if state.reinstates {
        let node = store::nodes::get(tx, &state.node).await?;
        store::nodes::update(tx, &Node { phase: None, ..node }).await?;
        histories::begin(tx, &state.cluster, &cx.operation, Replacement::Unrelated, now).await?;
        wal_catalogue::end_chain(
            tx,
            &state.cluster,
            now,
            "a node with older or other data was promoted",
        )
        .await?;
        node_steps::end_interruption(tx, &state.cluster).await?;
        node_steps::set_phase(tx, &state.cluster, None).await?;
    }
    Ok(())
}

fn audit_entry(at: Time, cluster: &Cluster, state: &State, outcome: &str) -> AuditEntry {
    leaders::failover_audit_entry(
        at,
        cluster,
        serde_json::json!({ "sentence": outcome, "from": state.old, "to": state.node, "lost": state.lost }),
    )
}

/// Sends clients to the new primary. No replica follows it yet, so none gets read-only traffic.
async fn open(cx: &StepContext<App>, state: &mut State) -> Result<()> {
    let topology = topology::load(&cx.app, &state.cluster).await?;
    if state.reinstates {
        call_agent(cx, EnsureAccounts { plan: topology.plan_of(&state.node)? }).await?;
    }
    let replicas = topology.replicas().map(|n| n.id.clone()).collect();
    new_primary::open(cx, &topology, replicas, &mut state.opened_at).await
}

/// Fences the replicas that are ahead, and connects the others to the new primary.
async fn follow(cx: &StepContext<App>, state: &State) -> Result<()> {
    let topology = topology::load(&cx.app, &state.cluster).await?;
    for node in state.fenced().filter(|id| **id != state.old) {
        fence_node(cx, topology.node(node)?, state).await?;
    }
    new_primary::follow(cx, &state.cluster).await
}
