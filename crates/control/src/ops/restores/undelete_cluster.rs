//! Restore a deleted cluster from the recycle bin: its data comes from the latest good backup. It
//! gets as many nodes as before, and its own ID, address, settings, allow list, credentials and
//! schedules.
//!
//! The cluster's row is restored together with the submission, so that a taken name is refused at
//! once. If the operation fails, the cluster returns to the recycle bin.

use crate::{
    App,
    ops::{
        backups::first_backup::FIRST_BACKUP,
        clusters::{addresses, create_cluster},
        features,
        restores::restore_new,
    },
    services::clusters::routes,
};
use mainstay_model::{ClusterId, NodeId, Result, Time, cluster::Cluster, output};
use mainstay_operations::{Operation, OperationOutcome, StepContext, Tx, Wording, steps};
use mainstay_store as store;
use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct State {
    /// The state of the steps that are shared with the restore to a new cluster.
    pub restore: restore_new::State,
    /// The cluster's row in the recycle bin.
    pub was: Box<Cluster>,
}

const GOES: &str = "removed with the node";

steps! {
    TakeAddresses = db("take_addresses", "Assign addresses to the nodes and endpoints", no_undo("given back when the operation ends")),
    FindPorts = effect("find_ports", "Find free ports", no_undo("only looks")),
    RecordAddresses = db("record_addresses", "Record the addresses", no_undo("removed when the operation ends")),
    PrepareNodes = effect("prepare_nodes", "Create the nodes' directories", undo),
    Restore = effect("restore", "Restore the latest good backup and check the data", no_undo(GOES)),
    SwapIn = effect("swap_in", "Switch to the restored data", no_undo(GOES)),
    Start = effect("start", "Start the primary with the cluster's credentials", no_undo(GOES)),
    SeedReplicas = effect("seed_replicas", "Copy the data from the primary to the replicas", no_undo(GOES)).shown_with(features::REPLICAS),
    OpenEndpoint = effect("open_endpoint", "Open the endpoint", undo),
    FirstBackup = effect(FIRST_BACKUP, "Make the first backup", no_undo("a good backup stays")).no_return().added(),
    Ready = db("ready", "Mark the cluster as running and resume its schedules", no_undo("put back when the operation ends")),
}

pub struct UndeleteCluster;

impl Operation for UndeleteCluster {
    type AppState = App;
    type State = State;
    type Steps = Steps;
    const KIND: &'static str = "undelete_cluster";
    const WORDING: Wording =
        Wording::new("Restore cluster", "could not restore {} from the recycle bin")
            .progress("Restoring {}", "Restored {}");

    async fn effect(&self, step: Effect, cx: &StepContext<App>, state: &mut State) -> Result<()> {
        let create = &mut state.restore.create;
        match step {
            Effect::FindPorts => create.placing.find_ports(&cx.app).await,
            Effect::PrepareNodes => create_cluster::prepare(cx, &create.cluster).await,
            Effect::Restore => restore_new::restore(cx, &mut state.restore).await,
            Effect::SwapIn => restore_new::swap_in(cx, &state.restore).await,
            Effect::Start => restore_new::start(cx, &state.restore).await,
            Effect::SeedReplicas => create_cluster::seed_replicas(cx, &create.cluster).await,
            Effect::OpenEndpoint => create_cluster::open_endpoint(cx, create).await,
            Effect::FirstBackup => create_cluster::back_up(cx, create).await,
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
            Db::TakeAddresses => {
                let create = &mut state.restore.create;
                create.placing.nodes = store::nodes::of_cluster(tx, &state.was.id)
                    .await?
                    .into_iter()
                    .map(|n| (n.id, None))
                    .collect();
                create.placing.take_again(&cx.app, tx, &state.was, create.default_port).await
            }
            Db::RecordAddresses => create_cluster::record(tx, &state.restore.create).await,
            Db::Ready => ready(cx, tx, state).await,
        }
    }

    async fn undo(&self, step: UndoEffect, cx: &StepContext<App>, state: &mut State) -> Result<()> {
        match step {
            UndoEffect::PrepareNodes => {
                create_cluster::remove_nodes(cx, &state.restore.create).await
            }
            UndoEffect::OpenEndpoint => routes::close(cx, &state.restore.create.cluster).await,
        }
    }

    async fn finished(
        &self,
        end: OperationOutcome<'_>,
        cx: &StepContext<App>,
        tx: &mut Tx,
        state: &mut State,
    ) -> Result<()> {
        restore_new::end_restore(
            end,
            cx,
            tx,
            &state.restore.restore,
            &state.restore.storage,
            state.restore.refused.as_ref(),
            None,
        )
        .await?;
        match end {
            OperationOutcome::Failed(_)
            | OperationOutcome::Cancelled
            | OperationOutcome::Abandoned => return_to_bin(tx, state).await,
            OperationOutcome::Succeeded => {
                cx.app.signals.schedules_changed.notify_one();
                Ok(())
            }
            OperationOutcome::Stuck(_) => Ok(()),
        }
    }

    fn needs_step(&self, step: Steps, state: &State) -> bool {
        step != Steps::FirstBackup || state.restore.create.first_backup.needs_step()
    }

    fn output(&self, state: &State) -> impl Serialize {
        let restore_new::State { restore, create, .. } = &state.restore;
        let address = create.placing.read_write.as_ref().map(ToString::to_string);
        let address_before = state.was.read_write.to_string();
        output::ClusterUndeleted {
            restore: restore.clone(),
            cluster: create.cluster.clone(),
            address,
            address_before,
        }
    }
}

async fn ready(cx: &StepContext<App>, tx: &mut Tx, state: &State) -> Result<()> {
    create_cluster::ready(&cx.app, tx, &state.restore.create).await?;
    let cluster = store::clusters::get(tx, &state.was.id).await?;
    if cluster.name != state.was.name {
        rename(tx, &cluster).await?;
    }
    wake_schedules(tx, &cluster.id, cx.app.now()).await
}

/// Updates the rows that repeat the cluster's name.
async fn rename(tx: &mut Tx, cluster: &Cluster) -> Result<()> {
    for mut backup in store::backups::of_cluster(tx, &cluster.id).await? {
        backup.cluster_name.clone_from(&cluster.name);
        store::backups::update(tx, &backup).await?;
    }
    for mut schedule in store::schedules::of_cluster(tx, &cluster.id).await? {
        schedule.owner = cluster.into();
        store::schedules::update(tx, &schedule).await?;
    }
    Ok(())
}

/// Resumes the enabled schedules from now on. Runs from the time in the recycle bin are not made up
/// for.
async fn wake_schedules(tx: &mut Tx, cluster: &ClusterId, now: Time) -> Result<()> {
    for mut schedule in store::schedules::of_cluster(tx, cluster).await? {
        if schedule.enabled {
            schedule.done_until = now;
            schedule.next_at = Some(now);
            store::schedules::update(tx, &schedule).await?;
        }
    }
    Ok(())
}

/// Returns the cluster to the recycle bin. Node numbers are not used again.
async fn return_to_bin(tx: &mut Tx, state: &State) -> Result<()> {
    let nodes: Vec<NodeId> =
        store::nodes::of_cluster(tx, &state.was.id).await?.into_iter().map(|n| n.id).collect();
    for node in &nodes {
        store::nodes::delete(tx, node).await?;
    }
    addresses::release(tx, &state.was.id, &nodes, &[]).await?;
    let current = store::clusters::get(tx, &state.was.id).await?;
    let in_bin = Cluster {
        next_node: current.next_node,
        generation: current.generation,
        ..(*state.was).clone()
    };
    store::clusters::update(tx, &in_bin).await
}
