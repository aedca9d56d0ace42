//! Makes backups: reads the data from the engine and writes it to the storages. A storage shows
//! a snapshot only when it is complete, so a failure leaves nothing to clean up.

use crate::{
    agent::{Agent, CallContext},
    backup::{
        copies::{Copies, STORAGE_TIMEOUT, moving, within},
        group_barrier::{self, BarrierMember, MemberSource, NodeWriters},
        lag_throttle::{EVERY, LagThrottle, ThrottledSource},
        snapshot_copy,
    },
    host::files::blocking,
    host::tree::tree_bytes,
    node::{lifecycle::refuse_stale_read, registry::DesiredRunState, volumes::DATA},
    peers::barrier::FarMember,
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
    Error, ErrorCode, ErrorKind, Result, backup::BackupMetadata, node::NodeObservation,
};
use mainstay_rpc::verbs::{
    CaptureBackup, CheckStorage, CopySnapshot, DeleteOutcome, DeleteSnapshots, Done, EnsureKeys,
    GetBackupMetadata, GetManualCommands, GetRepositoryUsage, GroupBarrier, LagLimits,
    LimitStorage, ListSnapshots, LockSnapshot, RemoveRepository, SnapshotLock,
    SnapshotVerification, VerifySnapshot,
};
use std::{
    sync::Arc,
    time::{Duration, Instant},
};

/// The placeholder for the recovery key in commands for the user.
const KEY_FILE: &str = "RECOVERY-KEY-FILE";
/// The placeholder for the target directory in the steps of engines.
const TARGET: &str = "DIR";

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

    /// Can run at the same time as other verbs on the node. Only a second call for the same backup
    /// waits.
    pub(crate) async fn capture_backup(
        &self,
        verb: CaptureBackup,
        context: &CallContext,
    ) -> Result<Vec<Result<StoredSnapshot, Error>>> {
        if verb.shards.is_empty() && verb.cold.is_none() {
            refuse_stale_read(&self.registry.get(&verb.plan.id)?, context.generation)?;
        }
        self.last_backup_generation.raise(context.generation).await;
        let _lock =
            self.locks.hold(format!("backup/{}", verb.label.backup), &context.progress).await?;
        // The end of one backup's pause of writes would end that of another.
        let _alone = match verb.shards.is_empty() {
            true => None,
            false => Some(
                self.locks.hold(format!("shards/{}", verb.plan.cluster), &context.progress).await?,
            ),
        };
        // The members of a group wait for each other, so none of them may wait here.
        let _slot = match verb.barrier {
            None => {
                Some(self.storage_slots.take(verb.repositories.len(), &context.progress).await?)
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
        if !copies.complete_from_a_good_one(&verb.label, &context.progress).await {
            copies.leave_out_full(&verb.expected, self.data_bytes(&verb).await?).await;
            if copies.has_open() {
                self.read(&verb, &mut copies, context).await?;
            }
        }
        tracing::debug!(target: "timings", took = ?started_at.elapsed(), "backup: all of the capture");
        let arguments = serde_json::to_string(&verb).map_err(Error::internal)?;
        Ok(copies
            .results()
            .into_iter()
            .map(|result| result.map_err(|e| public_error(e, &arguments)))
            .collect())
    }

    /// The size of the data, which the first backup needs to estimate its space. Otherwise 0.
    async fn data_bytes(&self, verb: &CaptureBackup) -> Result<u64> {
        if verb.expected.iter().flatten().count() == verb.repositories.len() {
            return Ok(0);
        }
        let data = self.volumes.root_path(&verb.plan.id).join(DATA);
        blocking(move || Ok(tree_bytes(&data))).await
    }

    /// Reads the data into all storages, with reference to an earlier backup if possible. If that
    /// one turns out to be damaged, all data is read.
    async fn read(
        &self,
        verb: &CaptureBackup,
        copies: &mut Copies,
        context: &CallContext,
    ) -> Result<()> {
        let lists =
            self.engine(&verb.plan.engine)?.capabilities().incremental.map(|i| i.manifest_paths());
        let known = match (&verb.base, lists) {
            (Some(on), Some(lists)) => copies.known(on, lists).await.map(Arc::new),
            _ => None,
        };
        let started_at = Instant::now();
        let source = self.source(verb, known, context).await?;
        tracing::debug!(target: "timings", took = ?started_at.elapsed(), "backup: begin in the engine");
        self.read_once(verb, copies, source, context).await?;
        // The barrier of a group cannot be repeated for one member.
        if copies.has_open() && verb.barrier.is_none() {
            tracing::warn!(backup = %verb.label.backup, "the previous backup is damaged, so a full backup is made");
            copies.forget_bases();
            let source = self.source(verb, None, context).await?;
            self.read_once(verb, copies, source, context).await?;
        }
        Ok(())
    }

    /// Reads the data into the storages, and slows down if the replica falls behind.
    async fn read_once(
        &self,
        verb: &CaptureBackup,
        copies: &mut Copies,
        source: Box<dyn SnapshotSource>,
        context: &CallContext,
    ) -> Result<()> {
        let packages = self.package_paths(&verb.plan.version);
        let source =
            super::annotate::with_plan(source, &verb.plan, packages, verb.provenance.clone());
        let Some(limits) = &verb.lag_limits else {
            return copies.read_once(&verb.label, source, &context.progress).await;
        };
        let throttle = Arc::new(LagThrottle::new(limits, &verb.plan.name, &context.progress));
        let source = Box::new(ThrottledSource { source, throttle: throttle.clone() });
        throttle.check(self.probe_both(&verb.plan, limits).await);
        let read = tokio::select! {
            read = copies.read_once(&verb.label, source, &context.progress) => read,
            () = self.keep_checking(&verb.plan, limits, &throttle) => Ok(()),
        };
        context.progress.set_note(None);
        match throttle.failure() {
            // Reading was stopped because of this; the error of the read itself is only a
            // consequence.
            Some(e) if read.is_err() || copies.none_is_good() => Err(e),
            _ => read,
        }
    }

    async fn probe_both(
        &self,
        replica: &NodePlan,
        limits: &LagLimits,
    ) -> (NodeObservation, NodeObservation) {
        futures::join!(self.probe_one(replica), self.probe_one(&limits.primary))
    }

    /// Checks the lag regularly. Never returns.
    async fn keep_checking(&self, replica: &NodePlan, limits: &LagLimits, throttle: &LagThrottle) {
        loop {
            tokio::time::sleep(EVERY).await;
            throttle.check(self.probe_both(replica, limits).await);
        }
    }

    /// Copies a stored backup to another storage, without the engine.
    pub(crate) async fn copy_snapshot(
        &self,
        verb: CopySnapshot,
        context: &CallContext,
    ) -> Result<StoredSnapshot> {
        let _lock = self.locks.hold(format!("backup/{}", verb.backup), &context.progress).await?;
        let _slot = self.storage_slots.take(1, &context.progress).await?;
        let from = self.open_repository(&verb.from).await?;
        let to = within(STORAGE_TIMEOUT, self.config.storages.open(&verb.to, true)).await?;
        moving(
            &context.progress,
            snapshot_copy::copy(&from, &verb.snapshot, &to, &verb.backup, &context.progress),
        )
        .await
    }

    async fn source(
        &self,
        verb: &CaptureBackup,
        known: Option<Arc<BaseBackup>>,
        context: &CallContext,
    ) -> Result<Box<dyn SnapshotSource>> {
        if !verb.shards.is_empty() {
            return self.capture_shards(verb, context).await;
        }
        if let Some(cold) = &verb.cold {
            return self.capture_cold(cold).await;
        }
        let node = self.node(&verb.plan).await?;
        if !self.is_attached(&verb.plan) && !self.is_running(&verb.plan.id).await? {
            let record = self.registry.get(&verb.plan.id)?;
            let is_at_rest = record.initialised
                && record.wanted == DesiredRunState::Stopped
                && verb.barrier.is_none();
            if let Some(stopped) =
                self.backups(&verb.plan.engine)?.cold_backups().filter(|_| is_at_rest)
            {
                return stopped.capture(&node, &context.progress).await;
            }
            let message = format!("{} is not running; start it to make a backup", verb.plan.name);
            return Err(Error::unavailable(ErrorCode::NodeNotRunning, message));
        }
        match (
            &verb.barrier,
            known.clone().zip(self.engine(&verb.plan.engine)?.capabilities().incremental),
        ) {
            (Some(barrier), _) => self.member_source(&node, barrier, known, context).await,
            (None, Some((known, able))) => {
                able.capture_incremental(&node, known, None, &context.progress).await
            }
            (None, None) => {
                self.backups(&verb.plan.engine)?.capture(&node, &context.progress).await
            }
        }
    }

    /// A capture whose point is decided together with those of others.
    pub(crate) async fn member_source(
        &self,
        node: &Node,
        barrier: &GroupBarrier,
        known: Option<Arc<BaseBackup>>,
        context: &CallContext,
    ) -> Result<Box<dyn SnapshotSource>> {
        let engine = self.engine(&node.plan.engine)?;
        let known = known.and_then(|known| Some((engine.capabilities().incremental?, known)));
        let writers = Arc::new(NodeWriters(engine.clone(), node.clone()));
        let member: Arc<dyn BarrierMember> = match self.first_host.get() {
            None => self.barriers.join(barrier, writers, &context.progress),
            Some(first) => {
                Arc::new(FarMember::join(first, barrier, writers, &context.progress).await?)
            }
        };
        let source = match known {
            Some((able, known)) => {
                able.capture_incremental(node, known, Some(member.clone()), &context.progress)
                    .await?
            }
            None => {
                group_barrier::able(&**engine)?
                    .capture_at_gate(node, member.clone(), &context.progress)
                    .await?
            }
        };
        Ok(Box::new(MemberSource { source, member }))
    }

    pub(crate) async fn verify_snapshot(
        &self,
        verb: VerifySnapshot,
        context: &CallContext,
    ) -> Result<SnapshotVerification> {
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
        let keep = Duration::from_secs(verb.keep_seconds);
        let storage = self.open_repository(&verb.repository).await?;
        let until = match storage.locks() {
            Some(locks) => locks.lock(&verb.snapshot, keep).await?,
            None => None,
        };
        Ok(SnapshotLock { until })
    }

    pub(crate) async fn get_backup_metadata(
        &self,
        verb: GetBackupMetadata,
        _: &CallContext,
    ) -> Result<BackupMetadata> {
        Ok(self.open_repository(&verb.repository).await?.metadata(&verb.snapshot).await?.1)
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
            delete(&*self.open_repository(&verb.repository).await?, &verb.snapshots, verb.prune)
                .await
        };
        deleted(result.await)
    }

    pub(crate) async fn remove_repository(
        &self,
        verb: RemoveRepository,
        _: &CallContext,
    ) -> Result<DeleteOutcome> {
        deleted(self.config.storages.remove(&verb.repository).await)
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
        let mut lines = storage.manual_commands(&verb.snapshot, KEY_FILE, TARGET);
        if verb.is_sharded {
            lines.push(format!("# {TARGET} has a folder for each shard. Do the following for each, with that folder as {TARGET}."));
        }
        lines.extend(self.backups(&verb.engine)?.manual_steps(&verb.version));
        Ok(lines)
    }

    pub(crate) async fn open_repository(
        &self,
        repository: &RepositoryRef,
    ) -> Result<Arc<dyn Storage>> {
        self.config.storages.open(repository, false).await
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

pub(crate) async fn delete(storage: &dyn Storage, snapshots: &[String], prune: bool) -> Result<()> {
    storage.delete(snapshots).await?;
    if !prune {
        return Ok(());
    }
    match storage.prune().await {
        // The snapshots are deleted, and the daily prune frees their space.
        Err(e) if e.code == ErrorCode::BackupRunning || e.kind == ErrorKind::Integrity => {
            tracing::info!("the space of deleted backups is freed later: {e}");
            Ok(())
        }
        pruned => pruned.map(drop),
    }
}

/// A storage that refuses deletions is a normal answer, not an error.
pub(crate) fn deleted(result: Result<()>) -> Result<DeleteOutcome> {
    match result {
        Err(e) if refuses_deletion(&e) => Ok(DeleteOutcome { refusal: Some(e.message) }),
        result => result.map(|()| DeleteOutcome::default()),
    }
}

/// The error of one copy, cleaned for the reply. It is logged here, as the call itself succeeds.
fn public_error(e: Error, arguments: &str) -> Error {
    let e = text::sanitize_error(e, arguments);
    tracing::warn!(
        inside = e.internal_detail.as_deref().unwrap_or_default(),
        "a copy of a backup failed: {e}"
    );
    e
}
