//! Rebuilds indexes after the rules for sorting text have changed.

use crate::{
    agent::{Agent, CallContext},
    node::{heartbeat::with_heartbeat, lifecycle::IfUnknown},
};
use mainstay_model::Result;
use mainstay_rpc::verbs::RebuildIndexes;

impl Agent {
    pub(crate) async fn rebuild_indexes(
        &self,
        verb: RebuildIndexes,
        context: &CallContext,
    ) -> Result<u64> {
        // This refuses an outdated call and saves the plan. The lock is not held during the
        // rebuild, which can take long.
        drop(self.lock_node(&verb.plan, context, IfUnknown::Refuse).await?);
        let Some(maintenance) = self.engine(&verb.plan.engine)?.capabilities().maintenance else {
            return Ok(0);
        };
        let node = self.node(&verb.plan).await?;
        let rebuilt = with_heartbeat(
            &context.progress,
            "rebuilding indexes",
            maintenance.reindex(&node, &context.progress),
        )
        .await;
        // The next probe then checks the collations again, instead of reporting the old result.
        self.maintenance.forget(&verb.plan.id);
        rebuilt
    }
}
