//! Adds the results of the engine's background checks to a probe.

use crate::{backup::pipe::lock, node::paced::PacedCheck};
use mainstay_drivers::engine::{Engine, Node};
use mainstay_model::{
    NodeId, Result, Time,
    health::HealthReport,
    node::{NodeRole, Observed},
    node_limit::NodeLimit,
};
use std::{
    collections::HashMap,
    sync::{Arc, Mutex},
    time::Duration,
};

const CHECK_PAUSE: Duration = Duration::from_secs(15);
const SEQUENCES_PAUSE: Duration = Duration::from_secs(30);

#[derive(Default)]
pub(crate) struct HealthResults(Mutex<HashMap<NodeId, Arc<OfProcess>>>);

/// A new server process may have other data, so its checks begin anew.
struct OfProcess {
    pid: Option<i32>,
    report: PacedCheck<HealthReport>,
    sequences: PacedCheck<Vec<NodeLimit>>,
}

impl HealthResults {
    fn of_process(&self, node: &NodeId, pid: Option<i32>) -> Arc<OfProcess> {
        let mut all = lock(&self.0);
        if let Some(known) = all.get(node).filter(|known| known.pid == pid) {
            return known.clone();
        }
        let new = Arc::new(OfProcess { pid, report: PacedCheck::new(CHECK_PAUSE), sequences: PacedCheck::new(SEQUENCES_PAUSE) });
        all.insert(node.clone(), new.clone());
        new
    }

    pub(crate) fn forget(&self, node: &NodeId) {
        lock(&self.0).remove(node);
    }

    /// `seen` is a probe of the server process `pid`, which is ready. Starts the checks that are due, and waits for none.
    pub(crate) fn add_to(&self, seen: &mut Observed, engine: &Arc<dyn Engine>, node: &Node, pid: Option<i32>) {
        if engine.abilities().health.is_none() {
            return;
        }
        let known = self.of_process(&node.plan.id, pid);
        let now = seen.at;
        seen.health.report = known.report.latest(&node.plan.name, || check(engine.clone(), node.clone(), now)).map(Box::new);
        seen.health.sequences = match seen.role {
            Some(NodeRole::Primary) => known.sequences.latest(&node.plan.name, || sequences(engine.clone(), node.clone())),
            _ => Some(vec![]),
        };
    }
}

async fn check(engine: Arc<dyn Engine>, node: Node, now: Time) -> Result<HealthReport> {
    let Some(checks) = engine.abilities().health else { return Ok(HealthReport::default()) };
    checks.check_health(&node, now).await
}

async fn sequences(engine: Arc<dyn Engine>, node: Node) -> Result<Vec<NodeLimit>> {
    let Some(checks) = engine.abilities().health else { return Ok(vec![]) };
    Ok(checks.fullest_sequence(&node).await?.into_iter().collect())
}
