//! Makes backups: reads the data from the engine and writes it to the storages. A storage shows
//! a snapshot only when it is complete, so a failure leaves nothing to clean up.
//!
//! The file also has the short verbs that check storages, and that list, verify, lock and delete
//! snapshots. A snapshot is the copy of a backup in one storage.

use crate::{
    agent::{Agent, CallContext},
    backup::{
        copies::{Copies, STORAGE_TIMEOUT, with_stall_timeout, with_storage_timeout},
        group_barrier::{self, BarrierMember, MemberSource, NodeWriters},
        lag_throttle::{LAG_CHECK_INTERVAL, LagThrottle, ThrottledSource},
        snapshot_copy,
    },
    host::files::blocking,
    host::tree::tree_bytes,
    node::{
        lifecycle::require_current_generation_if_given, registry::DesiredRunState,
        volumes::DATA_DIR_NAME,
    },
    peers::barrier::RemoteMember,
    text,
};
use mainstay_drivers::{
    engine::{Backups, Node, NodePlan},
    storage::{
        BaseBackup, RepositoryRef, SnapshotSource, Storage, StorageReport, StorageUsage,
        StoredSnapshot, refuses_deletion,
    },
};
use mainstay_model::{
    Error, ErrorCode, ErrorKind, Result,
    backup::BackupMetadata,
    node::{NodeObservation, WalPosition},
};
use mainstay_rpc::verbs::{
    CaptureBackup, CheckStorage, CopySnapshot, DeleteOutcome, DeleteSnapshots, Done, EnsureKeys,
    GetBackupMetadata, GetManualCommands, GetRepositoryUsage, GroupBarrier, LagLimits,
    LimitStorage, ListSnapshots, LockSnapshot, RemoveRepository, ShortenReplicaBackup,
    SnapshotLock, SnapshotVerification, VerifySnapshot,
};
use std::{
    sync::Arc,
    time::{Duration, Instant},
};

/// The placeholder for the recovery key in commands for the user.
const KEY_FILE_PLACEHOLDER: &str = "RECOVERY-KEY-FILE";
/// The placeholder for the target directory in an engine's manual restore steps.
const TARGET_DIR: &str = "DIR";

impl Agent {
    pub(crate) async fn check_storage(
        &self,
        verb: CheckStorage,
        _: &CallContext,
    ) -> Result<StorageReport> {
        self.config.storages.check(&verb.storage).await
    }

    pub(crate) async fn limit_storage(&self, verb: LimitStorage, _: &CallContext) -> Result<Done> {
        self.config.storages.set_limits(&verb.storage);
        Ok(Done {})
    }

    /// Stores one backup in all requested storages, and returns the result of each. It can run at
    /// the same time as other verbs on the node; only a second call for the same backup waits.
    pub(crate) async fn capture_backup(
        &self,
        verb: CaptureBackup,
        context: &CallContext,
    ) -> Result<Vec<Result<StoredSnapshot, Error>>> {
        // Sharded and cold backups read other nodes than `plan`, which may not be on this host.
        if verb.shards.is_empty() && verb.cold.is_none() {
            require_current_generation_if_given(
                &self.registry.get(&verb.plan.id)?,
                context.generation,
            )?;
        }
        self.last_backup_generation.raise(context.generation).await;
        let _lock =
            self.locks.acquire(format!("backup/{}", verb.label.backup), &context.progress).await?;
        // Only one backup of a sharded cluster runs at a time, as one would end the other's pause
        // of writes.
        let _shards_lock = match verb.shards.is_empty() {
            true => None,
            false => Some(
                self.locks
                    .acquire(format!("shards/{}", verb.plan.cluster), &context.progress)
                    .await?,
            ),
        };
        // The members of a group wait for each other, so none of them may wait here.
        let _slot = match verb.barrier {
            None => {
                Some(self.storage_slots.acquire(verb.repositories.len(), &context.progress).await?)
            }
            Some(_) => None,
        };
        let started_at = Instant::now();
        let mut copies = Copies::find(
            &*self.config.storages,
            &verb.repositories,
            &verb.label,
            &context.progress,
        )
        .await;
        tracing::debug!(target: "timings", took = ?started_at.elapsed(), "backup: list the storages");
        if !copies.complete_from_stored_copy(&verb.label, &context.progress).await {
            copies
                .skip_full_storages(&verb.expected, self.data_bytes_for_estimate(&verb).await?)
                .await;
            if copies.has_pending() {
                self.read_source(&verb, &mut copies, context).await?;
            }
        }
        tracing::debug!(target: "timings", took = ?started_at.elapsed(), "backup: all of the capture");
        let arguments = serde_json::to_string(&verb).map_err(Error::internal)?;
        Ok(copies
            .results()
            .into_iter()
            .map(|result| result.map_err(|e| log_and_sanitize(e, &arguments)))
            .collect())
    }

    /// Returns the size of the data if a storage has no earlier backup from which to estimate the
    /// needed space, and otherwise 0.
    async fn data_bytes_for_estimate(&self, verb: &CaptureBackup) -> Result<u64> {
        let has_all_estimates = verb.expected.iter().flatten().count() == verb.repositories.len();
        if has_all_estimates {
            return Ok(0);
        }
        let data = self.volumes.root_path(&verb.plan.id).join(DATA_DIR_NAME);
        blocking(move || Ok(tree_bytes(&data))).await
    }

    /// Reads the data into all storages, based on an earlier backup if possible. If the earlier
    /// backup turns out to be damaged, all data is read.
    async fn read_source(
        &self,
        verb: &CaptureBackup,
        copies: &mut Copies,
        context: &CallContext,
    ) -> Result<()> {
        let manifest_paths = self
            .engine(&verb.plan.engine)?
            .capabilities()
            .incremental
            .map(|incremental| incremental.manifest_paths());
        let base = match (&verb.base, manifest_paths) {
            (Some(wanted_base), Some(manifest_paths)) => {
                copies.load_common_base(wanted_base, manifest_paths).await.map(Arc::new)
            }
            _ => None,
        };
        let started_at = Instant::now();
        let source = self.open_source(verb, base, context).await?;
        tracing::debug!(target: "timings", took = ?started_at.elapsed(), "backup: begin in the engine");
        self.read_throttled(verb, copies, source, context).await?;
        // A storage is still pending only if its earlier backup was unusable. A member of a group
        // is not read again, as the barrier cannot be repeated for one member.
        if copies.has_pending() && verb.barrier.is_none() {
            tracing::warn!(backup = %verb.label.backup, "the previous backup is damaged, so a full backup is made");
            copies.forget_bases();
            let source = self.open_source(verb, None, context).await?;
            self.read_throttled(verb, copies, source, context).await?;
        }
        Ok(())
    }

    /// Reads the data into the storages, and slows down if the replica falls behind.
    async fn read_throttled(
        &self,
        verb: &CaptureBackup,
        copies: &mut Copies,
        source: Box<dyn SnapshotSource>,
        context: &CallContext,
    ) -> Result<()> {
        let packages = self.package_paths(&verb.plan.version);
        let source =
            super::annotate::annotate_source(source, &verb.plan, packages, verb.provenance.clone());
        let Some(limits) = &verb.lag_limits else {
            return copies.read_once(&verb.label, source, &context.progress).await;
        };
        let throttle = Arc::new(LagThrottle::new(limits, &verb.plan.name, &context.progress));
        let source = Box::new(ThrottledSource { source, throttle: throttle.clone() });
        throttle.check(self.probe_replica_and_primary(&verb.plan, limits).await);
        let read = tokio::select! {
            read = copies.read_once(&verb.label, source, &context.progress) => read,
            () = self.watch_lag(&verb.plan, limits, &throttle) => Ok(()),
        };
        context.progress.set_note(None);
        match throttle.failure() {
            // Reading was stopped because of this; the error of the read itself is only a
            // consequence.
            Some(e) if read.is_err() || copies.has_no_stored_copy() => Err(e),
            _ => read,
        }
    }

    async fn probe_replica_and_primary(
        &self,
        replica: &NodePlan,
        limits: &LagLimits,
    ) -> (NodeObservation, NodeObservation) {
        futures::join!(self.probe_node(replica), self.probe_node(&limits.primary))
    }

    /// Checks the lag regularly. Never returns.
    async fn watch_lag(&self, replica: &NodePlan, limits: &LagLimits, throttle: &LagThrottle) {
        loop {
            tokio::time::sleep(LAG_CHECK_INTERVAL).await;
            throttle.check(self.probe_replica_and_primary(replica, limits).await);
        }
    }

    /// Copies a stored backup to another storage, without the engine.
    pub(crate) async fn copy_snapshot(
        &self,
        verb: CopySnapshot,
        context: &CallContext,
    ) -> Result<StoredSnapshot> {
        let _lock =
            self.locks.acquire(format!("backup/{}", verb.backup), &context.progress).await?;
        let _slot = self.storage_slots.acquire(1, &context.progress).await?;
        let from = self.open_repository(&verb.from).await?;
        let to =
            with_storage_timeout(STORAGE_TIMEOUT, self.open_or_create_repository(&verb.to)).await?;
        with_stall_timeout(
            &context.progress,
            snapshot_copy::copy(&from, &verb.snapshot, &to, &verb.backup, &context.progress),
        )
        .await
    }

    /// Starts the capture that fits the node: sharded, cold, in a group, incremental or full.
    async fn open_source(
        &self,
        verb: &CaptureBackup,
        base: Option<Arc<BaseBackup>>,
        context: &CallContext,
    ) -> Result<Box<dyn SnapshotSource>> {
        if !verb.shards.is_empty() {
            return self.capture_shards(verb, context).await;
        }
        if let Some(cold) = &verb.cold {
            return self.capture_cold(cold).await;
        }
        let node = self.node(&verb.plan).await?;
        if !self.is_external_cluster(&verb.plan) && !self.is_running(&verb.plan.id).await? {
            let record = self.registry.get(&verb.plan.id)?;
            let is_stopped = record.initialised
                && record.wanted == DesiredRunState::Stopped
                && verb.barrier.is_none();
            if let Some(cold_backups) =
                self.backups(&verb.plan.engine)?.cold_backups().filter(|_| is_stopped)
            {
                return cold_backups.capture(&node, &context.progress).await;
            }
            let message = format!("{} is not running; start it to make a backup", verb.plan.name);
            return Err(Error::unavailable(ErrorCode::NodeNotRunning, message));
        }
        let incremental = self.engine(&verb.plan.engine)?.capabilities().incremental;
        match (&verb.barrier, base.clone().zip(incremental)) {
            (Some(barrier), _) => self.capture_as_group_member(&node, barrier, base, context).await,
            (None, Some((base, incremental))) => {
                incremental.capture_incremental(&node, base, None, &context.progress).await
            }
            (None, None) => {
                self.backups(&verb.plan.engine)?.capture(&node, &context.progress).await
            }
        }
    }

    /// Starts a capture that takes its point in time together with the other members of a group.
    pub(crate) async fn capture_as_group_member(
        &self,
        node: &Node,
        barrier: &GroupBarrier,
        base: Option<Arc<BaseBackup>>,
        context: &CallContext,
    ) -> Result<Box<dyn SnapshotSource>> {
        let engine = self.engine(&node.plan.engine)?;
        let base = base.and_then(|base| Some((engine.capabilities().incremental?, base)));
        let writers = Arc::new(NodeWriters { engine: engine.clone(), node: node.clone() });
        let member: Arc<dyn BarrierMember> = match self.first_host.get() {
            None => self.barriers.join(barrier, writers, &context.progress),
            Some(first_host) => {
                Arc::new(RemoteMember::join(first_host, barrier, writers, &context.progress).await?)
            }
        };
        let source = match base {
            Some((incremental, base)) => {
                incremental
                    .capture_incremental(node, base, Some(member.clone()), &context.progress)
                    .await?
            }
            None => {
                group_barrier::write_barrier(&**engine)?
                    .capture_at_gate(node, member.clone(), &context.progress)
                    .await?
            }
        };
        Ok(Box::new(MemberSource { source, member }))
    }

    /// Lets the primary write a checkpoint, if the backup of a replica would otherwise contain much
    /// WAL. This changes no data, so it takes no lock.
    pub(crate) async fn shorten_replica_backup(
        &self,
        verb: ShortenReplicaBackup,
        _: &CallContext,
    ) -> Result<Option<WalPosition>> {
        let node = self.node(&verb.plan).await?;
        self.backups(&verb.plan.engine)?.shorten_replica_backup(&node).await
    }

    pub(crate) async fn verify_snapshot(
        &self,
        verb: VerifySnapshot,
        context: &CallContext,
    ) -> Result<SnapshotVerification> {
        if !verb.is_for_restore {
            context.progress.set_background();
        }
        let bytes = self
            .open_repository(&verb.repository)
            .await?
            .verify(&verb.snapshot, verb.depth, &context.progress)
            .await?;
        Ok(SnapshotVerification { bytes })
    }

    pub(crate) async fn lock_snapshot(
        &self,
        verb: LockSnapshot,
        _: &CallContext,
    ) -> Result<SnapshotLock> {
        let duration = Duration::from_secs(verb.keep_seconds);
        let storage = self.open_repository(&verb.repository).await?;
        let until = match storage.locks() {
            Some(locks) => locks.lock(&verb.snapshot, duration).await?,
            None => None,
        };
        Ok(SnapshotLock { until })
    }

    pub(crate) async fn get_backup_metadata(
        &self,
        verb: GetBackupMetadata,
        _: &CallContext,
    ) -> Result<BackupMetadata> {
        let storage = self.open_repository(&verb.repository).await?;
        let (_label, metadata) = storage.metadata(&verb.snapshot).await?;
        Ok(metadata)
    }

    pub(crate) async fn list_snapshots(
        &self,
        verb: ListSnapshots,
        _: &CallContext,
    ) -> Result<Vec<mainstay_drivers::storage::Snapshot>> {
        self.open_repository(&verb.repository).await?.list().await
    }

    pub(crate) async fn delete_snapshots(
        &self,
        verb: DeleteSnapshots,
        _: &CallContext,
    ) -> Result<DeleteOutcome> {
        let result = async {
            let storage = self.open_repository(&verb.repository).await?;
            if verb.prune {
                delete_and_prune(&*storage, &verb.snapshots).await
            } else {
                storage.delete(&verb.snapshots).await
            }
        };
        deletion_outcome(result.await)
    }

    pub(crate) async fn remove_repository(
        &self,
        verb: RemoveRepository,
        _: &CallContext,
    ) -> Result<DeleteOutcome> {
        deletion_outcome(self.config.storages.remove(&verb.repository).await)
    }

    pub(crate) async fn ensure_keys(&self, verb: EnsureKeys, _: &CallContext) -> Result<Done> {
        if let Some(keys) = self.open_repository(&verb.repository).await?.keys() {
            keys.ensure_keys(&verb.keys).await?;
        }
        Ok(Done {})
    }

    pub(crate) async fn get_repository_usage(
        &self,
        verb: GetRepositoryUsage,
        _: &CallContext,
    ) -> Result<StorageUsage> {
        self.open_repository(&verb.repository).await?.usage().await
    }

    pub(crate) async fn get_manual_commands(
        &self,
        verb: GetManualCommands,
        _: &CallContext,
    ) -> Result<Vec<String>> {
        let storage = self.open_repository(&verb.repository).await?;
        let mut lines = storage.manual_commands(&verb.snapshot, KEY_FILE_PLACEHOLDER, TARGET_DIR);
        if verb.is_sharded {
            lines.push(format!("# {TARGET_DIR} has a folder for each shard. Do the following for each, with that folder as {TARGET_DIR}."));
        }
        lines.extend(self.backups(&verb.engine)?.manual_steps(&verb.version));
        Ok(lines)
    }

    /// Opens a repository to write to it, and creates it if it does not exist.
    pub(crate) async fn open_or_create_repository(
        &self,
        repository: &RepositoryRef,
    ) -> Result<Arc<dyn Storage>> {
        let create = true;
        self.config.storages.open(repository, create).await
    }

    /// Opens a repository that exists.
    pub(crate) async fn open_repository(
        &self,
        repository: &RepositoryRef,
    ) -> Result<Arc<dyn Storage>> {
        let create = false;
        self.config.storages.open(repository, create).await
    }

    pub(crate) fn backups(&self, engine: &str) -> Result<&dyn Backups> {
        let engine = self.engine(engine)?;
        engine.capabilities().backups.ok_or_else(|| {
            Error::conflict(
                ErrorCode::NoBackups,
                format!("{} does not support backups", engine.info().title),
            )
        })
    }
}

/// Deletes snapshots, and frees their space.
pub(crate) async fn delete_and_prune(storage: &dyn Storage, snapshots: &[String]) -> Result<()> {
    storage.delete(snapshots).await?;
    match storage.prune().await {
        // The snapshots are deleted, and the daily prune frees their space.
        Err(e) if e.code == ErrorCode::BackupRunning || e.kind == ErrorKind::Integrity => {
            tracing::info!("the space of deleted backups is freed later: {e}");
            Ok(())
        }
        pruned => pruned.map(drop),
    }
}

/// Turns a storage's refusal to delete into a normal reply.
pub(crate) fn deletion_outcome(result: Result<()>) -> Result<DeleteOutcome> {
    match result {
        Err(e) if refuses_deletion(&e) => Ok(DeleteOutcome { refusal: Some(e.message) }),
        result => result.map(|()| DeleteOutcome::default()),
    }
}

/// Cleans the error of one copy for the reply. The error is logged here, as the call itself
/// succeeds.
fn log_and_sanitize(e: Error, arguments: &str) -> Error {
    let e = text::sanitize_error(e, arguments);
    tracing::warn!(
        inside = e.internal_detail.as_deref().unwrap_or_default(),
        "a copy of a backup failed: {e}"
    );
    e
}
