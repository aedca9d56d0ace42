//! Back up with a short stop: stop all nodes, copy their data on their own disks, start them again,
//! and only then write the copies to the storages. So no storage can make the stop longer.
//!
//! The cluster's desired state stays `running` during the stop, so its nodes are started again even
//! if this operation is abandoned.

use crate::{
    App,
    app::call_agent,
    ops::{
        backups::back_up::{self, BackUp, State},
        nodes::{cold_start, node_steps},
    },
    services::{
        backups::cold::{self, ColdCapture},
        clusters::{
            self, preconditions,
            routes::{self, RoutingMode},
            topology::{self, Topology},
        },
    },
};
use futures::future::try_join_all;
use mainstay_model::{Result, cluster::ClusterStatus, output};
use mainstay_operations::{Operation, OperationOutcome, StepContext, Tx, Wording, steps};
use mainstay_rpc::verbs::{CopyStoppedData, RemoveStoppedCopy};
use serde::Serialize;

const SERVES: &str = "the cluster is meant to serve";

// The copies are deleted by the undo of the first step, so that the nodes start before that.
steps! {
    Prepare = effect("prepare", "Check that each node has space for a copy", undo),
    Mark = db("mark", "Mark the cluster as stopped for a backup", undo).disrupts(),
    Hold = effect("hold", "Pause client connections", undo),
    Stop = effect("stop", "Stop the nodes", undo),
    CopyData = effect("copy_data", "Copy the data of each node on its own disk", no_undo("deleted with the first step")),
    Start = effect("start", "Start the nodes", no_undo(SERVES)),
    Serve = effect("serve", "Resume client connections", no_undo(SERVES)),
    Unmark = db("unmark", "Mark the cluster as running", no_undo(SERVES)),
    Capture = effect("capture", "Write the copies to every storage, and verify them", undo),
    RemoveCopies = effect("remove_copies", "Delete the copies on the nodes' disks", no_undo("they are not needed")),
    Record = db("record", "Record the backup", no_undo("its row says how it ended")),
}

/// The backup of a running cluster with the option `stop_nodes`.
pub struct BackUpWithStop;

impl Operation for BackUpWithStop {
    type AppState = App;
    type State = State;
    type Steps = Steps;
    const KIND: &'static str = "back_up_with_stop";
    const WORDING: Wording = Wording::new("Back up with a stop", "could not back up {}")
        .named("backup with a stop")
        .progress("Backing up {}", "Backed up {}");
    const PREEMPTIBLE: bool = true;

    async fn check(&self, app: &App, state: &State) -> Result<()> {
        clusters::require_running(&topology::load(app, &state.cluster).await?.cluster)?;
        preconditions::require_all_hosts(app, &state.cluster).await
    }

    async fn effect(&self, step: Effect, cx: &StepContext<App>, state: &mut State) -> Result<()> {
        let topology = topology::load(&cx.app, &state.cluster).await?;
        match step {
            Effect::Prepare => {
                back_up::check_clock(cx, state).await?;
                remove_copies(cx, &topology).await?;
                // With `true`, this also checks that each host has space for the copies.
                cold::validate_and_measure(&cx.app, &topology, true).await.map(drop)
            }
            Effect::Hold => routes::set_mode(cx, &topology, &RoutingMode::HoldAndCut).await,
            Effect::Stop => node_steps::stop_nodes(cx, topology.replicas_first()).await,
            Effect::CopyData => {
                let plans = topology.plans()?.into_iter();
                let copies = plans.map(|plan| call_agent(cx, CopyStoppedData { plan }));
                back_up::or_cancelled(cx, try_join_all(copies)).await.map(drop)
            }
            Effect::Start => cold_start::start_together(cx, &topology).await,
            Effect::Serve => routes::route_by_role(cx, &state.cluster).await,
            Effect::Capture => back_up::capture(cx, state).await,
            Effect::RemoveCopies => remove_copies(cx, &topology).await,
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
                state.cold = Some(ColdCapture { as_of: cx.app.now(), is_copied: true });
                let sentence = "its nodes are stopped for a backup; client connections are paused";
                let phase = (ClusterStatus::Updating, sentence);
                node_steps::set_phase(tx, &state.cluster, Some(phase)).await
            }
            Db::Unmark => node_steps::set_phase(tx, &state.cluster, None).await,
            Db::Record => back_up::record(cx, tx, state).await,
        }
    }

    async fn undo(&self, step: UndoEffect, cx: &StepContext<App>, state: &mut State) -> Result<()> {
        let topology = topology::load(&cx.app, &state.cluster).await?;
        match step {
            UndoEffect::Prepare => remove_copies(cx, &topology).await,
            UndoEffect::Hold => routes::route_by_role(cx, &state.cluster).await,
            UndoEffect::Stop => cold_start::start_together(cx, &topology).await,
            UndoEffect::Capture => back_up::undo_capture(cx, state).await,
        }
    }

    async fn undo_db(
        &self,
        UndoDb::Mark: UndoDb,
        _cx: &StepContext<App>,
        tx: &mut Tx,
        state: &mut State,
    ) -> Result<()> {
        node_steps::set_phase(tx, &state.cluster, None).await
    }

    async fn finished(
        &self,
        end: OperationOutcome<'_>,
        cx: &StepContext<App>,
        tx: &mut Tx,
        state: &mut State,
    ) -> Result<()> {
        BackUp.finished(end, cx, tx, state).await
    }

    fn output(&self, state: &State) -> impl Serialize {
        output::BackupOutput { backup: state.backup.clone() }
    }
}

/// Deletes the copies of the data on the nodes' disks. A failure is usually only logged, because
/// the next backup deletes a copy that stays.
async fn remove_copies(cx: &StepContext<App>, topology: &Topology) -> Result<()> {
    for node in &topology.nodes {
        match call_agent(cx, RemoveStoppedCopy { node: node.id.clone() }).await {
            // A node without a `host` is on the control plane's host. That host answers again soon,
            // so the error is returned, and the step is repeated.
            Err(e) if e.is_transient() && node.host.is_none() => return Err(e),
            Err(e) => tracing::warn!("the copy of {} for a backup is not deleted: {e}", node.name),
            Ok(_) => {}
        }
    }
    Ok(())
}
