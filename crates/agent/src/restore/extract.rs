//! Copies one table, or some keys, out of a restored backup. The backup runs as an isolated
//! instance meanwhile.
//!
//! The target is a live node that other operations may change in between, for example its settings.
//! So these calls are not refused for being older than the last one: they touch only what belongs
//! to their own copy.
//!
//! Restored data is staged: it is written to a directory next to the node's data, which a label
//! names. A marker file records how far the restore has come. An isolated instance is a temporary
//! server on that directory, which clients cannot reach.

use crate::{
    agent::{Agent, CallContext},
    host::owner::Owner,
    node::{
        heartbeat::with_heartbeat,
        lifecycle::{IfUnknown, staging_lock_key},
        volumes::Label,
    },
    restore::{disk_watch::RestorePurpose, stage_restore::isolated_instance_id},
};
use mainstay_drivers::{
    engine::{Exposure, Node, NodePlan},
    extract::{CopiedItem, Extractor},
    runtime::StopMode,
};
use mainstay_model::{Error, ErrorCode, Result};
use mainstay_rpc::verbs::{ApplyExtractAction, CheckExtract, CopyExtract, Done};

impl Agent {
    pub(super) fn extractor(&self, engine: &str) -> Result<&dyn Extractor> {
        let engine = self.engine(engine)?;
        let unsupported = || {
            let reason = format!(
                "single tables of {} cannot be restored; restore the backup to a new cluster instead",
                engine.info().title
            );
            Error::conflict(ErrorCode::NoExtract, reason)
        };
        engine.capabilities().extract.ok_or_else(unsupported)
    }

    /// Fails if the target cannot accept the table, keys or database `verb.part`. Returns its
    /// number of rows, if the backup's metadata has that.
    pub(crate) async fn check_extract(
        &self,
        verb: CheckExtract,
        _: &CallContext,
    ) -> Result<Option<u64>> {
        let extractor = self.extractor(&verb.target.engine)?;
        if verb.part.missing_keys && !extractor.copies_keys() {
            let message =
                "this cluster has tables, and no keys; restore their missing rows instead";
            return Err(Error::invalid("missing_keys", message));
        }
        let target = self.running_node(&verb.target).await?;
        let mut facts = verb.facts;
        // With `replays`, the data is that of a point in time after the backup. The backup's list
        // of unlogged tables may be outdated by then.
        if verb.replays {
            extractor.check_replay(&target, &facts, &verb.part).await?;
            facts.unlogged.clear();
        }
        extractor.check(&target, &facts, &verb.part).await
    }

    /// Starts the restored backup in isolation, and copies `verb.part` to the target under a
    /// temporary name.
    pub(crate) async fn copy_extract(
        &self,
        verb: CopyExtract,
        context: &CallContext,
    ) -> Result<CopiedItem> {
        let label = Label::parse(&verb.label)?;
        // The node's lock is needed only to check the call and save the plan.
        drop(self.lock_node(&verb.plan, context, IfUnknown::Refuse).await?);
        let _lock = self.locks.acquire(staging_lock_key(&verb.plan.id), &context.progress).await?;
        if !self.markers.get(&verb.plan.id, &label)?.is_some_and(|m| m.is_ready()) {
            return Err(Error::conflict(
                ErrorCode::NotRestored,
                format!("the backup was not restored to {}", verb.plan.name),
            ));
        }
        let target = self.running_node(&verb.target).await?;
        let work = Box::pin(self.copy_out(&verb, &label, &target, context));
        let copied = self
            .watch_disk(&verb.plan.id, RestorePurpose::Additional, &context.progress, work)
            .await;
        // The isolated instance always ends here.
        let ended = self
            .remove_isolated_instance(&isolated_instance_id(&verb.plan.id, &label), StopMode::Kill)
            .await;
        let copied = copied?;
        ended.map(|()| copied)
    }

    async fn copy_out(
        &self,
        verb: &CopyExtract,
        label: &Label,
        target: &Node,
        context: &CallContext,
    ) -> Result<CopiedItem> {
        context.progress.start_phase("starting the backup in isolation");
        let source = self.start_restored(&verb.plan, label, context).await?;
        context.progress.start_phase("copying");
        let copy =
            self.extractor(&verb.plan.engine)?.copy(&source, target, &verb.part, &context.progress);
        with_heartbeat(&context.progress, "copying", copy).await
    }

    /// Starts the data that was restored as `label`, as an isolated instance.
    pub(super) async fn start_restored(
        &self,
        plan: &NodePlan,
        label: &Label,
        context: &CallContext,
    ) -> Result<Node> {
        let live = self.node(plan).await?;
        let owner = Owner::for_user(live.installed.user.as_deref())?;
        let paths = self.volumes.prepare_staging(plan, label, owner.as_ref())?;
        let node = Node { paths, exposure: Exposure::Isolated, ..live };
        let engine = self.engine(&plan.engine)?;
        let mut service = engine.service_for(&node).await?;
        service.spec.restarts = 0;
        let instance = isolated_instance_id(&plan.id, label);
        self.start_isolated(&node, &instance, &service, &context.progress).await?;
        Ok(node)
    }

    /// Publishes, withdraws or finishes what [`Agent::copy_extract`] has copied, as `verb.placing`
    /// says.
    pub(crate) async fn apply_extract_action(
        &self,
        verb: ApplyExtractAction,
        _: &CallContext,
    ) -> Result<Done> {
        let target = self.running_node(&verb.target).await?;
        self.extractor(&verb.target.engine)?
            .apply_action(&target, &verb.part, verb.placing)
            .await?;
        Ok(Done {})
    }
}
