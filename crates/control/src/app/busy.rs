//! Which storages are taking a part of a WAL archive right now.

use mainstay_model::{ClusterId, StorageId};
use std::{collections::HashSet, sync::Mutex};

#[derive(Default)]
pub struct Busy(Mutex<HashSet<(ClusterId, StorageId)>>);

impl Busy {
    pub(crate) fn begin(&self, cluster: &ClusterId, storage: &StorageId) -> bool {
        self.0.lock().unwrap_or_else(|e| e.into_inner()).insert((cluster.clone(), storage.clone()))
    }
    pub fn has(&self, cluster: &ClusterId) -> bool {
        self.0.lock().unwrap_or_else(|e| e.into_inner()).iter().any(|(busy, _)| busy == cluster)
    }
    pub(crate) fn end(&self, cluster: &ClusterId, storage: &StorageId) {
        self.0.lock().unwrap_or_else(|e| e.into_inner()).remove(&(cluster.clone(), storage.clone()));
    }
}
