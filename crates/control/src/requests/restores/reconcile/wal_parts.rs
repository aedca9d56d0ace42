//! Updates the lists of the WAL archives from the storages, as archiving continued after the backup
//! of Mainstay's database.

use crate::{
    requests::restores::reconcile::findings::{self, ReconcileReport, RepositoriesByStorage},
    services::backups::wal_catalogue,
};
use futures::FutureExt;
use mainstay_drivers::{storage::Storages, wal_archive::scan_wal_parts};
use mainstay_model::{
    ClusterId, OptionalExtension, Result, StorageId, Time, cluster::Cluster, wal::WalPart,
};
use mainstay_store::{self as store, Store, storages::StorageRow};
use std::collections::BTreeSet;

/// Updates the recorded WAL parts by what the listed storages have. Archiving may have been enabled
/// after the database's backup, so all clusters are searched, and not only those with recorded
/// parts.
pub(super) async fn sync_from_storages(
    database: &Store,
    storages: &dyn Storages,
    contents: &RepositoriesByStorage,
    report: &mut ReconcileReport,
) -> Result<()> {
    let mut ids: BTreeSet<ClusterId> =
        store::wal::clusters_with_parts(&mut *database.read().await?).await?.into_iter().collect();
    ids.extend(
        store::clusters::all_alive(&mut *database.read().await?)
            .await?
            .into_iter()
            .map(|cluster| cluster.id),
    );
    let mut repositories = vec![];
    for id in ids {
        let Some(cluster) =
            store::clusters::get(&mut *database.read().await?, &id).await.optional()?
        else {
            continue;
        };
        let repository = (
            findings::path_project_id(&mut *database.read().await?, &cluster.project, &id).await?,
            id.clone(),
        );
        for (storage, present) in contents {
            if !present.contains(&repository) {
                mark_lost(database, &id, storage).await?;
                continue;
            }
            let row = store::storages::get(&mut *database.read().await?, storage).await?;
            repositories.push((cluster.clone(), row));
        }
    }
    let mut searches = vec![];
    for (cluster, row) in &repositories {
        searches.push(search(database, storages, cluster, row).map(Ok));
    }
    let results = findings::search_concurrently(searches).await?;
    for ((cluster, row), result) in repositories.iter().zip(results) {
        match result {
            Ok((count, damaged)) => {
                report.log_parts += count;
                for (at, why) in damaged {
                    report.note_damage(
                        row,
                        &cluster.id,
                        Some(at),
                        "a part of the WAL archive",
                        &why,
                    );
                }
            }
            Err(e) => report.note_unread(row, Some(cluster), e),
        }
    }
    Ok(())
}

/// Scans the cluster's repository in this storage, and records the parts that it has. Returns the
/// number of new records, and the time and the fault of each damaged part.
async fn search(
    database: &Store,
    storages: &dyn Storages,
    cluster: &Cluster,
    row: &StorageRow,
) -> Result<(u64, Vec<(Time, String)>)> {
    let (found, damaged) =
        match findings::open_repository(database, storages, &cluster.id, row).await? {
            Some(storage) => scan_wal_parts(storage.as_ref(), &cluster.id).await?,
            None => Default::default(),
        };
    let mut tx = database.begin_write().await?;
    let count = wal_catalogue::sync_parts(&mut tx, &cluster.id, &row.id, found).await?;
    store::commit(tx).await?;
    Ok((count, damaged))
}

/// Marks the cluster's parts in a storage without its repository as damaged. They stay listed, as
/// the disk may only be unmounted. Those in `local`, which begins empty after a recovery, are
/// removed.
async fn mark_lost(database: &Store, cluster: &ClusterId, storage: &StorageId) -> Result<()> {
    let why = "not found when Mainstay's own database was recovered; if the storage is available again, run `storage repair`";
    let mut parts = store::wal::parts(&mut *database.read().await?, cluster).await?;
    parts.retain(|part| part.storage == *storage);
    if parts.is_empty() {
        return Ok(());
    }
    let mut tx = database.begin_write().await?;
    let is_emptied = store::storages::get(&mut tx, storage).await?.name.as_str()
        == crate::services::storages::LOCAL_STORAGE_NAME;
    for part in parts {
        match is_emptied {
            true => store::wal::remove_part(&mut tx, &part.id).await?,
            false => {
                store::wal::put_part(&mut tx, &WalPart { damage: Some(why.into()), ..part }).await?
            }
        }
    }
    store::commit(tx).await
}
