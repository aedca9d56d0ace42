//! Deleted objects that still exist in a storage, because it refused the deletion. They are deleted
//! later.

use crate::App;
use mainstay_model::{
    BackupId, ClusterId, Result, StorageId, Time,
    backup::{Backup, BackupStatus, Check},
    undeletable::UndeletableObject,
    wal::WalPart,
};
use mainstay_operations::Tx;
use mainstay_rpc::verbs::DeleteOutcome;
use mainstay_store as store;
use std::collections::BTreeMap;

/// Storages that refused a deletion, and why.
pub type Refusals = BTreeMap<StorageId, String>;

/// Adds the storage to `refusals` if it refused this deletion, and removes it otherwise.
pub(crate) fn track_refusal(refusals: &mut Refusals, storage: &StorageId, deleted: DeleteOutcome) {
    match deleted.refusal {
        Some(why) => drop(refusals.insert(storage.clone(), why)),
        None => drop(refusals.remove(storage)),
    }
}

/// Removes the backup from the list, and records the snapshots that still exist.
pub(crate) async fn forget_backup(
    tx: &mut Tx,
    backup: &Backup,
    refusals: &Refusals,
    now: Time,
) -> Result<()> {
    for copy in &backup.copies {
        if let (Some(snapshot), Some(why)) = (&copy.snapshot, refusals.get(&copy.storage)) {
            store::undeletable_objects::put(
                tx,
                &backup_snapshot_record(backup, &copy.storage, snapshot, why, now),
            )
            .await?;
        }
    }
    store::backups::delete(tx, &backup.id).await
}

/// Marks the backup's copy in this storage as expired if it is being deleted, and records its
/// snapshot if that still exists. The caller saves the backup.
pub(crate) async fn forget_copy(
    tx: &mut Tx,
    backup: &mut Backup,
    storage: &StorageId,
    refusals: &Refusals,
    now: Time,
) -> Result<()> {
    let Some(position) = backup
        .copies
        .iter()
        .position(|c| &c.storage == storage && c.status == BackupStatus::Deleting)
    else {
        return Ok(());
    };
    if let (Some(snapshot), Some(why)) = (&backup.copies[position].snapshot, refusals.get(storage))
    {
        store::undeletable_objects::put(
            tx,
            &backup_snapshot_record(backup, storage, snapshot, why, now),
        )
        .await?;
    }
    let copy = &mut backup.copies[position];
    copy.status = BackupStatus::Expired;
    copy.snapshot = None;
    copy.lock = None;
    copy.deleting_until = None;
    Ok(())
}

fn backup_snapshot_record(
    backup: &Backup,
    storage: &StorageId,
    snapshot: &str,
    why: &str,
    now: Time,
) -> UndeletableObject {
    UndeletableObject {
        storage: storage.clone(),
        cluster: backup.cluster.clone(),
        cluster_name: backup.cluster_name.to_string(),
        snapshot: Some(snapshot.into()),
        backup: Some(backup.id.clone()),
        data_bytes: backup.data_bytes.unwrap_or_default(),
        at: now,
        tried_at: now,
        why: why.into(),
    }
}

/// Records the `published` snapshots of an unfinished backup, if the storage refused to delete
/// them.
pub(crate) async fn record_unfinished_snapshots(
    app: &App,
    backup: &Backup,
    storage: &StorageId,
    published: &[String],
    deleted: DeleteOutcome,
) -> Result<()> {
    let Some(why) = deleted.refusal else { return Ok(()) };
    let mut tx = app.store.begin_write().await?;
    for snapshot in published {
        store::undeletable_objects::put(
            &mut tx,
            &backup_snapshot_record(backup, storage, snapshot, &why, app.now()),
        )
        .await?;
    }
    store::commit(tx).await
}

/// Builds the record of a part of a WAL archive that could not be deleted.
pub(crate) fn wal_part_record(
    part: &WalPart,
    cluster_name: &str,
    why: &str,
    now: Time,
) -> UndeletableObject {
    UndeletableObject {
        storage: part.storage.clone(),
        cluster: part.cluster.clone(),
        cluster_name: cluster_name.into(),
        snapshot: Some(part.snapshot.clone()),
        backup: Some(part.id.clone()),
        data_bytes: part.bytes,
        at: now,
        tried_at: now,
        why: why.into(),
    }
}

/// Records whole repositories that still exist, instead of their single snapshots. `true` if there
/// are any: then the key that opens them must be kept.
pub(crate) async fn replace_with_repositories(
    tx: &mut Tx,
    cluster: &ClusterId,
    cluster_name: &str,
    refusals: &Refusals,
    now: Time,
) -> Result<bool> {
    for object in store::undeletable_objects::of_cluster(tx, cluster).await? {
        store::undeletable_objects::remove(tx, &object).await?;
    }
    for (storage, why) in refusals {
        let object = UndeletableObject {
            storage: storage.clone(),
            cluster: cluster.clone(),
            cluster_name: cluster_name.into(),
            snapshot: None,
            backup: None,
            data_bytes: 0,
            at: now,
            tried_at: now,
            why: why.clone(),
        };
        store::undeletable_objects::put(tx, &object).await?;
    }
    Ok(!refusals.is_empty())
}

/// Deleted backups that may still have snapshots.
pub(crate) async fn deleted_backup_ids(tx: &mut Tx, cluster: &ClusterId) -> Result<Vec<BackupId>> {
    Ok(store::undeletable_objects::of_cluster(tx, cluster)
        .await?
        .into_iter()
        .filter_map(|l| l.backup)
        .collect())
}

/// Builds the line about these objects for the storage's health check. They are not a fault of the
/// storage. `own_backup_refusal` says why old backups of Mainstay's own database were not deleted.
pub(crate) fn leftovers_check(
    objects: &[UndeletableObject],
    own_backup_refusal: Option<&str>,
) -> Option<Check> {
    let (repositories, snapshots): (Vec<&UndeletableObject>, Vec<&UndeletableObject>) =
        objects.iter().partition(|object| object.snapshot.is_none());
    let mut parts = vec![];
    if !snapshots.is_empty() {
        let bytes: u64 = snapshots.iter().map(|object| object.data_bytes).sum();
        let oldest = snapshots.iter().map(|object| object.at).min().unwrap_or_default();
        parts.push(format!(
            "{} of {bytes} bytes of data (the oldest from {oldest})",
            count_with_noun(snapshots.len(), "snapshot")
        ));
    }
    if !repositories.is_empty() {
        let names: Vec<&str> =
            repositories.iter().map(|object| object.cluster_name.as_str()).collect();
        parts.push(format!(
            "all backups of the deleted {} {}",
            if names.len() == 1 { "cluster" } else { "clusters" },
            names.join(", ")
        ));
    }
    if own_backup_refusal.is_some() {
        parts.push("older backups of Mainstay's own database".into());
    }
    let why = objects
        .iter()
        .max_by_key(|object| object.tried_at)
        .map(|object| object.why.as_str())
        .or(own_backup_refusal)?;
    Some(Check::skipped(
        "left_behind",
        format!(
            "deleted, but still using space in the storage: {}: {why}; retried every day",
            parts.join(", and ")
        ),
    ))
}

fn count_with_noun(n: usize, noun: &str) -> String {
    if n == 1 { format!("1 {noun}") } else { format!("{n} {noun}s") }
}
