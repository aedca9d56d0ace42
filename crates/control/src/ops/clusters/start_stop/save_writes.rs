//! Gets the last writes of a cluster that is being stopped into its storages: as WAL if that is
//! enough, otherwise as a backup.
//!
//! A stop stays quick, so it leaves out a backup that would take long. The user is told. Stopping
//! the cluster a second time makes that backup, however long it takes.

use crate::{
    App,
    ops::{
        backups::{child_backup, last_wal},
        nodes::cold_start,
    },
    plan::backups::{
        offsite::{StopRemedy, UnsavedStop},
        pitr,
    },
    services::{
        backups::{
            DEFAULT_RETENTION_DAYS, cold, copies, copy_queue,
            last_writes::{self, LastWrites},
            wal_catalogue::WalCatalogue,
        },
        clusters::{preconditions, topology::Topology},
        monitoring::probe,
    },
};
use mainstay_model::{
    BackupId, Result,
    backup::{BackupKind, ReadPreference},
    cluster::Cluster,
};
use mainstay_operations::StepContext;
use mainstay_store as store;

/// A backup is expected to be quick if the last one took at most this long.
const QUICK_SECONDS: f64 = 60.0;
const DESCRIPTION: &str = "last writes before the cluster was stopped";

/// Archives the last WAL and, if that is not enough, makes a backup. It runs while the endpoint is
/// closed and the nodes still run. `was_stopped` means that a stopped cluster is stopped again:
/// then the primary is started, but only if a backup is missing.
pub(super) async fn from_running(
    cx: &StepContext<App>,
    topology: &Topology,
    was_stopped: bool,
) -> Result<()> {
    let app = &cx.app;
    let cluster = &topology.cluster;
    // An engine with cold backups is backed up by `from_stopped` instead.
    let is_cold = cold::is_supported(app, cluster).await?;
    if !was_stopped {
        record_stop(app, cluster).await?;
    } else if is_cold || !lacks_backup(app, cluster).await? {
        return Ok(());
    } else {
        preconditions::require_not_interrupted(cluster)?;
        cold_start::start_primary(cx, topology).await?;
    }
    if let Err(e) = last_wal::archive_at_stop(app, topology).await {
        tracing::warn!(
            inside = e.internal_detail,
            "the last WAL of {} is not in all its storages: {e}",
            cluster.name
        );
    }
    if is_cold || !is_backup_due(app, cluster, was_stopped).await? {
        return Ok(());
    }
    probe::probe_cluster(app, topology).await?;
    let is_serving = topology.primaries().all(|node| app.observed(&node.id).is_serving());
    if !is_serving && !was_stopped {
        return Ok(());
    }
    let backup = child_backup::child(
        cx,
        &cluster.id,
        "last-writes",
        BackupKind::Scheduled,
        DESCRIPTION.into(),
        Some(DEFAULT_RETENTION_DAYS),
        ReadPreference::Primary,
    )
    .await?;
    queue_copies(app, cluster, &backup).await
}

/// Backs up the last writes of an engine whose data can be read completely only while its nodes are
/// stopped.
pub(super) async fn from_stopped(
    cx: &StepContext<App>,
    topology: &Topology,
    was_stopped: bool,
) -> Result<()> {
    let app = &cx.app;
    let cluster = &topology.cluster;
    if !cold::is_supported(app, cluster).await? || !is_backup_due(app, cluster, was_stopped).await?
    {
        return Ok(());
    }
    // This checks that every node can be read. With `false`, it needs no space for a local copy.
    cold::validate_and_measure(app, topology, false).await?;
    let storages = copies::preferred_storages(app, &cluster.id).await?;
    let new = child_backup::Child {
        kind: BackupKind::Scheduled,
        description: DESCRIPTION.into(),
        days: Some(DEFAULT_RETENTION_DAYS),
        storages: storages.into_iter().take(1).map(|row| row.id).collect(),
        optional: vec![],
    };
    let backup = child_backup::child_of_stopped(cx, &cluster.id, "stopped", new).await?;
    queue_copies(app, cluster, &backup).await
}

/// Records the time of the stop. A repeated step keeps the first record, so that a backup that it
/// has already begun counts as made after the stop.
async fn record_stop(app: &App, cluster: &Cluster) -> Result<()> {
    let mut tx = app.store.begin_write().await?;
    if LastWrites::load(&mut tx, &cluster.id).await?.is_none() {
        let last = LastWrites { at: app.now(), wal: None, is_archived: false };
        last.save(&mut tx, &cluster.id).await?;
    }
    store::commit(tx).await
}

/// Whether only a new backup can get the last writes off-site.
async fn lacks_backup(app: &App, cluster: &Cluster) -> Result<bool> {
    let mut conn = app.store.read().await?;
    Ok(match last_writes::find_unsaved_stop(&mut conn, cluster).await? {
        Some(UnsavedStop { remedy: StopRemedy::BackUp, .. }) => true,
        // The WAL that waits for its storage is of no use without a base backup.
        Some(UnsavedStop { remedy: StopRemedy::CheckStorage, .. }) => {
            let catalogue = WalCatalogue::load(&mut conn, &cluster.id).await?;
            let chain = catalogue.archive.as_ref().and_then(|archive| archive.chain.as_ref());
            pitr::describe_pending_window(&catalogue.bases, &catalogue.parts, chain).is_some()
        }
        _ => false,
    })
}

/// Whether a backup is missing, and is either expected to be quick or `may_take_long`.
async fn is_backup_due(app: &App, cluster: &Cluster, may_take_long: bool) -> Result<bool> {
    if !lacks_backup(app, cluster).await? {
        return Ok(false);
    }
    let last = app.last_good_backup(&cluster.id).await?;
    let seconds = last.and_then(|last| Some(last.finished_at?.seconds_since(last.created_at)));
    Ok(may_take_long || seconds.is_none_or(|seconds| seconds <= QUICK_SECONDS))
}

/// Queues copies of the backup to the off-site storages. The stop does not wait for them.
async fn queue_copies(app: &App, cluster: &Cluster, backup: &BackupId) -> Result<()> {
    let mut tx = app.store.begin_write().await?;
    let storages = last_writes::offsite_destinations(&mut tx, cluster).await?;
    copy_queue::push(&mut tx, backup, &storages).await?;
    store::commit(tx).await
}
