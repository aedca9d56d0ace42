//! What the latest probe of each node has found.

use crate::plan::nodes::candidate::LastKnown;
use mainstay_model::{NodeId, node::Observed};
use parking_lot::Mutex;
use std::{collections::HashMap, time::Instant};

#[derive(Default)]
pub struct Probes(Mutex<HashMap<NodeId, LastProbe>>);

struct LastProbe {
    observed: Observed,
    began: Instant,
    /// It stays while the node does not respond.
    position: Option<LastKnown>,
}

impl Probes {
    pub(super) fn latest(&self, node: &NodeId) -> Option<Observed> {
        self.0.lock().get(node).map(|probe| probe.observed.clone())
    }

    /// Stores the result of a probe, unless there is one that began later. Returns whether anything but its time changed.
    pub fn note(&self, node: NodeId, observed: Observed, began: Instant) -> bool {
        let mut all = self.0.lock();
        let before = all.get(&node);
        if before.is_some_and(|probe| probe.began > began) {
            return false;
        }
        let at = observed.at;
        let position = observed.position.clone().map(|position| (position, at)).or_else(|| before?.position.clone());
        let before = all.insert(node, LastProbe { observed: observed.clone(), began, position });
        before.is_none_or(|probe| Observed { at, ..probe.observed } != observed)
    }

    /// The last known position of a node, and its time.
    pub(crate) fn last_position(&self, node: &NodeId) -> Option<LastKnown> {
        self.0.lock().get(node)?.position.clone()
    }

    pub(crate) fn keep_only(&self, keep: impl Fn(&NodeId) -> bool) {
        self.0.lock().retain(|node, _| keep(node));
    }
}
