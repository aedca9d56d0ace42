//! Archives the last WAL before data is replaced, a cluster is stopped, or archiving is turned off,
//! so that the recovery window has the last writes. The regular archiving runs only every few
//! seconds, and not at all while a cluster is restored or upgraded.
//!
//! The work has two parts. First the primary's WAL is received into the spool, the local directory
//! in which WAL waits for its upload. Then it is uploaded to each storage as a part, which is a
//! range of WAL in one snapshot.

use crate::{
    App,
    ops::nodes::node_steps,
    services::{
        backups::{
            cluster_storages,
            last_writes::{LastWrites, WalEnd},
            offsite::needs_idle_uploads,
            wal_archiver, wal_catalogue,
        },
        clusters::topology::Topology,
        storages::repositories,
    },
};
use mainstay_drivers::storage::{SnapshotLabel, WAL_KIND};
use mainstay_model::{
    BackupId, Error, ErrorCode, Result, StorageId, Time,
    cluster::Cluster,
    node::WalPosition,
    wal::{WalChain, WalPart},
};
use mainstay_operations::StepContext;
use mainstay_rpc::verbs::StoreWalPart;
use mainstay_store as store;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout_at};

/// The time limit for archiving, which is short because clients or the user wait meanwhile.
const LIMIT: Duration = Duration::from_secs(10);
/// The time limit for an off-site storage that the cluster uses by default.
const OFFSITE_LIMIT: Duration = Duration::from_secs(3);
/// The time between two checks of a WAL receiver that is behind.
const PAUSE: Duration = Duration::from_millis(200);

/// Archives the last WAL of a cluster whose clients are paused, then stops all its nodes. A failure
/// to archive is only logged, because the replaced data is kept anyway.
pub(crate) async fn archive_and_stop(cx: &StepContext<App>, topology: &Topology) -> Result<()> {
    if let Err(e) = archive(&cx.app, topology, Instant::now() + LIMIT).await {
        tracing::warn!(
            inside = e.internal_detail,
            "the recovery window of {} ends before the data was replaced: {e}",
            topology.cluster.name
        );
    }
    node_steps::stop_nodes(cx, topology.replicas_first()).await
}

async fn archive(app: &App, topology: &Topology, deadline: Instant) -> Result<()> {
    let Some(end) = receive(app, &topology.cluster, deadline).await? else { return Ok(()) };
    store_end(app, topology, &end, deadline, OFFSITE_LIMIT).await
}

/// Archives the last WAL of a cluster whose endpoint is closed. The end of the WAL is recorded
/// first, so that regular archiving can later store it in a storage that fails now.
pub(crate) async fn archive_at_stop(app: &App, topology: &Topology) -> Result<()> {
    let cluster = &topology.cluster;
    let Some(end) = receive_all(app, cluster).await? else { return Ok(()) };
    let mut tx = app.store.begin_write().await?;
    if let Some(last) = LastWrites::load(&mut tx, &cluster.id).await? {
        let last = LastWrites { wal: Some(end.clone()), is_archived: false, ..last };
        last.save(&mut tx, &cluster.id).await?;
    }
    store::commit(tx).await?;
    store_end(app, topology, &end, Instant::now() + LIMIT, LIMIT).await
}

/// Archives the last WAL before point-in-time recovery is turned off, which deletes the spool. A
/// failure is only logged.
pub(crate) async fn archive_before_release(app: &App, topology: &Topology) -> Result<()> {
    let cluster = &topology.cluster;
    let archive = app.wal_archive_state(&cluster.id).await?;
    // Without archived WAL, there is no recovery window to complete.
    if archive.is_none_or(|archive| archive.stored.is_none()) {
        return Ok(());
    }
    let archived = match receive_all(app, cluster).await {
        Ok(Some(end)) => store_end(app, topology, &end, Instant::now() + LIMIT, LIMIT).await,
        other => other.map(drop),
    };
    if let Err(e) = archived {
        tracing::warn!(
            inside = e.internal_detail,
            "the recovery window of {} ends before point-in-time recovery was turned off: {e}",
            cluster.name
        );
    }
    Ok(())
}

/// Ends the WAL chain before slots are moved, as the shards' WAL has no common order in which a moved
/// key is in exactly one of them. A failure to archive the last WAL is only logged.
pub(crate) async fn end_before_move(app: &App, topology: &Topology) -> Result<()> {
    let cluster = &topology.cluster;
    if app.wal_archive_state(&cluster.id).await?.is_none_or(|archive| archive.chain.is_none()) {
        return Ok(());
    }
    if let Err(e) = archive_now(app, topology).await {
        tracing::warn!(
            inside = e.internal_detail,
            "the recovery window of {} ends before its slots were moved: {e}",
            cluster.name
        );
    }
    let mut tx = app.store.begin_write().await?;
    wal_catalogue::end_chain(&mut tx, &cluster.id, app.now(), "slots were moved between shards")
        .await?;
    store::commit(tx).await
}

/// Archives all WAL that a running cluster has written so far.
pub(crate) async fn archive_now(app: &App, topology: &Topology) -> Result<()> {
    let Some(end) = receive_all(app, &topology.cluster).await? else { return Ok(()) };
    store_end(app, topology, &end, Instant::now() + LIMIT, OFFSITE_LIMIT).await
}

/// Like [`receive`], but tries again for up to [`LIMIT`] while the WAL receiver is behind.
async fn receive_all(app: &App, cluster: &Cluster) -> Result<Option<WalEnd>> {
    let deadline = Instant::now() + LIMIT;
    loop {
        match receive(app, cluster, deadline).await {
            Err(e) if e.code == ErrorCode::LogMissing && Instant::now() + PAUSE < deadline => {
                sleep(PAUSE).await
            }
            received => return received,
        }
    }
}

/// Gets all WAL of the primary into the spool. `None` if the cluster archives no WAL.
async fn receive(app: &App, cluster: &Cluster, deadline: Instant) -> Result<Option<WalEnd>> {
    let archive = app.wal_archive_state(&cluster.id).await?;
    if cluster.pitr.is_none() || archive.is_none_or(|archive| archive.chain.is_none()) {
        return Ok(None);
    }
    let (chain, status) = timeout_at(deadline, wal_archiver::ensure_archiving(app, cluster))
        .await
        .map_err(|_| timeout_error())??;
    if let Some(reason) = status.broken {
        return Err(Error::conflict(ErrorCode::LineEnded, reason));
    }
    let lagging_error =
        || Error::unavailable(ErrorCode::LogMissing, "WAL archiving is behind or not connected");
    let until = status.at.ok_or_else(lagging_error)?;
    Ok(Some(WalEnd { chain, position: status.position, until }))
}

/// Uploads the WAL up to `end` to all storages at once, except those whose last upload failed. A
/// default off-site storage gets at most `offsite_limit` of the time until `deadline`.
async fn store_end(
    app: &App,
    topology: &Topology,
    end: &WalEnd,
    deadline: Instant,
    offsite_limit: Duration,
) -> Result<()> {
    let cluster = &topology.cluster;
    let Some(pitr_config) = &cluster.pitr else { return Ok(()) };
    let archive = app.wal_archive_state(&cluster.id).await?;
    let archive = archive.unwrap_or_default();
    let is_healthy = |storage: &&StorageId| {
        archive.storages.get(*storage).is_none_or(|place| place.last_error.is_none())
    };
    let uploader =
        Uploader { app, topology, chain: &end.chain, position: &end.position, until: end.until };
    let offsite =
        cluster_storages::load_offsite_ids(&mut *app.store.read().await?, cluster).await?;
    let deadline_of = |storage| {
        if offsite.contains(storage) {
            deadline.min(Instant::now() + offsite_limit)
        } else {
            deadline
        }
    };
    let stored = pitr_config
        .storages
        .iter()
        .filter(is_healthy)
        .map(|storage| uploader.store_exclusively(storage, deadline_of(storage)));
    futures::future::join_all(stored).await.into_iter().collect()
}

fn timeout_error() -> Error {
    Error::timed_out("the last WAL was not archived in time")
}

/// Uploads a cluster's WAL up to its end. The last three fields are those of [`WalEnd`].
struct Uploader<'a> {
    app: &'a App,
    topology: &'a Topology,
    chain: &'a WalChain,
    position: &'a WalPosition,
    until: Time,
}

/// Gives the storage back to the regular archiving when dropped, also if the step is cancelled.
struct UploadGuard<'a> {
    uploader: &'a Uploader<'a>,
    storage: &'a StorageId,
}

impl Drop for UploadGuard<'_> {
    fn drop(&mut self) {
        self.uploader.app.wal_uploads.end(&self.uploader.topology.cluster.id, self.storage);
    }
}

impl Uploader<'_> {
    /// Stores the end of the WAL, after waiting for a regular upload that may still be running.
    async fn store_exclusively(&self, storage: &StorageId, deadline: Instant) -> Result<()> {
        let storing = async {
            while !self.app.wal_uploads.try_begin(&self.topology.cluster.id, storage) {
                sleep(Duration::from_millis(20)).await;
            }
            let _guard = UploadGuard { uploader: self, storage };
            self.store(storage).await
        };
        timeout_at(deadline, storing).await.map_err(|_| timeout_error())?
    }

    /// Uploads the WAL that the storage lacks, and records that the storage has all writes up to
    /// `self.until`.
    async fn store(&self, storage: &StorageId) -> Result<()> {
        let parts = self.app.wal_parts(&self.topology.cluster.id).await?;
        let last = parts
            .into_iter()
            .filter(|part| part.storage == *storage && part.chain_id == self.chain.id)
            .max_by_key(|part| (part.to, part.until));
        let must_upload = needs_idle_uploads(self.app, &self.topology.cluster, storage).await?;
        // `end` is the new end of the archive, if WAL was added to it.
        let (part, end) = match last {
            // There is no new WAL, but the storage itself must get the new time `until`. A part
            // cannot be empty, so the upload begins one byte before the end.
            Some(last) if last.to >= self.position.bytes && must_upload => {
                let (part, _) = self.upload(storage, last.to.saturating_sub(1)).await?;
                (part, None)
            }
            // There is no new WAL, so only the record of the last part gets the new time.
            Some(last) if last.to >= self.position.bytes => {
                (WalPart { until: self.until.max(last.until), ..last }, None)
            }
            last => self
                .upload(storage, last.map_or(0, |last| last.to))
                .await
                .map(|(part, end)| (part, Some(end)))?,
        };
        let mut tx = self.app.store.begin_write().await?;
        store::wal::put_part(&mut tx, &part).await?;
        // If the operation is undone, archiving goes on from here.
        if let (Some(end), Some(mut archive)) =
            (end, store::wal::archive_state(&mut tx, &part.cluster).await?)
        {
            archive.stored = Some(end);
            store::wal::put_archive_state(&mut tx, &part.cluster, &archive).await?;
        }
        store::commit(tx).await
    }

    /// Uploads the WAL from the position `from` as one part. Returns the part, which is not
    /// recorded yet, and the position at which it ends.
    async fn upload(&self, storage: &StorageId, from: u64) -> Result<(WalPart, WalPosition)> {
        let cluster = &self.topology.cluster;
        let id = BackupId::new();
        let label = SnapshotLabel {
            backup: id.clone(),
            cluster: cluster.id.clone(),
            cluster_name: cluster.name.to_string(),
            kind: WAL_KIND.into(),
            description: format!("WAL archive, line {}", self.chain.id),
            created_at: self.app.now(),
        };
        let verb = StoreWalPart {
            plan: self.topology.primary_plan()?,
            chain: self.chain.id.clone(),
            repository: repositories::repository(self.app, cluster, storage).await?,
            label,
            from,
            to: self.position.clone(),
            until: self.until,
            garbage: vec![],
        };
        let host = self.app.wal_archive_state(&cluster.id).await?.and_then(|archive| archive.host);
        let stored = self.app.agent.on(host.as_ref()).call(&verb).await?;
        let end = stored.to.clone();
        wal_archiver::record_changes(self.app, &cluster.id, self.chain, &stored, 0).await?;
        Ok((wal_archiver::new_part(self.app, cluster, self.chain, storage, &id, stored), end))
    }
}
