//! The first backup of a new or restored cluster, as a step of the operation that creates it.
//!
//! The cluster works without that backup, so a failure does not undo the creation. The task
//! `first_backups` then makes the backup later.

use crate::{
    App,
    ops::backups::{child_backup, last_wal},
    services::{
        backups::{DEFAULT_RETENTION_DAYS, histories::FirstBackup, wal_archiver},
        clusters::topology,
    },
};
use mainstay_model::{
    BackupId, ClusterId, Result, Time,
    backup::{BackupKind, ReadPreference},
};
use mainstay_operations::{StepContext, Tx};
use mainstay_store as store;
use serde::{Deserialize, Serialize};

/// The name of the step.
pub const FIRST_BACKUP: &str = "first_backup";
/// A restore of more data than this ends without waiting for the first backup, as the user waits
/// for the data.
const MAX_AWAITED_BYTES: u64 = 256 << 20;

/// How a cluster gets its first backup.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Progress {
    /// It gets none before its schedule makes one.
    #[default]
    Skipped,
    /// The step makes it.
    Awaited,
    /// The task `first_backups` makes it.
    Background,
    Made(BackupId),
}

impl Progress {
    /// For a cluster that starts with this much restored data.
    pub(crate) fn after_restore(app: &App, data_bytes: Option<u64>) -> Self {
        match data_bytes {
            _ if !app.options.protects_by_default => Progress::Skipped,
            Some(bytes) if bytes <= MAX_AWAITED_BYTES => Progress::Awaited,
            _ => Progress::Background,
        }
    }

    pub(crate) fn needs_step(&self) -> bool {
        matches!(self, Progress::Awaited | Progress::Made(_))
    }
}

/// The effect of the step.
pub(crate) async fn make(cx: &StepContext<App>, cluster: &ClusterId, progress: &mut Progress) {
    // An operation of an earlier release gets the step without having asked for it.
    if !progress.needs_step() {
        return;
    }
    match Box::pin(back_up(cx, cluster)).await {
        Ok(backup) => *progress = Progress::Made(backup),
        Err(e) => tracing::warn!(
            inside = e.internal_detail,
            "the first backup of cluster {cluster} has failed, and will be retried: {e}"
        ),
    }
}

/// Starts the WAL archive before the backup, and stores its first part afterwards. That opens the
/// recovery window.
async fn back_up(cx: &StepContext<App>, cluster: &ClusterId) -> Result<BackupId> {
    let app = &cx.app;
    let topology = topology::load(app, cluster).await?;
    let pitr = topology.cluster.pitr.as_ref();
    // The backup is of use without the archive too. The task `archive_wal` reports its errors.
    let is_archiving =
        pitr.is_some() && wal_archiver::ensure_archiving(app, &topology.cluster).await.is_ok();
    let days = pitr.map_or(0, |pitr| pitr.keep_days).max(DEFAULT_RETENTION_DAYS);
    let backup = child_backup::child(
        cx,
        cluster,
        FIRST_BACKUP,
        BackupKind::Scheduled,
        "first backup".into(),
        Some(days),
        ReadPreference::Primary,
    )
    .await?;
    if is_archiving && let Err(e) = last_wal::archive_now(app, &topology).await {
        tracing::warn!(
            inside = e.internal_detail,
            "the first WAL of {} will be stored later: {e}",
            topology.cluster.name
        );
    }
    Ok(backup)
}

/// Leaves a first backup that is still missing to the task. Call it when the cluster is marked as
/// running.
pub(crate) async fn leave_to_task(
    tx: &mut Tx,
    cluster: &ClusterId,
    progress: &Progress,
    now: Time,
) -> Result<()> {
    match progress {
        Progress::Awaited | Progress::Background => FirstBackup::after(now).save(tx, cluster).await,
        Progress::Skipped | Progress::Made(_) => Ok(()),
    }
}

/// Records that the first backup was made before the cluster had any data.
pub(crate) async fn note_empty(
    tx: &mut Tx,
    cluster: &ClusterId,
    progress: &Progress,
) -> Result<()> {
    let Progress::Made(backup) = progress else { return Ok(()) };
    let mut row = store::clusters::get(tx, cluster).await?;
    row.setup.empty_backup = Some(backup.clone());
    store::clusters::update(tx, &row).await
}
