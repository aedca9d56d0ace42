//! Runs the data from just before and just after a change in two isolated instances.
//!
//! With partial restores, both get their files and WAL from one download, and each server starts
//! once. They are only read, so their files are neither synced nor marked as ready, and the server
//! itself verifies each page that it reads.

use crate::{
    agent::{Agent, CallContext},
    node::{
        heartbeat::with_heartbeat,
        lifecycle::{IfUnknown, staging_lock_key},
        locks::cancelled,
        volumes::Label,
    },
    restore::{
        disk_watch::RestorePurpose,
        markers::Stage,
        partial::{MAX_ATTEMPTS, PartialRestore},
        stage_restore::StagedRestore,
    },
};
use futures::future::join_all;
use mainstay_drivers::{engine::Node, partial::OmittedFiles};
use mainstay_model::{Error, ErrorCode, Result, backup::ensure_checks_passed};
use mainstay_rpc::verbs::SaveChangedRows;
use std::{collections::BTreeSet, path::PathBuf};

/// The running instances, or the reason why the whole backup is needed.
type Started = std::result::Result<[Node; 2], String>;

impl Agent {
    /// Returns the instances before and after the change. They run until their nodes are
    /// removed, also after an error.
    pub(super) async fn start_change_states(
        &self,
        verb: &SaveChangedRows,
        label: &Label,
        context: &CallContext,
    ) -> Result<[Node; 2]> {
        let reason = match Box::pin(self.start_partial_states(verb, label, context)).await? {
            Ok(nodes) => return Ok(nodes),
            Err(reason) => reason,
        };
        tracing::info!(change = verb.id, "restoring the whole backup: {reason}");
        let start = async |index: usize| {
            let restore = &verb.restores[index];
            self.stage_restore(restore.clone(), context).await.map_err(|e| match e.code {
                ErrorCode::NoSpace => e.context(format!("the whole backup is needed ({reason})")),
                _ => e,
            })?;
            self.start_restored(&restore.plan, label, context).await
        };
        let (before, after) = futures::join!(Box::pin(start(0)), Box::pin(start(1)));
        Ok([before?, after?])
    }

    async fn start_partial_states(
        &self,
        verb: &SaveChangedRows,
        label: &Label,
        context: &CallContext,
    ) -> Result<Started> {
        let [before, after] = &verb.restores;
        let mut locks = vec![];
        for plan in [&before.plan, &after.plan] {
            // The node's lock is needed only to check the call and save the plan.
            drop(self.lock_node(plan, context, IfUnknown::Refuse).await?);
            locks.push(self.locks.acquire(staging_lock_key(&plan.id), &context.progress).await?);
        }
        let partial = match self.list_backup_files(before, &verb.subset).await? {
            Ok(partial) => partial,
            Err(reason) => return Ok(Err(reason.into())),
        };
        let mut missed = BTreeSet::new();
        for _ in 0..MAX_ATTEMPTS {
            self.clear_unfinished(&before.plan, label).await?;
            self.clear_unfinished(&after.plan, label).await?;
            let twin = self.begin_staging(after, label, context).await?;
            let staged = self.begin_staging(before, label, context).await?;
            let staged = StagedRestore { twin: Some(&twin), ..staged };
            let work = Box::pin(self.attempt_partial_states(&partial, &staged, missed));
            let purpose = RestorePurpose::Additional;
            missed =
                match self.watch_disk(&before.plan.id, purpose, &context.progress, work).await? {
                    Ok(missing) if missing.is_empty() => {
                        return Ok(Ok([staged.node.clone(), twin.node.clone()]));
                    }
                    Ok(missing) => missing,
                    Err(_) if context.progress.is_cancelled() => return Err(cancelled()),
                    // An omitted file may be the cause, so only a full restore can say that the backup
                    // is bad.
                    Err(e) => return Ok(Err(e.message)),
                };
        }
        Ok(Err("the files that are needed could not be determined".into()))
    }

    /// Returns the omitted files that the servers miss. The outer error is that of the download.
    async fn attempt_partial_states(
        &self,
        partial: &PartialRestore<'_>,
        staged: &StagedRestore<'_>,
        missed: BTreeSet<PathBuf>,
    ) -> Result<Result<BTreeSet<PathBuf>>> {
        for state in staged.with_twin() {
            self.save_stage_marker(state, Stage::Fetching).await?;
            let root = self.volumes.verified_root(&state.verb.plan)?;
            root.ensure_dir(state.label.as_str(), state.owner.as_ref())?;
        }
        let fetching = Box::pin(self.fetch_subset(partial, staged, missed));
        let omitted = self.with_wal_download(staged, fetching).await?;
        let recover = |state| Box::pin(self.recover_state(partial, state, &omitted));
        let missing = join_all(Vec::from_iter(staged.with_twin().map(recover))).await;
        let missing: Result<Vec<_>> = missing.into_iter().collect();
        Ok(missing.map(|missing| missing.into_iter().flatten().collect()))
    }

    /// Replays the WAL, and leaves the server running without its placeholders.
    async fn recover_state(
        &self,
        partial: &PartialRestore<'_>,
        staged: &StagedRestore<'_>,
        omitted: &OmittedFiles,
    ) -> Result<BTreeSet<PathBuf>> {
        let StagedRestore { verb, node, context, .. } = staged;
        let replay = verb.replay.as_ref().ok_or_else(|| Error::internal("a change has no WAL"))?;
        ensure_checks_passed(&self.prepare_partial(partial, staged, omitted).await?)?;
        context.progress.start_phase("replaying the WAL in isolation");
        self.start_restored(&verb.plan, staged.label, context).await?;
        let target = replay.target();
        let finishing = self.wal_archiver(&verb.plan.engine)?.finish_replay(node, &target);
        let check = with_heartbeat(&context.progress, "replaying the WAL", finishing).await?;
        ensure_checks_passed(&[check])?;
        partial.engine.remove_placeholders(node, omitted).await?;
        partial.engine.missing_files(node, partial.subset, omitted).await
    }
}
