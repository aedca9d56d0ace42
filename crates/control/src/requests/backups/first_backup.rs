//! Gets the first backup of a new history off-site. Until then, a recovery finds only the data that
//! the history began with, or none.
//!
//! A history is like a timeline of PostgreSQL: whatever replaces the data begins a new one. A
//! backup's provenance says which history it belongs to, and which control plane made it. A control
//! plane is identified by its claim, which changes when another host takes over. A take-over needs
//! a first backup too, and so do a new cluster and one that gets its first off-site storage.

use crate::{
    Actor, App,
    ops::backups::child_backup,
    plan::{self, storages::location},
    services::backups::{
        self, DEFAULT_RETENTION_DAYS, cluster_storages, copy_queue,
        histories::{self, FirstBackup},
    },
};
use mainstay_model::{
    ClusterId, ErrorKind, OptionalExtension, Result, StorageId, Time,
    backup::{Backup, BackupKind, BackupStatus},
    cluster::{Cluster, DesiredState},
    history::{HistoryCause, Provenance},
};
use mainstay_operations::Tx;
use mainstay_store::{self as store, storages::StorageRow};

/// The delay after a failed attempt doubles up to about an hour.
const RETRY_SECONDS: i64 = 15;
const MAX_DOUBLINGS: u32 = 8;

/// Runs `start_if_due` for every cluster that waits for a first backup. An error does not stop the
/// others, and the first one is returned.
pub async fn start_all(app: &App) -> Result<()> {
    let clusters = FirstBackup::clusters(&mut *app.store.read().await?).await?;
    let mut result = Ok(());
    for cluster in &clusters {
        result = result.and(start_if_due(app, cluster).await);
    }
    result
}

/// Takes the next step towards the cluster's first backup, and removes the record that it is due
/// once nothing is left to do.
pub(crate) async fn start_if_due(app: &App, cluster: &ClusterId) -> Result<()> {
    let mut tx = app.store.begin_write().await?;
    let Some(progress) = FirstBackup::load(&mut tx, cluster).await? else { return Ok(()) };
    let row = store::clusters::get(&mut tx, cluster).await.optional()?;
    let row = row.filter(|row| row.deleted_at.is_none() && !row.setup.attached);
    let is_done = match row {
        None => true,
        Some(row) => match advance(app, &mut tx, &row, progress).await {
            // Another operation has locked the cluster.
            Err(e) if e.kind == ErrorKind::Conflict => return Ok(()),
            result => result?,
        },
    };
    if is_done {
        FirstBackup::clear(&mut tx, cluster).await?;
    }
    store::commit(tx).await?;
    app.runner.wake();
    Ok(())
}

/// Starts the first backup or queues its off-site copies, as far as that is due. Returns whether
/// nothing is left to do.
async fn advance(app: &App, tx: &mut Tx, cluster: &Cluster, progress: FirstBackup) -> Result<bool> {
    if cluster.desired_state != DesiredState::Running || cluster.phase.is_some() {
        return Ok(false);
    }
    let provenance = histories::provenance(tx, &cluster.id).await?;
    let cluster_backups = store::backups::of_cluster(tx, &cluster.id).await?;
    let offsite = offsite_storages(tx, cluster, &cluster_backups).await?;
    // This is `None` if the history is older than this control plane, so that the backup is due
    // only because of a take-over.
    let history = provenance.lineage.live().filter(|live| live.began_at >= provenance.claim.at);
    let is_recovered = history.is_some_and(|live| live.cause == HistoryCause::Recovery);
    // `since` is set for a new cluster, and for one that got its first off-site storage. Only these
    // and a recovery need a first backup even without an off-site storage, or for a test copy.
    let is_always_due = is_recovered || progress.since.is_some();
    if !is_always_due && (offsite.is_empty() || cluster.setup.copy.is_some()) {
        return Ok(true);
    }
    let mut recent = cluster_backups.iter().filter(|b| Some(b.created_at) >= progress.since);
    if let Some(first) = recent.find(|backup| has_provenance(backup, &provenance)) {
        // Only storages without any copy are queued. A copy that has failed is retried like any
        // other.
        let lacks = |id: &StorageId| first.copies.iter().all(|copy| copy.storage != *id);
        let missing: Vec<_> = offsite.into_iter().map(|row| row.id).filter(lacks).collect();
        return copy_queue::push(tx, &first.id, &missing).await.map(|()| true);
    }
    let is_running = cluster_backups.iter().any(|backup| backup.status == BackupStatus::Running);
    // The WAL archive of a new history asks for its base backup by itself.
    let archive = store::wal::archive_state(tx, &cluster.id).await?;
    let is_archive_new = match progress.since {
        Some(_) => archive.is_none_or(|archive| archive.chain.is_none()),
        None => history.is_some(),
    };
    let awaits_base = cluster.pitr.is_some() && is_archive_new;
    if is_running || awaits_base || !is_retry_due(&progress, &offsite, app.now()) {
        return Ok(false);
    }
    let mut storages = cluster_storages::load_ids(tx, cluster).await?;
    for row in &offsite {
        if !storages.contains(&row.id) {
            storages.push(row.id.clone());
        }
    }
    let description = match history.map(|live| live.cause) {
        _ if progress.since.is_some() && offsite.is_empty() => "first backup",
        _ if progress.since.is_some() => "first off-site backup",
        Some(HistoryCause::Recovery) => "first backup after a recovery",
        Some(_) => "first backup after the data was replaced",
        None => "first backup after a take-over",
    };
    let copies = backups::new_copy_records(tx, &storages).await?;
    let days = Some(DEFAULT_RETENTION_DAYS);
    let backup = backups::new_backup_record(
        app,
        cluster,
        BackupKind::Scheduled,
        description.into(),
        days,
        copies,
    );
    let operation = child_backup::begin(app, tx, cluster, &backup, &Actor::mainstay().name).await?;
    let last = Some((operation, app.now()));
    let next_progress = FirstBackup { attempts: progress.attempts + 1, last, ..progress };
    next_progress.save(tx, &cluster.id).await.map(|()| false)
}

/// Whether the backup counts as the first one: it is restorable, was not made by a restore, and was
/// made in this history by this control plane.
fn has_provenance(backup: &Backup, wanted: &Provenance) -> bool {
    let actual = backup.metadata.as_ref().map(plan::backups::histories::provenance);
    // Only the IDs are compared, as a host of an earlier release records less of a history.
    let live_id = |provenance: &Provenance| provenance.lineage.live().map(|live| live.id.clone());
    backup.is_restorable()
        && !plan::backups::histories::precedes_restore(backup)
        && actual.is_some_and(|actual| {
            live_id(actual) == live_id(wanted) && actual.claim == wanted.claim
        })
}

/// Whether the delay since the last attempt has passed. It is short again once an off-site storage
/// has passed a health check.
fn is_retry_due(progress: &FirstBackup, offsite: &[StorageRow], now: Time) -> bool {
    let Some((_, tried_at)) = progress.last else { return true };
    let mut checks = offsite.iter().filter_map(|row| row.last_check.as_ref());
    let has_passed_check = checks.any(|check| check.ok && check.at > tried_at);
    let doublings = if has_passed_check { 0 } else { progress.attempts.min(MAX_DOUBLINGS) };
    now >= tried_at.plus_seconds(RETRY_SECONDS << doublings)
}

/// Returns the off-site storages of the cluster and its schedules. If it has none, returns those of
/// its newest off-site backup, where a recovery would find only replaced data.
async fn offsite_storages(
    conn: &mut Tx,
    cluster: &Cluster,
    newest_first: &[Backup],
) -> Result<Vec<StorageRow>> {
    let mut rows = store::storages::list(conn, &cluster.project).await?;
    rows.retain(|row| location::is_offsite(row) && location::accepts_new_backups(row));
    let mut configured = cluster_storages::load_ids(conn, cluster).await?;
    for schedule in store::schedules::of_cluster(conn, &cluster.id).await? {
        configured.extend(schedule.storages.into_iter().filter(|_| schedule.enabled));
    }
    let storages_by_backup = newest_first.iter().map(|backup| {
        let good = backup.copies.iter().filter(|copy| copy.is_good());
        good.map(|copy| copy.storage.clone()).collect()
    });
    let mut candidates = std::iter::once(configured).chain(storages_by_backup);
    let chosen = candidates.find(|ids| rows.iter().any(|row| ids.contains(&row.id)));
    rows.retain(|row| chosen.as_ref().is_some_and(|ids| ids.contains(&row.id)));
    Ok(rows)
}
