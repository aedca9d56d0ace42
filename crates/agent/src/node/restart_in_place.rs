//! Restarts a node in one call, for a caller that may not survive while the node is down.

use crate::{
    agent::{Agent, CallContext},
    node::{lifecycle::IfUnknown, ready::is_ready, registry},
};
use mainstay_model::Result;
use mainstay_rpc::verbs::{Done, RestartInPlace};

impl Agent {
    pub(crate) async fn restart_in_place(
        &self,
        verb: RestartInPlace,
        context: &CallContext,
    ) -> Result<Done> {
        let _lock = self.lock_node(&verb.plan, context, IfUnknown::Refuse).await?;
        // This fails before the stop if the version is not installed.
        let node = self.initialised_node(&verb.plan).await?;
        let instance = registry::instance_id(&verb.plan.id);
        let started_at = self.config.runtime.inspect(&instance).await?.started_at;
        if started_at.is_none_or(|at| at < verb.started_before) {
            self.prepare_to_stop(&verb.plan).await;
            self.stop_cleanly(&instance, context).await?;
        }
        self.start_until(&node, context, is_ready).await.map(|_| Done {})
    }
}
