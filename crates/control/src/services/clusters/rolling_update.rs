//! Tracks which nodes run the new version during a rolling update, so that a failure can roll them
//! back.
//!
//! The state follows from the cluster's `version` and its update record, `setup.rolling_update`:
//!
//! - No record: no update is running, or it can no longer be rolled back.
//! - `from.version` differs from the cluster's version: the update is going forward, and
//!   `started` lists the nodes that were started with the new version.
//! - `from.version` equals the cluster's version: the update was rolled back, and `started` lists
//!   the nodes that have yet to return to the old version.

use crate::App;
use mainstay_model::{ClusterId, NodeId, Result, maintenance::RollingUpdate};
use mainstay_store as store;

/// Adds the node to `started` if the update is going forward. Call it before the node starts.
pub(crate) async fn record_new_version_starting(
    app: &App,
    cluster: &ClusterId,
    node: &NodeId,
) -> Result<()> {
    if !has_update_record(app, cluster).await? {
        return Ok(());
    }
    let mut tx = app.store.begin_write().await?;
    let mut row = store::clusters::get(&mut tx, cluster).await?;
    if let Some(update) =
        row.setup.rolling_update.as_mut().filter(|update| is_going_forward(update, &row.version))
    {
        update.started.insert(node.clone());
    }
    store::clusters::update(&mut tx, &row).await?;
    store::commit(tx).await
}

/// Deletes the update record if the engine has no downgrade, which rules out a rollback. Call it
/// when a node runs the cluster's version.
pub(crate) async fn disable_rollback_if_one_way(app: &App, cluster: &ClusterId) -> Result<()> {
    if !has_update_record(app, cluster).await? {
        return Ok(());
    }
    let mut tx = app.store.begin_write().await?;
    let mut row = store::clusters::get(&mut tx, cluster).await?;
    row.setup
        .rolling_update
        .take_if(|update| update.is_one_way && is_going_forward(update, &row.version));
    store::clusters::update(&mut tx, &row).await?;
    store::commit(tx).await
}

/// Gives the cluster its old version and settings again, after the restart of this node has failed.
/// Returns whether the node has to be rolled back too, because it was started with the new version.
pub(crate) async fn roll_back_version(
    app: &App,
    cluster: &ClusterId,
    node: &NodeId,
) -> Result<bool> {
    if !has_update_record(app, cluster).await? {
        return Ok(false);
    }
    let mut tx = app.store.begin_write().await?;
    let mut row = store::clusters::get(&mut tx, cluster).await?;
    let Some(update) = row.setup.rolling_update.clone() else { return Ok(false) };
    let node_needs_rollback = update.started.contains(node);
    row.version.clone_from(&update.from.version);
    row.settings.clone_from(&update.from.settings);
    store::clusters::update(&mut tx, &row).await?;
    store::commit(tx).await?;
    Ok(node_needs_rollback)
}

/// Removes the node from `started`. Call it when the node has stopped, and starts with the old
/// version next.
pub(crate) async fn record_node_rolled_back(
    app: &App,
    cluster: &ClusterId,
    node: &NodeId,
) -> Result<()> {
    let mut tx = app.store.begin_write().await?;
    let mut row = store::clusters::get(&mut tx, cluster).await?;
    if let Some(update) = &mut row.setup.rolling_update {
        update.started.remove(node);
    }
    store::clusters::update(&mut tx, &row).await?;
    store::commit(tx).await
}

pub(crate) async fn is_rolled_back(app: &App, cluster: &ClusterId) -> Result<bool> {
    let row = app.cluster(cluster).await?;
    Ok(row
        .setup
        .rolling_update
        .as_ref()
        .is_some_and(|update| !is_going_forward(update, &row.version)))
}

fn is_going_forward(update: &RollingUpdate, cluster_version: &str) -> bool {
    update.from.version != cluster_version
}

async fn has_update_record(app: &App, cluster: &ClusterId) -> Result<bool> {
    let row = app.cluster(cluster).await?;
    Ok(row.setup.rolling_update.is_some())
}
