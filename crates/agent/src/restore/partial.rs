//! Restores only the files that one table or database needs, on a temporary node. If that cannot be
//! known to be right, nothing remains, and the reply says why: the caller then restores the whole
//! backup.

use crate::{
    agent::{Agent, CallContext},
    host::files::blocking,
    node::{
        heartbeat::with_heartbeat,
        lifecycle::{IfUnknown, staging_lock_key},
        locks::cancelled,
        volumes::Label,
    },
    restore::{
        disk_watch::Purpose,
        markers::Stage,
        shard_parts::ShardParts,
        sinks::DirectorySink,
        stage_restore::{RestoreChecks, StagedRestore, good},
    },
};
use mainstay_drivers::{
    engine::RestoreHooks,
    partial::{OmittedFiles, PartialRestores, RestoreSubset},
    runtime::StopMode,
    storage::{SnapshotEntryKind, Storage},
};
use mainstay_model::{
    Error, ErrorCode, Result,
    backup::{BackupMetadata, Check, ensure_checks_passed},
    output::RestoredFiles,
};
use mainstay_rpc::verbs::{StagePartialRestore, StagedData};
use std::{
    collections::BTreeSet,
    path::{Path, PathBuf},
    sync::Arc,
    time::Instant,
};

/// Only a partial restore has this check.
const NEEDED_FILES: &str = "needed_files";
/// The second attempt adds the files that the server missed in the first.
const ATTEMPTS: usize = 2;
/// So many paths fit well into one request to another host.
const MOST_SKIPPED: usize = 20_000;

pub(super) fn is_partial(restored: &StagedData) -> bool {
    restored.checks.iter().any(|check| check.name == NEEDED_FILES)
}

/// What all attempts have in common.
struct PartialRestore<'a> {
    engine: &'a dyn PartialRestores,
    subset: &'a RestoreSubset,
    storage: Arc<dyn Storage>,
    facts: BackupMetadata,
    /// All files of the backup.
    files: OmittedFiles,
    /// Their paths in the snapshot, the largest file first.
    captured: Vec<PathBuf>,
}

enum PartialAttempt {
    Ended(RestoredFiles),
    Missed(BTreeSet<PathBuf>),
}

impl Agent {
    pub(crate) async fn stage_partial_restore(
        &self,
        verb: StagePartialRestore,
        context: &CallContext,
    ) -> Result<RestoredFiles> {
        let plan = &verb.restore.plan;
        let label = Label::parse(&verb.restore.label)?;
        drop(self.lock_node(plan, context, IfUnknown::Refuse).await?);
        let _lock = self.locks.hold(staging_lock_key(&plan.id), &context.progress).await?;
        match self.restored_already(&verb.restore, &label)? {
            Some(restored) if is_partial(&restored) => {
                return Ok(RestoredFiles::Partial { bytes: restored.bytes });
            }
            Some(_) => {
                return Ok(RestoredFiles::full("an interrupted attempt had already restored it"));
            }
            None => self.make_room(plan, &label).await?,
        }
        let work = Box::pin(self.restore_subset(&verb, &label, context));
        let outcome = self.watch_disk(&plan.id, Purpose::Additional, &context.progress, work).await;
        if matches!(outcome, Ok(RestoredFiles::Partial { .. })) {
            return outcome;
        }
        let cleared = self.clear_beside(plan, &label).await;
        outcome.and_then(|outcome| cleared.map(|()| outcome))
    }

    async fn restore_subset(
        &self,
        verb: &StagePartialRestore,
        label: &Label,
        context: &CallContext,
    ) -> Result<RestoredFiles> {
        let StagePartialRestore { restore, subset } = verb;
        let Some(engine) = self.extract(&restore.plan.engine)?.partial_restores() else {
            return Ok(RestoredFiles::full("this engine needs all files of a backup"));
        };
        let storage = self.open_repository(&restore.repository).await?;
        let (_, facts) = storage.metadata(&restore.snapshot).await?;
        if facts.engine != restore.plan.engine {
            return Ok(RestoredFiles::full("another engine made the backup"));
        }
        let backups = self.backups(&restore.plan.engine)?;
        let mut files = OmittedFiles::new();
        let mut by_size = BTreeSet::new();
        for entry in storage.entries(&restore.snapshot).await? {
            if let SnapshotEntryKind::File { size } = entry.kind {
                files.extend(backups.restored_path(&entry.path).map(|path| (path, size)));
                by_size.insert((size, entry.path));
            }
        }
        let snapshot_path = by_size.into_iter().rev().map(|(_, path)| path).collect();
        let partial =
            PartialRestore { engine, subset, storage, facts, files, captured: snapshot_path };
        let mut missed = BTreeSet::new();
        for _ in 0..ATTEMPTS {
            let beside = self.beside(restore, label, context).await?;
            match self.attempt_partial(&partial, &beside, missed).await? {
                PartialAttempt::Ended(outcome) => return Ok(outcome),
                PartialAttempt::Missed(files) => missed = files,
            }
            tracing::info!(node = %restore.plan.id, files = missed.len(), "a partial restore needs more files");
            self.clear_beside(&restore.plan, label).await?;
        }
        Ok(RestoredFiles::full("the files that are needed could not be determined"))
    }

    async fn attempt_partial(
        &self,
        partial: &PartialRestore<'_>,
        beside: &StagedRestore<'_>,
        missed: BTreeSet<PathBuf>,
    ) -> Result<PartialAttempt> {
        let started_at = Instant::now();
        let plan = &beside.verb.plan;
        self.mark(beside, Stage::Fetching).await?;
        let root = self.volumes.verified_root(plan)?;
        root.ensure_dir(beside.label.as_str(), beside.owner.as_ref())?;
        // Only a descriptor from before the first write is told of every write that failed.
        let directory = root.open(beside.label.as_str())?;
        let omitted = self.fetch_subset(partial, beside, missed).await?;
        let recovered = self.recover_partial(partial, beside, &omitted).await;
        self.end_isolated(&beside.instance, StopMode::Kill).await?;
        let RestoreChecks { mut checks, proof: test_checks, answers, start_seconds } =
            match recovered {
                _ if beside.act.progress.is_cancelled() => return Err(cancelled()),
                Ok((ran, missing)) if missing.is_empty() => ran,
                Ok((_, missing)) => return Ok(PartialAttempt::Missed(missing)),
                // An omitted file may be the cause, so only a full restore can say that the backup
                // is bad.
                Err(e) => return Ok(PartialAttempt::Ended(RestoredFiles::full(e.message))),
            };
        blocking(move || Ok(rustix::fs::syncfs(directory).map_err(std::io::Error::from)?)).await?;
        self.clear_isolated_files(&plan.id, beside.label).await?;
        checks.push(Check::new(
            NEEDED_FILES,
            true,
            "the server needs none of the files that were omitted",
        ));
        let bytes = partial.files.values().sum::<u64>() - omitted.values().sum::<u64>();
        let seconds = started_at.elapsed().as_secs_f64();
        let reply = StagedData {
            checks,
            facts: partial.facts.clone(),
            bytes,
            seconds,
            start_seconds,
            test_checks,
            answers,
            delta: None,
        };
        self.mark(beside, Stage::Ready { reply: Box::new(reply) }).await?;
        Ok(PartialAttempt::Ended(RestoredFiles::Partial { bytes }))
    }

    /// Fetches the `wanted` files and those that the engine chooses. Returns the others.
    async fn fetch_subset(
        &self,
        partial: &PartialRestore<'_>,
        beside: &StagedRestore<'_>,
        mut wanted: BTreeSet<PathBuf>,
    ) -> Result<OmittedFiles> {
        let progress = &beside.act.progress;
        let log_bytes = beside.verb.replay.as_ref().map_or(0, |replay| replay.bytes);
        let mut omitted = partial.files.clone();
        loop {
            let choosing =
                partial.engine.choose_files(&beside.node, &partial.facts, partial.subset, &omitted);
            wanted.extend(with_heartbeat(progress, "reading the catalogues", choosing).await?);
            if wanted.is_empty() {
                return Ok(omitted);
            }
            let bytes = wanted.iter().filter_map(|path| omitted.remove(path)).sum();
            // Replaying writes about as much into the placeholders as the WAL has, until they are
            // full.
            let replayed_bytes = log_bytes.min(omitted.values().sum());
            self.require_space(beside.verb, bytes, log_bytes.saturating_add(replayed_bytes))
                .await?;
            self.fetch_files(partial, beside, std::mem::take(&mut wanted)).await?;
        }
    }

    async fn fetch_files(
        &self,
        partial: &PartialRestore<'_>,
        beside: &StagedRestore<'_>,
        wanted: BTreeSet<PathBuf>,
    ) -> Result<()> {
        let engine = Arc::clone(self.engine(&beside.verb.plan.engine)?);
        // Directories are in neither set, and are always restored.
        let skipped: BTreeSet<PathBuf> =
            partial.files.keys().filter(|path| !wanted.contains(*path)).cloned().collect();
        let place = move |snapshot_path: &Path| {
            engine
                .capabilities()
                .backups?
                .restored_path(snapshot_path)
                .filter(|path| !skipped.contains(path))
        };
        let largest = partial
            .captured
            .iter()
            .filter(|path| place(path).is_none())
            .take(MOST_SKIPPED)
            .cloned()
            .collect();
        let directory =
            self.volumes.verified_root(&beside.verb.plan)?.open(beside.label.as_str())?;
        let sink = Arc::new(
            DirectorySink::new(directory, beside.owner.clone(), place)
                .through(beside.restore.clone()),
        );
        let got = partial
            .storage
            .get_except(&beside.verb.snapshot, largest, sink.clone(), &beside.act.progress)
            .await;
        sink.refused().map_or(got, |entry| {
            Err(Error::invalid("snapshot", entry).with_code(ErrorCode::UnsafeArchive))
        })
    }

    /// Recovers with the checks of every restore. Then it starts the server again, without
    /// placeholders, and returns what that misses.
    async fn recover_partial(
        &self,
        partial: &PartialRestore<'_>,
        beside: &StagedRestore<'_>,
        omitted: &OmittedFiles,
    ) -> Result<(RestoreChecks, BTreeSet<PathBuf>)> {
        let StagedRestore { verb, node, act: context, .. } = beside;
        let backups = self.backups(&verb.plan.engine)?;
        let restore = beside.restore.as_deref();
        context.progress.start_phase("checking the files");
        partial.engine.remove_from_manifest(node, omitted).await?;
        let preparing = restore.map_or_else(
            || backups.prepare_restore(node, &partial.facts),
            |restore| restore.prepare_restore(&partial.facts),
        );
        let prepared =
            good(with_heartbeat(&context.progress, "checking the files", preparing).await?)?;
        partial.engine.add_placeholders(node, omitted).await?;
        if let Some(replay) = &verb.replay {
            self.fetch_wal(beside, replay).await?;
        }
        let mut ran = self.check_running(beside, &ShardParts::of(&partial.facts, None)?).await?;
        self.end_isolated(&beside.instance, StopMode::Kill).await?;
        ran.checks.extend(prepared);
        ensure_checks_passed(&ran.checks)?;
        partial.engine.remove_placeholders(node, omitted).await?;
        with_heartbeat(
            &context.progress,
            "checking every page",
            restore.map_or_else(|| backups.finish_restore(node), RestoreHooks::finish_restore),
        )
        .await?;

        context.progress.start_phase("checking that no file is missing");
        let running = self.start_restored(&verb.plan, beside.label, context).await?;
        let missing = partial.engine.missing_files(&running, partial.subset, omitted).await?;
        self.stop_cleanly(&beside.instance, context).await?;
        Ok((ran, missing))
    }
}
