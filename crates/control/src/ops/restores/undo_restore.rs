//! Undo a restore: return to the data that it replaced. The restored data is kept as well, so that
//! the undo can be undone.
//!
//! The step `swap` renames the restored data to `undone-OPERATION` and moves the previous data back
//! in. It reverses the restore's own swap, so it calls `SwapBack`, and its undo calls `SwapData`.

use crate::{
    App,
    app::call_agent,
    ops::{
        features,
        nodes::{cold_start, node_steps, shard_steps},
        restores::{
            replace_steps,
            replicas::{self, Coverages, OldData},
            revisions,
        },
        submit::label,
    },
    services::{
        backups::{histories::Replacement, wal_catalogue},
        clusters::{
            preconditions, routes,
            topology::{self, Topology},
        },
        nodes::destroy::{self, Coverage},
    },
};
use mainstay_drivers::engine::NodePlan;
use mainstay_model::{
    ClusterId, NodeId, RestoreId, Result, cluster::ClusterStatus, db_user::DbUser, output,
    restore::RestoreStatus,
};
use mainstay_operations::{Operation, OperationOutcome, StepContext, Tx, Wording, steps};
use mainstay_rpc::verbs::{EnsureAccounts, SwapBack, SwapData};
use mainstay_store as store;
use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct State {
    pub cluster: ClusterId,
    pub restore: RestoreId,
    /// The node whose data the restore has replaced.
    pub node: NodeId,
    /// The directory of the previous data.
    pub aside: String,
    /// The other nodes, if the nodes vote or form shards. Each returns to its own previous data. If
    /// this is empty, the replicas are rebuilt from `node`.
    #[serde(default)]
    pub voters: Vec<NodeId>,
    /// Database users that come with the data, and that the cluster did not have.
    #[serde(default)]
    pub returning: Vec<DbUser>,
    /// For each replica, whether the primary had all of its writes when the nodes were stopped.
    #[serde(default)]
    pub coverages: Coverages,
    /// Whether the revision of the previous data is raised above that of the restored data.
    #[serde(default)]
    pub raises_revision: bool,
}

impl State {
    /// The steps that have nothing to do, which a dry run leaves out.
    pub fn idle_steps(&self) -> Vec<&'static str> {
        UndoRestore.skipped_steps(self)
    }

    fn replacement(&self) -> Replacement<'_> {
        Replacement::Undo { aside: &self.aside }
    }

    /// The plans of the nodes that switch their data.
    fn plans(&self, topology: &Topology) -> Result<Vec<NodePlan>> {
        std::iter::once(&self.node).chain(&self.voters).map(|node| topology.plan_of(node)).collect()
    }
}

const FORWARD: &str = "past the point of no return";

steps! {
    Mark = db("mark", "Mark the cluster as restoring", undo).disrupts(),
    Hold = effect("hold", "Pause client connections", undo),
    Stop = effect("stop", "Stop the nodes", undo),
    Swap = effect("swap", "Switch back to the old data", undo).diverges(),
    Start = effect("start", "Start the primary with the current credentials", undo).diverges(),
    StageRaised = effect("stage_raised", "Copy the data with a higher revision", undo).diverges().added(),
    SwitchToRaised = effect("switch_to_raised", "Start the primary from that copy", undo).diverges().added(),
    Serve = effect("serve", "Resume client connections", no_undo(FORWARD)).no_return(),
    Reseed = effect("reseed", "Rebuild the replicas", no_undo(FORWARD)).shown_with(features::REPLICAS),
    WaitRunning = effect("wait_running", "Wait until all nodes are running", no_undo(FORWARD)),
    OpenEndpoint = effect("open_endpoint", "Resume read-only traffic", no_undo(FORWARD)).shown_with(features::READ_ONLY_ENDPOINT),
    Finish = db("finish", "Record that the restore was undone", no_undo(FORWARD)),
}

pub struct UndoRestore;

impl Operation for UndoRestore {
    type AppState = App;
    type State = State;
    type Steps = Steps;
    const KIND: &'static str = "undo_restore";
    const WORDING: Wording = Wording::new("Undo restore", "could not undo the restore of {}")
        .progress("Undoing the restore of {}", "Undid the restore of {}");
    const PREEMPTIBLE: bool = true;

    fn needs_step(&self, step: Steps, state: &State) -> bool {
        state.raises_revision || !matches!(step, Steps::StageRaised | Steps::SwitchToRaised)
    }

    async fn check(&self, app: &App, state: &State) -> Result<()> {
        let topology = topology::load(app, &state.cluster).await?;
        if state.raises_revision {
            revisions::require_host(app, &topology)?;
        }
        preconditions::require_hosts(app, topology.primary_first()).await
    }

    async fn effect(&self, step: Effect, cx: &StepContext<App>, state: &mut State) -> Result<()> {
        let topology = topology::load(&cx.app, &state.cluster).await?;
        let plan = topology.plan_of(&state.node)?;
        match step {
            Effect::Hold => {
                replace_steps::hold(cx, &topology).await?;
                state.coverages.record_if_multi_primary(cx, &topology).await
            }
            Effect::Stop => replace_steps::stop(cx, &topology, &mut state.coverages).await,
            Effect::Swap => {
                for plan in state.plans(&topology)? {
                    call_agent(
                        cx,
                        SwapBack {
                            plan,
                            label: label("undone", &cx.operation),
                            aside: state.aside.clone(),
                        },
                    )
                    .await?;
                }
                Ok(())
            }
            Effect::Start if topology.cluster.is_sharded() => {
                cold_start::start_all(cx, &topology).await
            }
            Effect::Start if state.voters.is_empty() => {
                replace_steps::start_restored(cx, plan).await
            }
            Effect::Start => {
                cold_start::start(cx, &topology, topology.node(&state.node)?).await?;
                call_agent(cx, EnsureAccounts { plan }).await.map(drop)
            }
            Effect::StageRaised => revisions::stage(cx, &topology).await,
            Effect::SwitchToRaised => revisions::switch(cx, &topology).await,
            Effect::Serve => {
                if topology.cluster.is_sharded() {
                    shard_steps::wait_until_settled(cx, &state.cluster).await?;
                }
                replace_steps::serve_replaced_data(cx, &state.cluster, state.replacement()).await
            }
            Effect::Reseed if state.raises_revision => revisions::rejoin(cx, &topology).await,
            Effect::Reseed if state.voters.is_empty() => {
                replicas::reseed_by_delta(cx, &topology, OldData::Keep, &state.coverages)
                    .await
                    .map(drop)
            }
            Effect::Reseed => cold_start::start_all(cx, &topology).await,
            Effect::WaitRunning => node_steps::wait_running(cx, &state.cluster).await,
            Effect::OpenEndpoint => routes::route_by_role(cx, &state.cluster).await,
        }
    }

    async fn db(
        &self,
        step: Db,
        cx: &StepContext<App>,
        tx: &mut Tx,
        state: &mut State,
    ) -> Result<()> {
        match step {
            Db::Mark => {
                let sentence = "a restore is being undone; client connections are paused";
                replace_steps::mark(
                    cx,
                    tx,
                    &state.cluster,
                    &mut state.returning,
                    (ClusterStatus::Restoring, sentence),
                )
                .await
            }
            Db::Finish => finish(cx, tx, state).await,
        }
    }

    async fn undo(&self, step: UndoEffect, cx: &StepContext<App>, state: &mut State) -> Result<()> {
        let topology = topology::load(&cx.app, &state.cluster).await?;
        match step {
            UndoEffect::Hold => routes::route_by_role(cx, &state.cluster).await,
            UndoEffect::Stop => cold_start::start_all(cx, &topology).await,
            UndoEffect::Swap => {
                for plan in state.plans(&topology)? {
                    call_agent(
                        cx,
                        SwapData {
                            plan,
                            label: label("undone", &cx.operation),
                            aside: state.aside.clone(),
                        },
                    )
                    .await?;
                }
                Ok(())
            }
            UndoEffect::Start => node_steps::stop_nodes(cx, topology.replicas_first()).await,
            UndoEffect::StageRaised => revisions::undo_stage(cx, &topology).await,
            UndoEffect::SwitchToRaised => revisions::undo_switch(cx, &topology).await,
        }
    }

    async fn undo_db(
        &self,
        UndoDb::Mark: UndoDb,
        cx: &StepContext<App>,
        tx: &mut Tx,
        state: &mut State,
    ) -> Result<()> {
        replace_steps::unmark(cx, tx, &state.cluster, &state.returning).await
    }

    /// Records what an undo leaves if it is abandoned after the swap may have begun. If the
    /// previous data has been started, the undo counts as done, and replicas that were not rebuilt
    /// are fenced. Otherwise only the directories with the restored data are recorded.
    async fn finished(
        &self,
        end: OperationOutcome<'_>,
        cx: &StepContext<App>,
        tx: &mut Tx,
        state: &mut State,
    ) -> Result<()> {
        if end != OperationOutcome::Abandoned
            || !cx.may_have_run(Steps::Swap)
            || cx.has_passed(Steps::Finish)
        {
            return Ok(());
        }
        if !cx.has_passed(Steps::Start) {
            let coverage = Coverage::Unknown("the undo of a restore was abandoned halfway".into());
            for id in std::iter::once(&state.node).chain(&state.voters) {
                let node = store::nodes::get(tx, id).await?;
                destroy::record_replaced_data(
                    &cx.app,
                    tx,
                    &node,
                    label("undone", &cx.operation),
                    &coverage,
                )
                .await?;
            }
            return wal_catalogue::end_chain(
                tx,
                &state.cluster,
                cx.app.now(),
                "the undo of a restore was abandoned",
            )
            .await;
        }
        if state.raises_revision && !cx.has_passed(Steps::Reseed) {
            revisions::record_leftovers(cx, tx, &state.cluster).await?;
        }
        replace_steps::begin_history(cx, tx, &state.cluster, state.replacement()).await?;
        if state.voters.is_empty() && !cx.has_passed(Steps::Reseed) {
            state.coverages.fence_unrebuilt(cx, tx, &state.cluster).await?;
        }
        finish(cx, tx, state).await
    }

    fn output(&self, state: &State) -> impl Serialize {
        output::RestoreUndone { restore: state.restore.clone(), cluster: state.cluster.clone() }
    }
}

/// Marks the restore as undone, or as completed again if this operation has undone an undo. The
/// data that was just replaced becomes the restore's previous data.
async fn finish(cx: &StepContext<App>, tx: &mut Tx, state: &State) -> Result<()> {
    let mut row = store::restores::get(tx, &state.restore).await?;
    row.status = match row.status {
        RestoreStatus::Undone => RestoreStatus::Completed,
        _ => RestoreStatus::Undone,
    };
    row.previous_label = Some(label("undone", &cx.operation));
    row.previous_until = Some(cx.app.now().plus_days(cx.app.options.replaced_data_days));
    store::restores::update(tx, &row).await?;
    wal_catalogue::end_chain(tx, &state.cluster, cx.app.now(), "a restore was undone").await?;
    node_steps::set_phase(tx, &state.cluster, None).await
}
