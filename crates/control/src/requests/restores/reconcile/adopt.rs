//! Adds backups that were made or finished after the backup of Mainstay's database.

use crate::{
    ops::backups::back_up,
    plan::backups::suspicious,
    requests::restores::reconcile::findings::{ReconcileReport, Seen, open, path},
    services::{backups, storages::undeletable},
};
use mainstay_drivers::{
    storage::{
        DiscoveredBackup, Snapshot, SnapshotDescription, SnapshotListing, Storage, Storages,
        is_damage,
    },
    test_results::{self, TestVerdict},
};
use mainstay_model::{
    BackupId, ClusterId, OptionalExtension, Result, Time,
    backup::{Backup, BackupKind, BackupStatus, Check, StoredCopy, Verification},
    cluster::Cluster,
    error::sanitize,
};
use mainstay_operations::Tx;
use mainstay_store::{self as store, Paging, Store, restores::RestoreFilter, storages::StorageRow};
use std::collections::HashSet;

/// Checks what a snapshot says about itself.
pub type Believe = fn(&Snapshot, Result<SnapshotDescription>, &ClusterId, Time) -> DiscoveredBackup;

/// Searches every storage with data of a cluster. Storages that do not respond are named in the
/// result.
pub(crate) async fn all(
    opened: &Store,
    storages: &dyn Storages,
    seen: &Seen,
    believe: Believe,
    now: Time,
    settled: &mut ReconcileReport,
) -> Result<()> {
    let clusters = store::clusters::all_alive(&mut *opened.read().await?).await?;
    for cluster in &clusters {
        let at = (
            path(&mut *opened.read().await?, &cluster.project, &cluster.id).await?,
            cluster.id.clone(),
        );
        for (id, _) in seen.iter().filter(|(_, lying)| lying.contains(&at)) {
            let row = store::storages::get(&mut *opened.read().await?, id).await?;
            let found = match open(opened, storages, &cluster.id, &row).await {
                Ok(Some(storage)) => {
                    unlisted(opened, storage.as_ref(), cluster, &row, believe, now, settled).await
                }
                Ok(None) => Ok(vec![]),
                Err(e) => Err(e),
            };
            match found {
                Ok(found) => {
                    settled.found_backups += take(opened, cluster, &row, found, now).await?
                }
                Err(e) => settled.note_unread(&row, Some(cluster), e),
            }
        }
    }
    Ok(())
}

/// Backups in the storage that are not listed as good copies, oldest first. Deleted backups stay
/// deleted.
async fn unlisted(
    opened: &Store,
    storage: &dyn Storage,
    cluster: &Cluster,
    row: &StorageRow,
    believe: Believe,
    now: Time,
    result: &mut ReconcileReport,
) -> Result<Vec<(BackupKind, DiscoveredBackup)>> {
    let mut tx = opened.begin_write().await?;
    let known = store::backups::of_cluster(&mut tx, &cluster.id).await?;
    let given_up: HashSet<BackupId> =
        undeletable::backups(&mut tx, &cluster.id).await?.into_iter().collect();
    drop(tx);
    let settled = |b: &Backup| {
        b.copies.iter().any(|c| c.storage == row.id && (c.is_good() || c.is_discarded()))
    };
    let gone = |b: &Backup| matches!(b.status, BackupStatus::Deleting | BackupStatus::Expired);
    let mut found = vec![];
    let SnapshotListing { snapshots: listed, damaged } = storage.list_with_damage().await?;
    damaged.iter().for_each(|e| {
        result.note_damage(
            row,
            &cluster.id,
            None,
            "a backup or a part of the WAL archive",
            &e.message,
        )
    });
    let mut tests = test_results::load_test_results(storage, &listed, &cluster.id).await?;
    for snapshot in listed {
        let Ok(kind) = serde_json::from_value::<BackupKind>(snapshot.label.kind.clone().into())
        else {
            continue;
        };
        let id = &snapshot.label.backup;
        if given_up.contains(id) || known.iter().any(|b| &b.id == id && (settled(b) || gone(b))) {
            continue;
        }
        let backup = match storage.describe(&snapshot.id).await {
            // This is no damage, so the storage counts as unread and is searched again.
            Err(e) if !is_damage(&e) => return Err(e),
            described => believe(&snapshot, described, &cluster.id, now),
        };
        match &backup.error {
            None => found.push((kind, DiscoveredBackup { tested: tests.remove(id), ..backup })),
            Some(why) => result.note_damage(
                row,
                &cluster.id,
                Some(backup.created_at),
                &format!("backup {id}"),
                why,
            ),
        }
    }
    Ok(found)
}

async fn take(
    opened: &Store,
    cluster: &Cluster,
    row: &StorageRow,
    found: Vec<(BackupKind, DiscoveredBackup)>,
    now: Time,
) -> Result<u64> {
    let mut new = 0;
    let mut tx = opened.begin_write().await?;
    for (kind, found) in found {
        let fresh = backups::adopted(found.created_at, cluster, kind, &found, row);
        let (mut backup, known) =
            match store::backups::get(&mut tx, &found.backup).await.optional()? {
                Some(known) => (known, true),
                None => (fresh.clone(), false),
            };
        // Unless a copy in another storage has already completed it.
        new += u64::from(!backup.is_restorable() || !known);
        let was_good = known && backup.is_good();
        backup.copies.retain(|c: &StoredCopy| c.storage != row.id);
        backup.copies.extend(fresh.copies);
        if !was_good {
            (backup.data_bytes, backup.metadata, backup.engine_version) =
                (fresh.data_bytes, fresh.metadata, fresh.engine_version);
            backup.finished_at = Some(now);
            let why = "found in its storage when Mainstay's own database was recovered; it had been verified when it was made";
            backup.checks.retain(Check::failed);
            if backup.checks.is_empty() {
                let doubt = doubt(&mut tx, cluster, &backup, found.tested.as_ref()).await?;
                backup.checks.extend(doubt);
            }
            backup.verification = if backup.checks.is_empty() {
                Verification::Verified
            } else {
                Verification::Suspicious
            };
            backup.checks.insert(0, Check::new(backups::ADOPTED, true, why));
        }
        back_up::settle(&mut backup);
        if known {
            store::backups::update(&mut tx, &backup).await?
        } else {
            store::backups::insert(&mut tx, &backup).await?
        }
    }
    store::commit(tx).await?;
    Ok(new)
}

/// Why the backup is suspicious: as its storage remembers it, else by comparing it with the
/// previous one, as when it was made.
async fn doubt(
    tx: &mut Tx,
    cluster: &Cluster,
    backup: &Backup,
    tested: Option<&TestVerdict>,
) -> Result<Option<Check>> {
    let check = |why: String| Check::new(suspicious::SIZE_CHECK, false, why);
    match tested {
        Some(TestVerdict::Passed) => return Ok(None),
        Some(TestVerdict::Damaged(why) | TestVerdict::Doubtful(why)) => {
            return Ok(Some(check(sanitize(why))));
        }
        None => {}
    }
    let filter = RestoreFilter { target: Some(cluster.id.clone()), ..RestoreFilter::default() };
    let mut restores = store::restores::list(tx, &filter, &Paging::default()).await?.items;
    restores.retain(|r| r.finished_at.is_some_and(|at| at <= backup.created_at));
    let older = store::backups::of_cluster(tx, &cluster.id)
        .await?
        .into_iter()
        .filter(|b| b.created_at < backup.created_at);
    let measure = backups::compared_with(tx, older.into_iter().find(was_good), &restores).await?;
    let facts = backup.metadata.clone().unwrap_or_default();
    let doubt =
        suspicious::suspicious(backup.data_bytes.unwrap_or_default(), &facts, measure.as_ref());
    Ok(doubt.map(check))
}

/// Whether the backup was good before its copies were lost.
fn was_good(backup: &Backup) -> bool {
    backup.metadata.is_some()
        && backup.restore_test.as_ref().is_none_or(|d| d.ok)
        && !backup.checks.iter().any(Check::failed)
}
