//! One lock for each cluster, for work that runs outside of operations.

use mainstay_model::ClusterId;
use parking_lot::Mutex;
use std::{collections::HashMap, sync::Arc};

#[derive(Default)]
pub(crate) struct ClusterLocks(Mutex<HashMap<ClusterId, Arc<tokio::sync::Mutex<()>>>>);

impl ClusterLocks {
    /// Waits for the cluster's lock, which is held until the guard is dropped.
    pub(crate) async fn acquire(&self, cluster: &ClusterId) -> tokio::sync::OwnedMutexGuard<()> {
        let lock = self.0.lock().entry(cluster.clone()).or_default().clone();
        lock.lock_owned().await
    }

    /// Forgets the cluster's lock.
    pub(crate) fn remove(&self, cluster: &ClusterId) {
        self.0.lock().remove(cluster);
    }
}
