//! Creates, updates and guards the records of backups and their copies.
//!
//! A *copy* is a backup's data in one storage, where it is a *snapshot* in the cluster's
//! repository. The status of a backup follows from those of its copies.

pub mod adoption;
pub mod changes;
pub mod cluster_storages;
pub mod cold;
pub mod control_plane_key;
pub mod copies;
pub mod copy_queue;
pub(crate) mod cover;
pub mod damage;
pub mod group_backups;
pub mod groups;
pub mod histories;
pub(crate) mod last_writes;
pub mod new_backup;
pub(crate) mod object_locks;
pub mod offsite;
pub mod own_history;
pub(crate) mod replays;
pub mod restore_tests;
pub mod schedules;
pub mod self_backup;
pub mod self_backup_timing;
pub(crate) mod shard_wal;
pub(crate) mod spool_limit;
pub mod wal_archiver;
pub mod wal_catalogue;

use crate::{App, plan::backups::suspicious, services::storages::repositories};
use mainstay_drivers::storage::{DiscoveredBackup, RepositoryRef, SnapshotLabel};
use mainstay_model::{
    ActionKind, BackupId, ClusterId, Error, ErrorCode, Message, OptionalExtension, Result,
    StorageId, Time,
    backup::{Backup, BackupKind, BackupStatus, StoredCopy, Verification},
    cluster::Cluster,
    restore::{Restore, RestoreStatus},
};
use mainstay_operations::Tx;
use mainstay_store as store;
use mainstay_store::{Paging, restores::RestoreFilter};

/// Default retention of manual backups in days.
pub const DEFAULT_RETENTION_DAYS: i64 = 7;

/// Fails while a restore reads this backup.
pub(crate) async fn require_not_being_restored(tx: &mut Tx, backup: &BackupId) -> Result<()> {
    running_restores(tx)
        .await?
        .iter()
        .find(|restore| restore.backup == *backup)
        .map_or(Ok(()), |restore| Err(backup_in_use_error(restore)))
}

/// An error while a restore to another cluster reads a backup of this one.
pub(crate) async fn require_none_in_use(tx: &mut Tx, cluster: &ClusterId) -> Result<()> {
    for restore in running_restores(tx).await?.iter().filter(|restore| restore.target != *cluster) {
        if store::backups::get(tx, &restore.backup)
            .await
            .optional()?
            .is_some_and(|backup| backup.cluster == *cluster)
        {
            return Err(backup_in_use_error(restore));
        }
    }
    Ok(())
}

async fn running_restores(tx: &mut Tx) -> Result<Vec<Restore>> {
    let running =
        RestoreFilter { status: Some(RestoreStatus::Running), ..RestoreFilter::default() };
    Ok(store::restores::list(tx, &running, &Paging::new(Some(500), None)?).await?.items)
}

fn backup_in_use_error(Restore { backup, target_name, .. }: &Restore) -> Error {
    let message = format!(
        "backup {backup} is being restored to {target_name}; wait for that restore, or cancel its operation"
    );
    Error::conflict(ErrorCode::BackupInUse, message)
}

/// Creates the record of a copy that is about to be written to this storage.
pub(crate) fn new_copy_record(row: &store::storages::StorageRow) -> StoredCopy {
    StoredCopy {
        storage: row.id.clone(),
        storage_name: row.name.to_string(),
        kind: row.kind.clone(),
        status: BackupStatus::Running,
        snapshot: None,
        added_bytes: None,
        verified_at: None,
        error: None,
        tries: 0,
        tried_at: None,
        lock: None,
        expires_at: None,
        deleting_until: None,
        error_actions: vec![],
    }
}

/// Creates the row of a backup that starts now. `days` is its retention.
pub(crate) fn new_backup_record(
    app: &App,
    cluster: &Cluster,
    kind: BackupKind,
    description: String,
    days: Option<i64>,
    copies: Vec<StoredCopy>,
) -> Backup {
    new_backup_record_at(app.now(), cluster, kind, description, days, copies)
}

fn new_backup_record_at(
    now: Time,
    cluster: &Cluster,
    kind: BackupKind,
    description: String,
    days: Option<i64>,
    copies: Vec<StoredCopy>,
) -> Backup {
    Backup {
        id: BackupId::new(),
        project: cluster.project.clone(),
        cluster: cluster.id.clone(),
        cluster_name: cluster.name.clone(),
        kind,
        schedule: None,
        part_of: None,
        status: BackupStatus::Running,
        verification: Verification::None,
        description,
        engine: cluster.engine.clone(),
        engine_version: cluster.version.clone(),
        created_at: now,
        finished_at: None,
        expires_at: days.map(|d| now.plus_days(d)),
        retention: None,
        pinned: false,
        deleting: None,
        data_bytes: None,
        metadata: None,
        checks: vec![],
        restore_test: None,
        replay: Default::default(),
        error: None,
        copies,
        error_actions: vec![],
    }
}

/// The name of the check that says in which storage a backup was found.
pub(crate) const ADOPTED_CHECK: &str = "adopted";

/// The row for a backup that was found in a storage. Only its structure was checked, not its data,
/// so it is not verified.
pub(crate) fn adopted_backup_record(
    now: Time,
    source: &Cluster,
    kind: BackupKind,
    discovered: &DiscoveredBackup,
    storage: &store::storages::StorageRow,
) -> Backup {
    let verify = ActionKind::VerifyBackup.target(&discovered.backup).short();
    let detail = format!(
        "found in storage {}: all its files are there; {verify} reads and checks all its data",
        storage.name
    );
    let detail = Message::new(detail, [verify]);
    let copy = StoredCopy {
        status: BackupStatus::Completed,
        snapshot: Some(discovered.snapshot.clone()),
        verified_at: Some(now),
        ..new_copy_record(storage)
    };
    Backup {
        id: discovered.backup.clone(),
        status: BackupStatus::Completed,
        engine: discovered.facts.engine.clone(),
        engine_version: discovered.facts.pinned_version(),
        created_at: discovered.created_at,
        finished_at: Some(discovered.created_at),
        data_bytes: Some(discovered.data_bytes),
        metadata: Some(discovered.facts.clone()),
        checks: vec![mainstay_model::backup::Check::new(ADOPTED_CHECK, true, detail)],
        ..new_backup_record_at(now, source, kind, discovered.description.clone(), None, vec![copy])
    }
}

/// Creates the record of a new copy for each storage, or for its successor.
pub(crate) async fn new_copy_records(
    tx: &mut Tx,
    storages: &[StorageId],
) -> Result<Vec<StoredCopy>> {
    let mut copies = Vec::new();
    for id in storages {
        let mut row = store::storages::get(tx, id).await?;
        // The storage's encryption key was changed since: its successor gets the copy.
        while let Some(next) = row.followed_by.clone() {
            let Some(successor) = store::storages::get(tx, &next).await.optional()? else { break };
            row = successor;
        }
        copies.push(new_copy_record(&row));
    }
    Ok(copies)
}

pub async fn get(app: &App, id: &BackupId) -> Result<Backup> {
    app.backup(id).await
}

/// Returns the backup that a new one is compared with: the last good one or, if a restore has
/// replaced the data since, the one that was restored.
pub(crate) async fn comparison_baseline(
    tx: &mut Tx,
    last_good: Option<Backup>,
    restores: &[Restore],
) -> Result<Option<suspicious::Baseline>> {
    if let Some(backup) = suspicious::baseline(last_good, restores) {
        return Ok(Some(suspicious::Baseline { backup, is_restored: false }));
    }
    let Some(restore) = suspicious::source_restore(restores) else { return Ok(None) };
    let restored = store::backups::get(tx, &restore.backup).await.optional()?;
    Ok(restored.map(|backup| suspicious::Baseline { backup, is_restored: true }))
}

/// Saves a backup, and updates the group backup that it is part of.
pub(crate) async fn update(tx: &mut Tx, backup: &Backup) -> Result<()> {
    store::backups::update(tx, backup).await?;
    group_backups::update_after_member_change(tx, backup).await
}

/// Sets the backup's status from its copies.
///
/// A backup that is being deleted stays so. One that failed its restore test stays failed until a
/// restore test passes. Expired copies are ignored; but if no other copy is good any more,
/// announced deletions of copies are cancelled.
pub(crate) fn update_status_from_copies(backup: &mut Backup) {
    if !backup.copies.iter().any(StoredCopy::is_good) {
        backup.undelete_copies();
    }
    let good_copies = backup.copies.iter().filter(|c| c.is_good()).count();
    let relevant_copies = backup.copies.iter().filter(|c| !c.is_discarded()).count();
    let has_failed_test = backup.restore_test.as_ref().is_some_and(|d| !d.ok);
    let status = match good_copies {
        _ if has_failed_test => BackupStatus::Failed,
        0 => BackupStatus::Failed,
        n if n == relevant_copies => BackupStatus::Completed,
        _ => BackupStatus::Partial,
    };
    match (backup.status, &mut backup.deleting) {
        (BackupStatus::Deleting, Some(deleting)) => deleting.previous_status = status,
        (BackupStatus::Deleting, None) => {}
        _ => backup.status = status,
    }
    if !has_failed_test {
        let failed = backup.copies.iter().find_map(|c| Some((c, c.error.as_ref()?)));
        backup.error = failed.map(|(c, error)| format!("{}: {error}", c.storage_name));
        backup.error_actions = failed.map(|(c, _)| c.error_actions.clone()).unwrap_or_default();
    }
    if good_copies == 0 || has_failed_test {
        backup.verification = Verification::None;
    }
}

/// Pins or unpins the backup. Pinning cancels the announced deletions of its copies.
pub(crate) async fn set_pinned(tx: &mut Tx, mut row: Backup, pinned: bool) -> Result<Backup> {
    require_not_deleting(&row)?;
    row.pinned = pinned;
    if pinned {
        row.undelete_copies();
    }
    store::backups::update(tx, &row).await?;
    Ok(row)
}

/// An error if the backup is being deleted.
pub(crate) fn require_not_deleting(backup: &Backup) -> Result<()> {
    if backup.status != BackupStatus::Deleting {
        return Ok(());
    }
    let refusal = Error::conflict(
        ErrorCode::BackupDeleting,
        format!("backup {} is being deleted", backup.id),
    );
    if backup.deleting.is_none() {
        return Err(refusal);
    }
    let undelete = ActionKind::UndeleteBackup.target(&backup.id).short();
    Err(refusal.with_hint(format!("cancel the deletion with {undelete}")).with_action(undelete))
}

/// Fails unless a copy of the backup has a snapshot, whether it is good or has failed.
pub(crate) fn require_snapshot(backup: &Backup) -> Result<()> {
    if backup.copies.iter().any(|c| c.snapshot.is_some()) {
        return Ok(());
    }
    Err(not_restorable_error(backup))
}

/// Returns the error for a backup that cannot be restored. Known damage has its own code, so that
/// clients can tell it from a wrong request. The kind is not `Integrity`, as an operation would
/// take that for damage that it has just found.
pub(crate) fn not_restorable_error(backup: &Backup) -> Error {
    let why =
        backup.error.clone().unwrap_or_else(|| format!("it is {:?}", backup.status).to_lowercase());
    let was_found_bad = backup.restore_test.as_ref().is_some_and(|test| !test.ok)
        || backup.copies.iter().any(StoredCopy::is_damaged);
    let is_damaged = backup.status == BackupStatus::Failed && was_found_bad;
    let code = if is_damaged { ErrorCode::BackupDamaged } else { ErrorCode::BackupNotRestorable };
    Error::invalid("backup", format!("backup {} cannot be restored: {why}", backup.id))
        .with_code(code)
}

// ---- repositories ----

/// Returns the repository and the snapshot of the copy to restore from: that in the given storage,
/// or the first good one.
pub async fn good_copy(
    app: &App,
    backup: &Backup,
    storage: Option<&StorageId>,
) -> Result<(RepositoryRef, String)> {
    let is_wanted_copy = |c: &&StoredCopy| c.is_good() && storage.is_none_or(|s| &c.storage == s);
    let copy =
        backup.copies.iter().find(is_wanted_copy).ok_or_else(|| not_restorable_error(backup))?;
    let snapshot = copy.snapshot.clone().ok_or_else(|| not_restorable_error(backup))?;
    Ok((repositories::repository_of_backup(app, backup, &copy.storage).await?, snapshot))
}

/// Storages that have, or had, copies of the cluster's backups or parts of its WAL archive.
pub(crate) async fn storages_used(app: &App, cluster: &ClusterId) -> Result<Vec<StorageId>> {
    let mut conn = app.store.read().await?;
    let backups = store::backups::of_cluster(&mut conn, cluster).await?;
    let mut used: Vec<StorageId> =
        backups.into_iter().flat_map(|b| b.copies).map(|c| c.storage).collect();
    used.extend(store::wal::parts(&mut conn, cluster).await?.into_iter().map(|p| p.storage));
    used.extend(
        store::wal::archive_state(&mut conn, cluster)
            .await?
            .into_iter()
            .flat_map(|a| a.storages.into_keys()),
    );
    used.extend(
        store::undeletable_objects::of_cluster(&mut conn, cluster)
            .await?
            .into_iter()
            .map(|l| l.storage),
    );
    used.sort();
    used.dedup();
    Ok(used)
}

/// Returns the label that is stored with the backup's snapshots.
pub(crate) fn snapshot_label(backup: &Backup) -> SnapshotLabel {
    let kind = serde_json::to_value(backup.kind)
        .ok()
        .and_then(|v| v.as_str().map(String::from))
        .unwrap_or_default();
    SnapshotLabel {
        backup: backup.id.clone(),
        cluster: backup.cluster.clone(),
        cluster_name: backup.cluster_name.to_string(),
        kind,
        description: backup.description.clone(),
        created_at: backup.created_at,
    }
}
