//! The health of storages as it is shown. Failed uploads are not saved with a storage's check: they
//! are read from the state of backups and archives, so they end as soon as the uploads work.

use crate::{
    App,
    plan::storages::{
        health::{self, FailedUpload},
        location,
    },
    services::backups::self_backup,
};
use mainstay_model::{
    Result, StorageId, Time,
    backup::{Backup, BackupStatus, StoredCopy},
    cluster::DesiredState,
};
use mainstay_store::{self as store, storages::StorageRow};
use sqlx::AnyConnection;
use std::collections::HashMap;

/// WAL archiving tries every 10 seconds, and one failed attempt may have another cause than the
/// storage.
const WAL_GRACE_SECONDS: f64 = 15.0;

/// The rows with failed uploads added to `last_check`. They are for display, and must not be saved.
pub async fn with_uploads(app: &App, mut rows: Vec<StorageRow>) -> Result<Vec<StorageRow>> {
    let mut failures: HashMap<StorageId, Vec<FailedUpload>> = HashMap::new();
    let mut conn = app.store.read().await?;
    for (storage, failure) in
        [backup_failures(&mut conn).await?, wal_failures(&mut conn, app.now()).await?].concat()
    {
        failures.entry(storage).or_default().push(failure);
    }
    drop(conn);
    for row in rows.iter_mut().filter(|row| location::accepts_new_backups(row)) {
        let mut failures = failures.remove(&row.id).unwrap_or_default();
        failures.extend(own_backup_failure(app, row).await?);
        row.last_check = health::with_uploads(row.last_check.as_ref(), &failures);
    }
    Ok(rows)
}

/// Like [`with_uploads`], for one storage.
pub async fn one_with_uploads(app: &App, row: StorageRow) -> Result<StorageRow> {
    Ok(with_uploads(app, vec![row]).await?.remove(0))
}

/// Returns each cluster's newest finished backup if it has this status, which must be `Failed` or
/// `Partial`.
async fn newest_with(conn: &mut AnyConnection, status: BackupStatus) -> Result<Vec<Backup>> {
    let newest = store::backups::newest_bad_of_all(conn).await?;
    Ok(newest
        .into_iter()
        .filter_map(|(_, backup)| backup.ok())
        .filter(|backup| backup.status == status)
        .collect())
}

/// The copies that were never stored, each with the time of its last attempt.
fn missing_copies(backup: &Backup) -> impl Iterator<Item = (&StoredCopy, Time)> {
    let missing = backup
        .copies
        .iter()
        .filter(|copy| copy.status == BackupStatus::Failed && copy.snapshot.is_none());
    missing.map(|copy| (copy, copy.tried_at.or(backup.finished_at).unwrap_or(backup.created_at)))
}

/// When a backup to each storage last failed as a whole. The database may have been the cause, so
/// only a check can tell.
pub(crate) async fn failed_backups(conn: &mut AnyConnection) -> Result<HashMap<StorageId, Time>> {
    let mut latest: HashMap<StorageId, Time> = HashMap::new();
    for (copy, at) in newest_with(conn, BackupStatus::Failed).await?.iter().flat_map(missing_copies)
    {
        let known = latest.entry(copy.storage.clone()).or_insert(at);
        *known = at.max(*known);
    }
    Ok(latest)
}

/// Returns the copies that each cluster's newest backup lacks, if another storage did get it.
async fn backup_failures(conn: &mut AnyConnection) -> Result<Vec<(StorageId, FailedUpload)>> {
    let mut all = vec![];
    for backup in newest_with(conn, BackupStatus::Partial).await? {
        for (copy, at) in missing_copies(&backup) {
            let why = copy.error.as_deref().unwrap_or("no reason was recorded");
            let sentence = format!(
                "backup {} of cluster {} was not stored: {why}",
                backup.id, backup.cluster_name
            );
            all.push((copy.storage.clone(), FailedUpload { at, is_ongoing: false, sentence }));
        }
    }
    Ok(all)
}

/// Returns the storages to which a cluster's WAL could not be uploaded for longer than the grace
/// period.
async fn wal_failures(
    conn: &mut AnyConnection,
    now: Time,
) -> Result<Vec<(StorageId, FailedUpload)>> {
    let mut all = vec![];
    for (id, archive) in store::storages::wal_archives(conn).await? {
        for (storage, place) in archive.storages {
            let Some(failure) = place
                .last_error
                .filter(|failure| now.seconds_since(failure.since) >= WAL_GRACE_SECONDS)
            else {
                continue;
            };
            let cluster = store::clusters::get(conn, &id).await?;
            if cluster.deleted_at.is_none()
                && cluster.pitr.is_some_and(|config| config.storages.contains(&storage))
            {
                // Uploads count as being retried only while the cluster runs and its WAL is still
                // received. `archive.last_error` is about receiving, not about a storage.
                let is_ongoing =
                    cluster.desired_state == DesiredState::Running && archive.last_error.is_none();
                let sentence = format!(
                    "the WAL of cluster {} was not stored: {}",
                    cluster.name, failure.sentence
                );
                all.push((storage, FailedUpload { at: failure.since, is_ongoing, sentence }));
            }
        }
    }
    Ok(all)
}

async fn own_backup_failure(app: &App, row: &StorageRow) -> Result<Option<FailedUpload>> {
    let status = self_backup::load_status(app, row).await?;
    let failure = |(why, at)| FailedUpload {
        at,
        is_ongoing: false,
        sentence: format!("Mainstay's own backup was not stored: {why}"),
    };
    Ok(status.error.zip(status.tried_at).map(failure))
}
