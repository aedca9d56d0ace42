//! Backs up Mainstay's own database: a consistent copy of it, and the key for its secrets, into
//! every encrypted storage of the default project. Only the control-plane key opens it there.
//!
//! It runs after a change, when there was a short pause or the change is urgent, and at least once
//! a day. The administrator's token is not included; a recovered Mainstay creates a new one.
//!
//! This is a task, not an operation, because an operation would change the database that it copies.

use crate::{
    App,
    app::task_results::note_failure,
    plan::storages::location,
    services::backups::{
        control_plane_key,
        object_locks::{self, RecoveryLocks},
        own_history::{self, OwnHistory},
        self_backup::{self, COPIES_KEPT, LastSelfBackup, SelfBackupStatus},
        self_backup_timing::{
            self, is_due, is_up_to_date, last_urgent_change, state_fingerprint, target_storages,
        },
    },
    tasks::supervisor::run_supervised,
};
use mainstay_drivers::storage::{CONTROL_PLANE_KIND, SnapshotLabel};
use mainstay_model::{
    ActionKind, BackupId, Error, ErrorCode, Message, Result, Time,
    alert::{AlertCondition, AlertKind},
    history::Provenance,
};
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
/// The least time between two copies for urgent changes.
const URGENT_INTERVAL_SECONDS: f64 = 10.0;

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
        // After a recovery or take-over, a copy must be made at once, so that the next recovery
        // does not use a copy of the replaced database.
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
        } else if !is_up_to_date(&status, &last.mark, now) {
            // The task has not succeeded while it only waits for the next attempt.
            note_failed_copy(&row, &status);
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

/// Makes a copy in each of the storages. An error in one does not affect the others.
async fn copy_to_storages(
    app: &App,
    dir: &Path,
    fingerprint: &str,
    due_storages: Vec<(StorageRow, SelfBackupStatus)>,
) -> Result<()> {
    let id = BackupId::new();
    let made_at = app.now();
    // The keys must exist before the database is copied, so that a recovered Mainstay has them.
    let repository = control_plane_key::load_or_generate(app).await?.repository;
    // `own_key` generates the key of a cluster that has none yet.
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
                let covers = fingerprint.to_string();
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
        note_failed_copy(&row, &status);
        save_status(app, &row, &status).await?;
    }
    if control_plane_key::saved_at(app).await?.is_none() {
        // Raises the alert now.
        app.signals.backup_alerts_due.notify_one();
    }
    // Deletes the local copy, as it contains the key.
    delete_local_copies(dir).await
}

/// Counts this run as failed if the storage's last copy has. An unhealthy storage has its own alert.
fn note_failed_copy(row: &StorageRow, status: &SelfBackupStatus) {
    let is_healthy = row.last_check.as_ref().is_none_or(|check| check.ok);
    if let Some(why) = status.error.as_ref().filter(|_| is_healthy) {
        let name = &row.name;
        let message = format!("Mainstay's own database was not backed up to storage {name}: {why}");
        note_failure(Error::failed(ErrorCode::BackupFailed, message));
    }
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
        // This fails if other files are left.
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

/// Returns an alert condition for each storage whose latest copy is late.
pub(crate) async fn overdue_conditions(app: &App) -> Result<Vec<AlertCondition>> {
    if app.options.self_backup_dir.is_none() {
        return Ok(vec![]);
    }
    let all = self_backup_timing::list(app).await?;
    let late = all.iter().filter(|copies| copies.is_late);
    Ok(late.map(|copies| late_condition(&copies.storage, &copies.status)).collect())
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

#[cfg(test)]
mod tests {
    use super::self_backup_timing::URGENT_OPERATIONS;

    #[test]
    fn urgent_operations_exist() {
        let registry = crate::ops::registry();
        assert!(URGENT_OPERATIONS.iter().all(|kind| registry.version(kind).is_some()));
    }
}
