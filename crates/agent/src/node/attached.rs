//! Handles attached clusters, which run without Mainstay. Such a cluster has one node without a
//! process.

use crate::agent::{Agent, CallContext};
use mainstay_drivers::{
    attached::AttachedBackups,
    engine::{Node, NodePlan},
    runtime::FileSpec,
};
use mainstay_model::{ActionKind, Error, ErrorCode, Result, backup::RestoreStep};
use mainstay_rpc::verbs::{CheckAttached, Done, GetRestoreSteps};

impl Agent {
    /// Whether the node stands for an attached cluster. That depends only on its engine.
    pub(crate) fn is_external_cluster(&self, plan: &NodePlan) -> bool {
        self.attached_backups(&plan.engine).is_ok()
    }

    fn attached_backups(&self, engine: &str) -> Result<&dyn AttachedBackups> {
        let engine = self.engine(engine)?;
        engine.capabilities().attached.ok_or_else(|| {
            let restore = ActionKind::Restore.action();
            let message =
                format!("Mainstay restores {} itself; use {restore}", engine.info().title);
            Error::conflict(ErrorCode::NotAttached, message).with_action(restore)
        })
    }

    /// Fails unless the attached cluster could be backed up.
    pub(crate) async fn check_attached(
        &self,
        verb: CheckAttached,
        _: &CallContext,
    ) -> Result<Done> {
        self.attached_backups(&verb.plan.engine)?
            .check_ready(&self.node(&verb.plan).await?)
            .await?;
        Ok(Done {})
    }

    /// Returns the manual steps that restore the backup whose metadata is `verb.facts`.
    pub(crate) async fn get_restore_steps(
        &self,
        verb: GetRestoreSteps,
        _: &CallContext,
    ) -> Result<Vec<RestoreStep>> {
        Ok(self.attached_backups(&verb.facts.engine)?.restore_steps(&verb.facts))
    }

    /// Ends an interrupted backup before the node's files are deleted. A failure is only logged, so
    /// that a cluster that no longer exists can be removed too.
    pub(crate) async fn release_attached(&self, plan: &NodePlan) {
        // For an attached cluster, the engine's `after_start` is what ends an interrupted backup.
        if let Err(e) =
            async { self.engine(&plan.engine)?.after_start(&self.node(plan).await?).await }.await
        {
            tracing::warn!(
                "{} is removed, although an interrupted backup of it could not be ended: {e}",
                plan.cluster_name
            );
        }
    }
}

/// Puts a file into the node's data directory, as an empty directory would count as lost data.
pub(crate) async fn write_attached_marker(node: &Node) -> Result<()> {
    node.put_files(vec![FileSpec {
        path: node.paths.data.join("attached"),
        content: vec![],
        mode: 0o600,
    }])
    .await
}
