//! Deletes old records of what Mainstay did, so that its database does not grow with its age.

use crate::{
    App,
    ops::backups::child_backup,
    services::{
        backups::{histories, last_writes::LastWrites},
        clusters::topology::cached_clusters,
        storages::repositories,
    },
    tasks::backups::store_test_results,
};
use mainstay_model::{ClusterId, OperationId, OptionalExtension, Result, cluster::CopyConfig};
use mainstay_store as store;

/// How long operations, restores, and group backups without parts are listed.
pub const KEPT_DAYS: i64 = 90;
/// This many of the latest operations stay however old they are, also if the clock is wrong.
pub const KEPT_OPERATIONS: u32 = 200;
/// How long a deleted disposable copy can still be found by its ID.
const DELETED_COPY_DAYS: i64 = 1;
/// The key for the number of the latest change at the previous run.
const LAST_CHANGE: &str = "history/last_change";

pub async fn prune(app: &App) -> Result<()> {
    let now = app.now();
    // Whatever has ended since the oldest active operation began stays, as that may still read it.
    let before = app.runner.active_since().await?.unwrap_or(now).min(now.plus_days(-KEPT_DAYS));
    app.runner.delete_ended(before, KEPT_OPERATIONS).await?;
    let mut tx = app.store.begin_write().await?;
    store::restores::prune(&mut tx, before).await?;
    store::groups::prune_backups(&mut tx, before).await?;
    store::restore_test_results::prune(&mut tx, before).await?;
    store::idempotency::forget_old(&mut tx, now).await?;
    store::commit(tx).await?;
    prune_copies(app).await?;
    prune_keys(app).await?;
    prune_changes(app).await
}

/// Removes the rows of deleted disposable copies that have no data and are in no group. Other
/// deleted clusters keep their rows, but there may be a disposable copy for every pull request.
async fn prune_copies(app: &App) -> Result<()> {
    let before = app.now().plus_days(-DELETED_COPY_DAYS);
    let mut deleted =
        store::clusters::deleted_without_data(&mut *app.store.read().await?, before).await?;
    deleted.retain(|cluster| {
        cluster.bin.is_none() && cluster.setup.copy.as_ref().is_some_and(CopyConfig::is_disposable)
    });
    for cluster in deleted {
        let groups = store::groups::list(&mut *app.store.read().await?, &cluster.project).await?;
        if groups.iter().any(|group| group.members.contains(&cluster.id)) {
            continue;
        }
        let mut tx = app.store.begin_write().await?;
        store::secrets::delete_owner(&mut tx, &repositories::keys_owner(&cluster.id)).await?;
        histories::forget(&mut tx, &cluster.id).await?;
        LastWrites::clear(&mut tx, &cluster.id).await?;
        store::clusters::remove_deleted(&mut tx, &cluster.id).await?;
        store::commit(tx).await?;
    }
    Ok(())
}

/// Deletes the key-value entries of operations and clusters that no longer exist. In each key, the
/// ID follows the first slash.
async fn prune_keys(app: &App) -> Result<()> {
    let of_operations =
        store::kv::keys(&mut *app.store.read().await?, child_backup::KEY_PREFIX).await?;
    let mut unused = vec![];
    for key in of_operations {
        let Some(operation) = key.split('/').nth(1).and_then(OperationId::parse) else { continue };
        if app.runner.get(&operation).await.optional()?.is_none() {
            unused.push(key);
        }
    }
    let cache = cached_clusters(app).await?;
    let bin = store::clusters::in_bin(&mut *app.store.read().await?).await?;
    let is_deleted =
        |id: ClusterId| cache.get(&id).is_none() && bin.iter().all(|cluster| cluster.id != id);
    for prefix in [store_test_results::KEY_PREFIX, repositories::PRUNED_PREFIX] {
        let keys = store::kv::keys(&mut *app.store.read().await?, prefix).await?;
        unused.extend(keys.into_iter().filter(|key| {
            key.split('/').nth(1).and_then(ClusterId::parse).is_some_and(is_deleted)
        }));
    }
    let mut tx = app.store.begin_write().await?;
    for key in &unused {
        store::kv::delete(&mut tx, key).await?;
    }
    store::commit(tx).await
}

/// Deletes the entries of the change log from before the previous run. The event stream has read
/// them long ago, and the cluster cache is refreshed first, so that it misses none.
async fn prune_changes(app: &App) -> Result<()> {
    cached_clusters(app).await?;
    let mut tx = app.store.begin_write().await?;
    if let Some(last) =
        store::kv::get(&mut tx, LAST_CHANGE).await?.and_then(|text| text.parse().ok())
    {
        store::changes::forget(&mut tx, last).await?;
    }
    let head = store::changes::head(&mut tx).await?;
    store::kv::put(&mut tx, LAST_CHANGE, &head.to_string()).await?;
    store::commit(tx).await
}
