//! Changes the storages that a cluster's backups and its WAL archive use.

use crate::{
    Actor, App,
    ops::backups::{back_up::BackUp, child_backup},
    requests::{
        backups::{self, copy_to_storage},
        call::{Call, Plan, Preview, Reply},
    },
    services::{
        self,
        backups::{
            DEFAULT_RETENTION_DAYS, cluster_storages, cover::add_everywhere, new_backup_record,
            new_copy_records,
        },
        clusters,
    },
};
use mainstay_api_types as dto;
use mainstay_model::{
    BackupId, OperationId, Result,
    backup::{Backup, BackupKind},
    cluster::Cluster,
};
use mainstay_operations::Tx;
use mainstay_store::{self as store, storages::StorageRow};

/// Replaces the cluster's list of storages. Schedules and the WAL archive that had exactly the
/// storages of the old list get the new one too.
pub async fn set(app: &App, cluster: &Cluster, named: &[String]) -> Result<Cluster> {
    clusters::require_not_deleted(cluster)?;
    let mut tx = app.store.begin_write().await?;
    let mut cluster = store::clusters::get(&mut tx, &cluster.id).await?;
    let list = cluster_storages::resolve(&mut tx, &cluster.project, named).await?;
    cluster_storages::replace(&mut tx, &mut cluster, list).await?;
    store::clusters::update(&mut tx, &cluster).await?;
    store::commit(tx).await.map(|()| cluster)
}

pub async fn use_storage(call: Call, id: String, request: dto::UseStorage) -> Result<Plan> {
    let cluster = call.cluster(&id).await?;
    clusters::require_not_deleted(&cluster)?;
    let storage = services::storages::resolve(&call.app, &cluster.project, &request.storage)
        .await
        .map_err(|e| e.with_field("storage"))?;
    services::storages::require_writable(&storage)?;
    let contents = if cluster.pitr.is_some() { "backups and the WAL archive" } else { "backups" };
    let summary = format!(
        "the {contents} of cluster {} will also go to storage {}, beginning now",
        cluster.name, storage.name
    );
    Ok(Plan::new(Preview::of::<BackUp>(summary), async move {
        let (backup, operation) = add(&call.app, &call.actor, &cluster, &storage).await?;
        Ok(Reply::creating(operation, "backup", backup.as_str()))
    }))
}

/// Adds the storage to the list, to the WAL archive and to a schedule, and starts the first backup
/// there. A stopped cluster gets a copy of its latest backup there, if it has one.
pub async fn add(
    app: &App,
    by: &Actor,
    cluster: &Cluster,
    storage: &StorageRow,
) -> Result<(BackupId, OperationId)> {
    let backup_to_copy = match backups::require_can_back_up(app, cluster).await {
        Ok(()) => None,
        Err(stopped) => Some(backups::latest(app, &cluster.id, None).await.map_err(|_| stopped)?),
    };
    let mut tx = app.store.begin_write().await?;
    let mut cluster = store::clusters::get(&mut tx, &cluster.id).await?;
    add_everywhere(&mut tx, &mut cluster, &storage.id).await?;
    let started = match backup_to_copy {
        Some(backup) => {
            services::backups::copies::require_can_copy_to(&backup, storage)?;
            let submit = copy_to_storage::required_submission(&backup, &storage.id, &by.name)?;
            (backup.id, app.runner.submit_in(&mut tx, submit).await?)
        }
        None => {
            let backup = first_backup(
                app,
                &mut tx,
                &cluster,
                format!("first backup in storage {}", storage.name),
            )
            .await?;
            let operation = child_backup::begin(app, &mut tx, &cluster, &backup, &by.name).await?;
            (backup.id, operation)
        }
    };
    store::commit(tx).await?;
    app.runner.wake();
    Ok(started)
}

/// The row of an automatic backup into all storages of the cluster.
async fn first_backup(
    app: &App,
    tx: &mut Tx,
    cluster: &Cluster,
    description: String,
) -> Result<Backup> {
    let storages = cluster_storages::load_ids(tx, cluster).await?;
    let copies = new_copy_records(tx, &storages).await?;
    Ok(new_backup_record(
        app,
        cluster,
        BackupKind::Scheduled,
        description,
        Some(DEFAULT_RETENTION_DAYS),
        copies,
    ))
}
