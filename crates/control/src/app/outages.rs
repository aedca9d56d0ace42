//! Primaries that crashed and have not answered since. Automatic failover uses this.

use crate::plan::failover::Outage;
use mainstay_model::{
    NodeId, Time,
    cluster::{Cluster, Wanted},
    node::Observed,
};
use std::{
    collections::{HashMap, HashSet},
    sync::{Mutex, PoisonError},
};

/// The primary, if the cluster should serve and no operation is working on it.
pub(crate) fn serving(cluster: &Cluster) -> Option<&NodeId> {
    cluster.primary.as_ref().filter(|_| cluster.wanted == Wanted::Running && cluster.phase.is_none())
}

/// How long primaries have been down.
#[derive(Default)]
pub struct Outages(Mutex<HashMap<NodeId, Outage>>);

impl Outages {
    pub(crate) fn note(&self, primary: &NodeId, seen: &Observed, now: Time) -> Outage {
        let mut all = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let outage = all.entry(primary.clone()).or_insert_with(|| Outage::new(seen));
        outage.note(seen, now);
        outage.clone()
    }

    pub(crate) fn keep_only<'a>(&self, clusters: impl Iterator<Item = &'a Cluster>) {
        let leading: HashSet<&NodeId> = clusters.filter_map(serving).collect();
        self.0.lock().unwrap_or_else(PoisonError::into_inner).retain(|node, _| leading.contains(node));
    }
}
