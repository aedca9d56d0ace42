//! Backups that Mainstay makes for an operation, a group or the WAL archive.

use crate::{
    App,
    ops::{
        backups::{back_up, back_up_with_stop::BackUpWithStop},
        submit,
    },
    plan::backups::damage::describe_missing,
    services::{
        backups::{
            DEFAULT_RETENTION_DAYS, cluster_storages, cold::ColdCapture, copies, copy_queue, get,
            new_backup_record, new_copy_records,
        },
        storages,
    },
};
use mainstay_model::{
    BackupId, ClusterId, Error, ErrorCode, Message, OperationId, Result, StorageId,
    backup::{Backup, BackupKind, BackupStatus, ReadPreference},
    cluster::{Cluster, DesiredState},
    wal::PitrConfig,
};
use mainstay_operations::{LockMode, StepContext, Tx};
use mainstay_rpc::verbs::{CheckStorage, GroupBarrier};
use mainstay_store as store;
use mainstay_store::storages::StorageRow;

/// The description of a base backup for point-in-time recovery.
pub(crate) const BEGINS_WINDOW: &str = "base backup for point-in-time recovery";

/// Starts the base backup that point-in-time recovery needs, into the storages of the WAL archive.
pub(crate) async fn begin_for_pitr(
    app: &App,
    tx: &mut Tx,
    cluster: &Cluster,
    pitr_config: &PitrConfig,
) -> Result<BackupId> {
    let copies = new_copy_records(tx, &pitr_config.storages).await?;
    let days = pitr_config.keep_days.max(DEFAULT_RETENTION_DAYS);
    let backup = new_backup_record(
        app,
        cluster,
        BackupKind::Scheduled,
        BEGINS_WINDOW.into(),
        Some(days),
        copies,
    );
    begin(app, tx, cluster, &backup, "mainstay").await?;
    Ok(backup.id)
}

/// Starts a backup of a node that has taken over without one.
pub(crate) async fn begin_for_new_primary(
    app: &App,
    tx: &mut Tx,
    cluster: &Cluster,
    storages: &[StorageId],
    description: &str,
) -> Result<()> {
    let copies = new_copy_records(tx, storages).await?;
    let backup = new_backup_record(
        app,
        cluster,
        BackupKind::Promotion,
        description.into(),
        Some(DEFAULT_RETENTION_DAYS),
        copies,
    );
    queue_offsite_copies(tx, cluster, &backup).await?;
    write(
        app,
        tx,
        cluster,
        &backup,
        "mainstay",
        back_up::State::new(&cluster.id, &backup.id, ReadPreference::Primary),
    )
    .await
    .map(drop)
}

/// The cluster's off-site storages get a copy of the backup afterwards, if it does not go there
/// anyway.
async fn queue_offsite_copies(tx: &mut Tx, cluster: &Cluster, backup: &Backup) -> Result<()> {
    let mut storages = cluster_storages::load_offsite_ids(tx, cluster).await?;
    storages.retain(|storage| backup.copies.iter().all(|copy| copy.storage != *storage));
    copy_queue::push(tx, &backup.id, &storages).await
}

/// A backup that another operation makes.
#[derive(Clone)]
pub(crate) struct Child {
    pub kind: BackupKind,
    pub description: String,
    /// The days for which the backup is kept.
    pub days: Option<i64>,
    pub storages: Vec<StorageId>,
    /// The storages among `storages` whose copy may fail, as long as another copy is good.
    pub optional: Vec<StorageId>,
}

/// Makes a backup as part of another operation. It uses the first of the cluster's usual storages
/// that works, and is copied off-site afterwards. A repeated step with the same `key` continues the
/// same backup. An error unless the backup completes.
pub(crate) async fn child(
    cx: &StepContext<App>,
    cluster: &ClusterId,
    key: &str,
    kind: BackupKind,
    description: String,
    days: Option<i64>,
    from: ReadPreference,
) -> Result<BackupId> {
    let storages = copies::preferred_storages(&cx.app, cluster).await?;
    let child = |storage: &StorageRow| Child {
        kind,
        description: description.clone(),
        days,
        storages: vec![storage.id.clone()],
        optional: vec![],
    };
    // The attempt in each storage is a backup of its own, so it needs its own key.
    let key_for = |n: usize, row: &StorageRow| {
        if n == 0 { key.to_string() } else { format!("{key}/{}", row.id) }
    };
    // A backup that was started before this step was interrupted is continued first.
    let mut started = vec![];
    let mut unstarted = vec![];
    for (n, row) in storages.iter().enumerate() {
        let key = key_for(n, row);
        if is_started(cx, &key).await? {
            started.push((key, row))
        } else {
            unstarted.push((key, row))
        }
    }
    // `require_healthy_storage` checks nothing if there is only one storage. So a count of 1 lets a
    // backup that has started continue without a health check.
    let storage_count = if started.is_empty() { storages.len() } else { 1 };
    let mut failed: Vec<Error> = vec![];
    for (key, row) in started.into_iter().chain(unstarted) {
        let result = match require_healthy_storage(cx, row, storage_count).await {
            Ok(()) => child_into(cx, cluster, &key, child(row), from).await,
            Err(e) => Err(e),
        };
        match result {
            Err(e) if !cx.is_cancelled() => failed
                .push(Error { message: format!("in storage {}, {}", row.name, e.message), ..e }),
            result => return result,
        }
    }
    let reasons = Message::join(&failed.iter().map(Message::from).collect::<Vec<_>>(), "; ");
    let last = failed.pop().ok_or_else(|| {
        Error::conflict(ErrorCode::NoStorage, "no storage is available for the backup")
    })?;
    Err(Error {
        message: format!("no backup was made; {reasons}"),
        actions: reasons.actions,
        ..last
    })
}

/// Backs up a cluster whose data was replaced by data that no earlier backup has. The cluster
/// already serves, so a failure only adds a warning.
pub(crate) async fn of_new_data(
    cx: &StepContext<App>,
    cluster: &ClusterId,
    description: String,
    warnings: &mut Vec<String>,
) -> Option<BackupId> {
    let days = Some(cx.app.options.final_backup_days);
    match child(
        cx,
        cluster,
        "new-data",
        BackupKind::Scheduled,
        description,
        days,
        ReadPreference::Primary,
    )
    .await
    {
        Ok(backup) => Some(backup),
        Err(e) => {
            warnings.push(format!("back up the cluster now: {}", e.message));
            None
        }
    }
}

/// Checks the storage first if there are others to choose from.
async fn require_healthy_storage(
    cx: &StepContext<App>,
    row: &StorageRow,
    storage_count: usize,
) -> Result<()> {
    if storage_count < 2 {
        return Ok(());
    }
    let storage = storages::spec_with_credentials(&cx.app.store, row).await?;
    let report = cx.app.agent.call(&CheckStorage { storage }).await?;
    match report.rows.iter().find(|r| r.failed()) {
        None => Ok(()),
        Some(failed_check) => Err(Error::unavailable(
            ErrorCode::StorageUnwell,
            format!(
                "the storage failed the check \"{}\": {}",
                failed_check.name, failed_check.detail
            ),
        )),
    }
}

/// Whether the operation has a backup under this key that has not failed.
async fn is_started(cx: &StepContext<App>, key: &str) -> Result<bool> {
    let mut conn = cx.app.store.read().await?;
    let stored_id = store::kv::get(&mut conn, &store_key(cx, key)).await?;
    match stored_id.as_deref().and_then(BackupId::parse) {
        Some(id) => Ok(store::backups::get(&mut conn, &id).await?.status != BackupStatus::Failed),
        None => Ok(false),
    }
}

/// Makes a backup into all these storages as part of another operation.
pub(crate) async fn child_into(
    cx: &StepContext<App>,
    cluster: &ClusterId,
    key: &str,
    new: Child,
    from: ReadPreference,
) -> Result<BackupId> {
    run_child(cx, cluster, key, new, from, None).await
}

/// Like [`child_into`], but reads all nodes, which the operation has stopped and keeps stopped.
pub(crate) async fn child_of_stopped(
    cx: &StepContext<App>,
    cluster: &ClusterId,
    key: &str,
    new: Child,
) -> Result<BackupId> {
    let cold = ColdCapture { as_of: cx.app.now(), is_copied: false };
    run_child(cx, cluster, key, new, ReadPreference::Primary, Some(cold)).await
}

/// Runs the backup as a child operation and waits for it. An error unless it has a good copy in
/// each requested storage that is not optional.
async fn run_child(
    cx: &StepContext<App>,
    cluster: &ClusterId,
    key: &str,
    new: Child,
    from: ReadPreference,
    cold: Option<ColdCapture>,
) -> Result<BackupId> {
    let optional = new.optional.clone();
    let requested = new.storages.clone();
    let id = reserve_child(cx, cluster, key, new).await?;
    let state = back_up::State { cold, ..back_up::State::new(cluster, &id, from) };
    submit::child::<back_up::BackUp>(cx, key, &state).await?;
    let backup = get(&cx.app, &id).await?;
    // The operation may rely on this backup to replace or delete the data.
    if let Some(why) = backup.metadata.as_ref().and_then(describe_missing) {
        let message = format!("backup {id} is incomplete: {why}");
        return Err(Error::conflict(ErrorCode::ShardsMissing, message)
            .with_hint("start the nodes that are down, or delete what is lost"));
    }
    // A queued off-site copy may have begun already. It was not requested, so it is optional too.
    let is_optional =
        |storage: &StorageId| optional.contains(storage) || !requested.contains(storage);
    match backup.status {
        BackupStatus::Completed => Ok(id),
        BackupStatus::Partial
            if backup.copies.iter().all(|copy| copy.is_good() || is_optional(&copy.storage)) =>
        {
            Ok(id)
        }
        _ => Err(Error::failed(
            ErrorCode::BackupFailed,
            backup.error.unwrap_or_else(|| "the backup did not complete".into()),
        )),
    }
}

/// The start of the keys under which operations note their backups. The operation's ID follows.
pub(crate) const KEY_PREFIX: &str = "child/";

/// The key in the store's key-value table that holds the ID of the operation's backup `key`.
fn store_key(cx: &StepContext<App>, key: &str) -> String {
    format!("{KEY_PREFIX}{}/{key}", cx.operation)
}

/// Creates the backup's row, or finds it when the step is repeated. A failed backup gets a new row.
async fn reserve_child(
    cx: &StepContext<App>,
    cluster: &ClusterId,
    key: &str,
    new: Child,
) -> Result<BackupId> {
    let app = &cx.app;
    let entry = store_key(cx, key);
    let mut tx = app.store.begin_write().await?;
    if let Some(id) = store::kv::get(&mut tx, &entry).await?.as_deref().and_then(BackupId::parse)
        && store::backups::get(&mut tx, &id).await?.status != BackupStatus::Failed
    {
        return Ok(id);
    }
    let cluster = store::clusters::get(&mut tx, cluster).await?;
    let copies = new_copy_records(&mut tx, &new.storages).await?;
    let backup = new_backup_record(app, &cluster, new.kind, new.description, new.days, copies);
    store::backups::insert(&mut tx, &backup).await?;
    queue_offsite_copies(&mut tx, &cluster, &backup).await?;
    store::kv::put(&mut tx, &entry, backup.id.as_str()).await?;
    store::commit(tx).await?;
    Ok(backup.id)
}

/// Writes the backup's row and submits its operation in the caller's transaction. The caller wakes
/// the runner after the commit.
pub(crate) async fn begin(
    app: &App,
    tx: &mut Tx,
    cluster: &Cluster,
    backup: &Backup,
    requested_by: &str,
) -> Result<OperationId> {
    let from = store::retention::policy(tx, &cluster.id).await?.from;
    write(
        app,
        tx,
        cluster,
        backup,
        requested_by,
        back_up::State::new(&cluster.id, &backup.id, from),
    )
    .await
}

/// Like [`begin`], for a backup of stopped nodes. A running cluster is stopped for it.
pub(crate) async fn begin_cold(
    app: &App,
    tx: &mut Tx,
    cluster: &Cluster,
    backup: &Backup,
    requested_by: &str,
) -> Result<OperationId> {
    let state = back_up::State::new(&cluster.id, &backup.id, ReadPreference::Primary);
    if cluster.desired_state == DesiredState::Stopped {
        let cold = Some(ColdCapture { as_of: app.now(), is_copied: false });
        return write(app, tx, cluster, backup, requested_by, back_up::State { cold, ..state })
            .await;
    }
    let subject = Some(submit::subject(cluster));
    let submit =
        submit::submission::<BackUpWithStop>(&state, subject, LockMode::Exclusive, requested_by)?;
    store::backups::insert(tx, backup).await?;
    app.runner.submit_in(tx, submit).await
}

/// Like [`begin`], for a member of a group. It reads from the primary, where writes are stopped.
pub(crate) async fn begin_in_group(
    app: &App,
    tx: &mut Tx,
    cluster: &Cluster,
    backup: &Backup,
    requested_by: &str,
    barrier: GroupBarrier,
) -> Result<OperationId> {
    let state = back_up::State::new(&cluster.id, &backup.id, ReadPreference::Primary);
    write(
        app,
        tx,
        cluster,
        backup,
        requested_by,
        back_up::State { barrier: Some(barrier), ..state },
    )
    .await
}

/// Like [`begin`], with the operation's state given by the caller.
pub(crate) async fn write(
    app: &App,
    tx: &mut Tx,
    cluster: &Cluster,
    backup: &Backup,
    requested_by: &str,
    state: back_up::State,
) -> Result<OperationId> {
    let submit = submit::submission::<back_up::BackUp>(
        &state,
        Some(submit::subject(cluster)),
        LockMode::Shared,
        requested_by,
    )?;
    store::backups::insert(tx, backup).await?;
    app.runner.submit_in(tx, submit).await
}
