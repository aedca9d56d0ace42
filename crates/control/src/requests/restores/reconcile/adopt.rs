//! Adds backups that were made or finished after the backup of Mainstay's database.
//!
//! A cluster's *lineage* lists its histories. A history is like a timeline of PostgreSQL: whatever
//! replaces the data begins a new one.

use crate::{
    requests::restores::reconcile::{
        findings::{
            ReconcileReport, RepositoriesByStorage, open_repository, path_project_id,
            search_concurrently,
        },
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
pub type SnapshotCheck =
    fn(&Snapshot, Result<SnapshotDescription>, &ClusterId, Time) -> DiscoveredBackup;

/// A damaged snapshot that the search of a repository has found.
struct Damage {
    at: Option<Time>,
    what: String,
    why: String,
}

/// Adds records for the backups that the storages have and the database lacks. A cluster's lineage
/// is extended first, as only backups of that lineage are adopted. Storages that do not respond are
/// named in the report.
pub(crate) async fn adopt_from_storages(
    database: &Store,
    storages: &dyn Storages,
    contents: &RepositoriesByStorage,
    check_snapshot: SnapshotCheck,
    now: Time,
    report: &mut ReconcileReport,
) -> Result<()> {
    let clusters = store::clusters::all_alive(&mut *database.read().await?).await?;
    let mut searches = vec![];
    for cluster in &clusters {
        searches.push(search_cluster(database, storages, contents, cluster, check_snapshot, now));
    }
    for (cluster, searched) in clusters.iter().zip(search_concurrently(searches).await?) {
        let mut by_storage = vec![];
        for (row, damage, discovered) in searched {
            for Damage { at, what, why } in damage {
                report.note_damage(&row, &cluster.id, at, &what, &why);
            }
            match discovered {
                Ok(discovered) => by_storage.push((row, discovered)),
                Err(e) => report.note_unread(&row, Some(cluster), e),
            }
        }
        let all: Vec<_> = by_storage
            .iter()
            .flat_map(|(_, discovered)| discovered)
            .map(|(_, backup)| backup)
            .collect();
        lineages::extend(database, cluster, &all, now, &mut report.gaps).await?;
        for (row, discovered) in by_storage {
            report.found_backups += adopt_backups(database, cluster, &row, discovered, now).await?;
        }
    }
    Ok(())
}

/// What the search of one storage has found for a cluster.
type Searched = (StorageRow, Vec<Damage>, Result<Vec<(BackupKind, DiscoveredBackup)>>);

/// Searches each storage that has a repository of the cluster.
async fn search_cluster(
    database: &Store,
    storages: &dyn Storages,
    contents: &RepositoriesByStorage,
    cluster: &Cluster,
    check_snapshot: SnapshotCheck,
    now: Time,
) -> Result<Vec<Searched>> {
    let project =
        path_project_id(&mut *database.read().await?, &cluster.project, &cluster.id).await?;
    let repository = (project, cluster.id.clone());
    let mut searched = vec![];
    for (id, _) in contents.iter().filter(|(_, present)| present.contains(&repository)) {
        let row = store::storages::get(&mut *database.read().await?, id).await?;
        let mut damage = vec![];
        let discovered = match open_repository(database, storages, &cluster.id, &row).await {
            Ok(Some(storage)) => {
                unlisted_backups(
                    database,
                    storage.as_ref(),
                    cluster,
                    &row,
                    check_snapshot,
                    now,
                    &mut damage,
                )
                .await
            }
            Ok(None) => Ok(vec![]),
            Err(e) => Err(e),
        };
        searched.push((row, damage, discovered));
    }
    Ok(searched)
}

/// Returns the backups in the storage that are not listed as good copies, oldest first. Deleted
/// backups stay deleted.
async fn unlisted_backups(
    database: &Store,
    storage: &dyn Storage,
    cluster: &Cluster,
    row: &StorageRow,
    check_snapshot: SnapshotCheck,
    now: Time,
    damage: &mut Vec<Damage>,
) -> Result<Vec<(BackupKind, DiscoveredBackup)>> {
    let mut tx = database.begin_write().await?;
    let known = store::backups::of_cluster(&mut tx, &cluster.id).await?;
    let deleted_ids: HashSet<BackupId> =
        undeletable::deleted_backup_ids(&mut tx, &cluster.id).await?.into_iter().collect();
    drop(tx);
    let is_recorded = |b: &Backup| {
        b.copies.iter().any(|c| c.storage == row.id && (c.is_good() || c.is_discarded()))
    };
    let is_deleted =
        |b: &Backup| matches!(b.status, BackupStatus::Deleting | BackupStatus::Expired);
    let mut discovered = vec![];
    let SnapshotListing { snapshots: listed, damaged } = storage.list_with_damage().await?;
    for e in damaged {
        let what = "a backup or a part of the WAL archive".into();
        damage.push(Damage { at: None, what, why: e.message });
    }
    let mut tests = test_results::load_test_results(storage, &listed, &cluster.id).await?;
    clear_suspicion_if_tested(database, &known, &tests).await?;
    for snapshot in listed {
        // A snapshot of another kind, such as a part of the WAL archive, is no backup.
        let Ok(kind) = serde_json::from_value::<BackupKind>(snapshot.label.kind.clone().into())
        else {
            continue;
        };
        let id = &snapshot.label.backup;
        if deleted_ids.contains(id)
            || known.iter().any(|b| &b.id == id && (is_recorded(b) || is_deleted(b)))
        {
            continue;
        }
        let backup = match storage.describe(&snapshot.id).await {
            // This is no damage, so the storage counts as unread and is searched again.
            Err(e) if !is_damage(&e) => return Err(e),
            described => check_snapshot(&snapshot, described, &cluster.id, now),
        };
        match &backup.error {
            None => {
                discovered.push((kind, DiscoveredBackup { tested: tests.remove(id), ..backup }))
            }
            Some(why) => damage.push(Damage {
                at: Some(backup.created_at),
                what: format!("backup {id}"),
                why: why.clone(),
            }),
        }
    }
    Ok(discovered)
}

/// Clears the failed size check of suspicious backups that have passed a restore test according to
/// the storage. They may have passed it after Mainstay's own backup was made.
async fn clear_suspicion_if_tested(
    database: &Store,
    known: &[Backup],
    tests: &TestVerdicts,
) -> Result<()> {
    let has_passed = |backup: &&Backup| {
        backup.verification == Verification::Suspicious
            && tests.get(&backup.id) == Some(&TestVerdict::Passed)
    };
    let mut tx = database.begin_write().await?;
    for mut backup in known.iter().filter(has_passed).cloned() {
        backup.checks.retain(|check| check.name != SIZE_CHECK);
        if !backup.checks.iter().any(Check::failed) {
            backup.verification = Verification::Verified;
            store::backups::update(&mut tx, &backup).await?;
        }
    }
    store::commit(tx).await
}

/// Records the discovered snapshots, and returns how many are new backups, not just further copies.
async fn adopt_backups(
    database: &Store,
    cluster: &Cluster,
    row: &StorageRow,
    discovered: Vec<(BackupKind, DiscoveredBackup)>,
    now: Time,
) -> Result<u64> {
    let mut new = 0;
    let mut tx = database.begin_write().await?;
    for (kind, backup) in discovered {
        let adopted = adoption::adopt(&mut tx, cluster, row, kind, &backup, now).await?;
        new += u64::from(adopted == Adoption::NewBackup);
    }
    store::commit(tx).await?;
    Ok(new)
}
