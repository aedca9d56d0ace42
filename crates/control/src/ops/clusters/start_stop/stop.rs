//! Stop a cluster: close the endpoint, save the last writes, stop the replicas, stop the primary
//! last.

pub use super::State;
use crate::{
    App,
    ops::{
        clusters::start_stop::save_writes,
        features,
        nodes::{cold_start, node_steps},
    },
    services::{
        backups::last_writes::LastWrites,
        clusters::{
            preconditions,
            routes::{self, RoutingMode},
            topology,
        },
    },
};
use mainstay_model::{Result, cluster::DesiredState, output};
use mainstay_operations::{Operation, StepContext, Tx, Wording, steps};
use serde::Serialize;

steps! {
    Want = db("want", "Record that the cluster should be stopped", undo).disrupts(),
    CloseEndpoint = effect("close_endpoint", "Close the endpoint", undo),
    SaveWrites = effect("save_writes", "Archive or back up the last writes", undo).added(),
    StopReplicas = effect("stop_replicas", "Stop the replicas", undo).shown_with(features::REPLICAS),
    StopPrimary = effect("stop_primary", "Stop the primary", undo),
    ColdBackup = effect("cold_backup", "Back up the stopped nodes", no_undo("a good backup stays")).added().shown_with(features::COLD_BACKUPS),
}

/// Logs and drops an error of saving the last writes, unless the operation was cancelled: a failing
/// storage must not prevent a stop. The alert `offsite_behind` reports last writes that were not
/// saved.
fn ignore_backup_failure(cx: &StepContext<App>, saved: Result<()>) -> Result<()> {
    match saved {
        Err(e) if !cx.is_cancelled() => {
            tracing::warn!(
                inside = e.internal_detail,
                "operation {} stops its cluster without a backup of the last writes: {e}",
                cx.operation
            );
            Ok(())
        }
        saved => saved,
    }
}

pub struct StopCluster;

impl Operation for StopCluster {
    type AppState = App;
    type State = State;
    type Steps = Steps;
    const KIND: &'static str = "stop_cluster";
    const WORDING: Wording =
        Wording::new("Stop", "could not stop {}").progress("Stopping {}", "Stopped {}");
    const PREEMPTIBLE: bool = true;

    async fn check(&self, app: &App, state: &State) -> Result<()> {
        preconditions::require_all_hosts(app, &state.cluster).await
    }

    async fn effect(&self, step: Effect, cx: &StepContext<App>, state: &mut State) -> Result<()> {
        let topology = topology::load(&cx.app, &state.cluster).await?;
        let was_stopped = state.wanted_before == Some(DesiredState::Stopped);
        match step {
            Effect::SaveWrites => ignore_backup_failure(
                cx,
                save_writes::from_running(cx, &topology, was_stopped).await,
            ),
            Effect::ColdBackup => ignore_backup_failure(
                cx,
                save_writes::from_stopped(cx, &topology, was_stopped).await,
            ),
            Effect::CloseEndpoint => routes::set_mode(cx, &topology, &RoutingMode::Closed).await,
            Effect::StopReplicas => node_steps::stop_nodes(cx, topology.replicas()).await,
            Effect::StopPrimary => node_steps::stop_nodes(cx, topology.primaries()).await,
        }
    }

    async fn db(
        &self,
        Db::Want: Db,
        _cx: &StepContext<App>,
        tx: &mut Tx,
        state: &mut State,
    ) -> Result<()> {
        state.set_wanted(tx, DesiredState::Stopped).await?;
        if state.wanted_before == Some(DesiredState::Stopped) {
            return Ok(());
        }
        // The record of an earlier stop is out of date, as the cluster has run since.
        LastWrites::clear(tx, &state.cluster).await
    }

    /// A cluster that was stopped before stays stopped.
    async fn undo(&self, step: UndoEffect, cx: &StepContext<App>, state: &mut State) -> Result<()> {
        let was_stopped = state.wanted_before == Some(DesiredState::Stopped);
        let topology = topology::load(&cx.app, &state.cluster).await?;
        match step {
            // That step may have started the primary for the backup. This arm must come first.
            UndoEffect::SaveWrites if was_stopped => {
                node_steps::stop_nodes(cx, topology.replicas_first()).await
            }
            _ if was_stopped => Ok(()),
            UndoEffect::SaveWrites => Ok(()),
            UndoEffect::CloseEndpoint => routes::route_by_role(cx, &state.cluster).await,
            UndoEffect::StopReplicas => cold_start::start_replicas_if_possible(cx, &topology).await,
            UndoEffect::StopPrimary => cold_start::start_primary(cx, &topology).await,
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
