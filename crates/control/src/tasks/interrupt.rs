//! Interrupts an operation that is in the way of a start or a failover while no node serves.

use crate::{
    Actor, App,
    ops::{clusters::start_stop::start::StartCluster, nodes::promote::forced::ForcePromote},
    services::hosts::polling,
};
use mainstay_model::{ErrorKind, Result, cluster::Cluster};
use mainstay_operations::{ExecutionStatus, LockMode, Operation};

/// Makes the holder of the cluster's lock stuck, if it would then give way. An operation that has
/// paused clients has stopped the nodes on purpose, and one of the kind `K` that can still be
/// rolled back is doing the same as the caller.
async fn make_way<K: Operation>(app: &App, cluster: &Cluster, why: &str) -> Result<()> {
    let holder = app.runner.blocker(cluster.id.as_str(), LockMode::ExclusiveWithShared).await?;
    let Some(holder) = holder.filter(|holder| holder.status != ExecutionStatus::Stuck) else {
        return Ok(());
    };
    let is_same = [K::KIND, ForcePromote::KIND].contains(&holder.kind.as_str())
        && !holder.point_of_no_return_passed;
    let is_paused =
        polling::routes(app, None).await?.clusters.get(&cluster.id).is_some_and(|route| route.held);
    let is_failing_to_start = holder.kind == StartCluster::KIND;
    if is_same
        || is_paused && !is_failing_to_start
        || !app.runner.allowed_actions(&holder.id).await?.is_preemptible
    {
        return Ok(());
    }
    match app
        .runner
        .force_cancel(&holder.id, &format!("{}, as {why}", Actor::mainstay().name))
        .await
    {
        // It has just ended.
        Err(e) if e.kind == ErrorKind::Conflict => Ok(()),
        interrupted => interrupted.map(drop),
    }
}

pub(crate) async fn make_way_for_start(app: &App, cluster: &Cluster) -> Result<()> {
    make_way::<StartCluster>(app, cluster, "no node serves clients").await
}

/// `why` goes into the error of the interrupted operation. A start that was about to report its
/// primary's failure no longer can.
pub(crate) async fn make_way_for_failover(app: &App, cluster: &Cluster, why: &str) -> Result<()> {
    make_way::<ForcePromote>(app, cluster, why).await
}
