//! Clusters whose backups changed, so that retention checks them.

use mainstay_model::ClusterId;
use parking_lot::Mutex;
use std::collections::BTreeSet;

/// The clusters whose backups changed since the retention task last checked them.
#[derive(Default)]
pub struct DirtyClusters {
    clusters: Mutex<BTreeSet<ClusterId>>,
    /// Wakes the retention task.
    pub(crate) wakeup: tokio::sync::Notify,
}

impl DirtyClusters {
    /// Marks the cluster as changed and wakes the retention task.
    pub fn mark(&self, cluster: &ClusterId) {
        self.clusters.lock().insert(cluster.clone());
        self.wakeup.notify_one();
    }

    /// Returns the marked clusters and clears the set.
    pub(crate) fn take(&self) -> BTreeSet<ClusterId> {
        std::mem::take(&mut *self.clusters.lock())
    }
}
