//! Planned promotion: stop writes, wait until the new primary has them all, promote it, connect the
//! others to it, back up.
//!
//! The node is promoted last, so that no acknowledged write is lost: the old primary takes no
//! writes from the moment its position is recorded. Until `promote` everything can be undone; to go
//! back after it, promote the old primary.

pub mod forced;
mod new_primary;
mod sessions;

use crate::{
    App,
    app::call_agent,
    ops::nodes::node_steps,
    plan::nodes::candidate,
    services::{
        clusters::{
            data_loss::{self, Disruption, Scope},
            preconditions, rolling_update,
            routes::{self, RoutingMode},
            slots,
            topology::{self, Topology},
            unlogged,
        },
        hosts::shutdowns,
        monitoring::probe,
    },
};
use mainstay_model::{
    BackupId, ClusterId, Error, ErrorCode, HostId, NodeId, Result, Time,
    node::{EngineState, Node, NodeRole, WalPosition},
    output,
    route::MovedSessions,
};
use mainstay_operations::{Operation, OperationOutcome, StepContext, Tx, Wording, steps};
use mainstay_rpc::verbs::{
    PrepareStop, PromoteReplica as PromoteVerb, ResumeWrites, StopNode, StopWrites, WaitForPosition,
};
use mainstay_store as store;
use serde::{Deserialize, Serialize};
use std::time::Duration;

const PREPARE_TIMEOUT: Duration = Duration::from_secs(60);

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct State {
    pub cluster: ClusterId,
    /// The replica that is promoted.
    pub node: NodeId,
    /// The primary when the operation began.
    pub old: NodeId,
    /// The old primary's position when its writes were stopped.
    pub position: Option<WalPosition>,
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
    /// The hosts whose gateways have paused their open sessions, to move them to the new primary.
    /// Empty unless all reachable hosts did so.
    #[serde(default)]
    pub paused_on: Vec<Option<HostId>>,
    /// What became of those sessions, if all hosts have reported it.
    #[serde(default)]
    pub sessions: Option<MovedSessions>,
    /// A sentence about replication slots that the new primary lacks.
    #[serde(default)]
    pub lost_slots: Option<String>,
    /// Whether the operation ends without waiting for the backup, because a host is shutting down.
    #[serde(default)]
    pub backs_up_later: bool,
    /// Whether the user accepts the loss of volatile data.
    #[serde(default)]
    pub allows_data_loss: bool,
}

impl State {
    pub fn new(cluster: &ClusterId, node: &NodeId, old: &NodeId) -> State {
        State {
            cluster: cluster.clone(),
            node: node.clone(),
            old: old.clone(),
            position: None,
            held_at: None,
            opened_at: None,
            backup: None,
            backup_refused: None,
            emptied: None,
            paused_on: vec![],
            sessions: None,
            lost_slots: None,
            backs_up_later: false,
            allows_data_loss: false,
        }
    }
}

const FORWARD: &str = "past the point of no return; promote the old primary to go back";

steps! {
    Check = effect("check", "Check that the node is healthy, connected and up to date", no_undo("only looks")),
    Hold = effect("hold", "Pause client connections", undo).disrupts(),
    StopWrites = effect("stop_writes", "Stop writes on the old primary and record its position", undo),
    WaitForPosition = effect("wait_for_position", "Wait until the node has reached that position", no_undo("only waits")),
    Promote = effect("promote", "Promote the node", no_undo(FORWARD)).no_return().diverges(),
    Record = db("record", "Record the new primary", no_undo(FORWARD)).diverges(),
    OpenEndpoint = effect("open_endpoint", "Send clients to the new primary", no_undo(FORWARD)),
    Follow = effect("follow", "Connect the other nodes to the new primary", no_undo(FORWARD)),
    WaitRunning = effect("wait_running", "Wait until all nodes are running", no_undo(FORWARD)),
    BackUp = effect("back_up", "Back up the new primary", no_undo(FORWARD)),
}

pub struct Promote;

impl Operation for Promote {
    type AppState = App;
    type State = State;
    type Steps = Steps;
    const KIND: &'static str = "promote";
    const WORDING: Wording = Wording::new("Promote", "could not promote a replica of {}")
        .progress("Promoting a replica of {}", "Promoted a replica of {}");
    const PREEMPTIBLE: bool = true;

    async fn check(&self, app: &App, state: &State) -> Result<()> {
        preconditions::require_all_hosts(app, &state.cluster).await
    }

    async fn effect(&self, step: Effect, cx: &StepContext<App>, state: &mut State) -> Result<()> {
        match step {
            Effect::Check => check(cx, state).await,
            Effect::Hold => hold(cx, state).await,
            Effect::StopWrites => stop_writes(cx, state).await,
            Effect::WaitForPosition => wait_for_position(cx, state).await,
            Effect::Promote => promote(cx, state).await,
            Effect::OpenEndpoint => open(cx, state).await,
            Effect::Follow => follow(cx, state).await,
            Effect::WaitRunning => node_steps::wait_running(cx, &state.cluster).await,
            Effect::BackUp if state.backs_up_later => {
                new_primary::back_up_later(&cx.app, &state.cluster).await
            }
            Effect::BackUp => {
                state.backup = new_primary::back_up(
                    cx,
                    &state.cluster,
                    "after the promotion",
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
        _cx: &StepContext<App>,
        tx: &mut Tx,
        state: &mut State,
    ) -> Result<()> {
        let mut cluster = store::clusters::get(tx, &state.cluster).await?;
        cluster.primary = Some(state.node.clone());
        store::clusters::update(tx, &cluster).await
    }

    async fn undo(&self, step: UndoEffect, cx: &StepContext<App>, state: &mut State) -> Result<()> {
        match step {
            UndoEffect::Hold => routes::route_by_role(cx, &state.cluster).await,
            UndoEffect::StopWrites => {
                let plan = topology::load(&cx.app, &state.cluster).await?.plan_of(&state.old)?;
                call_agent(cx, ResumeWrites { plan }).await.map(drop)
            }
        }
    }

    /// If the operation is abandoned after the promotion, fences an old primary that is not a
    /// replica yet. It would take writes again at its next start.
    async fn finished(
        &self,
        end: OperationOutcome<'_>,
        cx: &StepContext<App>,
        tx: &mut Tx,
        state: &mut State,
    ) -> Result<()> {
        if end == OperationOutcome::Abandoned
            && cx.has_passed(Steps::Record)
            && cx.app.observed(&state.old).role != Some(NodeRole::Replica)
        {
            let old = store::nodes::get(tx, &state.old).await?;
            node_steps::record_fence(cx, tx, old).await?;
        }
        Ok(())
    }

    fn output(&self, state: &State) -> impl Serialize {
        let connections = state.sessions.as_ref().map(MovedSessions::describe);
        output::NodePromoted {
            cluster: state.cluster.clone(),
            node: state.node.clone(),
            gap_seconds: new_primary::gap_seconds(state.held_at, state.opened_at),
            backup: state.backup.clone(),
            emptied: state.emptied.clone(),
            backup_refused: state.backup_refused.clone(),
            planned: Some(output::PlannedPromotion {
                lost_slots: state.lost_slots.clone(),
                sessions: state.sessions.clone(),
                connections,
            }),
            forced: None,
        }
    }
}

/// Checks that the node can be promoted, lets the old primary prepare its stop, and notes the
/// tables and replication slots that the promotion will lose. Volatile data is checked last, as
/// clients may write some during the waits.
async fn check(cx: &StepContext<App>, state: &mut State) -> Result<()> {
    let topology = topology::load(&cx.app, &state.cluster).await?;
    is_ready_for(&cx.app, &topology, &state.node).await?;
    prepare_stop(cx, PrepareStop { plan: topology.plan_of(&state.old)? }).await;
    state.emptied = unlogged::warning(&cx.app, &topology).await?;
    slots::wait_for_copies(&cx.app, &topology, &state.node).await?;
    state.lost_slots = slots::promotion_warning(&cx.app, &topology).await;
    let is_allowed = state.allows_data_loss;
    data_loss::guard(&cx.app, &topology.cluster, Disruption::Promotion, Scope::Cluster, is_allowed)
        .await
}

/// Lets the old primary do work in advance that shortens the pause, such as a checkpoint. An error
/// or a timeout is ignored, as clients then only wait longer.
async fn prepare_stop(cx: &StepContext<App>, verb: PrepareStop) {
    if let Ok(Err(e)) = tokio::time::timeout(PREPARE_TIMEOUT, cx.app.agent.call(&verb)).await {
        tracing::warn!(node = %verb.plan.name, "clients may pause for longer during the promotion: {e}");
    }
}

/// Like [`may_promote`], for a step. While the state of a node on another host is unknown, as
/// during a restart of its agent, the error is transient, so that the step is retried.
pub(crate) async fn is_ready_for(app: &App, topology: &Topology, node: &NodeId) -> Result<()> {
    let checked = may_promote(app, topology, node).await.map(drop);
    let unknown = topology
        .primary_first()
        .find(|n| n.host.is_some() && app.observed(&n.id).state == EngineState::Unknown);
    let describe = |n: &Node| {
        format!(
            "the state of {} is unknown: {}",
            n.name,
            app.observed(&n.id).detail.unwrap_or_default()
        )
    };
    match unknown {
        Some(n) => Err(Error::unavailable(ErrorCode::NodeUnknown, describe(n))),
        None => checked,
    }
}

/// Checks whether the node can be promoted, and returns how many bytes it lags behind. Also called
/// before the operation is submitted.
pub async fn may_promote(app: &App, topology: &Topology, node: &NodeId) -> Result<u64> {
    probe::probe_cluster(app, topology).await?;
    let candidate = topology.node(node)?;
    shutdowns::require_host_not_shutting_down(app, candidate)?;
    let primary = topology.primary()?;
    if app.observed(&primary.id).is_serving() && !app.observed(&candidate.id).is_ahead {
        candidate::require_equal_trust(candidate, primary)?;
    }
    candidate::require_promotable(
        &candidate.name,
        &app.observed(&candidate.id),
        &app.observed(&primary.id),
        app.options.promote_max_lag_bytes,
    )
}

/// Makes new connections wait, and pauses the open sessions if the engine can move them. The
/// gateway needs the password verifiers to repeat their logins on the new primary.
async fn hold(cx: &StepContext<App>, state: &mut State) -> Result<()> {
    let topology = topology::load(&cx.app, &state.cluster).await?;
    let verifiers = sessions::verifiers(&cx.app, topology.plan_of(&state.old)?).await;
    state.held_at.get_or_insert(cx.app.now());
    routes::set_mode(cx, &topology, &RoutingMode::Hold).await?;
    if let Some(verifiers) = verifiers {
        state.paused_on = sessions::pause(&cx.app, &state.cluster, verifiers).await;
    }
    Ok(())
}

/// Stops writes, and closes the client connections that have not paused: an engine allows writes
/// again after a while or after a restart, and this operation may be interrupted for longer.
async fn stop_writes(cx: &StepContext<App>, state: &mut State) -> Result<()> {
    let topology = topology::load(&cx.app, &state.cluster).await?;
    routes::set_mode(cx, &topology, &RoutingMode::HoldAndCutWriters).await?;
    // An engine may stop its server for this, which then starts with the cluster's version.
    rolling_update::record_new_version_starting(&cx.app, &state.cluster, &state.old).await?;
    let stopped = call_agent(cx, StopWrites { plan: topology.plan_of(&state.old)? }).await?;
    state.position = Some(stopped.position);
    Ok(())
}

async fn wait_for_position(cx: &StepContext<App>, state: &State) -> Result<()> {
    let topology = topology::load(&cx.app, &state.cluster).await?;
    let position =
        state.position.clone().ok_or_else(|| Error::internal("no position was recorded"))?;
    let plan = topology.plan_of(&state.node)?;
    call_agent(cx, WaitForPosition { plan, position, timeout_ms: cx.app.options.catch_up_ms })
        .await
        .map(drop)
}

async fn promote(cx: &StepContext<App>, state: &State) -> Result<()> {
    let topology = topology::load(&cx.app, &state.cluster).await?;
    let plan = topology.plan_of(&state.node)?;
    call_agent(cx, PromoteVerb { plan, replicas: topology.others(&state.node)? }).await.map(drop)
}

/// Connects the other nodes to the new primary. During an update, an old primary that does not
/// start with the new version follows with the old one.
async fn follow(cx: &StepContext<App>, state: &State) -> Result<()> {
    let Err(e) = new_primary::follow(cx, &state.cluster).await else { return Ok(()) };
    let did_not_start = matches!(e.code, ErrorCode::StartFailed | ErrorCode::EngineHangs);
    if !did_not_start
        || !rolling_update::roll_back_version(&cx.app, &state.cluster, &state.old).await?
    {
        return Err(e);
    }
    tracing::warn!(node = %state.old, "the old primary gets its old version again: {e}");
    call_agent(cx, StopNode { node: state.old.clone() }).await?;
    rolling_update::record_node_rolled_back(&cx.app, &state.cluster, &state.old).await?;
    new_primary::follow(cx, &state.cluster).await
}

/// Sends clients to the new primary. Meanwhile the replicas connect to it, if it needs them to
/// confirm writes.
async fn open(cx: &StepContext<App>, state: &mut State) -> Result<()> {
    let topology = topology::load(&cx.app, &state.cluster).await?;
    let open_endpoint = async {
        new_primary::open(cx, &topology, vec![state.old.clone()], &mut state.opened_at).await?;
        state.sessions = sessions::count(&cx.app, &state.cluster, &state.paused_on).await;
        Ok(())
    };
    let (opened, followed) =
        tokio::join!(open_endpoint, new_primary::follow_early(cx, &topology, &state.old));
    opened.and(followed)
}
