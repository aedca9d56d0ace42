//! Backs up Mainstay's own database: a consistent copy of it, and the key for its secrets, into
//! every encrypted storage of the default project. Only the control-plane key opens it there.
//!
//! It runs after a change, when there was a short pause or the change is urgent, and at least once
//! a day. The administrator's token is not included; a recovered Mainstay creates a new one.
//!
//! This is a task, not an operation, because an operation would change the database that it copies.

use crate::{
    App,
    plan::storages::location,
    services::{
        backups::{
            control_plane_key,
            object_locks::{self, RecoveryLocks},
            own_history::{self, OwnHistory},
            self_backup::{self, COPIES_KEPT, LastSelfBackup, SelfBackupStatus},
        },
        restores::kits,
    },
    tasks::supervisor::run_supervised,
};
use mainstay_drivers::storage::{CONTROL_PLANE_KIND, SnapshotLabel};
use mainstay_model::{
    ActionKind, BackupId, Error, Message, OperationId, Result, Time,
    alert::{AlertCondition, AlertKind},
    history::Provenance,
};
use mainstay_operations::{ExecutionStatus, OperationFilter};
use mainstay_rpc::verbs::{StoreControlPlane, StoredControlPlane};
use mainstay_store::{self as store, storages::StorageRow};
use serde::{Deserialize, Serialize};
use std::{
    fs::{DirBuilder, OpenOptions},
    io::Write,
    os::unix::fs::{DirBuilderExt, OpenOptionsExt},
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};
use tokio_util::sync::CancellationToken;

pub(crate) const NAME: &str = "self_backup";
/// How often changes are checked.
const CHECK_PERIOD: Duration = Duration::from_secs(5);
/// Without a pause in the changes, a copy is made after this time.
const MAX_DELAY_SECONDS: f64 = 600.0;
/// The same limit for a storage that has no copy yet.
const FIRST_COPY_DELAY_SECONDS: f64 = 60.0;
const DAY_SECONDS: f64 = 86_400.0;
/// The pause after a failure, unless the change is urgent or the storage has passed a check since.
const RETRY_SECONDS: f64 = 300.0;
/// A copy that is this late causes an alert: two attempts have failed by then.
const LATE_SECONDS: f64 = 3_600.0;
/// How many of the latest operations are compared to notice a change.
const RECENT_OPERATIONS: usize = 50;
/// A recovery without these changes would lack a cluster, bring it back in another state, or could
/// not log in to it. So they wait for no pause.
const URGENT_OPERATIONS: &[&str] = &[
    "delete_cluster",
    "delete_cluster_and_machines",
    "purge_cluster",
    "stop_cluster",
    "start_cluster",
    "restore_in_place",
    "restore_delta",
    "undo_restore",
    "undo_upgrade",
    "update_cluster",
    "convert_to_shards",
    "reshard",
    "migrate",
    "back_up_group",
    "create_cluster",
    "create_cluster_on_machines",
    "restore_new",
    "recover_cluster",
    "undelete_cluster",
    "rotate_credentials",
    "set_db_user",
    "set_database",
    "set_log",
    "set_allow_list",
    "set_tls",
    "move_endpoint",
    "upgrade_cluster",
    "rekey_storage",
    "add_host",
];
/// The least time between two copies for urgent changes.
const URGENT_INTERVAL_SECONDS: f64 = 10.0;
/// An off-site storage that fails causes an alert once it lacks an urgent change for this long.
const URGENT_LATE_SECONDS: f64 = 60.0;

/// The copies in one storage.
#[derive(Debug, Clone, PartialEq)]
pub struct CopyView {
    pub storage_name: String,
    pub last: Option<LastSelfBackup>,
    pub late: bool,
    pub tried_at: Option<Time>,
    pub error: Option<String>,
}

/// The changes of the database that this task has seen.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct ObservedChanges {
    /// The fingerprint of the database's state at the last check.
    mark: String,
    /// When the latest change was seen.
    at: Time,
    /// When the first change was seen that may not have been copied yet.
    since: Time,
}

/// Runs until `shutdown`. Without `is_automatic` it makes only the copies that are asked for.
pub async fn run(app: Arc<App>, is_automatic: bool, shutdown: CancellationToken) {
    let Some(dir) = app.options.self_backup_dir.clone() else { return };
    let mut changes: Option<ObservedChanges> = None;
    if is_automatic {
        // After a recovery or take-over, the storages must learn at once which history is live.
        let is_requested = false;
        run_supervised(&app, NAME, check(&app, &dir, &mut changes, is_requested)).await;
    }
    loop {
        let is_requested = tokio::select! {
            () = shutdown.cancelled() => return,
            () = app.signals.control_plane_changed.notified() => true,
            () = tokio::time::sleep(CHECK_PERIOD), if is_automatic => false,
        };
        run_supervised(&app, NAME, check(&app, &dir, &mut changes, is_requested)).await;
    }
}

/// Makes the copies that are due, or with `is_requested` one in every storage. `dir` holds the
/// local copy while it is uploaded. The caller keeps `changes` from one check to the next.
pub async fn check(
    app: &App,
    dir: &Path,
    changes: &mut Option<ObservedChanges>,
    is_requested: bool,
) -> Result<()> {
    let mark = state_fingerprint(app).await?;
    let now = app.now();
    let last =
        changes.get_or_insert_with(|| ObservedChanges { mark: String::new(), at: now, since: now });
    if last.mark != mark {
        last.mark = mark;
        last.at = now;
    }
    let is_quiet = now.seconds_since(last.at) >= app.options.self_backup_delay_seconds;
    let waited_seconds = now.seconds_since(last.since);
    let is_ready = is_requested || is_quiet || waited_seconds >= MAX_DELAY_SECONDS;
    let urgent_at = last_urgent_change(app).await?;
    // Copies from before this time, such as before a recovery, are outdated. A time in the future
    // comes from a wrong clock.
    let valid_since = OwnHistory::load(&mut *app.store.read().await?).await?.valid_since;
    let valid_since = valid_since.filter(|at| *at <= now);
    let mut due_storages = Vec::new();
    for row in target_storages(app).await? {
        let status = self_backup::load_status(app, &row).await?;
        let copied_at = status.last.as_ref().map(|last| last.at);
        let may_retry = |at: Time| now.seconds_since(at).abs() >= URGENT_INTERVAL_SECONDS;
        let is_storage_back = status.error.is_some()
            && row.last_check.as_ref().is_some_and(|c| c.ok && Some(c.at) > status.tried_at);
        // `None` is less than any time.
        let is_outdated = valid_since > status.tried_at;
        let needs_urgent_change = urgent_at > copied_at && status.tried_at.is_none_or(may_retry);
        let is_urgent = location::is_offsite(&row) && (is_outdated || needs_urgent_change);
        let has_waited_enough =
            is_ready || status.last.is_none() && waited_seconds >= FIRST_COPY_DELAY_SECONDS;
        if is_requested
            || is_urgent
            || is_storage_back
            || (has_waited_enough && is_due(&status, &last.mark, now))
        {
            due_storages.push((row, status));
        }
    }
    if due_storages.is_empty() {
        if is_ready {
            last.since = now;
        }
        return Ok(());
    }
    // Storages that have failed come last, so that they do not delay the others.
    due_storages.sort_by_key(|(_, status)| status.error.is_some());
    copy_to_storages(app, dir, &last.mark.clone(), due_storages).await
}

/// Whether the storage needs a copy: it has none of the state `mark` from the last day, or only one
/// in the legacy repository. No copy is due shortly after a failure.
fn is_due(status: &SelfBackupStatus, mark: &str, now: Time) -> bool {
    let awaits_retry = status.error.is_some()
        && status.tried_at.is_some_and(|t| now.seconds_since(t) < RETRY_SECONDS);
    let is_covered = status
        .last
        .as_ref()
        .is_some_and(|l| l.covers == mark && now.seconds_since(l.at) < DAY_SECONDS);
    let has_own_key = status.last.as_ref().is_some_and(|l| l.repository.is_some());
    !(awaits_retry || (is_covered && has_own_key))
}

/// Returns a text that identifies the database's current state. Reads and the copies themselves do
/// not change it.
async fn state_fingerprint(app: &App) -> Result<String> {
    let audit_rows = store::audit::head(&mut *app.store.read().await?).await?.rows;
    let recent = app.runner.list(OperationFilter::default(), None, RECENT_OPERATIONS).await?.items;
    let ended = recent.iter().filter_map(|o| o.finished_at).max().map_or(0, Time::micros);
    let newest = recent.first().map(|o| o.id.clone());
    Ok(format!("{audit_rows}/{ended}/{}", newest.as_ref().map_or("", OperationId::as_str)))
}

/// Returns when an [`URGENT_OPERATIONS`] operation last succeeded, a history began, a kit was
/// saved, or a storage's address or login changed.
pub(super) async fn last_urgent_change(app: &App) -> Result<Option<Time>> {
    let recent = app.runner.list(OperationFilter::default(), None, RECENT_OPERATIONS).await?.items;
    let urgent = recent.iter().filter(|operation| {
        operation.status == ExecutionStatus::Succeeded
            && URGENT_OPERATIONS.contains(&operation.kind.as_str())
    });
    let mut times: Vec<Time> = urgent.filter_map(|operation| operation.finished_at).collect();
    times.extend(control_plane_key::saved_at(app).await?);
    let conn = &mut *app.store.read().await?;
    let own = OwnHistory::load(conn).await?;
    times.extend(own.urgent_at.into_iter().chain(own.valid_since));
    let storages = store::storages::all(conn).await?;
    for row in storages.iter().filter(|row| location::is_offsite(row)) {
        times.push(kits::changed_at(conn, row, &storages).await?);
    }
    // No copy would ever be later than a time that a wrong clock has recorded.
    Ok(times.into_iter().filter(|at| *at <= app.now()).max())
}

/// Returns the storages that get new copies.
async fn target_storages(app: &App) -> Result<Vec<StorageRow>> {
    let mut rows = self_backup::all_storages(app).await?;
    rows.retain(location::accepts_new_backups);
    Ok(rows)
}

/// Makes a copy in each of the storages. An error in one does not affect the others.
async fn copy_to_storages(
    app: &App,
    dir: &Path,
    mark: &str,
    due_storages: Vec<(StorageRow, SelfBackupStatus)>,
) -> Result<()> {
    let id = BackupId::new();
    let made_at = app.now();
    // The keys must exist before the database is copied, so that a recovered Mainstay has them.
    let repository = control_plane_key::load_or_generate(app).await?.repository;
    for cluster in crate::services::clusters::topology::cached_clusters(app).await?.clusters() {
        crate::services::storages::repositories::own_key(app, &cluster.id).await?;
    }
    let provenance = own_history::provenance(&mut *app.store.read().await?).await?;
    let local_copy = write_local_copy(app, dir, &id).await;
    for (row, mut status) in due_storages {
        let stored = match &local_copy {
            Ok(_) => upload(app, &row, &id, made_at, provenance.clone()).await,
            Err(e) => Err(e.clone()),
        };
        status.tried_at = Some(made_at);
        match stored {
            Ok(StoredControlPlane { stored, refusal }) => {
                status.deletion_refusal = refusal;
                status.locked_until = lock_new_copy(app, &row, &stored.snapshot).await;
                let covers = mark.to_string();
                let repository = Some(repository.clone());
                status.last = Some(LastSelfBackup {
                    at: made_at,
                    snapshot: stored.snapshot,
                    data_bytes: stored.data_bytes,
                    covers,
                    repository,
                });
                status.error = None;
            }
            Err(e) => {
                tracing::warn!(
                    inside = e.internal_detail,
                    "Mainstay's own database was not backed up to storage {}: {e}",
                    row.name
                );
                status.error = Some(e.message);
            }
        }
        save_status(app, &row, &status).await?;
    }
    if control_plane_key::saved_at(app).await?.is_none() {
        // Raises the alert now.
        app.signals.backup_alerts_due.notify_one();
    }
    // Deletes the local copy, as it contains the key.
    delete_local_copies(dir).await
}

/// Locks the copy for a short time, if the storage has object lock. The task `lock` sets the long
/// lock, and raises the alert if locks fail.
async fn lock_new_copy(app: &App, row: &StorageRow, snapshot: &str) -> Option<Time> {
    if !object_locks::can_lock(row) {
        return None;
    }
    let repository = self_backup::repository(app, row).await.ok()?;
    let until = app.now().plus_seconds(object_locks::SPAN_SECONDS);
    object_locks::request_lock(app, repository, snapshot.into(), until).await.until
}

async fn save_status(app: &App, row: &StorageRow, status: &SelfBackupStatus) -> Result<()> {
    let text = serde_json::to_string(status).map_err(Error::internal)?;
    let mut tx = app.store.begin_write().await?;
    store::kv::put(&mut tx, &self_backup::status_key(row), &text).await?;
    store::commit(tx).await
}

/// Writes the database and its key to a directory that only Mainstay can read, for the agent.
async fn write_local_copy(app: &App, dir: &Path, id: &BackupId) -> Result<()> {
    delete_local_copies(dir).await?;
    let copy = dir.join(id.as_str());
    let new_dir = copy.clone();
    let key = *app.store.sealer().reveal_key();
    blocking(move || {
        DirBuilder::new().recursive(true).mode(0o700).create(&new_dir)?;
        let mut file = OpenOptions::new()
            .write(true)
            .create_new(true)
            .mode(0o600)
            .open(new_dir.join("key"))?;
        file.write_all(&key)
    })
    .await?;
    let file = copy.join("mainstay.db");
    if app.store.kind() == store::StoreKind::Sqlite {
        return app.store.copy_to(&file).await;
    }
    let target =
        store::Store::open(&store::sqlite_url(&file)?, store::Sealer::from_key(key)).await?;
    let copied = crate::services::journal::transfer(&app.store, &target).await;
    target.close().await;
    copied
}

/// Deletes the copies in `dir`, and `dir` itself if it is empty then. Other files stay, as the
/// directory may have been the user's before.
async fn delete_local_copies(dir: &Path) -> Result<()> {
    let dir: PathBuf = dir.into();
    blocking(move || {
        let entries = match std::fs::read_dir(&dir) {
            Err(e) if e.kind() == std::io::ErrorKind::NotFound => return Ok(()),
            entries => entries?,
        };
        for entry in entries {
            let entry = entry?;
            if entry.file_name().to_str().and_then(BackupId::parse).is_some() {
                std::fs::remove_dir_all(entry.path())?;
            }
        }
        let _ = std::fs::remove_dir(&dir);
        Ok(())
    })
    .await
}

async fn blocking(work: impl FnOnce() -> std::io::Result<()> + Send + 'static) -> Result<()> {
    let done = tokio::task::spawn_blocking(work).await.map_err(Error::internal)?;
    done.map_err(|e| Error::from(e).context("the copy of Mainstay's own database"))
}

async fn upload(
    app: &App,
    row: &StorageRow,
    id: &BackupId,
    made_at: Time,
    provenance: Provenance,
) -> Result<StoredControlPlane> {
    let repository = self_backup::repository(app, row).await?;
    let label = SnapshotLabel {
        backup: id.clone(),
        cluster: repository.cluster.clone(),
        cluster_name: "control-plane".into(),
        kind: CONTROL_PLANE_KIND.into(),
        description: "Mainstay's own database and its key".into(),
        created_at: made_at,
    };
    let locks = RecoveryLocks::load(&mut *app.store.read().await?, &row.id).await?;
    let spared = locks.own_backup.map(|locked| locked.snapshot);
    let verb = StoreControlPlane { repository, label, provenance, keep: COPIES_KEPT, spared };
    // The copy's own ID takes the place of an operation's, so that a repeated request stores it
    // only once.
    app.agent.perform(id.as_str(), app.now().micros(), &verb, |_| {}).await
}

/// Returns the state of the copies in each storage of the default project.
pub async fn list(app: &App) -> Result<Vec<CopyView>> {
    let mark = state_fingerprint(app).await?;
    let now = app.now();
    let urgent_at = last_urgent_change(app).await?;
    let mut views = Vec::new();
    for row in target_storages(app).await? {
        let status = self_backup::load_status(app, &row).await?;
        let late = is_late(&status, &mark, row.created_at, now)
            || lacks_urgent_change(&row, &status, urgent_at, now);
        let SelfBackupStatus { last, tried_at, error, .. } = status;
        views.push(CopyView { storage_name: row.name.to_string(), last, late, tried_at, error });
    }
    Ok(views)
}

/// Returns an alert condition for each storage whose latest copy is late.
pub(crate) async fn overdue_conditions(app: &App) -> Result<Vec<AlertCondition>> {
    if app.options.self_backup_dir.is_none() {
        return Ok(vec![]);
    }
    let mark = state_fingerprint(app).await?;
    let now = app.now();
    let urgent_at = last_urgent_change(app).await?;
    let mut conditions = Vec::new();
    for row in target_storages(app).await? {
        let status = self_backup::load_status(app, &row).await?;
        if is_late(&status, &mark, row.created_at, now)
            || lacks_urgent_change(&row, &status, urgent_at, now)
        {
            conditions.push(late_condition(&row, &status));
        }
    }
    Ok(conditions)
}

/// Returns an alert condition while there are copies, and no administrator has saved their key.
pub(crate) async fn unsaved_key_condition(app: &App) -> Result<Option<AlertCondition>> {
    if app.options.self_backup_dir.is_none() || control_plane_key::saved_at(app).await?.is_some() {
        return Ok(None);
    }
    let save = ActionKind::SaveControlPlaneKit.action().with_args("FILE");
    let message = format!(
        "no administrator has saved the recovery kit, so Mainstay cannot be recovered if this \
         machine is lost. Run {save}, and keep the file on another machine"
    );
    for row in self_backup::all_storages(app).await? {
        if self_backup::load_status(app, &row).await?.last.is_some() {
            let object = ("control_plane", control_plane_key::ALERT_OBJECT, "Mainstay");
            return Ok(Some(AlertCondition::for_object(
                &row.project,
                AlertKind::ControlPlaneKeyUnsaved,
                object,
                Message::new(message, [save]),
            )));
        }
    }
    Ok(None)
}

fn late_condition(row: &StorageRow, status: &SelfBackupStatus) -> AlertCondition {
    let last = status
        .last
        .as_ref()
        .map_or("there is none".into(), |l| format!("the last one is from {}", l.at));
    let why = status.error.as_ref().map(|e| format!(": {e}")).unwrap_or_default();
    let message = format!(
        "storage {} should have a newer backup of Mainstay's own database, but {last}{why}",
        row.name
    );
    AlertCondition::for_object(
        &row.project,
        AlertKind::ControlPlaneLate,
        ("storage", row.id.as_str(), row.name.as_str()),
        message,
    )
}

/// Whether the latest copy is too old. For a new storage, the time counts from when it was added.
fn is_late(status: &SelfBackupStatus, mark: &str, added_at: Time, now: Time) -> bool {
    let newest = status.last.as_ref().map_or(added_at, |l| l.at);
    let age = now.seconds_since(newest);
    let is_covered = status.last.as_ref().is_some_and(|l| l.covers == mark);
    age >= DAY_SECONDS + LATE_SECONDS || (!is_covered && age >= LATE_SECONDS)
}

/// Whether an off-site storage has failed to take an urgent change for a while.
fn lacks_urgent_change(
    row: &StorageRow,
    status: &SelfBackupStatus,
    urgent_at: Option<Time>,
    now: Time,
) -> bool {
    location::is_offsite(row)
        && status.error.is_some()
        && urgent_at > status.last.as_ref().map(|last| last.at)
        && urgent_at.is_some_and(|at| now.seconds_since(at) >= URGENT_LATE_SECONDS)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn standing(at: i64, covers: &str) -> SelfBackupStatus {
        let repository = Some(mainstay_model::ClusterId::new());
        let last = LastSelfBackup {
            at: Time(0).plus_seconds(at),
            snapshot: "s".into(),
            data_bytes: 1,
            covers: covers.into(),
            repository,
        };
        SelfBackupStatus { last: Some(last), ..SelfBackupStatus::default() }
    }

    #[test]
    fn due_after_a_change_after_a_day_and_not_at_once_after_a_failure() {
        let now = Time(0).plus_seconds(100_000);
        assert!(is_due(&SelfBackupStatus::default(), "a", now));
        assert!(!is_due(&standing(99_000, "a"), "a", now));
        assert!(is_due(&standing(99_000, "a"), "b", now));
        assert!(is_due(&standing(1, "a"), "a", now));
        let failed = |at| SelfBackupStatus {
            error: Some("full".into()),
            tried_at: Some(Time(0).plus_seconds(at)),
            ..SelfBackupStatus::default()
        };
        assert!(!is_due(&failed(99_900), "a", now));
        assert!(is_due(&failed(99_000), "a", now));
    }

    #[test]
    fn urgent_operations_exist() {
        let registry = crate::ops::registry();
        assert!(URGENT_OPERATIONS.iter().all(|kind| registry.version(kind).is_some()));
    }

    #[test]
    fn a_copy_of_an_earlier_version_is_replaced_without_a_change() {
        let now = Time(0).plus_seconds(100_000);
        let mut stored = serde_json::to_value(standing(99_000, "a")).unwrap();
        stored["last"].as_object_mut().unwrap().remove("repository");
        assert!(is_due(&serde_json::from_value(stored).unwrap(), "a", now));
    }

    #[test]
    fn late_is_said_and_never_before_its_time() {
        let now = Time(0).plus_seconds(200_000);
        assert!(!is_late(&standing(199_999, "a"), "b", Time(0), now), "a change is given time");
        assert!(is_late(&standing(196_000, "a"), "b", Time(0), now));
        assert!(!is_late(&standing(196_000, "a"), "a", Time(0), now));
        assert!(is_late(&standing(100_000, "a"), "a", Time(0), now), "at least once a day");
        assert!(is_late(&SelfBackupStatus::default(), "a", Time(0), now));
        assert!(!is_late(&SelfBackupStatus::default(), "a", now, now));
    }
}
