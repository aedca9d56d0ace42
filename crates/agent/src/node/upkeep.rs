//! Slow checks of running servers: after each start of a server or of the agent, and now and then.
//! They run in the background, and probes report their last result.

use mainstay_drivers::engine::{Engine, Node};
use mainstay_model::NodeId;
use parking_lot::Mutex;
use std::{collections::HashMap, sync::Arc, time::Duration};
use tokio::time::{Instant, timeout};

/// A replica's data can change under it, when its primary is reindexed on a host with other rules.
const INTERVAL: Duration = Duration::from_secs(60);
/// While a check fails.
const RETRY_INTERVAL: Duration = Duration::from_secs(5);
/// How long a probe waits for a check while no good result is known.
const PROBE_WAIT: Duration = Duration::from_millis(500);
const TIMEOUT: Duration = Duration::from_secs(600);

#[derive(Default, Clone)]
pub(crate) struct Findings(Arc<Mutex<HashMap<NodeId, UpkeepState>>>);

#[derive(Default, Clone)]
struct UpkeepState {
    pid: Option<i32>,
    /// `None` while a check runs.
    next_check: Option<Instant>,
    is_repaired: bool,
    /// While collations have changed, every probe starts a check.
    maintained_at: Option<Instant>,
    changed_collations: Option<Vec<String>>,
}

impl Findings {
    /// The next probe checks again.
    pub(crate) fn forget(&self, node: &NodeId) {
        self.0.lock().remove(node);
    }

    /// The last result for the server process `pid`. Starts a check if one is due.
    pub(crate) async fn changed_collations(
        &self,
        engine: &Arc<dyn Engine>,
        node: &Node,
        pid: Option<i32>,
    ) -> Option<Vec<String>> {
        engine.capabilities().maintenance?;
        let (due, should_wait) = {
            let mut all = self.0.lock();
            let known = all.get(&node.plan.id).filter(|known| known.pid == pid).cloned();
            let is_first = known.is_none();
            let known = known.unwrap_or(UpkeepState {
                pid,
                next_check: Some(Instant::now()),
                ..UpkeepState::default()
            });
            // A replica's finding is out of date as soon as its primary was reindexed.
            let has_changed =
                known.changed_collations.as_ref().is_some_and(|changed| !changed.is_empty());
            if known.next_check.is_none_or(|at| at > Instant::now() && !has_changed) {
                return known.changed_collations;
            }
            all.insert(node.plan.id.clone(), UpkeepState { next_check: None, ..known.clone() });
            (known, is_first || has_changed)
        };
        let checking = tokio::spawn(self.clone().check(engine.clone(), node.clone(), due));
        if should_wait {
            let _ = timeout(PROBE_WAIT, checking).await;
        }
        self.0.lock().get(&node.plan.id)?.changed_collations.clone()
    }

    async fn check(self, engine: Arc<dyn Engine>, node: Node, mut finding: UpkeepState) {
        let Some(upkeep) = engine.capabilities().maintenance else { return };
        let name = &node.plan.name;
        if finding.is_repaired && finding.maintained_at.is_none_or(|at| at.elapsed() >= INTERVAL) {
            finding.maintained_at = Some(Instant::now());
            match timeout(TIMEOUT, upkeep.maintain(&node)).await {
                Ok(Ok(())) => {}
                Ok(Err(e)) if e.is_transient() => {
                    tracing::debug!("{name} is maintained later: {e}")
                }
                Ok(Err(e)) => tracing::warn!("{name} could not be maintained: {e}"),
                Err(_) => tracing::warn!("{name} could not be maintained in time"),
            }
        } else if !finding.is_repaired {
            match timeout(TIMEOUT, upkeep.repair(&node)).await {
                Ok(Err(e)) if e.is_transient() => tracing::debug!("{name} is repaired later: {e}"),
                Ok(Err(e)) => {
                    tracing::warn!("{name} could not be repaired: {e}");
                    finding.is_repaired = true;
                }
                result => finding.is_repaired = result.is_ok(),
            }
        }
        match timeout(TIMEOUT, upkeep.changed_collations(&node)).await {
            Ok(Ok(changed)) => finding.changed_collations = Some(changed),
            Ok(Err(e)) => tracing::debug!("the collations of {name} could not be checked: {e}"),
            Err(_) => tracing::warn!("the collations of {name} could not be checked in time"),
        }
        let is_good =
            finding.is_repaired && finding.changed_collations.as_ref().is_some_and(Vec::is_empty);
        finding.next_check = Some(Instant::now() + if is_good { INTERVAL } else { RETRY_INTERVAL });
        if let Some(known) =
            self.0.lock().get_mut(&node.plan.id).filter(|known| known.pid == finding.pid)
        {
            *known = finding;
        }
    }
}
