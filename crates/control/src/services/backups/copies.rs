//! Chooses the storages of a backup, and how long each copy is kept.

use crate::{
    App,
    plan::storages::{location, regions},
    services::{
        backups::{self, cluster_storages},
        storages,
    },
};
use mainstay_drivers::storage::REFLINK_KIND;
use mainstay_model::{
    ActionKind, ClusterId, Error, ErrorCode, OptionalExtension, ProjectId, Result, StorageId,
    backup::{Backup, BackupStatus},
    cluster::Cluster,
    retention::Retention,
    text::pluralize,
};
use mainstay_operations::Tx;
use mainstay_store as store;
use mainstay_store::storages::StorageRow;
use std::collections::BTreeMap;

/// The named storages, or else those of the cluster.
pub(crate) async fn named_or_default_storages(
    app: &App,
    cluster: &Cluster,
    named: &[String],
) -> Result<Vec<String>> {
    if !named.is_empty() {
        return Ok(named.to_vec());
    }
    Ok(cluster_storages::load_ids(&mut *app.store.read().await?, cluster)
        .await?
        .iter()
        .map(ToString::to_string)
        .collect())
}

/// The named storages, which must be in two regions. Without names, two such storages are chosen.
pub async fn storages_in_two_regions(
    app: &App,
    project: &ProjectId,
    named: &[String],
) -> Result<Vec<String>> {
    let mut rows = vec![];
    for name in named {
        rows.push(
            storages::resolve(app, project, name).await.map_err(|e| e.with_field("storage"))?,
        );
    }
    let all = if named.is_empty() { storages::list(app, project).await? } else { rows };
    // Snapshots are on the same host as the data, whatever region the storage names.
    let regions: Vec<regions::StorageRegion<'_>> = all
        .iter()
        .filter(|row| row.kind != REFLINK_KIND && location::accepts_new_backups(row))
        .map(|row| {
            let is_here = location::location_of(row)?.directory().is_some();
            Ok(regions::StorageRegion {
                name: row.name.as_str(),
                region: row.region.as_deref(),
                is_here,
            })
        })
        .collect::<Result<_>>()?;
    let (first, second) = regions::choose_pair(&regions)?;
    Ok(if named.is_empty() { vec![first.into(), second.into()] } else { named.to_vec() })
}

/// The storages of the schedules of a cluster or group, enabled ones first. Without snapshots on
/// this host: they would be lost together with the data.
pub(crate) async fn scheduled_storages(tx: &mut Tx, owner: &str) -> Result<Vec<StorageRow>> {
    let mut schedules = store::schedules::of_owner(tx, owner).await?;
    schedules.sort_by_key(|s| !s.enabled);
    let mut rows: Vec<StorageRow> = vec![];
    for id in schedules.iter().flat_map(|s| &s.storages) {
        if rows.iter().any(|row| row.id == *id) {
            continue;
        }
        rows.extend(
            store::storages::get(tx, id).await.optional()?.filter(|row| row.kind != REFLINK_KIND),
        );
    }
    Ok(rows)
}

/// The storages of the cluster's schedules and of its list, without snapshot storages. If the
/// cluster has a list, off-site storages come last, as they are slow and may be down.
async fn usual_storages(conn: &mut Tx, cluster: &Cluster) -> Result<Vec<StorageRow>> {
    let mut rows = scheduled_storages(conn, cluster.id.as_str()).await?;
    if cluster.setup.storages.is_empty() {
        return Ok(rows);
    }
    for row in cluster_storages::load_rows(conn, cluster)
        .await?
        .into_iter()
        .filter(|row| row.kind != REFLINK_KIND)
    {
        if !rows.contains(&row) {
            rows.push(row);
        }
    }
    rows.sort_by_key(location::is_offsite);
    Ok(rows)
}

/// The storages to try for a backup that an operation needs: the usual ones, then `local`. While a
/// host leads that does not have `local`, the off-site storages come first.
pub(crate) async fn preferred_storages(app: &App, cluster: &ClusterId) -> Result<Vec<StorageRow>> {
    let mut conn = app.store.read().await?;
    let cluster = store::clusters::get(&mut conn, cluster).await?;
    let mut rows = usual_storages(&mut conn, &cluster).await?;
    let local =
        store::storages::by_name(&mut conn, &cluster.project, storages::LOCAL_STORAGE_NAME).await?;
    if rows.iter().all(|row| row.id != local.id) {
        rows.push(local);
    }
    if app.options.other_host_dir.lock().is_some() {
        rows.sort_by_key(|row| !location::is_offsite(row));
    }
    Ok(rows)
}

/// All usual storages of the cluster, or `local` if it has none.
pub(crate) async fn usual_storage_ids(app: &App, cluster: &ClusterId) -> Result<Vec<StorageId>> {
    let row = app.cluster(cluster).await?;
    let mut rows = usual_storages(&mut *app.store.read().await?, &row).await?;
    if rows.is_empty() {
        rows = preferred_storages(app, cluster).await?;
    }
    Ok(rows.into_iter().map(|row| row.id).collect())
}

/// The upper limit in days for a retention per storage; `None` if the backup's retention is not
/// only in days.
pub(crate) fn max_retention_days(retention: &Retention) -> Option<i64> {
    (*retention == Retention { days: retention.days, ..Retention::default() })
        .then_some(retention.days)
        .flatten()
}

/// Validates the days in `named`, which are by name or ID of a storage, and returns by storage ID
/// those that differ from the backup's `retention`. Fails if one is longer, or if no storage would
/// keep its copy as long as the backup.
pub(crate) fn shorter_retentions(
    storage_rows: &[&StorageRow],
    named: &BTreeMap<String, i64>,
    retention: Option<&Retention>,
) -> Result<BTreeMap<StorageId, i64>> {
    let refuse = |why: String| Err(Error::invalid("copy_retention", why));
    let max_days = retention.and_then(max_retention_days);
    let mut days_by_storage: BTreeMap<StorageId, i64> = BTreeMap::new();
    for (name, days) in named {
        let Some(row) =
            storage_rows.iter().find(|r| r.name.as_str() == name || r.id.as_str() == name)
        else {
            return refuse(format!(
                "storage {} is not one of the storages of this backup",
                mainstay_model::error::sanitize(name)
            ));
        };
        if !(1..=36_500).contains(days) {
            return refuse(format!("storage {}: must be 1 to 36500 days", row.name));
        }
        if max_days.is_some_and(|max_days| *days > max_days) {
            let backup_days = max_days.unwrap_or_default();
            return refuse(format!(
                "storage {}: a copy cannot be kept longer than its backup, which is kept {}",
                row.name,
                pluralize(backup_days, "day")
            ));
        }
        if days_by_storage.insert(row.id.clone(), *days).is_some() {
            return refuse(format!("storage {} is listed twice", row.name));
        }
    }
    days_by_storage.retain(|_, days| max_days != Some(*days));
    let keeps_full_retention =
        |r: &&&StorageRow| r.kind != REFLINK_KIND && !days_by_storage.contains_key(&r.id);
    if !days_by_storage.is_empty() && !storage_rows.iter().any(|r| keeps_full_retention(&r)) {
        return refuse(
            "at least one storage (other than snapshot storages) must keep its copies as long as the backup; set no days for it".into(),
        );
    }
    Ok(days_by_storage)
}

/// Sets when the copies in storages with a retention of their own expire.
pub(crate) fn set_expiry(backup: &mut Backup, days_by_storage: &BTreeMap<StorageId, i64>) {
    let created_at = backup.created_at;
    for copy in &mut backup.copies {
        copy.expires_at =
            days_by_storage.get(&copy.storage).map(|days| created_at.plus_days(*days));
    }
}

/// Finds the storage, and checks that the backup can be copied to it.
pub async fn resolve_target(app: &App, backup: &Backup, storage: &str) -> Result<StorageRow> {
    let row = storages::resolve(app, &backup.project, storage)
        .await
        .map_err(|e| e.with_field("storage"))?;
    require_can_copy_to(backup, &row)?;
    Ok(row)
}

/// Fails unless the backup can be copied to this storage: it must have a good copy, and none there.
pub(crate) fn require_can_copy_to(backup: &Backup, row: &StorageRow) -> Result<()> {
    storages::require_writable(row)?;
    if !backup.is_restorable() {
        return Err(backups::not_restorable_error(backup));
    }
    match backup.copies.iter().find(|c| c.storage == row.id) {
        Some(c) if c.is_good() => Err(Error::conflict(
            ErrorCode::CopyExists,
            format!("storage {} already has a good copy of backup {}", row.name, backup.id),
        )),
        Some(c) if c.status == BackupStatus::Running => Err(Error::conflict(
            ErrorCode::CopyRunning,
            format!("backup {} is already being copied to storage {}", backup.id, row.name),
        )),
        Some(c) if c.status == BackupStatus::Deleting => {
            let why = format!(
                "the copy of backup {} in storage {} has expired and is being deleted",
                backup.id, row.name
            );
            let undelete = ActionKind::UndeleteBackup.target(&backup.id).short();
            let hint = format!("cancel the deletion with {undelete}, if it is still possible");
            Err(Error::conflict(ErrorCode::CopyDeleting, why).with_hint(hint).with_action(undelete))
        }
        _ => Ok(()),
    }
}
