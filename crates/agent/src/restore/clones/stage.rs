//! Clones a running node next to the data of a new copy, and recovers the clone in isolation.

use crate::{
    agent::{Agent, CallContext},
    host::files::{blocking, error_at},
    node::{
        heartbeat::with_heartbeat,
        lifecycle::{IfUnknown, staging_lock_key},
        volumes::Label,
    },
    restore::{
        disk_watch::Purpose,
        markers::Stage,
        shard_parts::ShardParts,
        sinks::DirectorySink,
        stage_restore::{StagedRestore, good},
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
    pub(crate) async fn stage_clone(
        &self,
        verb: StageClone,
        context: &CallContext,
    ) -> Result<StagedData> {
        let StageClone { restore, source, reference } = verb;
        let plan = &restore.plan;
        if plan.masked {
            // A damaged page can hide rows from the script, and the kept files are not masked.
            let message = format!(
                "{} is a masked copy, so it takes only verified data; copy a backup",
                plan.cluster_name
            );
            return Err(Error::conflict(ErrorCode::NotVerified, message));
        }
        let label = Label::parse(&restore.label)?;
        let kept_label = Label::parse(UNVERIFIED_LABEL)?;
        drop(self.lock_node(plan, context, IfUnknown::Refuse).await?);
        let _lock = self.locks.hold(staging_lock_key(&plan.id), &context.progress).await?;
        if let Some(reply) = self.restored_already(&restore, &label)? {
            return Ok(reply);
        }
        // What a failed call leaves is deleted here by the next one, or together with the node.
        self.make_room(plan, &label).await?;
        self.make_room(plan, &kept_label).await?;
        let beside = self.beside(&restore, &label, context).await?;
        let work = Box::pin(self.clone_and_check(&beside, &source, &reference, &kept_label));
        self.watch_disk(&plan.id, Purpose::Additional, &context.progress, work).await
    }

    async fn clone_and_check(
        &self,
        beside: &StagedRestore<'_>,
        source: &NodePlan,
        reference: &BackupMetadata,
        kept_label: &Label,
    ) -> Result<StagedData> {
        let started_at = Instant::now();
        let plan = &beside.verb.plan;
        let progress = &beside.act.progress;
        self.mark(beside, Stage::Fetching).await?;
        let sink = Arc::new(self.clone_sink(beside)?);
        let cloned = self.clone_source(beside, source, reference, sink.clone()).await?;
        let facts = cloned.facts.clone();
        let bytes = cloned.files.iter().map(file_size).sum();
        self.keep_unverified(beside, kept_label, cloned).await?;

        let clones = self.live_clones(&plan.engine)?;
        let preparing = clones.prepare_clone(&beside.node, &facts);
        let mut checks = good(with_heartbeat(progress, "checking the WAL", preparing).await?)?;
        let parts = ShardParts::of(&facts, None)?;
        let started = match self.check_running(beside, &parts).await {
            Err(e) => Err(self.broke_off(&plan.engine, &beside.instance, e).await),
            ran => ran,
        };
        // The isolated instance always ends here.
        let ended = self.end_isolated(&beside.instance, StopMode::Kill).await;
        let ran = started?;
        ended?;
        checks.extend(ran.checks);
        ensure_checks_passed(&checks)?;
        clones.finish_clone(&beside.node).await?;
        // This syncs the whole file system, and so the kept files too.
        blocking(move || Ok(sink.sync()?)).await?;
        self.clear_isolated_files(&plan.id, beside.label).await?;
        let reply = StagedData {
            checks,
            facts,
            bytes,
            seconds: started_at.elapsed().as_secs_f64(),
            start_seconds: ran.start_seconds,
            test_checks: ran.proof,
            answers: ran.answers,
            delta: Some(DeltaBytes { kept_bytes: bytes, ..DeltaBytes::default() }),
        };
        self.mark(beside, Stage::Ready { reply: Box::new(reply.clone()) }).await?;
        Ok(reply)
    }

    /// Creates the directory of `beside`, and returns a sink that lays a backup out in it.
    fn clone_sink(&self, beside: &StagedRestore<'_>) -> Result<DirectorySink> {
        let root = self.volumes.verified_root(&beside.verb.plan)?;
        root.ensure_dir(beside.label.as_str(), beside.owner.as_ref())?;
        let place = self.placing(&beside.verb.plan)?;
        Ok(DirectorySink::new(root.open(beside.label.as_str())?, beside.owner.clone(), place))
    }

    /// Maps a path in a backup to that in a data directory.
    pub(super) fn placing(
        &self,
        plan: &NodePlan,
    ) -> Result<impl Fn(&Path) -> Option<PathBuf> + Send + Sync + 'static + use<>> {
        let engine = Arc::clone(self.engine(&plan.engine)?);
        Ok(move |snapshot_path: &Path| engine.capabilities().backups?.restored_path(snapshot_path))
    }

    async fn clone_source(
        &self,
        beside: &StagedRestore<'_>,
        source: &NodePlan,
        reference: &BackupMetadata,
        sink: Arc<DirectorySink>,
    ) -> Result<ClonedData> {
        const DOING: &str = "sharing the disk blocks of the source";
        self.volumes.require_data(source)?;
        let node = self.node(source).await?;
        let progress = &beside.act.progress;
        progress.start_phase(DOING);
        let cloning =
            self.live_clones(&source.engine)?.clone_files(&node, reference, sink, progress);
        let mut cloned = with_heartbeat(progress, DOING, cloning).await?;
        cloned.facts.builds = build_ids(&source.version).into_iter().map(String::from).collect();
        Ok(cloned)
    }

    /// Clones the staged files once more, before a server changes them. They belong to the agent,
    /// so that no engine can write to them.
    async fn keep_unverified(
        &self,
        beside: &StagedRestore<'_>,
        label: &Label,
        mut cloned: ClonedData,
    ) -> Result<()> {
        let kept = StagedRestore {
            verb: beside.verb,
            label,
            node: beside.node.clone(),
            restore: None,
            owner: None,
            instance: beside.instance.clone(),
            act: beside.act,
            has_wal_ahead: AtomicBool::new(false),
        };
        self.mark(&kept, Stage::Fetching).await?;
        let sink = self.clone_sink(&kept)?;
        let place = self.placing(&beside.verb.plan)?;
        let staged = beside.node.paths.data.clone();
        cloned.files.retain(|entry| file_size(entry) > 0);
        let cloned = blocking(move || {
            for entry in &cloned.files {
                let Some(path) = place(&entry.path).map(|path| staged.join(path)) else { continue };
                let file = files::open(&path).map_err(|e| error_at(&path, e))?;
                if sink.create_file(entry)?.reflink_from(&file)?.is_none() {
                    let message = format!("the disk blocks of {} cannot be shared", path.display());
                    return Err(Error::failed(ErrorCode::NotShared, message));
                }
            }
            Ok(cloned)
        })
        .await?;
        self.mark(&kept, Stage::Unverified { cloned: Box::new(cloned) }).await
    }
}

pub(super) fn file_size(entry: &SnapshotEntry) -> u64 {
    if let SnapshotEntryKind::File { size } = entry.kind { size } else { 0 }
}
