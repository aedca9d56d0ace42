//! Deletes snapshots from storages, for all operations that delete backups.
//!
//! A storage may refuse deletions. The backup is removed from the list all the same; [`Refusals`]
//! records what remains where, so that it is deleted later.

use crate::{
    App,
    app::call_agent,
    services::{
        backups,
        storages::{
            repositories,
            undeletable::{self, Refusals},
        },
    },
};
use mainstay_drivers::storage::RepositoryRef;
use mainstay_model::{
    BackupId, ClusterId, ErrorKind, Result, StorageId,
    backup::{Backup, StoredCopy},
};
use mainstay_operations::StepContext;
use mainstay_rpc::verbs::{DeleteSnapshots, ListSnapshots, RemoveRepository};
use mainstay_store as store;
use std::collections::BTreeMap;

/// Deletes these copies of backups of one cluster: all of a storage together, so that it frees the
/// space only once.
pub(crate) async fn delete_copies(
    cx: &StepContext<App>,
    copies: &[(&Backup, &StoredCopy)],
    refusals: &mut Refusals,
) -> Result<()> {
    let mut by_storage: BTreeMap<&StorageId, (&Backup, Vec<String>)> = BTreeMap::new();
    for &(backup, copy) in copies {
        if let Some(snapshot) = &copy.snapshot {
            by_storage.entry(&copy.storage).or_insert((backup, vec![])).1.push(snapshot.clone());
        }
    }
    for (storage, (backup, snapshots)) in by_storage {
        let repository = repositories::find_repository_of_backup(&cx.app, backup, storage).await?;
        delete(cx, storage, repository, snapshots, refusals).await?;
    }
    Ok(())
}

/// Deletes all backups of the cluster and its WAL archive from every storage, except the backup
/// `kept`.
pub(crate) async fn delete_all_but(
    cx: &StepContext<App>,
    cluster: &ClusterId,
    kept: &BackupId,
    refusals: &mut Refusals,
) -> Result<()> {
    let (row, backups, parts) = {
        let mut conn = cx.app.store.read().await?;
        let backups = store::backups::of_cluster(&mut conn, cluster).await?;
        (
            store::clusters::get(&mut conn, cluster).await?,
            backups,
            store::wal::parts(&mut conn, cluster).await?,
        )
    };
    let mut by_storage: BTreeMap<StorageId, Vec<String>> = BTreeMap::new();
    for copy in backups.into_iter().filter(|b| &b.id != kept).flat_map(|b| b.copies) {
        by_storage.entry(copy.storage).or_default().extend(copy.snapshot);
    }
    for part in parts {
        by_storage.entry(part.storage).or_default().push(part.snapshot);
    }
    by_storage.retain(|_, snapshots| !snapshots.is_empty());
    for (storage, snapshots) in by_storage {
        let repository = repositories::find_repository(&cx.app, &row, &storage).await?;
        delete(cx, &storage, repository, snapshots, refusals).await?;
    }
    Ok(())
}

/// Deletes the cluster's whole repository from every storage. Storages that were removed from
/// Mainstay keep theirs: Mainstay has no login there any more.
pub(crate) async fn delete_repositories(
    cx: &StepContext<App>,
    cluster: &ClusterId,
    refusals: &mut Refusals,
) -> Result<()> {
    let row = cx.app.cluster(cluster).await?;
    for storage in backups::storages_used(&cx.app, cluster).await? {
        let Some(repository) = repositories::find_repository(&cx.app, &row, &storage).await? else {
            continue;
        };
        undeletable::track_refusal(
            refusals,
            &storage,
            call_agent(cx, RemoveRepository { repository }).await?,
        );
    }
    Ok(())
}

/// Deletes these snapshots and frees their space. Does nothing if `repository` is `None`, which
/// means that the storage was removed from Mainstay.
async fn delete(
    cx: &StepContext<App>,
    storage: &StorageId,
    repository: Option<RepositoryRef>,
    snapshots: Vec<String>,
    refusals: &mut Refusals,
) -> Result<()> {
    if let Some(repository) = repository {
        undeletable::track_refusal(
            refusals,
            storage,
            call_agent(cx, DeleteSnapshots { repository, snapshots, prune: true }).await?,
        );
    }
    Ok(())
}

/// Deletes what an unfinished backup has already published in a storage. A storage that cannot be
/// listed is skipped, unless it has confirmed the backup (`stored`). A missing repository is never
/// an error.
pub(crate) async fn delete_unfinished(
    cx: &StepContext<App>,
    backup: &Backup,
    storage: &StorageId,
    stored: bool,
) -> Result<()> {
    let repository = repositories::repository_of_backup(&cx.app, backup, storage).await?;
    let published = match call_agent(cx, ListSnapshots { repository: repository.clone() }).await {
        Ok(snapshots) => snapshots
            .into_iter()
            .filter(|snapshot| snapshot.label.backup == backup.id)
            .map(|snapshot| snapshot.id)
            .collect::<Vec<_>>(),
        Err(e) if stored && e.kind != ErrorKind::NotFound => return Err(e),
        Err(_) => return Ok(()),
    };
    if published.is_empty() {
        return Ok(());
    }
    let deleted =
        call_agent(cx, DeleteSnapshots { repository, snapshots: published.clone(), prune: false })
            .await?;
    undeletable::record_unfinished_snapshots(&cx.app, backup, storage, &published, deleted).await
}
