//! Changes the storages that a cluster's backups and its WAL archive use.

use crate::{
    Actor, App,
    ops::backups::child_backup,
    plan::storages::location,
    requests::backups::{self, copy_to_storage},
    services::{
        self,
        backups::{
            DEFAULT_RETENTION_DAYS, cluster_storages, copy_queue, histories::FirstBackup,
            new_backup_record, new_copy_records,
        },
        clusters,
    },
};
use mainstay_model::{
    BackupId, OperationId, Result, StorageId,
    backup::{Backup, BackupKind},
    cluster::{Cluster, DesiredState},
    schedule::Schedule,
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

/// Finds a storage that the cluster can use.
pub async fn resolve(app: &App, cluster: &Cluster, storage: &str) -> Result<StorageRow> {
    clusters::require_not_deleted(cluster)?;
    let row = services::storages::resolve(app, &cluster.project, storage)
        .await
        .map_err(|e| e.with_field("storage"))?;
    services::storages::require_writable(&row).map(|()| row)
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

/// Adds the project's first off-site storage to all its clusters except copies, and returns their
/// names. Each gets a backup there as soon as it is not busy. The result is `None` for any other
/// storage.
pub async fn cover_with_first_offsite(app: &App, row: &StorageRow) -> Result<Option<Vec<String>>> {
    let mut tx = app.store.begin_write().await?;
    let mut offsite = store::storages::list(&mut tx, &row.project).await?;
    offsite.retain(|row| location::is_offsite(row) && location::accepts_new_backups(row));
    if !app.options.protects_by_default || offsite.first().is_none_or(|first| first.id != row.id) {
        return Ok(None);
    }
    let mut names = vec![];
    for mut cluster in store::clusters::all_alive(&mut tx).await? {
        if cluster.project != row.project
            || cluster.setup.copy.is_some()
            || !cluster_storages::load_offsite_ids(&mut tx, &cluster).await?.is_empty()
        {
            continue;
        }
        add_everywhere(&mut tx, &mut cluster, &row.id).await?;
        FirstBackup::after(app.now()).save(&mut tx, &cluster.id).await?;
        // A stopped cluster gets its new backup only when it is started.
        if cluster.desired_state == DesiredState::Stopped
            && let Some(last) = store::backups::last_good(&mut tx, &cluster.id).await?
        {
            copy_queue::push(&mut tx, &last.id, std::slice::from_ref(&row.id)).await?;
        }
        names.push(cluster.name.to_string());
    }
    store::commit(tx).await.map(|()| Some(names))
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

/// Adds the storage to the cluster's list, its WAL archive and one of its schedules. A schedule of
/// a group gets it too, once all members of that group use it.
async fn add_everywhere(tx: &mut Tx, cluster: &mut Cluster, storage: &StorageId) -> Result<()> {
    let list = with_storage(cluster_storages::load_ids(tx, cluster).await?, storage);
    cluster_storages::replace(tx, cluster, list).await?;
    if let Some(pitr) = &mut cluster.pitr {
        pitr.storages = with_storage(pitr.storages.clone(), storage);
    }
    store::clusters::update(tx, cluster).await?;
    let schedules = store::schedules::of_cluster(tx, &cluster.id).await?;
    add_to_a_schedule(tx, schedules, storage).await?;
    for group in store::groups::list(tx, &cluster.project)
        .await?
        .iter()
        .filter(|group| group.members.contains(&cluster.id))
    {
        let members = cluster_storages::existing_group_members(tx, group).await?;
        if cluster_storages::shared_by(tx, &cluster.project, &members).await?.contains(storage) {
            let schedules = store::schedules::of_owner(tx, group.id.as_str()).await?;
            add_to_a_schedule(tx, schedules, storage).await?;
        }
    }
    Ok(())
}

/// Adds the storage to the schedule with the fewest runs, preferring enabled ones, unless an
/// enabled schedule has it already. A frequent schedule is often meant for a storage nearby.
async fn add_to_a_schedule(
    tx: &mut Tx,
    schedules: Vec<Schedule>,
    storage: &StorageId,
) -> Result<()> {
    if schedules.iter().any(|schedule| schedule.enabled && schedule.storages.contains(storage)) {
        return Ok(());
    }
    let runs_in_a_week =
        |schedule: &Schedule| schedule.timing.days.len() * schedule.timing.times().len();
    let Some(schedule) =
        schedules.into_iter().min_by_key(|schedule| (!schedule.enabled, runs_in_a_week(schedule)))
    else {
        return Ok(());
    };
    let storages = with_storage(schedule.storages.clone(), storage);
    cluster_storages::set_schedule_storages(tx, schedule, storages).await
}

fn with_storage(mut list: Vec<StorageId>, storage: &StorageId) -> Vec<StorageId> {
    if !list.contains(storage) {
        list.push(storage.clone());
    }
    list
}
