//! Clusters that run without Mainstay. Their one node has no process.

use crate::agent::{Agent, CallContext};
use mainstay_drivers::{
    attached::AttachedBackups,
    engine::{Node, NodePlan},
    runtime::FileSpec,
};
use mainstay_model::{Error, ErrorCode, Result, backup::RestoreStep};
use mainstay_rpc::verbs::{CheckAttached, Done, GetRestoreSteps};

impl Agent {
    pub(crate) fn is_attached(&self, plan: &NodePlan) -> bool {
        self.attached(&plan.engine).is_ok()
    }

    fn attached(&self, engine: &str) -> Result<&dyn AttachedBackups> {
        let engine = self.engine(engine)?;
        let message = || {
            format!("Mainstay restores {} itself; use `mainstay restore run`", engine.info().title)
        };
        engine
            .capabilities()
            .attached
            .ok_or_else(|| Error::conflict(ErrorCode::NotAttached, message()))
    }

    pub(crate) async fn check_attached(
        &self,
        verb: CheckAttached,
        _: &CallContext,
    ) -> Result<Done> {
        self.attached(&verb.plan.engine)?
            .check_ready(&self.node(&verb.plan).await?)
            .await
            .map(|()| Done {})
    }

    pub(crate) async fn get_restore_steps(
        &self,
        verb: GetRestoreSteps,
        _: &CallContext,
    ) -> Result<Vec<RestoreStep>> {
        Ok(self.attached(&verb.facts.engine)?.restore_steps(&verb.facts))
    }

    /// Before its notes are deleted. A cluster that is gone for good can be removed too.
    pub(crate) async fn leave_attached(&self, plan: &NodePlan) {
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

/// An empty directory would count as lost data.
pub(crate) async fn prepare_notes(node: &Node) -> Result<()> {
    node.put_files(vec![FileSpec {
        path: node.paths.data.join("attached"),
        content: vec![],
        mode: 0o600,
    }])
    .await
}
