//! Changes the options of a cluster that need no operation.

use crate::{
    App,
    requests::{
        call::{Call, Reply},
        clusters::{copy_expiry, listing::reply_with_cluster, storages, test_copies},
    },
    services::{
        clusters::require_not_deleted,
        nodes::{replication, shards},
    },
};
use mainstay_api_types as dto;
use mainstay_model::{Result, cluster::Cluster, cluster_copy::parse_lifetime};
use mainstay_store as store;

pub async fn patch_cluster(call: Call, id: String, request: dto::PatchCluster) -> Result<Reply> {
    let app = &call.app;
    let mut cluster = call.unchanged_cluster(&id).await?;
    if let Some(mode) = request.replication {
        replication::validate_mode(app, &cluster, mode).await?;
    }
    let lifetime = request.expires.as_deref().map(parse_lifetime).transpose()?;
    // These come first, as they may refuse.
    if let Some(refresh) = &request.refresh {
        cluster = test_copies::set_refresh(app, &cluster, refresh).await?;
    }
    if let Some(storage_names) = &request.storages {
        cluster = storages::set(app, &cluster, storage_names).await?;
    }
    if let Some(seconds) = lifetime {
        cluster = copy_expiry::set(app, &cluster, seconds).await?;
    }
    let changed = update_switches(app, &cluster, |row| {
        row.protected = request.protected.unwrap_or(row.protected);
        row.auto_failover = request.auto_failover.unwrap_or(row.auto_failover);
        row.setup.replication = request.replication.or(row.setup.replication);
    });
    reply_with_cluster(&call, &changed.await?).await
}

/// Saves a change of settings that need no operation, such as automatic failover.
pub async fn update_switches(
    app: &App,
    cluster: &Cluster,
    change: impl FnOnce(&mut Cluster),
) -> Result<Cluster> {
    require_not_deleted(cluster)?;
    let mut tx = app.store.begin_write().await?;
    let mut row = store::clusters::get(&mut tx, &cluster.id).await?;
    change(&mut row);
    if !row.auto_failover {
        shards::require_unsharded(
            &row,
            "its engine always fails over by itself",
            "automatic failover cannot be turned off",
        )?;
    }
    store::clusters::update(&mut tx, &row).await?;
    store::commit(tx).await?;
    Ok(row)
}
