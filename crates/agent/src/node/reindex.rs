//! Rebuilds indexes after the rules for sorting text have changed.

use crate::{
    agent::{Agent, CallContext},
    node::{heartbeat::going_on, lifecycle::Entry},
};
use mainstay_model::Result;
use mainstay_rpc::verbs::RebuildIndexes;

impl Agent {
    pub(crate) async fn rebuild_indexes(
        &self,
        verb: RebuildIndexes,
        act: &CallContext,
    ) -> Result<u64> {
        drop(self.enter(&verb.plan, act, Entry::Known).await?);
        let Some(upkeep) = self.engine(&verb.plan.engine)?.capabilities().maintenance else {
            return Ok(0);
        };
        let node = self.node(&verb.plan).await?;
        let rebuilt =
            going_on(&act.progress, "rebuilding indexes", upkeep.reindex(&node, &act.progress))
                .await;
        self.findings.forget(&verb.plan.id);
        rebuilt
    }
}
