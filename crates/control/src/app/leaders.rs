//! What is known of failover between hosts, and what each host was told.

use mainstay_model::{
    ClusterId, HostId,
    leader::{Coordination, Members, Versioned},
    route::ClusterRoute,
};
use mainstay_rpc::verbs::EtcdHealth;
use std::{
    collections::HashMap,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

#[derive(Default)]
pub struct Leaders {
    keys: Mutex<HashMap<ClusterId, Versioned>>,
    turns: Mutex<HashMap<ClusterId, Arc<tokio::sync::Mutex<()>>>>,
    /// Forgotten when a host does not answer.
    pub(crate) told: Mutex<HashMap<HostId, Told>>,
    /// As each host that answers sees it.
    pub(crate) etcd: Mutex<HashMap<HostId, EtcdHealth>>,
}

#[derive(Default, Clone)]
pub(crate) struct Told {
    pub coordination: Option<Coordination>,
    pub members: HashMap<ClusterId, Members>,
    pub routes: HashMap<ClusterId, ClusterRoute>,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Leaders {
    pub fn key(&self, cluster: &ClusterId) -> Option<Versioned> {
        lock(&self.keys).get(cluster).cloned()
    }

    pub(crate) fn note(&self, cluster: &ClusterId, value: Versioned) {
        let mut keys = lock(&self.keys);
        if keys.get(cluster).is_none_or(|known| known.revision < value.revision) {
            keys.insert(cluster.clone(), value);
        }
    }

    /// For a new life of etcd.
    pub(crate) fn forget_keys(&self) {
        lock(&self.keys).clear();
        lock(&self.told).clear();
    }

    /// Held while it is changed who decides the cluster's roles, and while a takeover is recorded.
    pub(crate) async fn turn(&self, cluster: &ClusterId) -> tokio::sync::OwnedMutexGuard<()> {
        let turn = lock(&self.turns).entry(cluster.clone()).or_default().clone();
        turn.lock_owned().await
    }

    /// Whether any host gets an answer from this member of etcd; `None` before it was checked.
    pub fn answers(&self, member: &str) -> Option<bool> {
        lock(&self.etcd).values().filter_map(|health| health.members.get(member).copied()).max()
    }
}
