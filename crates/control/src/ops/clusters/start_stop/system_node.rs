//! Restarts a node of the system cluster, which holds Mainstay's own database.
//!
//! Neither its endpoint nor its failover may pause, so one call stops and starts the node. To the
//! other hosts that looks like a crash: if the primary is not back in time, a replica takes over.

use crate::{
    App,
    app::call_agent,
    ops::nodes::node_steps,
    services::clusters::{rolling_update, topology},
};
use mainstay_drivers::wait::Wait;
use mainstay_model::{ClusterId, Error, ErrorCode, NodeId, Result, Time, leader::LeaderPhase};
use mainstay_operations::StepContext;
use mainstay_rpc::verbs::RestartInPlace;
use std::time::Duration;

const TIMEOUT: Duration = Duration::from_secs(120);
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// Waits until each replica could take over.
pub(crate) async fn wait_for_candidates(cx: &StepContext<App>, cluster: &ClusterId) -> Result<()> {
    let nodes = topology::load(&cx.app, cluster).await?.nodes.len();
    let mut wait = Wait::new(TIMEOUT, POLL_INTERVAL);
    loop {
        let key = cx.app.failover.leader_record(cluster).map(|value| value.record);
        let key = key.filter(|key| !key.paused && key.phase == LeaderPhase::Open);
        if key.is_some_and(|key| key.candidates.len() + 1 == nodes) {
            return Ok(());
        }
        if !wait.tick().await {
            let why = "not every copy of Mainstay's database is up to date, so none is stopped";
            return Err(Error::failed(ErrorCode::SystemCluster, why));
        }
        cx.progress(None, "waiting until each replica could take over");
    }
}

/// Restarts the node unless it has started after this time. A primary that a replica has replaced
/// meanwhile stays down, and is rebuilt with the cluster's version after the operation.
pub(crate) async fn restart(
    cx: &StepContext<App>,
    cluster: &ClusterId,
    node: &NodeId,
    started_before: Time,
) -> Result<()> {
    let topology = topology::load(&cx.app, cluster).await?;
    let plan = topology.plan(topology.node(node)?)?;
    match call_agent(cx, RestartInPlace { plan, started_before }).await {
        Err(e) if e.code == ErrorCode::Fenced => Ok(()),
        restarted => restarted.map(drop),
    }
}

pub(super) async fn wait_running(cx: &StepContext<App>, cluster: &ClusterId) -> Result<()> {
    node_steps::wait_for(cx, cluster, &|node, _| !node.is_fenced()).await
}

/// Returns the node to the old version, if it was started with the new one.
pub(super) async fn roll_back(
    cx: &StepContext<App>,
    cluster: &ClusterId,
    node: &NodeId,
) -> Result<()> {
    if rolling_update::roll_back_version(&cx.app, cluster, node).await? {
        restart(cx, cluster, node, cx.app.now()).await?;
        rolling_update::record_node_rolled_back(&cx.app, cluster, node).await?;
    }
    Ok(())
}
