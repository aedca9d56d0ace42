//! Whether a node can be restored by fetching only what differs.

use crate::App;
use mainstay_drivers::engine::NodePlan;
use mainstay_rpc::verbs::{CheckDelta, DeltaSupport};

/// Asks the node's host. A host that is too old or does not answer supports nothing, so the caller
/// restores everything.
pub(crate) async fn support(app: &App, plan: NodePlan) -> DeltaSupport {
    app.agent.call(&CheckDelta { plan, facts: None }).await.unwrap_or_default()
}
