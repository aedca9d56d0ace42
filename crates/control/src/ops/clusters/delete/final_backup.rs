//! The final backup of a cluster that is deleted. Clients are cut off before it reads the data, so
//! that it has every write that was acknowledged.

use crate::{
    App,
    app::call_agent,
    ops::{
        backups::{child_backup, source_node},
        nodes::{
            cold_start::{start_primary, start_together},
            node_steps,
        },
    },
    services::{
        backups::{cluster_storages, cold, copies},
        clusters::{
            data_loss::{self, Disruption, Scope},
            routes::{self, RoutingMode},
            topology::Topology,
        },
        monitoring::probe,
        nodes::{multi_primary, shards},
    },
};
use mainstay_model::{
    ActionKind, BackupId, ClusterId, Error, ErrorCode, Message, Result,
    backup::{BackupKind, ReadPreference},
    cluster::{Cluster, ClusterStatus},
    node::{EngineState, Node, NodeObservation},
};
use mainstay_operations::StepContext;
use mainstay_rpc::verbs::{EnsureAccounts, RefuseClients};
use mainstay_store as store;

/// Adds two remedies to an error: `first_try`, and skipping the final backup.
fn with_remedies(error: Error, first_try: &str) -> Error {
    let skip = ActionKind::OptionSkipFinalBackup.action();
    let hint = format!("{first_try}, or delete the cluster without a final backup ({skip})");
    error.with_hint(hint).with_action(skip)
}

/// Cuts off the clients and makes the final backup. For an engine with cold backups, whose data can
/// be read only while it is stopped, the nodes are stopped first. [`open`] undoes this.
pub(super) async fn make(
    cx: &StepContext<App>,
    cluster: &ClusterId,
    allows_data_loss: bool,
) -> Result<BackupId> {
    let topology = shards::load(&cx.app, cluster).await?;
    let is_cold = cold::is_supported(&cx.app, &topology.cluster).await?;
    if is_cold {
        stop(cx, &topology, allows_data_loss).await?;
    } else {
        if topology.cluster.has_own_failover() {
            // After a power failure, no task starts a cluster that is being deleted.
            start_primary(cx, &topology).await?;
        }
        source_node::wait_for_primary(cx, &topology).await?;
        require_readable_primary(&cx.app, &topology)?;
        close(cx, &topology).await?;
        guard_data(&cx.app, &topology.cluster, allows_data_loss).await?;
    }
    let name = &topology.cluster.name;
    let failed = |e: Error| {
        let context = format!(
            "the final backup failed, so {name} is not deleted and clients can connect again"
        );
        with_remedies(e.context(context), "try again")
    };
    back_up(cx, cluster, is_cold).await.map_err(failed)
}

/// Fails unless the last probe shows that the primary can be read.
fn require_readable_primary(app: &App, topology: &Topology) -> Result<()> {
    let is_down = |observation: &NodeObservation| {
        !observation.is_serving() && observation.state != EngineState::Starting
    };
    let Some((primary, observation)) = topology
        .primaries()
        .map(|node| (node, app.observed(&node.id)))
        .find(|(_, observation)| is_down(observation))
    else {
        return topology.primary().map(drop);
    };
    let reason = observation.detail.unwrap_or_else(|| "its database does not run".into());
    let skip = ActionKind::OptionSkipFinalBackup.action();
    let message = format!(
        "no final backup can be made of {}: {reason}; or delete the cluster without a final backup ({skip})",
        primary.name
    );
    let message = Message::quoting(message, &observation.actions);
    Err(Error::conflict(ErrorCode::NoFinalBackup, message).with_action(skip))
}

/// Fails if the cluster has volatile data that its final backup would lack, unless that is allowed.
pub async fn guard_data(app: &App, cluster: &Cluster, allows_data_loss: bool) -> Result<()> {
    let is_cold = cold::is_supported(app, cluster).await?;
    let disruption = if is_cold { Disruption::Stop } else { Disruption::Deletion };
    data_loss::guard(app, cluster, disruption, Scope::Cluster, allows_data_loss).await
}

/// Checks the final backup's preconditions before the deletion is submitted.
pub async fn check(app: &App, cluster: &ClusterId) -> Result<()> {
    let topology = shards::load(app, cluster).await?;
    probe::probe_cluster(app, &topology).await?;
    require_readable_primary(app, &topology)
}

/// Backs up into all usual storages. If one of them fails, the cluster is not deleted. The
/// cluster's off-site storages are the exception: a failed copy there is retried, and the deletion
/// goes on.
async fn back_up(cx: &StepContext<App>, cluster: &ClusterId, is_cold: bool) -> Result<BackupId> {
    let days = cx.app.options.final_backup_days;
    let description = "final backup before the cluster was deleted".to_string();
    let storages = copies::usual_storage_ids(&cx.app, cluster).await?;
    let row = cx.app.cluster(cluster).await?;
    let optional =
        cluster_storages::load_offsite_ids(&mut *cx.app.store.read().await?, &row).await?;
    let new = child_backup::Child {
        kind: BackupKind::Final,
        description,
        days: Some(days),
        storages,
        optional,
    };
    if is_cold {
        return child_backup::child_of_stopped(cx, cluster, "stopped", new).await;
    }
    // "closed" is the key of the child operation. It must not be "final": earlier releases started
    // a backup with that key while clients could still write, and a resumed deletion would reuse
    // it.
    child_backup::child_into(cx, cluster, "closed", new, ReadPreference::Primary).await
}

/// Marks the cluster as being deleted, and closes its endpoint. The phase comes first: it tells
/// [`open`] that there is something to undo.
async fn close_endpoint(cx: &StepContext<App>, topology: &Topology) -> Result<()> {
    let sentence = "being deleted: clients are disconnected, and the final backup is being made";
    set_phase(cx, &topology.cluster.id, Some((ClusterStatus::Deleting, sentence))).await?;
    routes::set_mode(cx, topology, &RoutingMode::Closed).await
}

/// Stops the nodes of an engine whose data can be read completely only then. They stay stopped, so
/// that the backup needs no space for copies.
async fn stop(cx: &StepContext<App>, topology: &Topology, allows_data_loss: bool) -> Result<()> {
    cold::validate_and_measure(&cx.app, topology, false)
        .await
        .map_err(|e| with_remedies(e.context("no final backup can be made"), "correct that"))?;
    close_endpoint(cx, topology).await?;
    guard_data(&cx.app, &topology.cluster, allows_data_loss).await?;
    node_steps::stop_nodes(cx, topology.replicas_first()).await
}

/// Closes the endpoint, and makes the writable nodes refuse clients while they keep running.
async fn close(cx: &StepContext<App>, topology: &Topology) -> Result<()> {
    close_endpoint(cx, topology).await?;
    for node in topology.writable().filter(|n| is_needed(cx, topology, n)) {
        call_agent(cx, RefuseClients { plan: topology.plan(node)? }).await?;
    }
    Ok(())
}

/// Undoes [`make`]: starts the nodes, and lets clients in again. Does nothing if the endpoint was
/// not closed yet.
pub(super) async fn open(cx: &StepContext<App>, cluster: &ClusterId) -> Result<()> {
    let topology = shards::load(&cx.app, cluster).await?;
    if topology.cluster.phase.is_none() {
        return Ok(());
    }
    if cold::is_supported(&cx.app, &topology.cluster).await? {
        start_together(cx, &topology).await?;
    } else {
        start_primary(cx, &topology).await?;
    }
    for node in topology.writable().filter(|n| is_needed(cx, &topology, n)) {
        call_agent(cx, EnsureAccounts { plan: topology.plan(node)? }).await?;
    }
    routes::route_as_desired(cx, &topology).await?;
    set_phase(cx, cluster, None).await
}

/// Whether a writable node must be told to refuse or admit clients. If all nodes are primaries, a
/// node that does not run has no clients, and is skipped.
fn is_needed(cx: &StepContext<App>, topology: &Topology, node: &Node) -> bool {
    topology.is_primary(node) || multi_primary::is_serving(&cx.app, node)
}

async fn set_phase(
    cx: &StepContext<App>,
    cluster: &ClusterId,
    phase: Option<(ClusterStatus, &str)>,
) -> Result<()> {
    let mut tx = cx.app.store.begin_write().await?;
    node_steps::set_phase(&mut tx, cluster, phase).await?;
    store::commit(tx).await
}
