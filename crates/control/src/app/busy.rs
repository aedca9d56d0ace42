//! Which storages are taking a part of a WAL archive right now.

use mainstay_model::{ClusterId, StorageId};
use parking_lot::Mutex;
use std::collections::HashSet;

#[derive(Default)]
pub struct Busy(Mutex<HashSet<(ClusterId, StorageId)>>);

impl Busy {
    pub(crate) fn begin(&self, cluster: &ClusterId, storage: &StorageId) -> bool {
        self.0.lock().insert((cluster.clone(), storage.clone()))
    }
    pub fn has(&self, cluster: &ClusterId) -> bool {
        self.0.lock().iter().any(|(busy, _)| busy == cluster)
    }
    pub(crate) fn end(&self, cluster: &ClusterId, storage: &StorageId) {
        self.0.lock().remove(&(cluster.clone(), storage.clone()));
    }
}
