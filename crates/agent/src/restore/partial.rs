//! Restores only the files that one table or database needs, on a temporary node. If the result
//! cannot be shown to be right, it is deleted, and the reply says why. The caller then restores the
//! whole backup.
//!
//! Restored data is staged: it is written to a directory next to the node's data, which a label
//! names. A marker file records how far the restore has come. An isolated instance is a temporary
//! server on that directory, which clients cannot reach.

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
        disk_watch::RestorePurpose,
        markers::Stage,
        shard_parts::ShardParts,
        sinks::DirectorySink,
        stage_restore::{RestoreChecks, StagedRestore, require_passed_except_counts},
        twin_sink::TwinSink,
    },
};
use mainstay_drivers::{
    engine::RestoreHooks,
    partial::{OmittedFiles, PartialRestores, RestoreSubset},
    runtime::StopMode,
    storage::{SnapshotEntryKind, Storage},
};
use mainstay_model::{
    Result,
    backup::{BackupMetadata, Check, ensure_checks_passed},
    output::RestoredFiles,
};
use mainstay_rpc::verbs::{StagePartialRestore, StageRestore, StagedData};
use std::{
    collections::BTreeSet,
    path::{Path, PathBuf},
    sync::Arc,
    time::Instant,
};

/// The name of a check that only a partial restore has.
const NEEDED_FILES_CHECK: &str = "needed_files";
/// The second attempt adds the files that the server missed in the first.
pub(super) const MAX_ATTEMPTS: usize = 2;
/// How many paths are sent as skipped. This many fit well into one request to another host.
const MAX_SKIPPED_PATHS: usize = 20_000;

pub(super) fn is_partial(restored: &StagedData) -> bool {
    restored.checks.iter().any(|check| check.name == NEEDED_FILES_CHECK)
}

/// The inputs that all attempts share.
pub(super) struct PartialRestore<'a> {
    pub engine: &'a dyn PartialRestores,
    pub subset: &'a RestoreSubset,
    storage: Arc<dyn Storage>,
    metadata: BackupMetadata,
    /// All files of the backup.
    files: OmittedFiles,
    /// The paths of all files in the snapshot, the largest file first.
    snapshot_paths: Vec<PathBuf>,
}

enum PartialAttempt {
    /// The attempt has succeeded, or has shown that a full restore is needed.
    Ended(RestoredFiles),
    /// The server needed these files, which were omitted.
    Missed(BTreeSet<PathBuf>),
}

impl Agent {
    /// Tries a partial restore. Unless it succeeds, its files are deleted, and the reply `Full`
    /// asks the caller for a full restore.
    pub(crate) async fn stage_partial_restore(
        &self,
        verb: StagePartialRestore,
        context: &CallContext,
    ) -> Result<RestoredFiles> {
        let plan = &verb.restore.plan;
        let label = Label::parse(&verb.restore.label)?;
        // The node's lock is needed only to check the call and save the plan.
        drop(self.lock_node(plan, context, IfUnknown::Refuse).await?);
        let _lock = self.locks.acquire(staging_lock_key(&plan.id), &context.progress).await?;
        match self.finished_restore(&verb.restore, &label)? {
            Some(restored) if is_partial(&restored) => {
                return Ok(RestoredFiles::Partial { bytes: restored.bytes });
            }
            Some(_) => {
                return Ok(RestoredFiles::full("an interrupted attempt had already restored it"));
            }
            None => self.clear_unfinished(plan, &label).await?,
        }
        let work = Box::pin(self.restore_subset(&verb, &label, context));
        let outcome =
            self.watch_disk(&plan.id, RestorePurpose::Additional, &context.progress, work).await;
        if matches!(outcome, Ok(RestoredFiles::Partial { .. })) {
            return outcome;
        }
        let cleared = self.remove_staged_data(plan, &label).await;
        let outcome = outcome?;
        cleared?;
        Ok(outcome)
    }

    /// Returns what the attempts need, or the reason why the whole backup has to be restored.
    pub(super) async fn list_backup_files<'a>(
        &'a self,
        restore: &StageRestore,
        subset: &'a RestoreSubset,
    ) -> Result<std::result::Result<PartialRestore<'a>, &'static str>> {
        let Some(engine) = self.extractor(&restore.plan.engine)?.partial_restores() else {
            return Ok(Err("this engine needs all files of a backup"));
        };
        let storage = self.open_repository(&restore.repository).await?;
        let (_, metadata) = storage.metadata(&restore.snapshot).await?;
        if metadata.engine != restore.plan.engine {
            return Ok(Err("another engine made the backup"));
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
        let snapshot_paths = by_size.into_iter().rev().map(|(_, path)| path).collect();
        Ok(Ok(PartialRestore { engine, subset, storage, metadata, files, snapshot_paths }))
    }

    /// Makes up to [`MAX_ATTEMPTS`] attempts.
    async fn restore_subset(
        &self,
        verb: &StagePartialRestore,
        label: &Label,
        context: &CallContext,
    ) -> Result<RestoredFiles> {
        let StagePartialRestore { restore, subset } = verb;
        let partial = match self.list_backup_files(restore, subset).await? {
            Ok(partial) => partial,
            Err(reason) => return Ok(RestoredFiles::full(reason)),
        };
        let mut missed = BTreeSet::new();
        for _ in 0..MAX_ATTEMPTS {
            let staged = self.begin_staging(restore, label, context).await?;
            match self.attempt_partial(&partial, &staged, missed).await? {
                PartialAttempt::Ended(outcome) => return Ok(outcome),
                PartialAttempt::Missed(files) => missed = files,
            }
            tracing::info!(node = %restore.plan.id, files = missed.len(), "a partial restore needs more files");
            self.remove_staged_data(&restore.plan, label).await?;
        }
        Ok(RestoredFiles::full("the files that are needed could not be determined"))
    }

    /// Fetches the files that the engine chooses and those that an earlier attempt `missed`, and
    /// recovers from them. If the server misses none, the directory is marked as ready.
    async fn attempt_partial(
        &self,
        partial: &PartialRestore<'_>,
        staged: &StagedRestore<'_>,
        missed: BTreeSet<PathBuf>,
    ) -> Result<PartialAttempt> {
        let started_at = Instant::now();
        let plan = &staged.verb.plan;
        self.save_stage_marker(staged, Stage::Fetching).await?;
        let root = self.volumes.verified_root(plan)?;
        root.ensure_dir(staged.label.as_str(), staged.owner.as_ref())?;
        // Only a descriptor that was opened before the first write reports every write that failed.
        let directory = root.open(staged.label.as_str())?;
        let omitted = self.fetch_subset(partial, staged, missed).await?;
        let recovered = self.recover_partial(partial, staged, &omitted).await;
        self.remove_isolated_instance(&staged.instance, StopMode::Kill).await?;
        let RestoreChecks { mut checks, test_checks, answers, start_seconds } = match recovered {
            _ if staged.context.progress.is_cancelled() => return Err(cancelled()),
            Ok((outcome, missing)) if missing.is_empty() => outcome,
            Ok((_, missing)) => return Ok(PartialAttempt::Missed(missing)),
            // An omitted file may be the cause, so only a full restore can say that the backup
            // is bad.
            Err(e) => return Ok(PartialAttempt::Ended(RestoredFiles::full(e.message))),
        };
        blocking(move || Ok(rustix::fs::syncfs(directory).map_err(std::io::Error::from)?)).await?;
        self.clear_isolated_files(&plan.id, staged.label).await?;
        checks.push(Check::new(
            NEEDED_FILES_CHECK,
            true,
            "the server needs none of the files that were omitted",
        ));
        let bytes = partial.files.values().sum::<u64>() - omitted.values().sum::<u64>();
        let seconds = started_at.elapsed().as_secs_f64();
        let reply = StagedData {
            checks,
            facts: partial.metadata.clone(),
            bytes,
            seconds,
            start_seconds,
            test_checks,
            answers,
            delta: None,
        };
        self.save_stage_marker(staged, Stage::Ready { reply: Box::new(reply) }).await?;
        Ok(PartialAttempt::Ended(RestoredFiles::Partial { bytes }))
    }

    /// Fetches the `wanted` files and those that the engine chooses. Returns the others.
    pub(super) async fn fetch_subset(
        &self,
        partial: &PartialRestore<'_>,
        staged: &StagedRestore<'_>,
        mut wanted: BTreeSet<PathBuf>,
    ) -> Result<OmittedFiles> {
        let progress = &staged.context.progress;
        let wal_bytes = staged.verb.replay.as_ref().map_or(0, |replay| replay.bytes);
        let mut omitted = partial.files.clone();
        loop {
            let choosing = partial.engine.choose_files(
                &staged.node,
                &partial.metadata,
                partial.subset,
                &omitted,
            );
            wanted.extend(with_heartbeat(progress, "reading the catalogues", choosing).await?);
            if wanted.is_empty() {
                return Ok(omitted);
            }
            let bytes: u64 = wanted.iter().filter_map(|path| omitted.remove(path)).sum();
            // Replaying writes about as much into the placeholders as the WAL has, until they are
            // full.
            let replayed_bytes = wal_bytes.min(omitted.values().sum());
            let copies = staged.with_twin().count() as u64;
            let wal_bytes = wal_bytes.saturating_add(replayed_bytes).saturating_mul(copies);
            self.require_space(staged.verb, bytes.saturating_mul(copies), wal_bytes).await?;
            self.fetch_files(partial, staged, std::mem::take(&mut wanted)).await?;
        }
    }

    /// Fetches exactly the `wanted` files, and all directories.
    async fn fetch_files(
        &self,
        partial: &PartialRestore<'_>,
        staged: &StagedRestore<'_>,
        wanted: BTreeSet<PathBuf>,
    ) -> Result<()> {
        let engine = Arc::clone(self.engine(&staged.verb.plan.engine)?);
        // Directories are in neither set, and are always restored.
        let skipped: BTreeSet<PathBuf> =
            partial.files.keys().filter(|path| !wanted.contains(*path)).cloned().collect();
        let map_path = move |snapshot_path: &Path| {
            engine
                .capabilities()
                .backups?
                .restored_path(snapshot_path)
                .filter(|path| !skipped.contains(path))
        };
        // The storage need not even send the largest of the skipped files. The sink drops the rest.
        let largest_skipped = partial
            .snapshot_paths
            .iter()
            .filter(|path| map_path(path).is_none())
            .take(MAX_SKIPPED_PATHS)
            .cloned()
            .collect();
        let mut sinks = vec![];
        for each in staged.with_twin() {
            let directory =
                self.volumes.verified_root(&each.verb.plan)?.open(each.label.as_str())?;
            let sink = DirectorySink::new(directory, each.owner.clone(), map_path.clone());
            sinks.push(sink.with_hooks(each.hooks.clone()).temporary(staged.twin.is_some()));
        }
        let sink = Arc::new(TwinSink(sinks));
        let result = partial
            .storage
            .get_except(
                &staged.verb.snapshot,
                largest_skipped,
                sink.clone(),
                &staged.context.progress,
            )
            .await;
        sink.check().and(result)
    }

    /// Checks the fetched files, and adds the placeholders and the WAL.
    pub(super) async fn prepare_partial(
        &self,
        partial: &PartialRestore<'_>,
        staged: &StagedRestore<'_>,
        omitted: &OmittedFiles,
    ) -> Result<Vec<Check>> {
        let StagedRestore { verb, node, context, .. } = staged;
        let backups = self.backups(&verb.plan.engine)?;
        let hooks = staged.hooks.as_deref();
        context.progress.start_phase("checking the files");
        partial.engine.remove_from_manifest(node, omitted).await?;
        let preparing = hooks.map_or_else(
            || backups.prepare_restore(node, &partial.metadata),
            |hooks| hooks.prepare_restore(&partial.metadata),
        );
        let prepared = require_passed_except_counts(
            with_heartbeat(&context.progress, "checking the files", preparing).await?,
        )?;
        partial.engine.add_placeholders(node, omitted).await?;
        if let Some(replay) = &verb.replay {
            self.fetch_wal(staged, replay).await?;
        }
        Ok(prepared)
    }

    /// Recovers with the checks of every restore. Then it starts the server again, without
    /// placeholders, and returns the files that the server misses. A placeholder stands in for an
    /// omitted file while the server recovers.
    async fn recover_partial(
        &self,
        partial: &PartialRestore<'_>,
        staged: &StagedRestore<'_>,
        omitted: &OmittedFiles,
    ) -> Result<(RestoreChecks, BTreeSet<PathBuf>)> {
        let StagedRestore { verb, node, context, .. } = staged;
        let backups = self.backups(&verb.plan.engine)?;
        let hooks = staged.hooks.as_deref();
        let prepared = self.prepare_partial(partial, staged, omitted).await?;
        let mut outcome =
            self.check_in_isolation(staged, &ShardParts::select(&partial.metadata, None)?).await?;
        self.remove_isolated_instance(&staged.instance, StopMode::Kill).await?;
        outcome.checks.extend(prepared);
        ensure_checks_passed(&outcome.checks)?;
        partial.engine.remove_placeholders(node, omitted).await?;
        with_heartbeat(
            &context.progress,
            "checking every page",
            hooks.map_or_else(|| backups.finish_restore(node), RestoreHooks::finish_restore),
        )
        .await?;

        context.progress.start_phase("checking that no file is missing");
        let running = self.start_restored(&verb.plan, staged.label, context).await?;
        let missing = partial.engine.missing_files(&running, partial.subset, omitted).await?;
        self.stop_cleanly(&staged.instance, context).await?;
        Ok((outcome, missing))
    }
}
