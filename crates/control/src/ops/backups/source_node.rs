//! Chooses the node for a backup while the primary is down.
//!
//! After a power failure, an interrupted backup waits until its cluster runs again. If the primary
//! does not start, the backup reads from the best replica.

use crate::{
    App,
    services::{clusters::topology::Topology, monitoring::probe},
};
use mainstay_model::{
    NodeId, Result,
    cluster::DesiredState,
    node::{EngineState, NodeObservation},
};
use mainstay_operations::StepContext;
use std::time::Duration;
use tokio::time::Instant;

const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// Waits until the primary runs, and returns its latest state. Also returns if the primary has no
/// data, the cluster should not run, the operation is cancelled, or the primary's state has not
/// changed for too long.
pub async fn wait_for_primary(
    cx: &StepContext<App>,
    topology: &Topology,
) -> Result<NodeObservation> {
    let primary = topology.primary()?;
    let mut last_activity = None;
    let mut changed_at = Instant::now();
    loop {
        probe::probe_cluster(&cx.app, topology).await?;
        let observation = cx.app.observed(&primary.id);
        if observation.is_serving()
            || observation.needs_data()
            || topology.cluster.desired_state != DesiredState::Running
            || cx.is_cancelled()
        {
            return Ok(observation);
        }
        let activity = Some((observation.state, observation.detail.clone()));
        if activity != last_activity {
            last_activity = activity;
            changed_at = Instant::now();
        }
        let start_timeout = cx.app.options.node_start_timeout;
        // A starting server may be recovering its data, so it gets much more time than one that is
        // down.
        let timeout = if observation.state == EngineState::Starting {
            start_timeout * 5
        } else {
            start_timeout / 3
        };
        if changed_at.elapsed() > timeout {
            return Ok(observation);
        }
        cx.progress(
            None,
            &format!(
                "waiting until {} is running ({} s)",
                primary.name,
                changed_at.elapsed().as_secs()
            ),
        );
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Returns the running, verified replica with the most data. Replicas that have a phase, such as
/// being added or removed, are left out.
pub fn best_replica(app: &App, topology: &Topology) -> Option<NodeId> {
    let running =
        topology.replicas().filter(|n| n.phase.is_none()).map(|n| (n, app.observed(&n.id)));
    let running = running.filter(|(node, observation)| {
        node.is_verified() && observation.state == EngineState::Ready
    });
    running
        .max_by_key(|(_, observation)| observation.position.as_ref().map(|p| p.bytes))
        .map(|(node, _)| node.id.clone())
}
