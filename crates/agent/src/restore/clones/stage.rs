//! Clones a running node next to the data of a new copy, and recovers the clone in isolation.
//!
//! Restored data is staged: it is written to a directory next to the node's data, which a label
//! names. A marker file records how far the restore has come. An isolated instance is a temporary
//! server on that directory, which clients cannot reach.
//!
//! A clone shares the disk blocks of its original (a reflink), so the tables are not read here. A
//! second set of clones is kept in the directory `unverified`, which `VerifyClone` reads later.

use crate::{
    agent::{Agent, CallContext},
    host::files::{blocking, error_at},
    node::{
        heartbeat::with_heartbeat,
        lifecycle::{IfUnknown, staging_lock_key},
        volumes::Label,
    },
    restore::{
        disk_watch::RestorePurpose,
        markers::Stage,
        shard_parts::ShardParts,
        sinks::DirectorySink,
        stage_restore::{StagedRestore, require_passed_except_counts},
    },
};
use mainstay_drivers::{
    clones::ClonedData,
    engine::NodePlan,
    files,
    runtime::StopMode,
    storage::{SnapshotEntry, SnapshotEntryKind, SnapshotSink},
};
use mainstay_model::{
    Error, ErrorCode, Result,
    backup::{BackupMetadata, ensure_checks_passed},
    build::build_ids,
    restore::DeltaBytes,
};
use mainstay_rpc::verbs::{StageClone, StagedData, UNVERIFIED_LABEL};
use std::{
    path::{Path, PathBuf},
    sync::{Arc, atomic::AtomicBool},
    time::Instant,
};

impl Agent {
    /// Stages a clone of the running node `source` for a new copy. A repeated call returns the
    /// result of the first.
    pub(crate) async fn stage_clone(
        &self,
        verb: StageClone,
        context: &CallContext,
    ) -> Result<StagedData> {
        let StageClone { restore, source, reference } = verb;
        let plan = &restore.plan;
        if plan.masked {
            // A damaged page can hide rows from the script, and the unverified files are not
            // masked.
            let message = format!(
                "{} is a masked copy, so it takes only verified data; copy a backup",
                plan.cluster_name
            );
            return Err(Error::conflict(ErrorCode::NotVerified, message));
        }
        let label = Label::parse(&restore.label)?;
        let unverified_label = Label::parse(UNVERIFIED_LABEL)?;
        // The node's lock is needed only to check the call and save the plan.
        drop(self.lock_node(plan, context, IfUnknown::Refuse).await?);
        let _lock = self.locks.acquire(staging_lock_key(&plan.id), &context.progress).await?;
        if let Some(reply) = self.finished_restore(&restore, &label)? {
            return Ok(reply);
        }
        // The files of a failed call are deleted here by the next call, or together with the node.
        self.clear_unfinished(plan, &label).await?;
        self.clear_unfinished(plan, &unverified_label).await?;
        let staged = self.begin_staging(&restore, &label, context).await?;
        let work = Box::pin(self.clone_and_check(&staged, &source, &reference, &unverified_label));
        self.watch_disk(&plan.id, RestorePurpose::Additional, &context.progress, work).await
    }

    /// Clones the files, recovers them in an isolated instance with the checks of every restore,
    /// and marks the directory as ready.
    async fn clone_and_check(
        &self,
        staged: &StagedRestore<'_>,
        source: &NodePlan,
        reference: &BackupMetadata,
        unverified_label: &Label,
    ) -> Result<StagedData> {
        let started_at = Instant::now();
        let plan = &staged.verb.plan;
        let progress = &staged.context.progress;
        self.save_stage_marker(staged, Stage::Fetching).await?;
        let sink = Arc::new(self.clone_sink(staged)?);
        let cloned = self.clone_source(staged, source, reference, sink.clone()).await?;
        let metadata = cloned.facts.clone();
        let bytes = cloned.files.iter().map(file_size).sum();
        self.keep_unverified(staged, unverified_label, cloned).await?;

        let clones = self.live_clones(&plan.engine)?;
        let preparing = clones.prepare_clone(&staged.node, &metadata);
        let mut checks = require_passed_except_counts(
            with_heartbeat(progress, "checking the WAL", preparing).await?,
        )?;
        let parts = ShardParts::select(&metadata, None)?;
        let result = match self.check_in_isolation(staged, &parts).await {
            Err(e) => Err(self.explain_failure(&plan.engine, &staged.instance, e).await),
            outcome => outcome,
        };
        // The isolated instance always ends here.
        let ended = self.remove_isolated_instance(&staged.instance, StopMode::Kill).await;
        let outcome = result?;
        ended?;
        checks.extend(outcome.checks);
        ensure_checks_passed(&checks)?;
        clones.finish_clone(&staged.node).await?;
        // This syncs the whole file system, and so the unverified files too.
        blocking(move || Ok(sink.sync()?)).await?;
        self.clear_isolated_files(&plan.id, staged.label).await?;
        let reply = StagedData {
            checks,
            facts: metadata,
            bytes,
            seconds: started_at.elapsed().as_secs_f64(),
            start_seconds: outcome.start_seconds,
            test_checks: outcome.test_checks,
            answers: outcome.answers,
            delta: Some(DeltaBytes { kept_bytes: bytes, ..DeltaBytes::default() }),
        };
        self.save_stage_marker(staged, Stage::Ready { reply: Box::new(reply.clone()) }).await?;
        Ok(reply)
    }

    /// Creates the directory of `staged`, and returns a sink that writes a backup into it.
    fn clone_sink(&self, staged: &StagedRestore<'_>) -> Result<DirectorySink> {
        let root = self.volumes.verified_root(&staged.verb.plan)?;
        root.ensure_dir(staged.label.as_str(), staged.owner.as_ref())?;
        let map_path = self.path_mapper(&staged.verb.plan)?;
        Ok(DirectorySink::new(root.open(staged.label.as_str())?, staged.owner.clone(), map_path))
    }

    /// Returns a function that maps a path in a backup to its path in a data directory.
    pub(super) fn path_mapper(
        &self,
        plan: &NodePlan,
    ) -> Result<impl Fn(&Path) -> Option<PathBuf> + Send + Sync + 'static + use<>> {
        let engine = Arc::clone(self.engine(&plan.engine)?);
        Ok(move |snapshot_path: &Path| engine.capabilities().backups?.restored_path(snapshot_path))
    }

    /// Lets the engine clone the files of `source` into `sink`. `reference` is the metadata of the
    /// backup that the files are verified against later.
    async fn clone_source(
        &self,
        staged: &StagedRestore<'_>,
        source: &NodePlan,
        reference: &BackupMetadata,
        sink: Arc<DirectorySink>,
    ) -> Result<ClonedData> {
        const ACTION: &str = "sharing the disk blocks of the source";
        self.volumes.require_data(source)?;
        let node = self.node(source).await?;
        let progress = &staged.context.progress;
        progress.start_phase(ACTION);
        let cloning =
            self.live_clones(&source.engine)?.clone_files(&node, reference, sink, progress);
        let mut cloned = with_heartbeat(progress, ACTION, cloning).await?;
        cloned.facts.builds = build_ids(&source.version).into_iter().map(String::from).collect();
        Ok(cloned)
    }

    /// Clones the staged files once more, before a server changes them. The clones belong to the
    /// agent, so that no engine can write to them.
    async fn keep_unverified(
        &self,
        staged: &StagedRestore<'_>,
        label: &Label,
        mut cloned: ClonedData,
    ) -> Result<()> {
        // This describes the second directory, for its marker and its sink. No server runs on it.
        let unverified = StagedRestore {
            twin: None,
            verb: staged.verb,
            label,
            node: staged.node.clone(),
            hooks: None,
            owner: None,
            instance: staged.instance.clone(),
            context: staged.context,
            is_wal_fetched: AtomicBool::new(false),
            shards: vec![],
        };
        self.save_stage_marker(&unverified, Stage::Fetching).await?;
        let sink = self.clone_sink(&unverified)?;
        let map_path = self.path_mapper(&staged.verb.plan)?;
        let staged_dir = staged.node.paths.data.clone();
        cloned.files.retain(|entry| file_size(entry) > 0);
        let cloned = blocking(move || {
            for entry in &cloned.files {
                let Some(path) = map_path(&entry.path).map(|path| staged_dir.join(path)) else {
                    continue;
                };
                let file = files::open(&path).map_err(|e| error_at(&path, e))?;
                if sink.create_file(entry)?.reflink_from(&file)?.is_none() {
                    let message = format!("the disk blocks of {} cannot be shared", path.display());
                    return Err(Error::failed(ErrorCode::NotShared, message));
                }
            }
            Ok(cloned)
        })
        .await?;
        self.save_stage_marker(&unverified, Stage::Unverified { cloned: Box::new(cloned) }).await
    }
}

pub(super) fn file_size(entry: &SnapshotEntry) -> u64 {
    if let SnapshotEntryKind::File { size } = entry.kind { size } else { 0 }
}
