//! Saves and applies a setting of a cluster's endpoints, for the operations that change one.

use crate::{
    App,
    services::clusters::{
        routes,
        topology::{self, Topology},
    },
};
use mainstay_model::{ClusterId, Result, cluster::Cluster};
use mainstay_operations::{StepContext, Tx};
use mainstay_store as store;

/// Saves the cluster with the change, and returns the result of `change`.
pub(super) async fn record<T>(
    tx: &mut Tx,
    id: &ClusterId,
    change: impl FnOnce(&mut Cluster) -> T,
) -> Result<T> {
    let mut cluster = store::clusters::get(tx, id).await?;
    let result = change(&mut cluster);
    store::clusters::update(tx, &cluster).await?;
    Ok(result)
}

/// Sets the routes for the cluster with the change. The stored value is not enough, because a
/// rollback applies the old value before it saves it.
pub(super) async fn apply(
    cx: &StepContext<App>,
    id: &ClusterId,
    change: impl FnOnce(&mut Cluster),
) -> Result<Topology> {
    let mut topology = topology::load(&cx.app, id).await?;
    change(&mut topology.cluster);
    routes::route_as_desired(cx, &topology).await?;
    Ok(topology)
}
