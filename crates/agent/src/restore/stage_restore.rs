//! Restores a backup next to a node's current data, and checks it: first the files against their
//! list, then the running engine, in an instance without network access. The current data is not
//! touched; a later call swaps the two. The isolated instance always ends with the call.
//!
//! A label is the name of the directory that the backup is restored to, and a marker is the file
//! that records how far the restore has come. A reply's field `facts` is the backup's metadata.

use crate::{
    agent::{Agent, CallContext},
    host::{files::blocking, owner::Owner},
    node::{
        heartbeat::with_heartbeat,
        lifecycle::{IfUnknown, staging_lock_key},
        volumes::{DirectoryState, Label},
    },
    restore::{
        checks::restore_test_timeout,
        delta::comparison::Comparison,
        disk_watch::RestorePurpose,
        markers::{Marker, Stage},
        shard_parts::ShardParts,
        sinks::DirectorySink,
    },
};
use mainstay_drivers::{
    engine::{Exposure, Node, NodePlan, RestoreHooks},
    runtime::{InstanceId, StopMode},
    storage::{SnapshotEntryKind, SnapshotSink, Storage},
};
use mainstay_model::{
    Error, ErrorCode, ErrorKind, NodeId, Result,
    backup::{BackupMetadata, Check, ensure_checks_passed},
    restore::DeltaBytes,
};
use mainstay_rpc::verbs::{StageRestore, StagedData};
use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
    sync::{Arc, atomic::AtomicBool},
    time::Instant,
};

/// The results of the isolated instance.
pub(super) struct RestoreChecks {
    pub checks: Vec<Check>,
    /// The additional checks of a restore test.
    pub test_checks: Vec<Check>,
    /// The answers of one shard to assertions that name no key.
    pub answers: BTreeMap<String, String>,
    pub start_seconds: f64,
}

/// The files with which the directory of a restore begins.
pub(super) enum InitialFiles {
    Empty,
    /// Reflinks of the files in this directory.
    Clone(PathBuf),
    /// The files that the directory already has, with the comparison from while they were in use.
    Existing(Option<Comparison>),
}

pub(super) struct FetchedFiles {
    pub sink: Arc<DirectorySink>,
    /// The size of all files.
    pub bytes: u64,
    pub delta: Option<DeltaBytes>,
}

/// A running restore.
pub(super) struct StagedRestore<'a> {
    pub verb: &'a StageRestore,
    pub label: &'a Label,
    pub node: Node,
    /// The engine's hooks, or `None` if the engine reads the files after they were written.
    pub hooks: Option<Arc<dyn RestoreHooks>>,
    pub owner: Option<Owner>,
    pub instance: InstanceId,
    pub context: &'a CallContext,
    /// Whether the WAL to replay was downloaded already.
    pub is_wal_fetched: AtomicBool,
    /// The shards of the backup that are restored. Empty if it has none.
    pub shards: Vec<u32>,
    /// Another restore of the same backup and WAL, which gets every file that this one downloads.
    /// Both are only read, and then deleted.
    pub twin: Option<&'a StagedRestore<'a>>,
}

impl<'a> StagedRestore<'a> {
    pub fn with_twin(&self) -> impl Iterator<Item = &StagedRestore<'a>> {
        std::iter::once(self).chain(self.twin)
    }
}

/// Returns the ID of the instance that runs next to a node's data. IDs of nodes have no dot.
pub(super) fn isolated_instance_id(node: &NodeId, label: &Label) -> InstanceId {
    InstanceId(format!("{node}.{}", label.as_str()))
}

/// Returns the node of an isolated instance, or `None` for other instances.
fn isolated_node(id: &InstanceId) -> Option<NodeId> {
    NodeId::parse(id.0.split_once('.')?.0)
}

impl Agent {
    pub(crate) async fn stage_restore(
        &self,
        verb: StageRestore,
        context: &CallContext,
    ) -> Result<StagedData> {
        self.restore_from(verb, InitialFiles::Empty, context).await
    }

    /// Restores the backup to the directory `verb.label`, beginning with the files of `start`. A
    /// repeated call returns the earlier result. After a failure, the directory is deleted.
    pub(super) async fn restore_from(
        &self,
        verb: StageRestore,
        start: InitialFiles,
        context: &CallContext,
    ) -> Result<StagedData> {
        let label = Label::parse(&verb.label)?;
        if verb.restore_test.is_some() {
            context.progress.set_background();
        }
        // `lock_node` validates the call and saves the plan. The work holds only the staging lock.
        drop(self.lock_node(&verb.plan, context, IfUnknown::Refuse).await?);
        let _lock = self.locks.acquire(staging_lock_key(&verb.plan.id), &context.progress).await?;
        if let Some(reply) = self.finished_restore(&verb, &label)? {
            return Ok(reply);
        }
        self.clear_unfinished(&verb.plan, &label).await?;
        let outcome = self.restore_watching_disk(&verb, &label, start, context).await;
        if outcome.is_err()
            && let Err(e) = self.remove_staged_data(&verb.plan, &label).await
        {
            tracing::warn!(node = %verb.plan.id, "the data of a failed restore is still there; the next restore deletes it: {e}");
        }
        outcome
    }

    /// Returns the result if an earlier call has already finished this restore.
    pub(super) fn finished_restore(
        &self,
        verb: &StageRestore,
        label: &Label,
    ) -> Result<Option<StagedData>> {
        let until = verb.replay.as_ref().map(|replay| replay.until);
        let is_same_restore = |marker: &Marker| {
            marker.snapshot == verb.snapshot
                && marker.source == verb.repository.cluster
                && marker.until == until
        };
        let Some(marker) = self.markers.get(&verb.plan.id, label)?.filter(is_same_restore) else {
            return Ok(None);
        };
        let exists = self.volumes.verified_root(&verb.plan)?.dir_state(label.as_str())?
            == DirectoryState::NonEmpty;
        Ok(match marker.stage {
            Stage::Ready { reply } if exists => Some(*reply),
            _ => None,
        })
    }

    /// Deletes an unfinished restore with this label. Fails for a directory without a marker, which
    /// holds other data.
    pub(super) async fn clear_unfinished(&self, plan: &NodePlan, label: &Label) -> Result<()> {
        let root = self.volumes.verified_root(plan)?;
        let exists = root.dir_state(label.as_str())? != DirectoryState::Missing;
        if exists && self.markers.get(&plan.id, label)?.is_none() {
            let message = format!(
                "\"{}\" in {} has data that was kept aside; delete it first",
                label.as_str(),
                root.path().display()
            );
            return Err(Error::conflict(ErrorCode::DirectoryExists, message));
        }
        self.remove_staged_data(plan, label).await
    }

    pub(super) async fn restore_watching_disk(
        &self,
        verb: &StageRestore,
        label: &Label,
        start: InitialFiles,
        context: &CallContext,
    ) -> Result<StagedData> {
        let work = Box::pin(self.fetch_and_check(verb, label, start, context));
        self.watch_disk(&verb.plan.id, RestorePurpose::of_restore(verb), &context.progress, work)
            .await
    }

    /// Does all steps of a restore, and records each completed stage in the marker.
    async fn fetch_and_check(
        &self,
        verb: &StageRestore,
        label: &Label,
        start: InitialFiles,
        context: &CallContext,
    ) -> Result<StagedData> {
        let started_at = Instant::now();
        let mut staged = self.begin_staging(verb, label, context).await?;
        if let InitialFiles::Existing(Some(ahead)) = &start {
            staged.hooks.clone_from(&ahead.hooks);
        }
        let storage = self.open_repository(&verb.repository).await?;
        let (_, metadata) = storage.metadata(&verb.snapshot).await?;
        if !self
            .engine(&verb.plan.engine)?
            .info()
            .reads_backups_of
            .contains(&metadata.engine.as_str())
        {
            require_same_engine(&verb.plan, &metadata)?;
        }
        // Fetch the files: only those that differ from `start` if possible, otherwise all.
        let parts = ShardParts::select(&metadata, verb.slots.as_ref())?;
        staged.shards = parts.numbers();
        let FetchedFiles { sink, bytes, delta } = match self
            .fetch_delta(&staged, storage.as_ref(), start)
            .await?
        {
            Some(fetched) => fetched,
            None => {
                let bytes = self.require_space_for_snapshot(storage.as_ref(), verb, &parts).await?;
                let fetching = Box::pin(self.fetch_all(&staged, storage.as_ref(), &parts, bytes));
                FetchedFiles {
                    sink: self.with_wal_download(&staged, fetching).await?,
                    bytes,
                    delta: None,
                }
            }
        };
        // Check the files, and add the WAL to replay.
        let backups = self.backups(&verb.plan.engine)?;
        context.progress.start_phase("checking the files");
        let hooks = staged.hooks.as_deref();
        let preparing = match hooks {
            Some(hooks) => hooks.prepare_restore(parts.first()),
            None => backups.prepare_restore(&staged.node, parts.first()),
        };
        let prepared = with_heartbeat(&context.progress, "checking the files", preparing).await?;
        let mut checks = require_passed_except_counts(prepared)?;
        match &verb.replay {
            Some(replay) if staged.shards.is_empty() => self.fetch_wal(&staged, replay).await?,
            Some(replay) => checks.extend(require_passed_except_counts(
                Box::pin(self.prepare_shard_replays(&staged, &parts, replay)).await?,
            )?),
            None => {}
        }
        self.save_stage_marker(&staged, Stage::Prepared).await?;
        // Run the engine on the data. If that fails, its log may show that the data is damaged.
        let result = match self.check_with_timeout(&staged, &parts, bytes).await {
            Err(e) if e.kind != ErrorKind::Integrity => {
                let replay_error = match &verb.replay {
                    Some(_) => self.find_replay_error(&staged.node, &staged.instance).await,
                    None => None,
                };
                Err(match replay_error {
                    Some(replay_error) => replay_error,
                    None => self.explain_failure(&verb.plan.engine, &staged.instance, e).await,
                })
            }
            outcome => outcome,
        };
        // The isolated instance always ends here.
        let ended = self.remove_isolated_instance(&staged.instance, StopMode::Kill).await;
        let outcome = result?;
        ended?;
        checks.extend(outcome.checks);
        self.save_stage_marker(&staged, Stage::Checked).await?;
        let finishing = match hooks {
            Some(hooks) => hooks.finish_restore(),
            None => backups.finish_restore(&staged.node),
        };
        with_heartbeat(&context.progress, "checking every page", finishing).await?;
        // The caller judges a restore test, together with its additional checks.
        if !verb.accept_differences && verb.restore_test.is_none() {
            ensure_checks_passed(&checks)?;
        }
        // The sync uses the descriptor from before the first write, as a later one would not report
        // a failed write that another sync has seen.
        blocking(move || Ok(sink.sync()?)).await?;
        self.clear_isolated_files(&verb.plan.id, label).await?;
        let seconds = started_at.elapsed().as_secs_f64();
        let start_seconds = outcome.start_seconds;
        let reply = StagedData {
            checks,
            facts: metadata,
            bytes,
            seconds,
            start_seconds,
            test_checks: outcome.test_checks,
            answers: outcome.answers,
            delta,
        };
        self.save_stage_marker(&staged, Stage::Ready { reply: Box::new(reply.clone()) }).await?;
        Ok(reply)
    }

    /// Prepares the paths of the isolated instance and the engine's hooks. It fetches nothing yet.
    pub(super) async fn begin_staging<'a>(
        &self,
        verb: &'a StageRestore,
        label: &'a Label,
        context: &'a CallContext,
    ) -> Result<StagedRestore<'a>> {
        let live = self.node(&verb.plan).await?;
        let owner = Owner::for_user(live.installed.user.as_deref())?;
        let paths = self.volumes.prepare_staging(&verb.plan, label, owner.as_ref())?;
        let node = Node { paths, exposure: Exposure::Isolated, ..live };
        // A restore test has no hooks, as the engine's own tools check it from the disk.
        let hooks = if verb.restore_test.is_none() {
            self.backups(&verb.plan.engine)?.begin_restore(&node)
        } else {
            None
        };
        Ok(StagedRestore {
            verb,
            label,
            node,
            hooks,
            owner,
            instance: isolated_instance_id(&verb.plan.id, label),
            context,
            is_wal_fetched: AtomicBool::new(false),
            shards: vec![],
            twin: None,
        })
    }

    /// Returns the size of the snapshot's files. Fails unless they and the WAL fit on the disk.
    async fn require_space_for_snapshot(
        &self,
        storage: &dyn Storage,
        verb: &StageRestore,
        parts: &ShardParts,
    ) -> Result<u64> {
        let size = |kind: &SnapshotEntryKind| {
            if let SnapshotEntryKind::File { size } = kind { *size } else { 0 }
        };
        let bytes: u64 = storage
            .entries(&verb.snapshot)
            .await?
            .iter()
            .filter(|e| parts.contains(&e.path))
            .map(|e| size(&e.kind))
            .sum();
        let wal_bytes = verb.replay.as_ref().map_or(0, |replay| replay.bytes);
        self.require_space(verb, bytes, wal_bytes).await.map(|()| bytes)
    }

    /// Downloads all files of `parts`, whose total size is `bytes`. The caller must sync the
    /// returned sink.
    async fn fetch_all(
        &self,
        staged: &StagedRestore<'_>,
        storage: &dyn Storage,
        parts: &ShardParts,
        bytes: u64,
    ) -> Result<Arc<DirectorySink>> {
        let progress = &staged.context.progress;
        self.save_stage_marker(staged, Stage::Fetching).await?;
        let root = self.volumes.verified_root(&staged.verb.plan)?;
        root.ensure_dir(staged.label.as_str(), staged.owner.as_ref())?;
        let engine = Arc::clone(self.engine(&staged.verb.plan.engine)?);
        let parts = parts.clone();
        let map_path = move |snapshot_path: &Path| {
            parts.restored_path(snapshot_path, |inside| {
                engine.capabilities().backups?.restored_path(inside)
            })
        };
        let sink = Arc::new(
            DirectorySink::new(root.open(staged.label.as_str())?, staged.owner.clone(), map_path)
                .with_hooks(staged.hooks.clone()),
        );
        progress.start_phase("fetching the backup");
        progress.set_total(bytes);
        let result = storage
            .get(&staged.verb.snapshot, Arc::clone(&sink) as Arc<dyn SnapshotSink>, progress)
            .await;
        if let Some(entry) = sink.refusal() {
            return Err(Error::invalid("snapshot", entry).with_code(ErrorCode::UnsafeArchive));
        }
        result.map(|()| sink)
    }

    /// Checks the data in isolation, with a time limit if this is a restore test.
    async fn check_with_timeout(
        &self,
        staged: &StagedRestore<'_>,
        parts: &ShardParts,
        bytes: u64,
    ) -> Result<RestoreChecks> {
        let running = self.check_in_isolation(staged, parts);
        if staged.verb.restore_test.is_none() {
            return running.await;
        }
        // A replay is several times slower than reading.
        let wal_bytes = staged.verb.replay.as_ref().map_or(0, |replay| replay.bytes);
        let limit = restore_test_timeout(bytes + 4 * wal_bytes);
        let timed_out = |_| {
            Error::timed_out(format!(
                "the restore test was stopped: its instance was not checked within {} minutes",
                limit.as_secs() / 60
            ))
        };
        tokio::time::timeout(limit, running).await.map_err(timed_out)?
    }

    /// Starts the isolated instance, checks it and stops it. The caller makes sure that it ends.
    pub(super) async fn check_in_isolation(
        &self,
        staged: &StagedRestore<'_>,
        parts: &ShardParts,
    ) -> Result<RestoreChecks> {
        let engine = self.engine(&staged.verb.plan.engine)?;
        let progress = &staged.context.progress;
        let mut shards = parts.restored_in(&staged.node.paths.data);
        let mut checks = Box::pin(self.replay_further_shards(staged, &mut shards)).await?;
        progress.start_phase("starting the restored database in isolation");
        let mut service = engine.service_for(&staged.node).await?;
        service.spec.restarts = 0;
        service.spec.background = staged.verb.restore_test.is_some();
        let started_at = Instant::now();
        self.start_isolated(&staged.node, &staged.instance, &service, progress).await?;
        let start_seconds = started_at.elapsed().as_secs_f64();
        progress.start_phase("checking the restored database");
        let metadata = parts.first();
        let slots = staged.verb.slots.as_ref();
        // The keys of several shards are merged into one node, which keeps only those in `slots`.
        let is_merged = shards.len() > 1 || slots.is_some();
        if is_merged {
            let merging = self.sharding(&staged.verb.plan)?.merge(&staged.node, &shards, slots);
            checks.extend(require_passed_except_counts(
                with_heartbeat(progress, "choosing the keys of the shard", merging).await?,
            )?);
        }
        // After WAL was replayed or parts were merged, the numbers from the end of the backup no
        // longer apply.
        let without_counts = BackupMetadata {
            exact: Default::default(),
            estimates: Default::default(),
            stop: None,
            ..metadata.clone()
        };
        let metadata =
            if staged.verb.replay.is_some() || is_merged { &without_counts } else { metadata };
        let engine_checks = with_heartbeat(
            progress,
            "checking the restored database",
            self.run_engine_checks(staged, metadata),
        )
        .await?;
        checks.extend(
            engine_checks.into_iter().filter(|check| !(is_merged && check.compares_counts())),
        );
        let mut test_checks = vec![];
        let mut answers = BTreeMap::new();
        if let Some(mut options) = staged.verb.restore_test.clone() {
            if let Some(slots) = slots {
                (options, answers) = self.split_assertions(&staged.node, &options, slots).await?;
            }
            test_checks = self
                .run_test_checks(&staged.node, &staged.instance, metadata, &options, progress)
                .await?;
        }
        self.stop_cleanly(&staged.instance, staged.context).await?;
        if staged.verb.restore_test.is_some() {
            test_checks.push(self.check_log(&staged.verb.plan.engine, &staged.instance).await?);
        }
        Ok(RestoreChecks { checks, test_checks, answers, start_seconds })
    }

    /// Finishes the replay of WAL, if any, and runs the engine's own checks of the running
    /// instance.
    async fn run_engine_checks(
        &self,
        staged: &StagedRestore<'_>,
        metadata: &BackupMetadata,
    ) -> Result<Vec<Check>> {
        let backups = self.backups(&staged.verb.plan.engine)?;
        let Some(replay) = &staged.verb.replay else {
            return require_passed_except_counts(
                backups.check_restore(&staged.node, metadata).await?,
            );
        };
        let mut checks = require_passed_except_counts(vec![
            self.wal_archiver(&staged.verb.plan.engine)?
                .finish_replay(&staged.node, &replay.target())
                .await?,
        ])?;
        checks.extend(require_passed_except_counts(
            backups.check_restore(&staged.node, metadata).await?,
        )?);
        Ok(checks)
    }

    pub(super) async fn save_stage_marker(
        &self,
        staged: &StagedRestore<'_>,
        stage: Stage,
    ) -> Result<()> {
        let marker = Marker {
            snapshot: staged.verb.snapshot.clone(),
            source: staged.verb.repository.cluster.clone(),
            until: staged.verb.replay.as_ref().map(|replay| replay.until),
            stage,
        };
        self.markers.put(&staged.verb.plan.id, staged.label, marker).await
    }

    /// Deletes the directory `label`, its marker, and the files of its instance.
    pub(crate) async fn remove_staged_data(&self, plan: &NodePlan, label: &Label) -> Result<()> {
        self.remove_isolated_instance(&isolated_instance_id(&plan.id, label), StopMode::Kill)
            .await?;
        if self.volumes.root(&plan.id)?.is_some() {
            let root = self.volumes.verified_root(plan)?;
            let name = label.clone();
            blocking(move || root.discard(name.as_str())).await?;
        }
        self.clear_isolated_files(&plan.id, label).await?;
        self.markers.remove(&plan.id, label).await
    }

    /// Deletes the isolated instance's own files. The restored data stays.
    pub(crate) async fn clear_isolated_files(&self, node: &NodeId, label: &Label) -> Result<()> {
        let volumes = self.volumes.clone();
        let node = node.clone();
        let label = label.clone();
        blocking(move || volumes.remove_staging(&node, &label)).await
    }

    pub(super) async fn remove_isolated_instance(
        &self,
        id: &InstanceId,
        mode: StopMode,
    ) -> Result<()> {
        self.config.runtime.stop(id, mode).await?;
        self.config.runtime.remove(id).await
    }

    /// Ends the isolated instances of a node, or with `None` all that an earlier agent left.
    pub(crate) async fn end_isolated_instances(&self, node: Option<&NodeId>) -> Result<()> {
        for instance in self.config.runtime.list().await? {
            let Some(owning_node) = isolated_node(&instance.id) else { continue };
            if node.is_none_or(|n| *n == owning_node) {
                self.remove_isolated_instance(&instance.id, StopMode::Kill).await?;
            }
        }
        Ok(())
    }
}

fn require_same_engine(plan: &NodePlan, metadata: &BackupMetadata) -> Result<()> {
    if metadata.engine == plan.engine {
        return Ok(());
    }
    let message = format!(
        "the backup was made by {}, but {} uses {}",
        mainstay_model::error::sanitize(&metadata.engine),
        plan.name,
        plan.engine
    );
    Err(Error::conflict(ErrorCode::OtherEngine, message))
}

/// Returns the checks, or the error of the first one that failed. Counts alone do not fail here:
/// they are judged last, when everything else is known to be good.
pub(super) fn require_passed_except_counts(checks: Vec<Check>) -> Result<Vec<Check>> {
    match checks.iter().any(|c| c.failed() && !c.compares_counts()) {
        true => ensure_checks_passed(&checks).map(|()| checks),
        false => Ok(checks),
    }
}
