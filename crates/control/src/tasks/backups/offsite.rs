//! Makes the queued off-site copies of backups, and raises alerts about off-site restore points.

use crate::{
    Actor, App,
    plan::{backups::offsite::StopRemedy, storages::location},
    requests::backups::copy_to_storage,
    services::{
        backups::{copies, copy_queue, last_writes, offsite},
        clusters::topology::cached_clusters,
        monitoring::alerts,
    },
};
use mainstay_model::{
    ActionKind, BackupId, ErrorKind, Message, OptionalExtension, Result,
    alert::{AlertCondition, AlertKind},
    backup::{Backup, BackupKind, BackupStatus},
    cluster::Cluster,
};
use mainstay_store::{self as store, Paging, backups::BackupFilter};

/// Starts an operation for each queued copy that can start now.
pub async fn start_copies(app: &App) -> Result<()> {
    let queued = copy_queue::entries(&mut *app.store.read().await?).await?;
    for entry in &queued {
        match start_copy(app, entry).await {
            // Another operation uses the backup, so the entry stays.
            Err(e) if e.kind == ErrorKind::Conflict => {}
            started => started?,
        }
    }
    Ok(())
}

/// Submits the copy, and removes the entry from the queue in the same transaction. An entry whose
/// copy is no longer possible is only removed, and one whose backup still runs stays.
async fn start_copy(app: &App, entry: &copy_queue::Entry) -> Result<()> {
    let (backup_id, storage_id) = entry;
    let mut tx = app.store.begin_write().await?;
    let backup = store::backups::get(&mut tx, backup_id).await.optional()?;
    let storage = store::storages::get(&mut tx, storage_id)
        .await
        .optional()?
        .filter(location::accepts_new_backups);
    if backup.as_ref().is_some_and(|backup| backup.status == BackupStatus::Running) {
        return Ok(());
    }
    if let Some((backup, storage)) = backup
        .zip(storage)
        .filter(|(backup, storage)| copies::require_can_copy_to(backup, storage).is_ok())
    {
        app.runner
            .submit_in(
                &mut tx,
                copy_to_storage::required_submission(
                    &backup,
                    &storage.id,
                    &Actor::mainstay().name,
                )?,
            )
            .await?;
    }
    copy_queue::remove(&mut tx, entry).await?;
    store::commit(tx).await?;
    app.runner.wake();
    Ok(())
}

/// Raises and clears the alerts about off-site storages that are behind. It also queues the last
/// backup of each stopped cluster that still has to be copied off-site.
pub async fn settle_alerts(app: &App) -> Result<()> {
    let cache = cached_clusters(app).await?;
    let clusters: Vec<&Cluster> = cache.not_deleting().map(|topology| &topology.cluster).collect();
    let assessments = offsite::assess(app, &clusters).await?;
    for cluster in &clusters {
        let stop =
            assessments.get(&cluster.id).and_then(|assessment| assessment.unsaved_stop.as_ref());
        if let Some(StopRemedy::Copy(backup)) = stop.map(|stop| &stop.remedy) {
            queue_last_backup(app, cluster, backup).await?;
        }
    }
    let condition = |cluster: &&Cluster| {
        let message = assessments.get(&cluster.id)?.alert(cluster, app.now())?;
        Some(AlertCondition::for_cluster(cluster, AlertKind::OffsiteBehind, message))
    };
    let mut conditions: Vec<AlertCondition> = clusters.iter().filter_map(condition).collect();
    conditions.extend(partial_final_backups(app).await?);
    alerts::settle(app, &[AlertKind::OffsiteBehind], &conditions).await
}

/// Queues a stopped cluster's last backup for the off-site storages that have no record of it, such
/// as the successor after a change of the encryption key. No later backup would go there. Failed
/// copies are left to the task `retry_copies`.
async fn queue_last_backup(app: &App, cluster: &Cluster, backup: &BackupId) -> Result<()> {
    let mut tx = app.store.begin_write().await?;
    let Some(backup) = store::backups::get(&mut tx, backup).await.optional()? else {
        return Ok(());
    };
    let mut storages = last_writes::offsite_destinations(&mut tx, cluster).await?;
    storages.retain(|id| backup.copies.iter().all(|copy| copy.storage != *id));
    copy_queue::push(&mut tx, &backup.id, &storages).await?;
    store::commit(tx).await
}

/// Returns an alert condition for each final backup with a failed copy. No other alert watches the
/// backups of a deleted cluster.
async fn partial_final_backups(app: &App) -> Result<Vec<AlertCondition>> {
    let filter = BackupFilter {
        status: Some(BackupStatus::Partial),
        kind: Some(BackupKind::Final),
        ..BackupFilter::default()
    };
    let backups = store::backups::list(&mut *app.store.read().await?, &filter, &Paging::default())
        .await?
        .items;
    let condition = |backup: &Backup| {
        let failed_copy = backup
            .copies
            .iter()
            .find(|copy| copy.status == BackupStatus::Failed && copy.snapshot.is_none())?;
        let id = &backup.id;
        let name = &backup.cluster_name;
        let storage = &failed_copy.storage_name;
        let copy = ActionKind::CopyBackup.target(id).with_args(format!("--storage {storage}"));
        let message = format!("the final backup of {name} is not in storage {storage}; run {copy}");
        let message = Message::new(message, [copy]);
        Some(AlertCondition::for_object(
            &backup.project,
            AlertKind::OffsiteBehind,
            ("backup", id.as_str(), name.as_str()),
            message,
        ))
    };
    Ok(backups.iter().filter_map(condition).collect())
}
