//! Steps that the operations which replace a cluster's data share: restores in place, major
//! upgrades, their undos, and the conversion to shards. The step `reseed` is in `replicas.rs`.
//!
//! A *history* is a period in which a cluster's data was not replaced. Each replacement begins a
//! new one, so that backups of the old data can be told from those of the new.

use crate::{
    App,
    app::call_agent,
    ops::{
        backups::last_wal,
        nodes::node_steps::{end_interruption, set_phase},
        restores::replicas::Coverages,
    },
    services::{
        backups::histories::{self, Replacement},
        clusters::{
            routes::{self, RoutingMode},
            topology::{self, Topology},
        },
        restores::db_users,
    },
};
use mainstay_drivers::engine::NodePlan;
use mainstay_model::{ClusterId, Result, cluster::ClusterStatus, db_user::DbUser};
use mainstay_operations::{StepContext, Tx};
use mainstay_rpc::verbs::{EnsureAccounts, RebootstrapCluster, StartNode};
use mainstay_store as store;

/// Marks the cluster as busy by setting its phase, and adds the database users that come with the
/// new data. Afterwards `new_users` has only those that the cluster lacked, for [`unmark`].
pub async fn mark(
    cx: &StepContext<App>,
    tx: &mut Tx,
    cluster: &ClusterId,
    new_users: &mut Vec<DbUser>,
    phase: (ClusterStatus, &str),
) -> Result<()> {
    db_users::add(&cx.app, tx, cluster, new_users).await?;
    set_phase(tx, cluster, Some(phase)).await
}

/// Undoes [`mark`]: takes back the users that it added, and clears the phase.
pub async fn unmark(
    cx: &StepContext<App>,
    tx: &mut Tx,
    cluster: &ClusterId,
    new_users: &[DbUser],
) -> Result<()> {
    db_users::undo_add(&cx.app, tx, cluster, new_users).await?;
    set_phase(tx, cluster, None).await
}

/// Closes the open connections of both endpoints, and lets new ones wait.
pub async fn hold(cx: &StepContext<App>, topology: &Topology) -> Result<()> {
    routes::set_mode(cx, topology, &RoutingMode::HoldAndCut).await
}

/// Records in `coverages` whether the primary has all writes of each replica, archives the last
/// WAL, and stops all nodes.
pub async fn stop(
    cx: &StepContext<App>,
    topology: &Topology,
    coverages: &mut Coverages,
) -> Result<()> {
    coverages.record(cx, topology).await?;
    last_wal::archive_and_stop(cx, topology).await
}

/// Starts a node whose data was replaced, and gives it the cluster's current credentials. The other
/// nodes are stopped.
pub async fn start_restored(cx: &StepContext<App>, plan: NodePlan) -> Result<()> {
    // Only the node of a multi-primary cluster has peers. It must bootstrap the cluster alone.
    match plan.peers {
        Some(_) => call_agent(cx, RebootstrapCluster { plan: plan.clone() }).await?,
        None => call_agent(cx, StartNode { plan: plan.clone() }).await?,
    };
    call_agent(cx, EnsureAccounts { plan }).await.map(drop)
}

/// Begins the history of the data that this operation has put in place. It can be repeated.
pub async fn begin_history(
    cx: &StepContext<App>,
    tx: &mut Tx,
    cluster: &ClusterId,
    replacement: Replacement<'_>,
) -> Result<()> {
    histories::begin(tx, cluster, &cx.operation, replacement, cx.app.now()).await
}

/// Begins the history of the new data, and lets clients connect to the primary.
pub async fn serve_replaced_data(
    cx: &StepContext<App>,
    cluster: &ClusterId,
    replacement: Replacement<'_>,
) -> Result<()> {
    let mut topology = topology::load(&cx.app, cluster).await?;
    let mut tx = cx.app.store.begin_write().await?;
    begin_history(cx, &mut tx, cluster, replacement).await?;
    // An earlier operation that was abandoned halfway has closed the endpoints, as it was unknown
    // which data is valid. That is decided now, and only the replicas remain to be rebuilt.
    if topology.cluster.setup.interrupted_by.take().is_some() {
        end_interruption(&mut tx, cluster).await?;
        let phase = (ClusterStatus::Restoring, "the replicas are being rebuilt");
        set_phase(&mut tx, cluster, Some(phase)).await?;
    }
    store::commit(tx).await?;
    routes::set_mode(cx, &topology, &RoutingMode::PrimaryOnly).await
}
