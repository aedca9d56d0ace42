//! Rebuilds a replica from its old files and a backup of its primary.

use super::{compare::Comparer, directory::Differences, verbs::move_data};
use crate::{
    agent::{Agent, CallContext},
    host::files::blocking,
    node::{
        heartbeat::with_heartbeat, lifecycle::IfUnknown, registry::Record, volumes::DATA_DIR_NAME,
    },
    restore::disk_watch::RestorePurpose,
};
use mainstay_drivers::{delta::ReplicasFromBackups, engine::NodePlan, files};
use mainstay_model::{Error, ErrorCode, Result, backup::ensure_checks_passed, restore::DeltaBytes};
use mainstay_rpc::verbs::{Done, ReserveWal, RestoreReplica};
use std::sync::Arc;

impl Agent {
    /// Makes the primary retain its WAL for this stopped replica from now on.
    pub(crate) async fn reserve_wal(
        &self,
        verb: ReserveWal,
        context: &CallContext,
    ) -> Result<Done> {
        let _lock = self.lock_node(&verb.plan, context, IfUnknown::Refuse).await?;
        self.replicas_from_backups(&verb.plan)?
            .reserve_wal(&self.node(&verb.plan).await?, &verb.upstream)
            .await?;
        Ok(Done {})
    }

    /// Makes the stopped replica's files equal to a backup of its primary, and fetches only what
    /// differs. The node counts as having no data until all files are checked and synced.
    pub(crate) async fn restore_replica(
        &self,
        verb: RestoreReplica,
        context: &CallContext,
    ) -> Result<DeltaBytes> {
        let RestoreReplica { plan, upstream, repository, snapshot } = &verb;
        let _lock = self.lock_node(plan, context, IfUnknown::Refuse).await?;
        let replicas = self.replicas_from_backups(plan)?;
        let backups = self.backups(&plan.engine)?;
        let root = self.stopped_root(plan).await?;
        let storage = self.open_repository(repository).await?;
        let (_, metadata) = storage.metadata(snapshot).await?;
        // `ahead` is the comparison that `CompareAhead` made while the node still served, if any.
        let is_replica = true;
        let ahead = self.comparisons.take(plan, is_replica).await?;
        self.failover.mark_data_replaced(&plan.id);
        self.registry.change(&plan.id, forget_data).await?;
        // The files move to a new `data`, so that incremental backups do not take them for the old
        // data.
        blocking(move || move_data(&root, DATA_DIR_NAME)).await?;
        let node = self.prepared_node(plan).await?;
        // The directory is opened before the first write, so that its sync reports every failed
        // write.
        let directory = files::open(&node.paths.data)?;
        let hooks = match &ahead {
            Some(ahead) => ahead.hooks.clone(),
            None => backups.begin_restore(&node),
        };
        let layout =
            self.arrange(&node, storage.as_ref(), snapshot, None, &context.progress).await?;
        let comparer =
            Arc::new(Comparer { layout, hooks: hooks.clone(), progress: context.progress.clone() });
        let differences = Differences::find(comparer, storage.as_ref(), snapshot, ahead).await?;
        let fetching = Box::pin(differences.fetch(storage.as_ref(), snapshot));
        let delta = self
            .watch_disk(&plan.id, RestorePurpose::Overwrite, &context.progress, fetching)
            .await?;
        let preparing = hooks.as_deref().map_or_else(
            || backups.prepare_restore(&node, &metadata),
            |hooks| hooks.prepare_restore(&metadata),
        );
        ensure_checks_passed(
            &with_heartbeat(&context.progress, "checking the files", preparing).await?,
        )?;
        replicas.make_replica(&node, upstream).await?;
        blocking(move || Ok(rustix::fs::syncfs(&directory).map_err(std::io::Error::from)?)).await?;
        self.registry.change(&plan.id, |record| record.initialised = true).await?;
        Ok(delta)
    }

    fn replicas_from_backups(&self, plan: &NodePlan) -> Result<&dyn ReplicasFromBackups> {
        let unsupported = || {
            Error::conflict(
                ErrorCode::NotSupported,
                format!("a replica of {} cannot begin with a backup", plan.engine),
            )
        };
        self.backups(&plan.engine)?.replicas_from_backups().ok_or_else(unsupported)
    }
}

/// Marks the node's data as incomplete, so that the node is not started.
fn forget_data(record: &mut Record) {
    record.initialised = false;
    record.fenced = false;
    record.held_back = None;
    record.stop = None;
}
