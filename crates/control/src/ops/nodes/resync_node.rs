//! Rebuild one replica. Its old data is kept until the new copy is complete, and for some days
//! unless other nodes are known to have all of it. A former primary can be rewound instead, which
//! overwrites its old data: if the operation fails after that, the node stays fenced and needs a
//! full copy. A rewound node is verified after the operation, by the task `verify_rewound`.

use crate::{
    App,
    app::call_agent,
    ops::{
        nodes::{cold_start, node_steps},
        submit::label,
    },
    plan::nodes::better_copy,
    services::{
        clusters::{
            preconditions, routes,
            topology::{self, Topology},
        },
        hosts::{self, placement},
        nodes::{
            destroy::{self, Coverage},
            shards, unverified,
        },
    },
};
use mainstay_drivers::{engine::NodePlan, multi_primary::StopReason};
use mainstay_model::{
    ClusterId, Error, ErrorCode, NodeId, Result,
    cluster::Cluster,
    node::{Node, NodeObservation, NodeStatus, UnverifiedData},
    output::{NodeRebuilt, RebuildMethod, RebuildResult},
};
use mainstay_operations::{Operation, OperationOutcome, StepContext, Tx, Wording, steps};
use mainstay_rpc::verbs::{AllowRewind, ReclaimNode, StartNode, StartRewound, StopNode, SwapData};
use mainstay_store as store;
use serde::{Deserialize, Serialize};
use std::time::Duration;
use tokio::time::timeout;

/// How long an undo waits for the primary to revoke the access for rewinds.
const PRIMARY_TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct State {
    pub cluster: ClusterId,
    pub node: NodeId,
    /// Whether the node was fenced. A fenced node may not serve its old data.
    #[serde(default)]
    pub was_fenced: bool,
    /// Whether the node's old data exists elsewhere, as judged before the node was stopped.
    #[serde(default)]
    pub coverage: Option<Coverage>,
    /// Whether a rewind is tried before a full copy.
    #[serde(default)]
    pub rewinds: bool,
    /// How the node is rebuilt. It is a full copy unless a rewind has succeeded.
    #[serde(default)]
    pub rebuild: RebuildResult,
    /// The node's mark as unverified from before a full copy, for the undo.
    #[serde(default)]
    pub was_unverified: Option<Box<UnverifiedData>>,
}

impl State {
    pub fn new(cluster: &ClusterId, node: &NodeId) -> State {
        State {
            cluster: cluster.clone(),
            node: node.clone(),
            was_fenced: false,
            coverage: None,
            rewinds: false,
            rebuild: RebuildResult::default(),
            was_unverified: None,
        }
    }

    /// Whether the old data exists elsewhere, which decides if it is deleted or kept for a while.
    /// `rebuild.kept_in` is set if the data is to be kept, and then the result is never `Covered`.
    /// The first arm that matches wins.
    fn coverage_of_old_data(&self) -> Coverage {
        match &self.coverage {
            // A rewind has succeeded, and has left nothing that is worth keeping.
            _ if self.rebuild.method != RebuildMethod::Copy && self.rebuild.kept_in.is_none() => {
                Coverage::Covered
            }
            Some(coverage) if self.rebuild.kept_in.is_none() => coverage.clone(),
            None if self.rebuild.kept_in.is_none() && !self.was_fenced => {
                Coverage::Unknown("it was not checked before the rebuild".into())
            }
            Some(coverage @ (Coverage::OnlyCopy(_) | Coverage::Unknown(_))) => coverage.clone(),
            // The data is to be kept, or the node was fenced and its data was not judged.
            _ => Coverage::GivenUp,
        }
    }
}

steps! {
    Drain = effect("drain", "Stop sending clients to the node", undo).disrupts(),
    Stop = effect("stop", "Stop the node", undo),
    PutAside = effect("put_aside", "Move its old data aside", undo),
    Seed = effect("seed", "Copy or rewind the data and wait until the node has caught up", undo),
    LetBack = db("let_back", "Record that the node is rebuilt", undo),
    WaitRunning = effect("wait_running", "Wait until the node is running", no_undo("only waits")),
    OpenEndpoint = effect("open_endpoint", "Send clients to the node again", no_undo("the drain's undo does it")),
    DropOld = effect("drop_old", "Delete the old data, or keep it if it may be the only copy of some writes",
        no_undo("past the point of no return")).no_return(),
}

pub struct ResyncNode;

impl Operation for ResyncNode {
    type AppState = App;
    type State = State;
    type Steps = Steps;
    const KIND: &'static str = "resync_node";
    const WORDING: Wording = Wording::new("Resync node", "could not rebuild a replica of {}")
        .progress("Resyncing a node of {}", "Resynced a node of {}");
    const VERSION: i64 = 2;
    const PREEMPTIBLE: bool = true;

    async fn check(&self, app: &App, state: &State) -> Result<()> {
        require_hosts(app, &state.cluster, std::slice::from_ref(&state.node)).await
    }

    async fn effect(&self, step: Effect, cx: &StepContext<App>, state: &mut State) -> Result<()> {
        match step {
            Effect::Drain => {
                placement::place_hostless(
                    &cx.app,
                    &topology::load(&cx.app, &state.cluster).await?,
                    |node| node.id == state.node,
                )
                .await?;
                cold_start::may_stop(cx, &state.cluster, &state.node, StopReason::Resync).await?;
                cold_start::hand_over_jobs(cx, &state.cluster, &state.node).await?;
                node_steps::lead_past_replica(cx, &state.cluster, &state.node).await
            }
            Effect::Stop => stop(cx, state).await,
            Effect::PutAside => put_aside(cx, state).await,
            Effect::Seed => seed(cx, state).await,
            Effect::WaitRunning => {
                node_steps::wait_for(cx, &state.cluster, &|node, _| node.id == state.node).await
            }
            Effect::OpenEndpoint => routes::route_by_role(cx, &state.cluster).await,
            Effect::DropOld => {
                let topology = topology::load(&cx.app, &state.cluster).await?;
                destroy::delete_or_keep_old_data(
                    cx,
                    topology.node(&state.node)?,
                    label("old", &cx.operation),
                    &state.coverage_of_old_data(),
                )
                .await
            }
        }
    }

    async fn db(
        &self,
        Db::LetBack: Db,
        cx: &StepContext<App>,
        tx: &mut Tx,
        state: &mut State,
    ) -> Result<()> {
        let mut node = store::nodes::get(tx, &state.node).await?;
        state.was_fenced = node.is_fenced();
        if state.was_fenced {
            node.phase = None;
        }
        if state.rebuild.method == RebuildMethod::Copy {
            let cluster = store::clusters::get(tx, &state.cluster).await?;
            // A copy of an unverified primary is unverified too.
            let doubt = unverified::distrust_reason(tx, cluster.primary_of(&state.node)).await?;
            state.was_unverified = node.unverified.take();
            node.unverified = doubt.map(|_| Box::new(UnverifiedData::new(cx.app.now())));
        }
        store::nodes::update(tx, &node).await
    }

    async fn undo_db(
        &self,
        UndoDb::LetBack: UndoDb,
        _cx: &StepContext<App>,
        tx: &mut Tx,
        state: &mut State,
    ) -> Result<()> {
        let mut node = store::nodes::get(tx, &state.node).await?;
        if state.was_fenced {
            node.phase = Some(NodeStatus::Fenced);
        }
        if state.rebuild.method == RebuildMethod::Copy {
            node.unverified.clone_from(&state.was_unverified);
        }
        store::nodes::update(tx, &node).await
    }

    async fn undo(&self, step: UndoEffect, cx: &StepContext<App>, state: &mut State) -> Result<()> {
        let topology = topology::load(&cx.app, &state.cluster).await?;
        let plan = topology.plan_of(&state.node)?;
        match step {
            UndoEffect::Drain => routes::route_by_role(cx, &state.cluster).await,
            // A fenced node was not running.
            UndoEffect::Stop if topology.node(&state.node)?.is_fenced() => Ok(()),
            UndoEffect::Stop => call_agent(cx, StartNode { plan }).await.map(drop),
            UndoEffect::PutAside => {
                destroy::delete_own_copy(cx, plan, label("old", &cx.operation)).await
            }
            UndoEffect::Seed => undo_seed(cx, &topology, state).await,
        }
    }

    /// If the operation is abandoned, records the directories that it leaves next to the node's
    /// data, so that they expire.
    async fn finished(
        &self,
        end: OperationOutcome<'_>,
        cx: &StepContext<App>,
        tx: &mut Tx,
        state: &mut State,
    ) -> Result<()> {
        if end == OperationOutcome::Abandoned && cx.may_have_run(Steps::PutAside) {
            let node = store::nodes::get(tx, &state.node).await?;
            destroy::record_replaced_data(
                &cx.app,
                tx,
                &node,
                label("old", &cx.operation),
                &state.coverage_of_old_data(),
            )
            .await?;
            if state.rewinds {
                destroy::record_replaced_data(
                    &cx.app,
                    tx,
                    &node,
                    label("rewind", &cx.operation),
                    &Coverage::Covered,
                )
                .await?;
            }
        }
        Ok(())
    }

    fn output(&self, state: &State) -> impl Serialize {
        NodeRebuilt {
            cluster: state.cluster.clone(),
            node: state.node.clone(),
            rebuild: state.rebuild.clone(),
        }
    }
}

/// A rebuild needs the hosts of the nodes and of those that they copy.
pub(super) async fn require_hosts(app: &App, cluster: &ClusterId, nodes: &[NodeId]) -> Result<()> {
    let topology = shards::load(app, cluster).await?;
    preconditions::require_not_interrupted(&topology.cluster)?;
    let mut needed = vec![];
    for node in nodes {
        needed.push(topology.node(node)?);
        // If all nodes are primaries, no particular host is needed, as the node copies any that
        // serves.
        needed.extend(
            Some(topology.primary_of(node)?).filter(|_| !topology.cluster.is_multi_primary()),
        );
    }
    preconditions::require_hosts(app, needed).await
}

/// An error if the node has data that its new copy would lack.
pub fn allow_rebuild(
    cluster: &Cluster,
    node: &Node,
    observation: &NodeObservation,
    coverage: &Coverage,
) -> Result<()> {
    if better_copy::is_writable_replica(cluster.role_of(&node.id), node, observation) {
        let sentence = format!(
            "{} is writable and may have writes of its own, which a resync would replace",
            node.name
        );
        return Err(Error::conflict(ErrorCode::NotAReplica, sentence)
            .with_hint(better_copy::how_to_save_writes(&node.name)));
    }
    let Coverage::OnlyCopy(unique_data) = coverage else { return Ok(()) };
    let code = if observation.is_ahead { ErrorCode::BetterCandidate } else { ErrorCode::OnlyCopy };
    Err(Error::conflict(
        code,
        format!("{} has {unique_data}, which a resync would replace", node.name),
    ))
}

/// Stops the node. The first attempt judges before that whether the node's data exists elsewhere,
/// and rules out a rewind of data that is damaged or not verified.
async fn stop(cx: &StepContext<App>, state: &mut State) -> Result<()> {
    if state.coverage.is_none() {
        let topology = shards::load(&cx.app, &state.cluster).await?;
        let node = topology.node(&state.node)?;
        let coverage = destroy::coverage(&cx.app, &topology, node).await?;
        allow_rebuild(&topology.cluster, node, &cx.app.observed(&node.id), &coverage)?;
        state.coverage = Some(coverage);
        if let Some(damage) = node.damage() {
            // Its pages may have writes that the rewind has missed, so the old data is kept.
            state.rebuild = RebuildResult::copy(damage, Some(label("old", &cx.operation)));
        } else if state.rewinds && !node.is_verified() {
            state.rebuild = RebuildResult::copy("its last rewind was not verified", None);
        }
        // The verification of a second rewind would not find all that the first one has missed.
        state.rewinds &= node.is_verified();
    }
    call_agent(cx, StopNode { node: state.node.clone() }).await.map(drop)
}

/// Renames the node's data directory to `old-OPERATION`.
async fn put_aside(cx: &StepContext<App>, state: &State) -> Result<()> {
    let topology = topology::load(&cx.app, &state.cluster).await?;
    let plan = topology.plan_of(&state.node)?;
    // If the node's directory is gone, this creates an empty one.
    call_agent(cx, ReclaimNode { plan: plan.clone() }).await?;
    // With an empty label, no other data takes the place of the old.
    call_agent(cx, SwapData { plan, label: String::new(), aside: label("old", &cx.operation) })
        .await
        .map(drop)
}

/// Tries a rewind if one is wanted, and otherwise, or if that is not possible, copies all data.
async fn seed(cx: &StepContext<App>, state: &mut State) -> Result<()> {
    let topology = shards::load(&cx.app, &state.cluster).await?;
    let node = topology.node(&state.node)?;
    if state.rewinds {
        state.rebuild = rewind(cx, &topology, node).await?;
    }
    if state.rebuild.method == RebuildMethod::Copy {
        call_agent(cx, hosts::join_request(&cx.app, &topology, node).await?).await?;
    }
    Ok(())
}

/// Rewinds a fenced former primary. The node runs as a replica afterwards, unless the result asks
/// for a full copy. The primary grants access for the rewind only meanwhile.
async fn rewind(cx: &StepContext<App>, topology: &Topology, node: &Node) -> Result<RebuildResult> {
    if !node.is_fenced() {
        return Ok(RebuildResult::copy("it is not a fenced former primary", None));
    }
    let aside = label("old", &cx.operation);
    let primary = topology.primary_of(&node.id)?;
    let source = topology.plan(primary)?;
    let plan = topology.plan(node)?;
    // The rewind is requested even if the primary refuses access, because an earlier attempt at
    // this step may already have done it.
    let refusal = allow_rewind(cx, source.clone(), true).await?;
    let rewound = destroy::rewind(
        cx,
        plan.clone(),
        topology.peer(primary)?,
        aside.clone(),
        label("rewind", &cx.operation),
    )
    .await;
    if rewound.as_ref().is_ok_and(|rebuild| rebuild.method == RebuildMethod::Rewind) {
        unverified::mark(&cx.app, &node.id).await?;
    }
    if let Some(e) = allow_rewind(cx, source, false).await?
        && refusal.is_none()
    {
        tracing::warn!("the primary allows rewinds until the next one has ended: {e}");
    }
    match (rewound?, refusal) {
        (rebuild, Some(e)) if rebuild.method == RebuildMethod::Copy => {
            Ok(RebuildResult::copy(&e.message, rebuild.kept_in))
        }
        _ => call_agent(cx, StartRewound { plan, aside }).await,
    }
}

/// Grants or revokes the primary's access for rewinds. Returns the primary's refusal, or `None` if
/// it has done so. Only a transient error fails the step.
async fn allow_rewind(
    cx: &StepContext<App>,
    plan: NodePlan,
    is_allowed: bool,
) -> Result<Option<Error>> {
    match call_agent(cx, AllowRewind { plan, is_allowed }).await {
        Err(e) if e.is_transient() => Err(e),
        answer => Ok(answer.err()),
    }
}

/// Stops the node. After a rewind, it also cleans up its directories and revokes the primary's
/// access for rewinds.
async fn undo_seed(cx: &StepContext<App>, topology: &Topology, state: &State) -> Result<()> {
    call_agent(cx, StopNode { node: state.node.clone() }).await?;
    if state.rewinds && topology.node(&state.node)?.is_fenced() {
        destroy::delete_own_directory(cx, &state.node, label("rewind", &cx.operation)).await?;
        // A complete rewind is not taken back, so what it has kept aside must expire.
        destroy::delete_or_keep_old_data(
            cx,
            topology.node(&state.node)?,
            label("old", &cx.operation),
            &Coverage::GivenUp,
        )
        .await?;
        // The loss of the primary may be the reason for the undo, and must not block it.
        let plan = topology.plan(topology.primary_of(&state.node)?)?;
        if !matches!(
            timeout(PRIMARY_TIMEOUT, call_agent(cx, AllowRewind { plan, is_allowed: false })).await,
            Ok(Ok(_))
        ) {
            tracing::info!("the primary may still allow rewinds; the next rewind ends that");
        }
    }
    Ok(())
}
