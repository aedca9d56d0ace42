//! Adds backups that were made or finished after the backup of Mainstay's database.

use crate::{
    requests::restores::reconcile::{
        findings::{ReconcileReport, Seen, open, path},
        lineages,
    },
    services::{
        backups::adoption::{self, Adoption},
        storages::undeletable,
    },
};
use mainstay_drivers::{
    storage::{
        DiscoveredBackup, Snapshot, SnapshotDescription, SnapshotListing, Storage, Storages,
        is_damage,
    },
    test_results::{self, TestVerdict, TestVerdicts},
};
use mainstay_model::{
    BackupId, ClusterId, Result, Time,
    backup::{Backup, BackupKind, BackupStatus, Check, SIZE_CHECK, Verification},
    cluster::Cluster,
};
use mainstay_store::{self as store, Store, storages::StorageRow};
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
        let mut by_storage = vec![];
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
                Ok(found) => by_storage.push((row, found)),
                Err(e) => settled.note_unread(&row, Some(cluster), e),
            }
        }
        let all: Vec<_> =
            by_storage.iter().flat_map(|(_, found)| found).map(|(_, backup)| backup).collect();
        lineages::extend(opened, cluster, &all, now, &mut settled.gaps).await?;
        for (row, found) in by_storage {
            settled.found_backups += take(opened, cluster, &row, found, now).await?;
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
    clear_tested(opened, &known, &tests).await?;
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

/// A backup may have passed its restore test after Mainstay's own backup was made.
async fn clear_tested(opened: &Store, known: &[Backup], tests: &TestVerdicts) -> Result<()> {
    let has_passed = |backup: &&Backup| {
        backup.verification == Verification::Suspicious
            && tests.get(&backup.id) == Some(&TestVerdict::Passed)
    };
    let mut tx = opened.begin_write().await?;
    for mut backup in known.iter().filter(has_passed).cloned() {
        backup.checks.retain(|check| check.name != SIZE_CHECK);
        if !backup.checks.iter().any(Check::failed) {
            backup.verification = Verification::Verified;
            store::backups::update(&mut tx, &backup).await?;
        }
    }
    store::commit(tx).await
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
        let adopted = adoption::adopt(&mut tx, cluster, row, kind, &found, now).await?;
        new += u64::from(adopted == Adoption::NewBackup);
    }
    store::commit(tx).await?;
    Ok(new)
}
