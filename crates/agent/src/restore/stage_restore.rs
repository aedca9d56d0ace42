//! Restores a backup next to a node's current data, and checks it: the files against their list,
//! then the running engine, in an instance without network access. After that, it can replace the
//! current data, which is not touched before. The isolated instance always ends with the call.

use crate::{
    agent::{Agent, CallContext},
    host::{files::blocking, owner::Owner},
    node::{
        heartbeat::with_heartbeat,
        lifecycle::{IfUnknown, staging_lock_key},
        ready::{AwaitedInstance, is_ready},
        volumes::{DirectoryState, Label},
    },
    restore::{
        checks::drill_limit,
        delta::comparison::Comparison,
        disk_watch::Purpose,
        markers::{Marker, Stage},
        shard_parts::ShardParts,
        sinks::DirectorySink,
    },
};
use mainstay_drivers::{
    engine::{Exposure, Node, NodePlan, RestoreHooks},
    runtime::{InstanceId, StopMode},
    storage::{SnapshotEntryKind, SnapshotSink, Storage},
    wal_archive::ReplayTarget,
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
    pub proof: Vec<Check>,
    pub answers: BTreeMap<String, String>,
    pub start_seconds: f64,
}

/// What the directory of a restore begins with.
pub(super) enum Start {
    Empty,
    /// Reflinks of the files in this directory.
    Clone(PathBuf),
    /// The files that it has, with what was found out while they were in use.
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
    /// `None` if the engine reads the files after they were written.
    pub restore: Option<Arc<dyn RestoreHooks>>,
    pub owner: Option<Owner>,
    pub instance: InstanceId,
    pub act: &'a CallContext,
    /// Whether the WAL to replay was downloaded already.
    pub has_wal_ahead: AtomicBool,
}

/// The ID of the instance that runs next to a node's data. IDs of nodes have no dot.
pub(super) fn isolated(node: &NodeId, label: &Label) -> InstanceId {
    InstanceId(format!("{node}.{}", label.as_str()))
}

/// The node of an isolated instance; `None` for other instances.
fn isolated_node(id: &InstanceId) -> Option<NodeId> {
    NodeId::parse(id.0.split_once('.')?.0)
}

impl Agent {
    pub(crate) async fn stage_restore(
        &self,
        verb: StageRestore,
        context: &CallContext,
    ) -> Result<StagedData> {
        self.restore_from(verb, Start::Empty, context).await
    }

    pub(super) async fn restore_from(
        &self,
        verb: StageRestore,
        start: Start,
        context: &CallContext,
    ) -> Result<StagedData> {
        let label = Label::parse(&verb.label)?;
        if verb.restore_test.is_some() {
            context.progress.set_background();
        }
        drop(self.lock_node(&verb.plan, context, IfUnknown::Refuse).await?);
        let _lock = self.locks.hold(staging_lock_key(&verb.plan.id), &context.progress).await?;
        if let Some(reply) = self.restored_already(&verb, &label)? {
            return Ok(reply);
        }
        self.make_room(&verb.plan, &label).await?;
        let outcome = self.restore(&verb, &label, start, context).await;
        if outcome.is_err()
            && let Err(e) = self.clear_beside(&verb.plan, &label).await
        {
            tracing::warn!(node = %verb.plan.id, "the data of a failed restore is still there; the next restore deletes it: {e}");
        }
        outcome
    }

    /// The result, if an earlier call has already restored it.
    pub(super) fn restored_already(
        &self,
        verb: &StageRestore,
        label: &Label,
    ) -> Result<Option<StagedData>> {
        let until = verb.replay.as_ref().map(|r| r.until);
        let same = |m: &Marker| {
            m.snapshot == verb.snapshot && m.source == verb.repository.cluster && m.until == until
        };
        let Some(marker) = self.markers.get(&verb.plan.id, label)?.filter(same) else {
            return Ok(None);
        };
        let there = self.volumes.verified_root(&verb.plan)?.dir_state(label.as_str())?
            == DirectoryState::NonEmpty;
        Ok(match marker.stage {
            Stage::Ready { reply } if there => Some(*reply),
            _ => None,
        })
    }

    /// Deletes an unfinished restore with this label. A directory without a marker is something
    /// else and is kept.
    pub(super) async fn make_room(&self, plan: &NodePlan, label: &Label) -> Result<()> {
        let root = self.volumes.verified_root(plan)?;
        let taken = root.dir_state(label.as_str())? != DirectoryState::Missing;
        if taken && self.markers.get(&plan.id, label)?.is_none() {
            let message = format!(
                "\"{}\" in {} has data that was kept aside; delete it first",
                label.as_str(),
                root.path().display()
            );
            return Err(Error::conflict(ErrorCode::DirectoryExists, message));
        }
        self.clear_beside(plan, label).await
    }

    pub(super) async fn restore(
        &self,
        verb: &StageRestore,
        label: &Label,
        start: Start,
        context: &CallContext,
    ) -> Result<StagedData> {
        let work = Box::pin(self.fetch_and_check(verb, label, start, context));
        self.watch_disk(&verb.plan.id, Purpose::of_restore(verb), &context.progress, work).await
    }

    async fn fetch_and_check(
        &self,
        verb: &StageRestore,
        label: &Label,
        start: Start,
        context: &CallContext,
    ) -> Result<StagedData> {
        let started_at = Instant::now();
        let mut beside = self.beside(verb, label, context).await?;
        if let Start::Existing(Some(ahead)) = &start {
            beside.restore.clone_from(&ahead.engine);
        }
        let storage = self.open_repository(&verb.repository).await?;
        let (_, facts) = storage.metadata(&verb.snapshot).await?;
        if !self.engine(&verb.plan.engine)?.info().reads_backups_of.contains(&facts.engine.as_str())
        {
            refuse_other_engine(&verb.plan, &facts)?;
        }
        let parts = ShardParts::of(&facts, verb.slots.as_ref())?;
        let FetchedFiles { sink, bytes, delta } =
            match self.fetch_delta(&beside, storage.as_ref(), start).await? {
                Some(fetched) => fetched,
                None => {
                    let bytes = self.refuse_without_space(storage.as_ref(), verb, &parts).await?;
                    let fetching = Box::pin(self.fetch(&beside, storage.as_ref(), &parts, bytes));
                    FetchedFiles {
                        sink: self.with_wal_ahead(&beside, fetching).await?,
                        bytes,
                        delta: None,
                    }
                }
            };
        let backups = self.backups(&verb.plan.engine)?;
        context.progress.start_phase("checking the files");
        let restore = beside.restore.as_deref();
        let preparing = restore.map_or_else(
            || backups.prepare_restore(&beside.node, parts.first()),
            |restore| restore.prepare_restore(parts.first()),
        );
        let prepared = with_heartbeat(&context.progress, "checking the files", preparing).await?;
        let mut checks = good(prepared)?;
        if let Some(replay) = &verb.replay {
            self.fetch_wal(&beside, replay).await?;
        }
        self.mark(&beside, Stage::Prepared).await?;
        let started = match self.check_in_time(&beside, &parts, bytes).await {
            Err(e) if e.kind != ErrorKind::Integrity => {
                Err(self.broke_off(&verb.plan.engine, &beside.instance, e).await)
            }
            ran => ran,
        };
        // The isolated instance always ends here.
        let ended = self.end_isolated(&beside.instance, StopMode::Kill).await;
        let ran = started?;
        ended?;
        checks.extend(ran.checks);
        self.mark(&beside, Stage::Checked).await?;
        let settling = restore
            .map_or_else(|| backups.finish_restore(&beside.node), RestoreHooks::finish_restore);
        with_heartbeat(&context.progress, "checking every page", settling).await?;
        // A restore test is judged by its caller, together with its proof.
        if !verb.accept_differences && verb.restore_test.is_none() {
            ensure_checks_passed(&checks)?;
        }
        // Through the descriptor from before the first write: a later one is not told of a failed
        // write that another sync has seen.
        blocking(move || Ok(sink.sync()?)).await?;
        self.clear_isolated_files(&verb.plan.id, label).await?;
        let seconds = started_at.elapsed().as_secs_f64();
        let start_seconds = ran.start_seconds;
        let reply = StagedData {
            checks,
            facts,
            bytes,
            seconds,
            start_seconds,
            test_checks: ran.proof,
            answers: ran.answers,
            delta,
        };
        self.mark(&beside, Stage::Ready { reply: Box::new(reply.clone()) }).await?;
        Ok(reply)
    }

    pub(super) async fn beside<'a>(
        &self,
        verb: &'a StageRestore,
        label: &'a Label,
        context: &'a CallContext,
    ) -> Result<StagedRestore<'a>> {
        let served = self.node(&verb.plan).await?;
        let owner = Owner::for_user(served.installed.user.as_deref())?;
        let paths = self.volumes.prepare_staging(&verb.plan, label, owner.as_ref())?;
        let node = Node { paths, exposure: Exposure::Isolated, ..served };
        // A restore test is judged by the engine's own tools, from the disk.
        let restore = if verb.restore_test.is_none() {
            self.backups(&verb.plan.engine)?.begin_restore(&node)
        } else {
            None
        };
        Ok(StagedRestore {
            verb,
            label,
            node,
            restore,
            owner,
            instance: isolated(&verb.plan.id, label),
            act: context,
            has_wal_ahead: AtomicBool::new(false),
        })
    }

    /// The size of the snapshot's files. An error unless they and the WAL fit on the disk.
    async fn refuse_without_space(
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
            .filter(|e| parts.has(&e.path))
            .map(|e| size(&e.kind))
            .sum();
        let log_bytes = verb.replay.as_ref().map_or(0, |replay| replay.bytes);
        self.require_space(verb, bytes, log_bytes).await.map(|()| bytes)
    }

    async fn fetch(
        &self,
        beside: &StagedRestore<'_>,
        storage: &dyn Storage,
        parts: &ShardParts,
        bytes: u64,
    ) -> Result<Arc<DirectorySink>> {
        let progress = &beside.act.progress;
        self.mark(beside, Stage::Fetching).await?;
        let root = self.volumes.verified_root(&beside.verb.plan)?;
        root.ensure_dir(beside.label.as_str(), beside.owner.as_ref())?;
        let engine = Arc::clone(self.engine(&beside.verb.plan.engine)?);
        let parts = parts.clone();
        let place = move |snapshot_path: &Path| {
            parts
                .place(snapshot_path, |inside| engine.capabilities().backups?.restored_path(inside))
        };
        let sink = Arc::new(
            DirectorySink::new(root.open(beside.label.as_str())?, beside.owner.clone(), place)
                .through(beside.restore.clone()),
        );
        progress.start_phase("fetching the backup");
        progress.set_total(bytes);
        let got = storage
            .get(&beside.verb.snapshot, Arc::clone(&sink) as Arc<dyn SnapshotSink>, progress)
            .await;
        if let Some(entry) = sink.refused() {
            return Err(Error::invalid("snapshot", entry).with_code(ErrorCode::UnsafeArchive));
        }
        got.map(|()| sink)
    }

    /// A restore test has a time limit.
    async fn check_in_time(
        &self,
        beside: &StagedRestore<'_>,
        parts: &ShardParts,
        bytes: u64,
    ) -> Result<RestoreChecks> {
        let running = self.check_running(beside, parts);
        if beside.verb.restore_test.is_none() {
            return running.await;
        }
        let limit = drill_limit(bytes);
        let late = |_| {
            Error::timed_out(format!(
                "the restore test was stopped: its instance was not checked within {} minutes",
                limit.as_secs() / 60
            ))
        };
        tokio::time::timeout(limit, running).await.map_err(late)?
    }

    /// Starts the isolated instance, checks it and stops it. The caller makes sure that it ends.
    pub(super) async fn check_running(
        &self,
        beside: &StagedRestore<'_>,
        parts: &ShardParts,
    ) -> Result<RestoreChecks> {
        let engine = self.engine(&beside.verb.plan.engine)?;
        let progress = &beside.act.progress;
        progress.start_phase("starting the restored database in isolation");
        let mut service = engine.service_for(&beside.node).await?;
        service.spec.restarts = 0;
        service.spec.background = beside.verb.restore_test.is_some();
        let started_at = Instant::now();
        self.ensure_instance(&beside.node, &beside.instance, &service).await?;
        let awaited = AwaitedInstance {
            node: &beside.node,
            instance: beside.instance.clone(),
            log_file: &service.spec.log_file,
            ready_within: service.ready_within,
            progress,
            is_trial: false,
        };
        self.wait_until(&awaited, is_ready).await?;
        let start_seconds = started_at.elapsed().as_secs_f64();
        progress.start_phase("checking the restored database");
        let facts = parts.first();
        let slots = beside.verb.slots.as_ref();
        let parts = parts.restored_in(&beside.node.paths.data);
        let mut checks = vec![];
        let is_merged = parts.len() > 1 || slots.is_some();
        if is_merged {
            let merging = self.sharding(&beside.verb.plan)?.merge(&beside.node, &parts, slots);
            checks =
                good(with_heartbeat(progress, "choosing the keys of the shard", merging).await?)?;
        }
        // After WAL was replayed or parts were merged, the numbers from the end of the backup no
        // longer apply.
        let gone_on = BackupMetadata {
            exact: Default::default(),
            estimates: Default::default(),
            stop: None,
            ..facts.clone()
        };
        let facts = if beside.verb.replay.is_some() || is_merged { &gone_on } else { facts };
        let later =
            with_heartbeat(progress, "checking the restored database", self.checked(beside, facts))
                .await?;
        checks.extend(later.into_iter().filter(|check| !(is_merged && check.compares_counts())));
        let mut proof = vec![];
        let mut answers = BTreeMap::new();
        if let Some(mut drill) = beside.verb.restore_test.clone() {
            if let Some(slots) = slots {
                (drill, answers) = self.drill_of_shard(&beside.node, &drill, slots).await?;
            }
            proof = self.prove(&beside.node, &beside.instance, facts, &drill, progress).await?;
        }
        self.stop_cleanly(&beside.instance, beside.act).await?;
        if beside.verb.restore_test.is_some() {
            proof.push(self.read_log(&beside.verb.plan.engine, &beside.instance).await?);
        }
        Ok(RestoreChecks { checks, proof, answers, start_seconds })
    }

    /// The engine's own checks of the running instance, after WAL was replayed.
    async fn checked(
        &self,
        beside: &StagedRestore<'_>,
        facts: &BackupMetadata,
    ) -> Result<Vec<Check>> {
        let backups = self.backups(&beside.verb.plan.engine)?;
        let Some(replay) = &beside.verb.replay else {
            return good(backups.check_restore(&beside.node, facts).await?);
        };
        let goal = ReplayTarget { until: replay.until, is_end: replay.is_end };
        let mut checks = good(vec![
            self.wal_archiver(&beside.verb.plan.engine)?.finish_replay(&beside.node, goal).await?,
        ])?;
        checks.extend(good(backups.check_restore(&beside.node, facts).await?)?);
        Ok(checks)
    }

    pub(super) async fn mark(&self, beside: &StagedRestore<'_>, stage: Stage) -> Result<()> {
        let marker = Marker {
            snapshot: beside.verb.snapshot.clone(),
            source: beside.verb.repository.cluster.clone(),
            until: beside.verb.replay.as_ref().map(|r| r.until),
            stage,
        };
        self.markers.put(&beside.verb.plan.id, beside.label, marker).await
    }

    /// Deletes the directory `label`, its marker, and the files of its instance.
    pub(crate) async fn clear_beside(&self, plan: &NodePlan, label: &Label) -> Result<()> {
        self.end_isolated(&isolated(&plan.id, label), StopMode::Kill).await?;
        if self.volumes.root(&plan.id)?.is_some() {
            let root = self.volumes.verified_root(plan)?;
            let name = label.clone();
            blocking(move || root.discard(name.as_str())).await?;
        }
        self.clear_isolated_files(&plan.id, label).await?;
        self.markers.remove(&plan.id, label).await
    }

    pub(crate) async fn clear_isolated_files(&self, node: &NodeId, label: &Label) -> Result<()> {
        let volumes = self.volumes.clone();
        let node = node.clone();
        let label = label.clone();
        blocking(move || volumes.remove_staging(&node, &label)).await
    }

    pub(super) async fn end_isolated(&self, id: &InstanceId, mode: StopMode) -> Result<()> {
        self.config.runtime.stop(id, mode).await?;
        self.config.runtime.remove(id).await
    }

    /// Ends the isolated instances of a node, or all that an earlier agent left.
    pub(crate) async fn end_isolated_of(&self, node: Option<&NodeId>) -> Result<()> {
        for instance in self.config.runtime.list().await? {
            let Some(of) = isolated_node(&instance.id) else { continue };
            if node.is_none_or(|n| *n == of) {
                self.end_isolated(&instance.id, StopMode::Kill).await?;
            }
        }
        Ok(())
    }
}

fn refuse_other_engine(plan: &NodePlan, facts: &BackupMetadata) -> Result<()> {
    if facts.engine == plan.engine {
        return Ok(());
    }
    let message = format!(
        "the backup was made by {}, but {} uses {}",
        mainstay_model::error::sanitize(&facts.engine),
        plan.name,
        plan.engine
    );
    Err(Error::conflict(ErrorCode::OtherEngine, message))
}

/// The checks, or the error of the first one that failed. Counts are judged last, when everything
/// else is known to be good.
pub(super) fn good(checks: Vec<Check>) -> Result<Vec<Check>> {
    match checks.iter().any(|c| c.failed() && !c.compares_counts()) {
        true => ensure_checks_passed(&checks).map(|()| checks),
        false => Ok(checks),
    }
}
