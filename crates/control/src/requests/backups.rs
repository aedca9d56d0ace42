//! Backups: create, find, verify, test, download and delete them.
//!
//! A backup has one copy in each of its storages. Stored names call a restore test a `drill`.

pub mod assertions;
pub mod copy_to_storage;
pub mod first_backup;
pub mod group_restores;
pub mod groups;
pub mod lookup;
pub mod pitr;
pub mod policy;
pub mod restore_tests;
pub mod retention;
pub mod schedules;
pub mod view;

pub use lookup::resolve;

use crate::{
    Actor, App,
    app::require_typed,
    ops::{
        backups::{
            back_up, back_up_with_stop::BackUpWithStop, child_backup, delete_backup, restore_test,
            verify,
        },
        submit,
    },
    plan::backups::histories,
    requests::call::{Call, Plan, Preview, Reply},
    services::{
        backups::{self, DEFAULT_RETENTION_DAYS, cold, new_backup},
        clusters,
        hosts::engines,
        storages,
    },
};
use mainstay_api_types as dto;
use mainstay_model::{
    BackupId, ClusterId, Error, ErrorCode, OperationId, OptionalExtension, Result, StorageId,
    backup::{Backup, BackupKind, BackupStatus, RestoreStep, StoredCopy},
    cluster::{Cluster, DesiredState},
    schedule::Schedule,
    text::pluralize,
};
use mainstay_operations::{LockMode, Operation, Tx};
use mainstay_rpc::{
    ChunkStream,
    verbs::{DownloadSnapshot, GetManualCommands, GetRestoreSteps},
};
use mainstay_store as store;
use mainstay_store::backups::BackupFilter;

pub async fn create_backup(call: Call, id: String, request: dto::CreateBackup) -> Result<Plan> {
    let app = &call.app;
    let cluster = call.cluster(&id).await?;
    let retention_days = new_backup::retention_days(&request)?;
    let is_running = clusters::require_running(&cluster).is_ok();
    // A cold backup reads the nodes while they are stopped. `stop` forecasts that downtime.
    let stop = match is_running && is_cold(app, &cluster, &request).await? {
        true => Some(cold::expected_stop(app, &cluster.id).await?),
        false => None,
    };
    // The user is warned of the downtime, or else of what a backup of running nodes lacks.
    let note = match &stop {
        Some(stop) => Some(stop.sentence.clone()),
        None => engines::backup_note(app, &cluster.engine).await?.filter(|_| is_running),
    };
    let preview = call.preview(async {
        let kept = match retention_days {
            Some(_) if new_backup::follows_policy(&request) => {
                retention::describe_manual_default(app, &cluster.id).await?
            }
            Some(days) => pluralize(days, "day"),
            None => "until it is deleted".into(),
        };
        let summary =
            format!("cluster {} will be backed up; the backup will be kept {kept}", cluster.name);
        Ok(match &stop {
            Some(stop) => Preview::of::<BackUpWithStop>(summary)
                .locking(cluster.id.as_str())
                .number("stop_seconds", Some(stop.seconds)),
            None => Preview::of::<back_up::BackUp>(summary),
        })
    });
    let preview = preview.await?;
    let plan = Plan::new(preview, async move {
        let (backup, operation) = create(&call.app, &call.actor, &cluster, request).await?;
        Ok(Reply::creating(operation, "backup", backup.id.as_str()))
    });
    Ok(plan.warn(note))
}

/// Starts a manual backup. Returns its row and its operation.
pub async fn create(
    app: &App,
    by: &Actor,
    cluster: &Cluster,
    new: dto::CreateBackup,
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
async fn is_cold(app: &App, cluster: &Cluster, new: &dto::CreateBackup) -> Result<bool> {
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

/// The backup that `latest` means: the newest one that can be restored, from `storage` if one is
/// given.
///
/// A backup of data that has since been replaced counts only if there is no other. The safety
/// backup that a restore made of such data never counts. For a message broker, a backup with
/// messages outranks newer ones that may have only the definitions of queues.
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

pub async fn list_backups(call: Call) -> Result<dto::List<dto::Backup>> {
    let cluster = match call.query.get("cluster") {
        Some(name) => Some(call.cluster(name).await?),
        None => None,
    };
    list(&call, cluster).await
}

pub async fn list_cluster_backups(call: Call, id: String) -> Result<dto::List<dto::Backup>> {
    list(&call, Some(call.cluster(&id).await?)).await
}

async fn list(call: &Call, cluster: Option<Cluster>) -> Result<dto::List<dto::Backup>> {
    let filter = BackupFilter {
        project: Some(call.project.id.clone()),
        recovered_from: cluster.as_ref().and_then(|cluster| cluster.setup.recovered_from.clone()),
        cluster: cluster.map(|cluster| cluster.id),
        status: call.query.word("status")?,
        kind: call.query.word("kind")?,
        ..Default::default()
    };
    let paging = call.query.paging()?;
    let page = store::backups::list(&mut *call.app.store.read().await?, &filter, &paging).await?;
    let reasons = retention::explain(&call.app, &page.items).await?;
    let explained = page.items.into_iter().zip(reasons);
    let items = explained.map(|(backup, reason)| view::backup(backup, reason)).collect();
    Ok(dto::List { items, next: page.next })
}

pub async fn show_backup(call: Call, id: String) -> Result<Reply> {
    reply(&call.app, lookup::find(&call, &id).await?).await
}

pub async fn show_latest_backup(call: Call, id: String) -> Result<Reply> {
    let cluster = call.cluster(&id).await?;
    reply(&call.app, latest(&call.app, &cluster.id, None).await?).await
}

async fn reply(app: &App, backup: Backup) -> Result<Reply> {
    let reason = retention::explain(app, std::slice::from_ref(&backup)).await?.pop();
    Reply::tagged(lookup::backup_etag(&backup), view::backup(backup, reason.unwrap_or_default()))
}

pub async fn undelete_backup(call: Call, id: String) -> Result<Reply> {
    let backup = lookup::find(&call, &id).await?;
    reply(&call.app, retention::undelete(&call.app, &backup).await?).await
}

pub async fn pin_backup(call: Call, id: String) -> Result<Reply> {
    let backup = lookup::find(&call, &id).await?;
    reply(&call.app, set_pinned(&call.app, &backup, true).await?).await
}

pub async fn unpin_backup(call: Call, id: String) -> Result<Reply> {
    let backup = lookup::find(&call, &id).await?;
    reply(&call.app, set_pinned(&call.app, &backup, false).await?).await
}

pub async fn set_pinned(app: &App, backup: &Backup, pinned: bool) -> Result<Backup> {
    let mut tx = app.store.begin_write().await?;
    let row = store::backups::get(&mut tx, &backup.id).await?;
    let row = backups::set_pinned(&mut tx, row, pinned).await?;
    store::commit(tx).await?;
    Ok(row)
}

pub async fn verify_backup(call: Call, id: String) -> Result<Plan> {
    let backup = lookup::find_unchanged(&call, &id).await?;
    let summary = format!("all data of backup {} will be read and checked", backup.id);
    let preview = Preview::of::<verify::Verify>(summary).locking(backup.id.as_str());
    Ok(Plan::start(preview, async move { verify(&call.app, &call.actor, &backup).await }))
}

pub async fn verify(app: &App, by: &Actor, backup: &Backup) -> Result<OperationId> {
    backups::require_not_deleting(backup)?;
    backups::require_snapshot(backup)?;
    submit_on::<verify::Verify>(app, backup, &verify::State::new(&backup.id, vec![]), &by.name)
        .await
}

/// Verifies only the copies in these storages, on behalf of Mainstay.
pub(crate) async fn verify_copies(
    app: &App,
    backup: &Backup,
    storages: Vec<StorageId>,
) -> Result<OperationId> {
    backups::require_not_deleting(backup)?;
    submit_on::<verify::Verify>(app, backup, &verify::State::new(&backup.id, storages), "mainstay")
        .await
}

/// Submits an operation that locks the backup.
async fn submit_on<O: Operation>(
    app: &App,
    backup: &Backup,
    state: &O::State,
    by: &str,
) -> Result<OperationId> {
    let subject =
        submit::subject_of(&backup.project, backup.cluster_name.as_str(), backup.id.as_str());
    let submit = submit::submission::<O>(state, Some(subject), LockMode::Exclusive, by)?;
    super::submit::on_backup(app, submit).await
}

pub async fn drill_backup(call: Call, id: String) -> Result<Plan> {
    let backup = lookup::find_unchanged(&call, &id).await?;
    let summary =
        format!("backup {} will be restored into a temporary instance and checked", backup.id);
    let preview = Preview::of::<restore_test::Drill>(summary).locking(backup.id.as_str());
    Ok(Plan::start(
        preview,
        async move { start_restore_test(&call.app, &call.actor, &backup).await },
    ))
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
    submit_on::<restore_test::Drill>(app, backup, &state, &by.name).await
}

pub async fn delete_backup(call: Call, id: String, request: dto::Confirm) -> Result<Plan> {
    let backup = lookup::find_unchanged(&call, &id).await?;
    let last_good = last_good_warning(&call.app, &backup).await?;
    let preview = call.preview(async {
        let group_backup = retention::restorable_group_backup(&call.app, &backup).await?;
        let group_warning = group_backup.map(|group_backup| {
            let group = group_backup.group_name;
            let at = group_backup.created_at.format_utc();
            format!("the backup is part of the backup of group {group} from {at}, which cannot be restored without it")
        });
        let summary = format!("backup {} of {} will be deleted", backup.id, backup.cluster_name);
        let preview = Preview::of::<delete_backup::DeleteBackup>(summary);
        Ok(preview.locking(backup.id.as_str()).warn(last_good.clone()).warn(group_warning))
    });
    let preview = preview.await?;
    Ok(Plan::new(preview, async move {
        require_typed(request.confirm.as_deref(), "id", backup.id.as_str())?;
        Ok(Reply::started(delete(&call.app, &call.actor, &backup).await?).warn(last_good))
    }))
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
    backups::require_not_being_restored(&mut *app.store.read().await?, &backup.id).await?;
    let state = delete_backup::State {
        backup: backup.id.clone(),
        status_before: backup.status,
        deleting_before: None,
        stays: Default::default(),
    };
    submit_on::<delete_backup::DeleteBackup>(app, backup, &state, &by.name).await
}

/// Warns if the backup can be restored, and the cluster has no other good one.
async fn last_good_warning(app: &App, backup: &Backup) -> Result<Option<String>> {
    let all = app.cluster_backups(&backup.cluster).await?;
    let is_last = backup.is_restorable() && all.iter().all(|b| b.id == backup.id || !b.is_good());
    Ok(is_last.then(|| {
        format!(
            "this is the last good backup of {}: without it the data cannot be restored",
            backup.cluster_name
        )
    }))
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

/// The field `commands` repeats those of the first copy without an error.
pub async fn show_commands(call: Call, id: String) -> Result<dto::Commands> {
    let backup = lookup::find(&call, &id).await?;
    let copies = manual_restore_commands(&call.app, &backup).await?;
    let first = copies.iter().find(|copy| copy.error.is_none());
    let commands = first.map(|copy| copy.commands.clone()).unwrap_or_default();
    Ok(dto::Commands { backup: backup.id.to_string(), commands, copies })
}

/// Returns the commands that restore each good copy without Mainstay. A storage that does not
/// respond does not affect the others.
pub async fn manual_restore_commands(app: &App, backup: &Backup) -> Result<Vec<dto::CopyCommands>> {
    let mut all = Vec::new();
    for copy in backup.copies.iter().filter(|c| c.is_good()) {
        let (commands, error) = match commands_for_copy(app, backup, copy).await {
            Ok(commands) => (commands, None),
            Err(e) => (vec![], Some(e.message)),
        };
        all.push(dto::CopyCommands { storage: copy.storage_name.clone(), commands, error });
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
