//! The WAL uploads in progress, so that each cluster has at most one to each storage.

use mainstay_model::{ClusterId, StorageId};
use parking_lot::Mutex;
use std::collections::HashSet;

/// The pairs of cluster and storage that have a WAL upload in progress.
#[derive(Default)]
pub struct WalUploads(Mutex<HashSet<(ClusterId, StorageId)>>);

impl WalUploads {
    /// Marks an upload as started. Returns `false` if one is already in progress.
    pub(crate) fn try_begin(&self, cluster: &ClusterId, storage: &StorageId) -> bool {
        self.0.lock().insert((cluster.clone(), storage.clone()))
    }
    /// Whether the cluster has an upload in progress to any storage.
    pub fn is_uploading(&self, cluster: &ClusterId) -> bool {
        self.0.lock().iter().any(|(busy, _)| busy == cluster)
    }
    /// Marks the cluster's upload to this storage as ended.
    pub(crate) fn end(&self, cluster: &ClusterId, storage: &StorageId) {
        self.0.lock().remove(&(cluster.clone(), storage.clone()));
    }
}
