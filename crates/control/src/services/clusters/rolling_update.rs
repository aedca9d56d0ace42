//! Tracks which nodes run the new version during a rolling update, so that a failure can roll them
//! back.

use crate::App;
use mainstay_model::{ClusterId, NodeId, Result};
use mainstay_store as store;

/// Called before a node starts with the cluster's version.
pub(crate) async fn note_start(app: &App, cluster: &ClusterId, node: &NodeId) -> Result<()> {
    if !is_under_way(app, cluster).await? {
        return Ok(());
    }
    let mut tx = app.store.begin_write().await?;
    let mut row = store::clusters::get(&mut tx, cluster).await?;
    if let Some(update) =
        row.setup.rolling_update.as_mut().filter(|update| update.from.version != row.version)
    {
        update.started.insert(node.clone());
    }
    store::clusters::update(&mut tx, &row).await?;
    store::commit(tx).await
}

/// Called when a node runs the cluster's version. If the engine has no downgrade, the update cannot
/// be rolled back from then on.
pub(crate) async fn note_running(app: &App, cluster: &ClusterId) -> Result<()> {
    if !is_under_way(app, cluster).await? {
        return Ok(());
    }
    let mut tx = app.store.begin_write().await?;
    let mut row = store::clusters::get(&mut tx, cluster).await?;
    row.setup
        .rolling_update
        .take_if(|update| update.is_one_way && update.from.version != row.version);
    store::clusters::update(&mut tx, &row).await?;
    store::commit(tx).await
}

/// Gives the cluster its old version again, after the restart of this node has failed. Returns
/// whether the node may run the new one.
pub(crate) async fn turn_back(app: &App, cluster: &ClusterId, node: &NodeId) -> Result<bool> {
    if !is_under_way(app, cluster).await? {
        return Ok(false);
    }
    let mut tx = app.store.begin_write().await?;
    let mut row = store::clusters::get(&mut tx, cluster).await?;
    let Some(update) = row.setup.rolling_update.clone() else { return Ok(false) };
    let has_started = update.started.contains(node);
    row.version.clone_from(&update.from.version);
    row.settings.clone_from(&update.from.settings);
    store::clusters::update(&mut tx, &row).await?;
    store::commit(tx).await?;
    Ok(has_started)
}

/// Called when the node has stopped, and starts with the old version next.
pub(crate) async fn note_return(app: &App, cluster: &ClusterId, node: &NodeId) -> Result<()> {
    let mut tx = app.store.begin_write().await?;
    let mut row = store::clusters::get(&mut tx, cluster).await?;
    if let Some(update) = &mut row.setup.rolling_update {
        update.started.remove(node);
    }
    store::clusters::update(&mut tx, &row).await?;
    store::commit(tx).await
}

pub(crate) async fn has_turned_back(app: &App, cluster: &ClusterId) -> Result<bool> {
    let row = app.cluster(cluster).await?;
    Ok(row.setup.rolling_update.as_ref().is_some_and(|update| update.from.version == row.version))
}

async fn is_under_way(app: &App, cluster: &ClusterId) -> Result<bool> {
    let row = app.cluster(cluster).await?;
    Ok(row.setup.rolling_update.is_some())
}
