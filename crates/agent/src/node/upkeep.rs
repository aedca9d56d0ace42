//! Runs slow maintenance on running servers: after each start of a server or of the agent, and then
//! at intervals. It runs in the background, and probes report its last result.

use mainstay_drivers::engine::{Engine, Node};
use mainstay_model::NodeId;
use parking_lot::Mutex;
use std::{collections::HashMap, sync::Arc, time::Duration};
use tokio::time::{Instant, timeout};

/// The interval between checks. They repeat, as a replica's data changes when its primary is
/// reindexed on a host with other collation rules.
const CHECK_INTERVAL: Duration = Duration::from_secs(60);
/// The interval while a check fails or finds changed collations.
const RETRY_INTERVAL: Duration = Duration::from_secs(5);
/// How long a probe waits for a check while no good result is known.
const PROBE_WAIT: Duration = Duration::from_millis(500);
const TASK_TIMEOUT: Duration = Duration::from_secs(600);

/// The latest maintenance results of each node.
#[derive(Default, Clone)]
pub(crate) struct MaintenanceResults(Arc<Mutex<HashMap<NodeId, MaintenanceState>>>);

#[derive(Default, Clone)]
struct MaintenanceState {
    /// The server process that these results are about.
    pid: Option<i32>,
    /// The time of the next check, or `None` while a check runs.
    next_check: Option<Instant>,
    /// Whether the one-time repair after a start has ended. Regular maintenance follows it.
    is_repaired: bool,
    /// The time of the last maintenance. It is tracked separately, as every probe starts a check
    /// while collations have changed.
    maintained_at: Option<Instant>,
    /// The collations whose sorting rules have changed. `None` until a check has succeeded.
    changed_collations: Option<Vec<String>>,
}

impl MaintenanceResults {
    /// Drops a node's results, so that the next probe checks again.
    pub(crate) fn forget(&self, node: &NodeId) {
        self.0.lock().remove(node);
    }

    /// Returns the changed collations that the last check of the server process `pid` found, or
    /// `None` if they are unknown or the engine has no maintenance. If a check is due, it is
    /// started here, together with the engine's repair or maintenance.
    pub(crate) async fn changed_collations(
        &self,
        engine: &Arc<dyn Engine>,
        node: &Node,
        pid: Option<i32>,
    ) -> Option<Vec<String>> {
        engine.capabilities().maintenance?;
        let (state, should_wait) = {
            let mut states = self.0.lock();
            let previous = states.get(&node.plan.id).filter(|state| state.pid == pid).cloned();
            let is_first = previous.is_none();
            let state = previous.unwrap_or(MaintenanceState {
                pid,
                next_check: Some(Instant::now()),
                ..MaintenanceState::default()
            });
            // While collations have changed, every probe checks again: a replica's result is out of
            // date as soon as its primary was reindexed.
            let has_changed =
                state.changed_collations.as_ref().is_some_and(|changed| !changed.is_empty());
            let is_due = state.next_check.is_some_and(|time| has_changed || time <= Instant::now());
            if !is_due {
                return state.changed_collations;
            }
            states.insert(
                node.plan.id.clone(),
                MaintenanceState { next_check: None, ..state.clone() },
            );
            (state, is_first || has_changed)
        };
        let check_task = tokio::spawn(self.clone().check(engine.clone(), node.clone(), state));
        if should_wait {
            let _ = timeout(PROBE_WAIT, check_task).await;
        }
        self.0.lock().get(&node.plan.id)?.changed_collations.clone()
    }

    /// Runs the one-time repair or, after it, the regular maintenance. Then it checks the
    /// collations, and stores the results unless the server has restarted meanwhile.
    async fn check(self, engine: Arc<dyn Engine>, node: Node, mut state: MaintenanceState) {
        let Some(maintenance) = engine.capabilities().maintenance else { return };
        let name = &node.plan.name;
        if state.is_repaired && state.maintained_at.is_none_or(|at| at.elapsed() >= CHECK_INTERVAL)
        {
            state.maintained_at = Some(Instant::now());
            match timeout(TASK_TIMEOUT, maintenance.maintain(&node)).await {
                Ok(Ok(())) => {}
                Ok(Err(e)) if e.is_transient() => {
                    tracing::debug!("{name} is maintained later: {e}")
                }
                Ok(Err(e)) => tracing::warn!("{name} could not be maintained: {e}"),
                Err(_) => tracing::warn!("{name} could not be maintained in time"),
            }
        } else if !state.is_repaired {
            // The repair is tried again after a transient error or a timeout, and given up after
            // any other error.
            match timeout(TASK_TIMEOUT, maintenance.repair(&node)).await {
                Ok(Err(e)) if e.is_transient() => tracing::debug!("{name} is repaired later: {e}"),
                Ok(Err(e)) => {
                    tracing::warn!("{name} could not be repaired: {e}");
                    state.is_repaired = true;
                }
                result => state.is_repaired = result.is_ok(),
            }
        }
        match timeout(TASK_TIMEOUT, maintenance.changed_collations(&node)).await {
            Ok(Ok(changed)) => state.changed_collations = Some(changed),
            Ok(Err(e)) => tracing::debug!("the collations of {name} could not be checked: {e}"),
            Err(_) => tracing::warn!("the collations of {name} could not be checked in time"),
        }
        let is_good =
            state.is_repaired && state.changed_collations.as_ref().is_some_and(Vec::is_empty);
        state.next_check =
            Some(Instant::now() + if is_good { CHECK_INTERVAL } else { RETRY_INTERVAL });
        if let Some(stored) =
            self.0.lock().get_mut(&node.plan.id).filter(|stored| stored.pid == state.pid)
        {
            *stored = state;
        }
    }
}
