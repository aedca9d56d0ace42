//! Regularly reads all stored backups and WAL archives again, to find damage early. A storage's
//! read budget can postpone that.

use crate::{
    App,
    app::task_results::{note_failure, note_progress},
    plan::{
        monitoring::stalled_tasks::RunProgress,
        storages::{read_budget::Reader, scrub},
    },
    requests,
    services::{
        self,
        backups::damage::{Scrub, SnapshotFilter},
        monitoring::alerts,
        storages::read_budget,
    },
};
use mainstay_drivers::storage::ScrubDepth;
use mainstay_model::{
    ClusterId, Error, ErrorKind, OperationId, Result, StorageId, alert::AlertKind, backup::Backup,
    cluster::Cluster, scrub::ScrubRecord, wal::WalPart,
};
use mainstay_store::{self as store, storages::StorageRow};
use std::{
    collections::{BTreeMap, HashMap, HashSet},
    time::Duration,
};

/// How often the size of a repository is measured for the forecast of its traffic.
const MEASURE_SECONDS: f64 = 86_400.0;

/// The newest data of a cluster in a storage. The scrub's result is recorded for it.
enum NewestData {
    Backup(Box<Backup>),
    /// The storage has the cluster's archive and none of its good backups.
    Wal(Box<WalPart>),
}

/// Reads everything that is due, one after the other. If Mainstay stops, it continues later.
pub async fn all(app: &App) -> Result<()> {
    let rows = app.all_storages().await?;
    let (clusters, last) = {
        let mut conn = app.store.read().await?;
        let clusters = [
            store::clusters::all_alive(&mut conn).await?,
            store::clusters::in_bin(&mut conn).await?,
        ]
        .concat();
        (clusters, store::scrubs::all(&mut conn).await?)
    };
    let mut records_by_cluster: HashMap<ClusterId, Vec<ScrubRecord>> = HashMap::new();
    for scrub_record in last {
        records_by_cluster.entry(scrub_record.cluster.clone()).or_default().push(scrub_record);
    }
    for cluster in &clusters {
        let last = records_by_cluster.remove(&cluster.id).unwrap_or_default();
        match scrub_cluster(app, cluster, &last, &rows).await {
            Ok(()) => {}
            Err(e) => {
                tracing::warn!(
                    inside = e.internal_detail,
                    "the stored backups of cluster {} could not be verified yet: {e}",
                    cluster.name
                );
                note_failure(e.context(format!("cluster {}", cluster.name)));
            }
        }
    }
    remove_records(app, records_by_cluster.into_values().flatten().collect()).await?;
    read_budget::forget_unused(app, &rows, &clusters).await?;
    settle_alerts(app).await
}

/// Scrubs the cluster's data in each storage where that is due. `last` are the cluster's latest
/// scrub records, and `rows` all storages.
async fn scrub_cluster(
    app: &App,
    cluster: &Cluster,
    last: &[ScrubRecord],
    rows: &[StorageRow],
) -> Result<()> {
    for (storage, newest) in newest_in_each(app, &cluster.id).await? {
        let scrub_record = last.iter().find(|r| r.storage == storage);
        let row = rows.iter().find(|row| row.id == storage);
        let since = row.map_or(cluster.created_at, |row| scrub::known_since(cluster, row));
        let is_due = scrub::is_due(app.now(), since, scrub_record, app.options.scrub_interval_days);
        match row.filter(|row| read_budget::is_counted(row)) {
            Some(row) if is_due => {
                scrub_within_budget(app, cluster, row, &newest, scrub_record).await?
            }
            Some(row) => measure_daily(app, cluster, row).await?,
            None if is_due => {
                scrub_storage(app, cluster, &storage, &newest, scrub_record).await?;
            }
            None => {}
        }
    }
    // A record, and with it its alert, stays while the storage has any copy, even if none is good.
    let used: HashSet<StorageId> =
        services::backups::storages_used(app, &cluster.id).await?.into_iter().collect();
    remove_records(app, last.iter().filter(|r| !used.contains(&r.storage)).cloned().collect()).await
}

/// Returns the cluster's last good backup in each storage, or else a part of its WAL archive.
async fn newest_in_each(app: &App, cluster: &ClusterId) -> Result<BTreeMap<StorageId, NewestData>> {
    let mut conn = app.store.read().await?;
    let mut all = BTreeMap::new();
    for part in store::wal::parts(&mut conn, cluster).await? {
        all.insert(part.storage.clone(), NewestData::Wal(Box::new(part)));
    }
    for storage in store::backups::storages_with_good(&mut conn, cluster).await? {
        if let Some(backup) = store::backups::last_good_in(&mut conn, cluster, &storage).await? {
            all.insert(storage, NewestData::Backup(Box::new(backup)));
        }
    }
    Ok(all)
}

/// Measures the size of the cluster's repository, unless that was tried within a day. A failure is
/// only logged.
async fn measure_daily(app: &App, cluster: &Cluster, row: &StorageRow) -> Result<()> {
    let history = read_budget::history(&mut *app.store.read().await?, &row.id, &cluster.id).await?;
    let is_recent = history
        .measured_at
        .is_some_and(|at| (0.0..MEASURE_SECONDS).contains(&app.now().seconds_since(at)));
    if !is_recent && let Err(e) = read_budget::measure(app, &row.id, cluster).await {
        tracing::info!(
            inside = e.internal_detail,
            "the size of the backups of {} in storage {} is not known: {e}",
            cluster.name,
            row.name
        );
    }
    Ok(())
}

/// Scrubs a storage whose reads are counted, or postpones the scrub if the budget is used up. A
/// scrub that did not start, or found the storage down, does not use the budget.
async fn scrub_within_budget(
    app: &App,
    cluster: &Cluster,
    row: &StorageRow,
    newest: &NewestData,
    last: Option<&ScrubRecord>,
) -> Result<()> {
    let history = read_budget::history(&mut *app.store.read().await?, &row.id, &cluster.id).await?;
    if !history.allows(Reader::Scrub, row.limits.read_budget, app.now()) {
        measure_daily(app, cluster, row).await?;
        return postpone(app, last).await;
    }
    let is_down = read_budget::measure(app, &row.id, cluster).await.is_err();
    if !read_budget::reserve(app, &row.id, &cluster.id, Reader::Scrub).await? {
        return Ok(());
    }
    let has_run = scrub_storage(app, cluster, &row.id, newest, last).await;
    let scrub_record =
        store::scrubs::get(&mut *app.store.read().await?, &cluster.id, &row.id).await?;
    if !matches!(has_run, Ok(true)) || (is_down && scrub_record.is_some_and(|r| r.error.is_some()))
    {
        read_budget::release(app, &row.id, &cluster.id, Reader::Scrub).await?;
    }
    has_run.map(drop)
}

/// Ends the alert about a scrub that found damage, as the next scrub has to wait for the budget.
/// The damage itself stays in the storage's health until it is repaired.
async fn postpone(app: &App, last: Option<&ScrubRecord>) -> Result<()> {
    match last.filter(|scrub_record| scrub_record.found_damage) {
        Some(scrub_record) => {
            save_record(
                app,
                &ScrubRecord { error: None, found_damage: false, ..scrub_record.clone() },
            )
            .await
        }
        None => Ok(()),
    }
}

/// Scrubs the cluster's data in one storage, and waits for the end. Returns `false` if it could not
/// start, because another operation is using the backup.
async fn scrub_storage(
    app: &App,
    cluster: &Cluster,
    storage: &StorageId,
    newest: &NewestData,
    last: Option<&ScrubRecord>,
) -> Result<bool> {
    match newest {
        NewestData::Wal(part) => scrub_archive(app, cluster, part, last).await?,
        NewestData::Backup(backup) => {
            match requests::backups::verify_copies(app, backup, vec![storage.clone()]).await {
                Ok(id) => {
                    tracing::info!(
                        "verifying the stored data of backup {} of {} ({id})",
                        backup.id,
                        backup.cluster_name
                    );
                    wait_for_operation(app, &id).await?;
                }
                Err(Error { kind: ErrorKind::Conflict, .. }) => return Ok(false),
                Err(e) => return Err(e),
            }
        }
    }
    settle_alerts(app).await.map(|()| true)
}

/// Waits for the operation's end. The wait counts as progress of this task, as an operation that
/// stops making progress fails by itself.
async fn wait_for_operation(app: &App, id: &OperationId) -> Result<()> {
    loop {
        match tokio::time::timeout(Duration::from_secs(60), app.runner.wait(id)).await {
            Ok(ended) => return ended.map(drop),
            Err(_) => note_progress(RunProgress::at(app.now())),
        }
    }
}

/// Scrubs a repository that has only WAL, without an operation, and saves the scrub's record.
async fn scrub_archive(
    app: &App,
    cluster: &Cluster,
    newest: &WalPart,
    last: Option<&ScrubRecord>,
) -> Result<()> {
    let scrub =
        Scrub::new(app, &cluster.id, &newest.storage, SnapshotFilter::All, ScrubDepth::Data)
            .await?;
    let result = async { scrub.record(app, &app.agent.call(&scrub.verb).await?).await }.await;
    let scrub_record = ScrubRecord {
        project: cluster.project.clone(),
        cluster: cluster.id.clone(),
        cluster_name: cluster.name.to_string(),
        storage: newest.storage.clone(),
        storage_name: scrub.verb.repository.storage.name.clone(),
        backup: newest.id.clone(),
        at: app.now(),
        good_at: if result.is_ok() { Some(app.now()) } else { last.and_then(|r| r.good_at) },
        error: result.err().map(|e| e.message),
        found_damage: false,
    };
    save_record(app, &scrub_record).await
}

async fn save_record(app: &App, scrub_record: &ScrubRecord) -> Result<()> {
    let mut tx = app.store.begin_write().await?;
    store::scrubs::put(&mut tx, scrub_record).await?;
    store::commit(tx).await
}

/// Removes the records of deleted clusters and storages.
async fn remove_records(app: &App, records: Vec<ScrubRecord>) -> Result<()> {
    if records.is_empty() {
        return Ok(());
    }
    let mut tx = app.store.begin_write().await?;
    for scrub_record in &records {
        store::scrubs::remove(&mut tx, scrub_record).await?;
    }
    store::commit(tx).await
}

async fn settle_alerts(app: &App) -> Result<()> {
    let all = store::scrubs::all(&mut *app.store.read().await?).await?;
    alerts::settle(app, &[AlertKind::CopyUnreadable], &scrub::conditions(&all)).await
}
