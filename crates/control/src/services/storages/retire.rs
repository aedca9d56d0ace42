//! Forgets a storage that is lost or removed, with what it held, and sends its future backups to
//! another storage. Nothing is deleted in the storage itself.

use crate::services::{
    backups::{self, cluster_storages},
    restores::kits,
    storages::traffic,
};
use mainstay_model::{
    Result, StorageId,
    backup::{Backup, BackupStatus},
};
use mainstay_operations::Tx;
use mainstay_store::{self as store, Paging, backups::BackupFilter, storages::StorageRow};

/// The backups that have a copy in the storage, whatever its status.
pub(crate) async fn backups_in(conn: &mut Tx, row: &StorageRow) -> Result<Vec<Backup>> {
    let filter = BackupFilter { project: Some(row.project.clone()), ..BackupFilter::default() };
    let mut paging = Paging::default();
    let mut all = vec![];
    loop {
        let page = store::backups::list(conn, &filter, &paging).await?;
        all.extend(
            page.items
                .into_iter()
                .filter(|backup| backup.copies.iter().any(|copy| copy.storage == row.id)),
        );
        let Some(next) = page.next else { return Ok(all) };
        paging.cursor = Some(next);
    }
}

/// Forgets the storage's copies and its WAL. A backup without another copy is forgotten too.
pub(crate) async fn forget_contents(tx: &mut Tx, row: &StorageRow) -> Result<()> {
    let backups = backups_in(tx, row).await?;
    forget(tx, row, backups).await
}

/// Like [`forget_contents`], for a storage that stays in use. A copy that a running backup has yet
/// to store is left to that backup.
pub(crate) async fn forget_finished_contents(tx: &mut Tx, row: &StorageRow) -> Result<()> {
    let mut backups = backups_in(tx, row).await?;
    backups.retain(|backup| {
        let is_stored = backup.copies.iter().any(|c| c.storage == row.id && c.snapshot.is_some());
        is_stored || backup.copies.iter().all(|copy| copy.status != BackupStatus::Running)
    });
    forget(tx, row, backups).await
}

async fn forget(tx: &mut Tx, row: &StorageRow, backups_there: Vec<Backup>) -> Result<()> {
    for mut backup in backups_there {
        backup.copies.retain(|copy| copy.storage != row.id);
        if backup.copies.is_empty() {
            store::backups::delete(tx, &backup.id).await?;
        } else {
            backups::update_status_from_copies(&mut backup);
            store::backups::update(tx, &backup).await?;
        }
    }
    for cluster in store::wal::clusters_in(tx, &row.id).await? {
        for part in
            store::wal::parts(tx, &cluster).await?.iter().filter(|part| part.storage == row.id)
        {
            store::wal::remove_part(tx, &part.id).await?;
        }
    }
    for cluster in store::wal::archiving_clusters(tx).await? {
        let Some(mut archive) = store::wal::archive_state(tx, &cluster).await? else { continue };
        if archive.storages.remove(&row.id).is_some() {
            store::wal::put_archive_state(tx, &cluster, &archive).await?;
        }
    }
    store::undeletable_objects::remove_of_storage(tx, &row.id).await
}

/// Makes the clusters, schedules and WAL archives that write to `old` write to `new`. A schedule's
/// retention for `old` goes to `new`, unless the schedule already uses `new`.
pub(crate) async fn redirect(tx: &mut Tx, old: &StorageRow, new: &StorageId) -> Result<()> {
    cluster_storages::substitute(tx, &old.id, new).await?;
    for mut schedule in store::schedules::of_storage(tx, &old.project, &old.id).await? {
        if let Some(days) =
            schedule.copy_retention.remove(&old.id).filter(|_| !schedule.storages.contains(new))
        {
            schedule.copy_retention.insert(new.clone(), days);
        }
        let storages = cluster_storages::with_substitution(&schedule.storages, &old.id, new);
        cluster_storages::set_schedule_storages(tx, schedule, storages).await?;
    }
    for mut cluster in
        [store::clusters::all_alive(tx).await?, store::clusters::in_bin(tx).await?].concat()
    {
        let Some(pitr) = cluster.pitr.as_mut().filter(|pitr| pitr.storages.contains(&old.id))
        else {
            continue;
        };
        pitr.storages = cluster_storages::with_substitution(&pitr.storages, &old.id, new);
        store::clusters::update(tx, &cluster).await?;
    }
    Ok(())
}

/// Deletes the row of a storage that nothing refers to.
pub(crate) async fn delete(tx: &mut Tx, storage: &StorageId) -> Result<()> {
    store::storages::delete(tx, storage).await?;
    store::undeletable_objects::remove_of_storage(tx, storage).await?;
    store::kv::delete(tx, &traffic::key(storage)).await?;
    kits::forget(tx, storage).await?;
    store::secrets::delete_owner(tx, storage.as_str()).await
}
