//! Undo an upgrade: return to the old version with the data of that moment. The newer version's
//! data is kept as well, so that the undo can be undone.
//!
//! The step `swap` renames the newer data to `undone-OPERATION` and moves the old data back in. It
//! reverses the upgrade's own swap, so it calls `SwapBack`, and its undo calls `SwapData`.

use super::{PreUpgradeData, keep, plan_with, record};
use crate::{
    App,
    app::call_agent,
    ops::{
        backups::child_backup,
        features,
        nodes::{cold_start, node_steps},
        restores::{
            replace_steps,
            replicas::{self, Coverages},
        },
        submit::label,
    },
    services::{
        backups::histories::Replacement,
        clusters::{preconditions, routes, topology},
        nodes::destroy::{self, Coverage},
    },
};
use mainstay_model::{
    BackupId, ClusterId, Result, Time,
    cluster::{ClusterStatus, PreviousVersion, VersionConfig},
    db_user::DbUser,
    output,
};
use mainstay_operations::{Operation, OperationOutcome, StepContext, Tx, Wording, steps};
use mainstay_rpc::verbs::{StopNode, SwapBack, SwapData};
use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct State {
    pub cluster: ClusterId,
    /// The version and data that the cluster returns to.
    pub old: PreviousVersion,
    /// The version that the cluster leaves.
    pub new: VersionConfig,
    /// When clients were paused.
    #[serde(default)]
    pub away_from: Option<Time>,
    /// The first backup after the return to the old version.
    pub backup: Option<BackupId>,
    pub warnings: Vec<String>,
    /// Database users that come with the data, and that the cluster did not have.
    #[serde(default)]
    pub returning: Vec<DbUser>,
    /// For each replica, whether the primary had all of its writes when the nodes were stopped.
    #[serde(default)]
    pub coverages: Coverages,
}

impl State {
    fn replacement(&self) -> Replacement<'_> {
        Replacement::Undo { aside: &self.old.label }
    }
}

const FORWARD: &str = "past the point of no return";

steps! {
    Mark = db("mark", "Mark the cluster as updating", undo).disrupts(),
    Hold = effect("hold", "Pause client connections", undo),
    Stop = effect("stop", "Stop the nodes", undo),
    Swap = effect("swap", "Switch back to the old data", undo).diverges(),
    Record = db("record", "Record the old version", undo).diverges(),
    Start = effect("start", "Start the primary with the old version", undo).diverges(),
    Serve = effect("serve", "Resume client connections", no_undo(FORWARD)).no_return(),
    Reseed = effect("reseed", "Rebuild the replicas", no_undo(FORWARD)).shown_with(features::REPLICAS),
    WaitRunning = effect("wait_running", "Wait until all nodes are running", no_undo(FORWARD)),
    OpenEndpoint = effect("open_endpoint", "Resume read-only traffic", no_undo(FORWARD)).shown_with(features::READ_ONLY_ENDPOINT),
    Finish = db("finish", "Keep the replaced data for a while", no_undo(FORWARD)),
    BackUp = effect("back_up", "Back up the old version's data", no_undo(FORWARD)),
}

pub struct UndoUpgrade;

impl Operation for UndoUpgrade {
    type AppState = App;
    type State = State;
    type Steps = Steps;
    const KIND: &'static str = "undo_upgrade";
    const WORDING: Wording = Wording::new("Undo upgrade", "could not undo the upgrade of {}")
        .progress("Undoing the upgrade of {}", "Undid the upgrade of {}");
    const PREEMPTIBLE: bool = true;

    async fn check(&self, app: &App, state: &State) -> Result<()> {
        preconditions::require_hosts(
            app,
            topology::load(app, &state.cluster).await?.primary_first(),
        )
        .await
    }

    async fn effect(&self, step: Effect, cx: &StepContext<App>, state: &mut State) -> Result<()> {
        let topology = topology::load(&cx.app, &state.cluster).await?;
        let plan = topology.plan_of(&state.old.node)?;
        match step {
            Effect::Hold => {
                state.away_from.get_or_insert(cx.app.now());
                replace_steps::hold(cx, &topology).await
            }
            Effect::Stop => replace_steps::stop(cx, &topology, &mut state.coverages).await,
            Effect::Swap => {
                let plan = plan_with(plan, &state.old.release);
                let aside = state.old.label.clone();
                call_agent(cx, SwapBack { plan, label: label("undone", &cx.operation), aside })
                    .await
                    .map(drop)
            }
            Effect::Start => replace_steps::start_restored(cx, plan).await,
            Effect::Serve => {
                replace_steps::serve_replaced_data(cx, &state.cluster, state.replacement()).await
            }
            Effect::Reseed => replicas::reseed(cx, &topology, &state.coverages).await,
            Effect::WaitRunning => node_steps::wait_running(cx, &state.cluster).await,
            Effect::OpenEndpoint => routes::route_by_role(cx, &state.cluster).await,
            Effect::BackUp => {
                let description =
                    format!("after the return to version {}", state.old.release.version);
                state.backup =
                    child_backup::of_new_data(cx, &state.cluster, description, &mut state.warnings)
                        .await;
                Ok(())
            }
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
                let sentence = format!(
                    "returning to version {}; client connections are paused",
                    state.old.release.version
                );
                replace_steps::mark(
                    cx,
                    tx,
                    &state.cluster,
                    &mut state.returning,
                    (ClusterStatus::Updating, sentence.as_str()),
                )
                .await
            }
            Db::Record => record(tx, &state.cluster, &state.old.release).await,
            Db::Finish => keep(cx, tx, &state.cluster, replaced(cx, state)).await,
        }
    }

    async fn undo(&self, step: UndoEffect, cx: &StepContext<App>, state: &mut State) -> Result<()> {
        let topology = topology::load(&cx.app, &state.cluster).await?;
        match step {
            UndoEffect::Hold => routes::route_by_role(cx, &state.cluster).await,
            UndoEffect::Stop => cold_start::start_all(cx, &topology).await,
            UndoEffect::Swap => {
                let plan = plan_with(topology.plan_of(&state.old.node)?, &state.new);
                let aside = state.old.label.clone();
                call_agent(cx, SwapData { plan, label: label("undone", &cx.operation), aside })
                    .await
                    .map(drop)
            }
            UndoEffect::Start => {
                call_agent(cx, StopNode { node: state.old.node.clone() }).await.map(drop)
            }
        }
    }

    async fn undo_db(
        &self,
        step: UndoDb,
        cx: &StepContext<App>,
        tx: &mut Tx,
        state: &mut State,
    ) -> Result<()> {
        match step {
            UndoDb::Mark => replace_steps::unmark(cx, tx, &state.cluster, &state.returning).await,
            UndoDb::Record => record(tx, &state.cluster, &state.new).await,
        }
    }

    /// Records what an undo leaves if it is abandoned after the swap may have begun. If the old
    /// version has started, the cluster keeps it, and replicas that were not rebuilt are fenced.
    /// Otherwise only the directory with the newer data is recorded.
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
            let node = mainstay_store::nodes::get(tx, &state.old.node).await?;
            let coverage = Coverage::Unknown("the undo of an upgrade was abandoned halfway".into());
            return destroy::record_replaced_data(
                &cx.app,
                tx,
                &node,
                label("undone", &cx.operation),
                &coverage,
            )
            .await;
        }
        replace_steps::begin_history(cx, tx, &state.cluster, state.replacement()).await?;
        if !cx.has_passed(Steps::Reseed) {
            state.coverages.fence_unrebuilt(cx, tx, &state.cluster).await?;
        }
        keep(cx, tx, &state.cluster, replaced(cx, state)).await
    }

    fn output(&self, state: &State) -> impl Serialize {
        let version = state.old.release.version.clone();
        output::UpgradeUndone {
            cluster: state.cluster.clone(),
            version,
            warnings: state.warnings.clone(),
            backup: state.backup.clone(),
        }
    }
}

/// The newer version's data, which this operation puts aside.
fn replaced<'a>(cx: &StepContext<App>, state: &'a State) -> PreUpgradeData<'a> {
    PreUpgradeData {
        release: &state.new,
        node: &state.old.node,
        label: label("undone", &cx.operation),
        since: state.away_from,
    }
}
