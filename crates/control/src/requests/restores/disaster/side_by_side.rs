//! Decides how many clusters a recovery restores at a time, and shows their progress together.

use super::{
    Watcher,
    plan::{Action, ClusterPlan},
};
use crate::App;
use mainstay_drivers::disk_limits::DiskSpace;
use mainstay_operations::OperationView;
use mainstay_rpc::verbs::DescribeAgent;
use parking_lot::Mutex;
use std::collections::HashMap;

/// A host reads two backups at a time, which bounds its memory. A third restore would only wait.
const MAX_CONCURRENT_RESTORES: usize = 2;

/// Returns how many restores may run at a time. Each restore checks the free space for itself
/// alone, so two of them could fill a disk on which one fits. They run side by side only if every
/// host is known to have room for all clusters.
pub(super) async fn restores_at_once(app: &App, plans: &[ClusterPlan]) -> usize {
    let sizes: Vec<Option<u64>> = plans
        .iter()
        .filter(|plan| matches!(plan.action, Action::Restore(_)))
        .map(needed_bytes)
        .collect();
    if sizes.len() < 2 {
        return 1;
    }
    let Some(needed) = sizes.into_iter().sum::<Option<u64>>() else { return 1 };
    for host in app.agent.reachable_hosts() {
        let described = app.agent.on(host.as_ref()).call(&DescribeAgent {}).await;
        if !described.is_ok_and(|agent| DiskSpace::from(&agent.host).free_bytes >= needed) {
            return 1;
        }
    }
    MAX_CONCURRENT_RESTORES
}

/// Returns the space for the data of all nodes with the agent's margin of a tenth, and for the WAL
/// that may be replayed. `None` if the size of the backup is unknown.
fn needed_bytes(plan: &ClusterPlan) -> Option<u64> {
    let (point, backup) = plan.best()?;
    let copies = plan.nodes.len().div_ceil(plan.cluster.setup.shards.len().max(1)) as u64;
    let data = backup.data_bytes?;
    let wal: u64 = plan
        .inventory
        .parts
        .iter()
        .filter(|part| point.replays_wal && part.until >= backup.created_at)
        .map(|part| part.bytes)
        .sum();
    Some((data + data / 10) * copies + wal)
}

/// Shows operations that run at the same time as notes that name the cluster: one for each step,
/// and for each ten percent.
pub(super) struct StepNotes<'a> {
    watcher: &'a dyn Watcher,
    /// The last note of each operation.
    last: Mutex<HashMap<String, String>>,
}

impl<'a> StepNotes<'a> {
    pub(super) fn new(watcher: &'a dyn Watcher) -> StepNotes<'a> {
        StepNotes { watcher, last: Mutex::default() }
    }
}

impl Watcher for StepNotes<'_> {
    fn note(&self, text: &str) {
        self.watcher.note(text);
    }

    fn progress(&self, operation: OperationView) {
        let current = operation.step.as_ref();
        let Some(step) = operation.steps.iter().find(|step| Some(&step.name) == current) else {
            return;
        };
        let subject = operation.cluster.as_ref().unwrap_or(&operation.kind);
        let text = format!("{subject}: {} ({} %)", step.title, operation.percent / 10 * 10);
        let before = self.last.lock().insert(operation.id.to_string(), text.clone());
        if before.as_ref() != Some(&text) {
            self.watcher.note(&text);
        }
    }
}
