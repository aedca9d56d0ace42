//! Clusters whose backups changed, so that retention checks them.

use mainstay_model::ClusterId;
use parking_lot::Mutex;
use std::collections::BTreeSet;

#[derive(Default)]
pub struct DirtySet {
    clusters: Mutex<BTreeSet<ClusterId>>,
    /// Wakes the retention task.
    pub(crate) bell: tokio::sync::Notify,
}

impl DirtySet {
    /// Marks the cluster as changed and wakes the retention task.
    pub fn nudge(&self, cluster: &ClusterId) {
        self.clusters.lock().insert(cluster.clone());
        self.bell.notify_one();
    }

    pub(crate) fn take(&self) -> BTreeSet<ClusterId> {
        std::mem::take(&mut *self.clusters.lock())
    }
}
