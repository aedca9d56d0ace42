//! Regularly reads all stored backups and WAL archives again, to find damage early.

use crate::{
    App,
    plan::storages::scrub,
    requests,
    state::{
        self,
        backups::damage::{Scrub, Which},
        monitoring::alerts,
    },
};
use mainstay_drivers::storage::Depth;
use mainstay_model::{
    ClusterId, Error, Kind, Result, StorageId, alert::AlertKind, backup::Backup, cluster::Cluster, log::Part, reading::Reading,
};
use mainstay_store as store;
use std::collections::{HashMap, HashSet};

/// Copies of one backup that are due.
struct Due {
    backup: Backup,
    storages: Vec<StorageId>,
}

/// Reads everything that is due, one after the other. If Mainstay stops, it continues later.
pub async fn all(app: &App) -> Result<()> {
    let days = app.options.reread_interval_days;
    let (clusters, last) = {
        let mut conn = app.store.read().await?;
        let clusters = [store::clusters::all_alive(&mut conn).await?, store::clusters::in_bin(&mut conn).await?].concat();
        (clusters, store::readings::all(&mut conn).await?)
    };
    let mut known: HashMap<ClusterId, Vec<Reading>> = HashMap::new();
    for reading in last {
        known.entry(reading.cluster.clone()).or_default().push(reading);
    }
    for cluster in &clusters {
        let last = known.remove(&cluster.id).unwrap_or_default();
        match of_cluster(app, cluster, &last, days).await {
            Ok(()) => {}
            Err(e) => tracing::warn!(inside = e.inside, "the stored backups of cluster {} could not be verified yet: {e}", cluster.name),
        }
    }
    forget(app, known.into_values().flatten().collect()).await?;
    settle(app).await
}

async fn of_cluster(app: &App, cluster: &Cluster, last: &[Reading], days: i64) -> Result<()> {
    let newest = newest_in_each(app, &cluster.id).await?;
    let mut due: Vec<Due> = vec![];
    for (storage, backup) in &newest {
        let reading = last.iter().find(|r| &r.storage == storage);
        if !scrub::is_due(app.now(), cluster.created_at, reading, days) {
            continue;
        }
        match due.iter_mut().find(|d| d.backup.id == backup.id) {
            Some(same) => same.storages.push(storage.clone()),
            None => due.push(Due { backup: backup.clone(), storages: vec![storage.clone()] }),
        }
    }
    for due in due {
        read(app, due).await?;
        settle(app).await?;
    }
    let parts = store::log::parts(&mut *app.store.read().await?, &cluster.id).await?;
    for part in parts.chunk_by(|a, b| a.storage == b.storage).filter_map(<[_]>::last) {
        let reading = last.iter().find(|r| r.storage == part.storage);
        if newest.iter().all(|(storage, _)| *storage != part.storage) && scrub::is_due(app.now(), cluster.created_at, reading, days) {
            read_archive(app, cluster, part, reading).await?;
        }
    }
    // If a storage has no good copy left, its alert stays open as long as it has any.
    let used: HashSet<StorageId> = state::backups::storages_used(app, &cluster.id).await?.into_iter().collect();
    forget(app, last.iter().filter(|r| !used.contains(&r.storage)).cloned().collect()).await
}

async fn newest_in_each(app: &App, cluster: &ClusterId) -> Result<Vec<(StorageId, Backup)>> {
    let mut conn = app.store.read().await?;
    let mut all = vec![];
    for storage in store::backups::storages_with_good(&mut conn, cluster).await? {
        if let Some(backup) = store::backups::last_good_in(&mut conn, cluster, &storage).await? {
            all.push((storage, backup));
        }
    }
    Ok(all)
}

/// Waits until the verification has ended. Does nothing if another operation is using the backup.
async fn read(app: &App, due: Due) -> Result<()> {
    match requests::backups::reread(app, &due.backup, due.storages).await {
        Ok(id) => {
            tracing::info!("verifying the stored data of backup {} of {} ({id})", due.backup.id, due.backup.cluster_name);
            app.runner.wait(&id).await.map(drop)
        }
        Err(Error { kind: Kind::Conflict, .. }) => Ok(()),
        Err(e) => Err(e),
    }
}

/// For a storage that has the cluster's archive and none of its good backups.
async fn read_archive(app: &App, cluster: &Cluster, newest: &Part, last: Option<&Reading>) -> Result<()> {
    let scrub = Scrub::new(app, &cluster.id, &newest.storage, Which::All, Depth::Data).await?;
    let read = async { scrub.record(app, &app.agent.look(&scrub.verb).await?).await }.await;
    let reading = Reading {
        project: cluster.project.clone(),
        cluster: cluster.id.clone(),
        cluster_name: cluster.name.to_string(),
        storage: newest.storage.clone(),
        storage_name: scrub.verb.repository.storage.name.clone(),
        backup: newest.id.clone(),
        at: app.now(),
        good_at: if read.is_ok() { Some(app.now()) } else { last.and_then(|r| r.good_at) },
        error: read.err().map(|e| e.message),
    };
    let mut tx = app.store.begin_write().await?;
    store::readings::put(&mut tx, &reading).await?;
    store::commit(tx).await
}

/// Removes the records of deleted clusters and storages.
async fn forget(app: &App, gone: Vec<Reading>) -> Result<()> {
    if gone.is_empty() {
        return Ok(());
    }
    let mut tx = app.store.begin_write().await?;
    for reading in &gone {
        store::readings::remove(&mut tx, reading).await?;
    }
    store::commit(tx).await
}

async fn settle(app: &App) -> Result<()> {
    let all = store::readings::all(&mut *app.store.read().await?).await?;
    alerts::settle(app, &[AlertKind::CopyUnreadable], &scrub::conditions(&all)).await
}
