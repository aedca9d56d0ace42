//! Backups: create, find, verify, test, download and delete them.
//!
//! A backup has one copy in each of its storages. Stored names call a restore test a `drill`.

pub mod assertions;
pub mod copy_to_storage;
pub mod first_backup;
pub mod groups;
pub mod pitr;
pub mod restore_tests;
pub mod retention;
pub mod schedules;
pub mod view;

use crate::{
    Actor, App,
    ops::{
        backups::{back_up, child_backup, delete_backup, restore_test, verify},
        submit,
    },
    plan::backups::histories,
    services::{
        backups::{
            self, DEFAULT_RETENTION_DAYS, cold,
            new_backup::{self, NewBackup},
        },
        clusters,
        hosts::engines,
        storages,
    },
};
use mainstay_model::{
    ActionKind, BackupId, ClusterId, Error, ErrorCode, OperationId, OptionalExtension, ProjectId,
    Result, StorageId,
    backup::{Backup, BackupKind, BackupStatus, RestoreStep, StoredCopy},
    cluster::{Cluster, DesiredState},
    schedule::Schedule,
};
use mainstay_operations::{LockMode, Tx};
use mainstay_rpc::{
    ChunkStream,
    verbs::{DownloadSnapshot, GetManualCommands, GetRestoreSteps},
};
use mainstay_store as store;
use mainstay_store::{Page, Paging, backups::BackupFilter};

/// Starts a manual backup. Returns its row and its operation.
pub async fn create(
    app: &App,
    by: &Actor,
    cluster: &Cluster,
    new: NewBackup,
) -> Result<(Backup, OperationId)> {
    require_can_back_up(app, cluster).await?;
    let is_cold = is_cold(app, cluster, &new).await?;
    if new.stop_nodes {
        super::submit::guard_stop(app, by, cluster).await?;
    }
    let backup = new_backup::build_row(app, cluster, &new).await?;
    let mut tx = app.store.begin_write().await?;
    new_backup::require_within_manual_limit(app, &mut tx, cluster).await?;
    let operation = match is_cold {
        true => child_backup::begin_cold(app, &mut tx, cluster, &backup, &by.name).await?,
        false => child_backup::begin(app, &mut tx, cluster, &backup, &by.name).await?,
    };
    store::commit(tx).await?;
    app.runner.wake();
    Ok((backup, operation))
}

/// Returns whether the backup reads all nodes while they are stopped. Fails if that was requested
/// for an engine that has no such backups.
pub async fn is_cold(app: &App, cluster: &Cluster, new: &NewBackup) -> Result<bool> {
    if new.stop_nodes {
        return cold::require_support(app, cluster).await.map(|()| true);
    }
    let is_stopped = cluster.desired_state == DesiredState::Stopped;
    Ok(is_stopped && cluster.is_multi_primary() && cold::is_supported(app, cluster).await?)
}

/// Fails unless the cluster can be backed up as it is now.
pub async fn require_can_back_up(app: &App, cluster: &Cluster) -> Result<()> {
    let can_back_up_stopped = engines::get(app, &cluster.engine)
        .await?
        .capabilities
        .iter()
        .any(|c| c == "stopped_backups");
    if can_back_up_stopped || cluster.setup.attached {
        clusters::require_not_deleted(cluster)
    } else {
        clusters::require_running(cluster)
    }
}

/// Starts a scheduled backup, in the transaction that marks the run as used.
pub(crate) async fn begin_scheduled(
    app: &App,
    tx: &mut Tx,
    cluster: &Cluster,
    schedule: &Schedule,
) -> Result<BackupId> {
    let backup = build_scheduled_row(app, tx, cluster, schedule).await?;
    let by = format!("schedule {}", schedule.name);
    match schedule.stop_nodes {
        true => child_backup::begin_cold(app, tx, cluster, &backup, &by).await?,
        false => child_backup::begin(app, tx, cluster, &backup, &by).await?,
    };
    Ok(backup.id)
}

/// Builds the row of a scheduled backup of a cluster or of a group's member.
pub(crate) async fn build_scheduled_row(
    app: &App,
    tx: &mut Tx,
    cluster: &Cluster,
    schedule: &Schedule,
) -> Result<Backup> {
    let copies = backups::new_copy_records(tx, &schedule.storages).await?;
    let description = format!("schedule {}", schedule.name);
    let mut backup = backups::new_backup_record(
        app,
        cluster,
        BackupKind::Scheduled,
        description,
        schedule.retention.days,
        copies,
    );
    backup.schedule = Some(schedule.id.clone());
    backup.retention = Some(schedule.retention.clone());
    // The copies are matched by position, as a storage may have been replaced by its successor.
    for (copy, storage) in backup.copies.iter_mut().zip(&schedule.storages) {
        copy.expires_at =
            schedule.copy_retention.get(storage).map(|days| backup.created_at.plus_days(*days));
    }
    Ok(backup)
}

/// Starts a new backup after `failed` did not pass its restore test. It goes to the same storages,
/// as far as they still exist.
pub(crate) async fn begin_after_failed_test(
    app: &App,
    tx: &mut Tx,
    cluster: &Cluster,
    failed: &Backup,
) -> Result<BackupId> {
    let mut copies = Vec::new();
    for failed_copy in &failed.copies {
        copies.extend(
            store::storages::get(tx, &failed_copy.storage)
                .await
                .optional()?
                .map(|row| backups::new_copy_record(&row)),
        );
    }
    if copies.is_empty() {
        copies.push(backups::new_copy_record(
            &store::storages::by_name(tx, &cluster.project, storages::LOCAL_STORAGE_NAME).await?,
        ));
    }
    let description = format!("because the restore test of {} failed", failed.id);
    let backup = backups::new_backup_record(
        app,
        cluster,
        BackupKind::Scheduled,
        description,
        Some(DEFAULT_RETENTION_DAYS),
        copies,
    );
    let from = store::retention::policy(tx, &cluster.id).await?.from;
    // The backup shares no data with earlier ones, as the damage may come from them.
    let state = back_up::State { full: true, ..back_up::State::new(&cluster.id, &backup.id, from) };
    child_backup::write(app, tx, cluster, &backup, "mainstay", state).await?;
    Ok(backup.id)
}

/// Finds a backup of the project by ID.
pub async fn resolve(app: &App, project: &ProjectId, id: &str) -> Result<Backup> {
    let missing = || Error::no_such_id("backup", id, ActionKind::ShowBackups.action());
    let backup = backups::get(app, &BackupId::parse(id).ok_or_else(missing)?).await?;
    if &backup.project == project { Ok(backup) } else { Err(missing()) }
}

/// The backup that `latest` means: the newest one that can be restored, from `storage` if one is
/// given. One whose data was replaced counts only if there is no other, and then only if it is no
/// safety backup of a restore. One with messages outranks newer ones without.
pub async fn latest(app: &App, cluster: &ClusterId, storage: Option<&StorageId>) -> Result<Backup> {
    let is_in_storage = |b: &Backup| {
        storage.is_none_or(|id| b.copies.iter().any(|copy| copy.is_good() && copy.storage == *id))
    };
    let lineage = backups::histories::lineage(&mut *app.store.read().await?, cluster).await?;
    let mut all = app.cluster_backups(cluster).await?;
    all.retain(|b| b.is_restorable() && is_in_storage(b));
    all.retain(|b| histories::is_current(&lineage, b) || !histories::precedes_restore(b));
    let why = match histories::latest_with_messages(&lineage, &all) {
        Some(backup) if backup.is_good() => return Ok(backup.clone()),
        Some(backup) => format!(
            "the newest backup, {}, is suspicious or not verified; choose it or an older one by its ID",
            backup.id
        ),
        None if storage.is_some() => {
            "the cluster has no good backup in this storage; choose another storage".into()
        }
        None => "the cluster has no good backup; a safety backup must be chosen by its ID".into(),
    };
    Err(Error::conflict(ErrorCode::NoBackup, why))
}

pub async fn list(app: &App, filter: &BackupFilter, paging: &Paging) -> Result<Page<Backup>> {
    store::backups::list(&mut *app.store.read().await?, filter, paging).await
}

pub async fn set_pinned(app: &App, backup: &Backup, pinned: bool) -> Result<Backup> {
    let mut tx = app.store.begin_write().await?;
    let row = store::backups::get(&mut tx, &backup.id).await?;
    let row = backups::set_pinned(&mut tx, row, pinned).await?;
    store::commit(tx).await?;
    Ok(row)
}

pub async fn verify(app: &App, by: &Actor, backup: &Backup) -> Result<OperationId> {
    backups::require_not_deleting(backup)?;
    backups::require_snapshot(backup)?;
    submit_verify(app, backup, &verify::State::new(&backup.id, vec![]), &by.name).await
}

/// Verifies only the copies in these storages, on behalf of Mainstay.
pub(crate) async fn verify_copies(
    app: &App,
    backup: &Backup,
    storages: Vec<StorageId>,
) -> Result<OperationId> {
    backups::require_not_deleting(backup)?;
    submit_verify(app, backup, &verify::State::new(&backup.id, storages), "mainstay").await
}

async fn submit_verify(
    app: &App,
    backup: &Backup,
    state: &verify::State,
    by: &str,
) -> Result<OperationId> {
    let subject =
        submit::subject_of(&backup.project, backup.cluster_name.as_str(), backup.id.as_str());
    let submit =
        submit::submission::<verify::Verify>(state, Some(subject), LockMode::Exclusive, by)?;
    super::submit::on_backup(app, submit).await
}

/// Starts a restore test of the backup.
pub async fn start_restore_test(app: &App, by: &Actor, backup: &Backup) -> Result<OperationId> {
    start_restore_test_with(app, by, backup, restore_test::Scope::Separate, None).await
}

/// Starts a restore test of this scope, from the copy in a given storage if one is named.
pub(crate) async fn start_restore_test_with(
    app: &App,
    by: &Actor,
    backup: &Backup,
    scope: restore_test::Scope,
    storage: Option<(StorageId, String)>,
) -> Result<OperationId> {
    engines::require_managed_engine(app, backup).await?;
    // A backup that failed its restore test may be tested again: the cause may have been an
    // assertion.
    let has_failed_test = backup.restore_test.as_ref().is_some_and(|d| !d.ok)
        && backup.status == BackupStatus::Failed;
    if !backup.is_restorable() && !has_failed_test {
        return Err(backups::not_restorable_error(backup));
    }
    let state = restore_test::State::new(backup, scope, storage);
    let subject =
        submit::subject_of(&backup.project, backup.cluster_name.as_str(), backup.id.as_str());
    let submit = submit::submission::<restore_test::Drill>(
        &state,
        Some(subject),
        LockMode::Exclusive,
        &by.name,
    )?;
    super::submit::on_backup(app, submit).await
}

/// Fails while a restore reads the backup.
pub async fn require_not_in_use(app: &App, backup: &Backup) -> Result<()> {
    backups::require_not_being_restored(&mut *app.store.read().await?, &backup.id).await
}

/// Starts the deletion of a backup. Fails if it is pinned, locked, running or being restored.
pub async fn delete(app: &App, by: &Actor, backup: &Backup) -> Result<OperationId> {
    if backup.pinned {
        return Err(Error::conflict(
            ErrorCode::BackupPinned,
            format!("backup {} is pinned; unpin it first", backup.id),
        ));
    }
    if let Some(until) = backup.locked_until(app.now()) {
        let why = format!(
            "backup {} is locked until {until}; its storage does not allow deleting it before then",
            backup.id
        );
        return Err(Error::conflict(ErrorCode::BackupLocked, why));
    }
    if backup.status == BackupStatus::Running {
        return Err(Error::conflict(
            ErrorCode::BackupRunning,
            format!("backup {} is still running; cancel its operation instead", backup.id),
        ));
    }
    require_not_in_use(app, backup).await?;
    let state = delete_backup::State {
        backup: backup.id.clone(),
        status_before: backup.status,
        deleting_before: None,
        stays: Default::default(),
    };
    let subject =
        submit::subject_of(&backup.project, backup.cluster_name.as_str(), backup.id.as_str());
    let submit = submit::submission::<delete_backup::DeleteBackup>(
        &state,
        Some(subject),
        LockMode::Exclusive,
        &by.name,
    )?;
    super::submit::on_backup(app, submit).await
}

/// Whether the backup can be restored, and the cluster has no other good one.
pub async fn is_last_good(app: &App, backup: &Backup) -> Result<bool> {
    let all = app.cluster_backups(&backup.cluster).await?;
    Ok(backup.is_restorable() && all.iter().all(|b| b.id == backup.id || !b.is_good()))
}

pub fn last_good_warning(backup: &Backup) -> String {
    format!(
        "this is the last good backup of {}: without it the data cannot be restored",
        backup.cluster_name
    )
}

/// Streams the backup as one file.
pub async fn download(app: &App, backup: &Backup) -> Result<ChunkStream> {
    let (repository, snapshot) = backups::good_copy(app, backup, None).await?;
    app.agent
        .call_streaming(&DownloadSnapshot {
            engine: backup.engine.clone(),
            repository,
            snapshot,
            is_sharded: backup.shard_count().is_some(),
        })
        .await
}

/// The name of the downloaded file. A backup of shards is always a `tar.zst` archive. For others,
/// the engine chooses the extension.
pub async fn download_file_name(app: &App, backup: &Backup) -> Result<String> {
    let properties = app.first_host_description().await?.engine_properties;
    let extension = properties
        .get(&backup.engine)
        .filter(|_| backup.shard_count().is_none())
        .map_or("tar.zst", |f| f.download_extension.as_str());
    Ok(format!("{}-{}.{extension}", backup.cluster_name, backup.id))
}

/// The commands to restore one copy without Mainstay, or why they are unknown.
pub struct ManualRestore {
    pub storage: String,
    pub commands: Result<Vec<String>>,
}

/// Returns the commands for each good copy. A storage that does not respond does not affect the
/// others.
pub async fn manual_restore_commands(app: &App, backup: &Backup) -> Result<Vec<ManualRestore>> {
    let mut all = Vec::new();
    for copy in backup.copies.iter().filter(|c| c.is_good()) {
        let commands = commands_for_copy(app, backup, copy).await;
        all.push(ManualRestore { storage: copy.storage_name.clone(), commands });
    }
    if all.is_empty() { Err(backups::not_restorable_error(backup)) } else { Ok(all) }
}

/// Returns the steps by which a person restores the backup of an attached cluster.
pub async fn restore_steps(app: &App, backup: &Backup) -> Result<Vec<RestoreStep>> {
    let metadata = backup
        .metadata
        .clone()
        .filter(|_| backup.is_restorable())
        .ok_or_else(|| backups::not_restorable_error(backup))?;
    let id = &backup.id;
    let commands = [
        format!("mainstay backup download {id} --file {id}.tar.zst"),
        format!("DIR=$PWD/{id}; mkdir -m 700 \"$DIR\" && tar -xf {id}.tar.zst -C \"$DIR\""),
    ];
    let unpack = RestoreStep::new(
        "Download and unpack the backup",
        "Later commands use $DIR, so run them in the same shell.",
        commands,
    );
    Ok([unpack]
        .into_iter()
        .chain(app.agent.call(&GetRestoreSteps { facts: metadata }).await?)
        .collect())
}

async fn commands_for_copy(app: &App, backup: &Backup, copy: &StoredCopy) -> Result<Vec<String>> {
    let (repository, snapshot) = backups::good_copy(app, backup, Some(&copy.storage)).await?;
    let verb = GetManualCommands {
        engine: backup.engine.clone(),
        version: backup.engine_version.clone(),
        repository,
        snapshot,
        is_sharded: backup.shard_count().is_some(),
    };
    app.agent.call(&verb).await
}
