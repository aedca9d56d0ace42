//! Interrupts an operation that is in the way of a start or a failover while no node serves.

use crate::{
    Actor, App,
    ops::{clusters::start_stop::start::StartCluster, nodes::promote::forced::ForcePromote},
    services::hosts::polling,
};
use mainstay_model::{ErrorKind, Result, cluster::Cluster};
use mainstay_operations::{ExecutionStatus, LockMode, Operation};

/// Interrupts the operation that holds the cluster's lock. That operation is then stuck, and is
/// abandoned when the caller submits its own operation of the kind `K`.
///
/// The holder is not interrupted in three cases. It is not preemptible. Or it is a `K` or a forced
/// promotion that can still be rolled back, and so already does what the caller wants. Or it has
/// paused clients, and so has stopped the nodes on purpose; a start never counts as such a case.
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

/// `why` goes into the error of the interrupted operation. It should name the primary's failure,
/// because an interrupted start cannot report that failure itself.
pub(crate) async fn make_way_for_failover(app: &App, cluster: &Cluster, why: &str) -> Result<()> {
    make_way::<ForcePromote>(app, cluster, why).await
}
