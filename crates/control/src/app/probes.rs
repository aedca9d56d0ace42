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
    /// The last position before the node stopped reporting one.
    earlier_position: Option<LastKnown>,
}

impl Probes {
    pub(super) fn with_latest<T>(&self, node: &NodeId, read: impl FnOnce(&Observed) -> T) -> Option<T> {
        self.0.lock().get(node).map(|probe| read(&probe.observed))
    }

    /// Stores the result of a probe, unless there is one that began later. Returns whether anything but its time changed.
    pub fn note(&self, node: NodeId, observed: Observed, began: Instant) -> bool {
        let mut all = self.0.lock();
        let Some(probe) = all.get_mut(&node) else {
            all.insert(node, LastProbe { observed, began, earlier_position: None });
            return true;
        };
        if probe.began > began {
            return false;
        }
        probe.began = began;
        let mut before = std::mem::replace(&mut probe.observed, observed);
        let before_at = std::mem::replace(&mut before.at, probe.observed.at);
        let has_changed = before != probe.observed;
        if let Some(position) = before.position.filter(|_| probe.observed.position.is_none()) {
            probe.earlier_position = Some((position, before_at));
        }
        has_changed
    }

    /// The last known position of a node, and its time.
    pub(crate) fn last_position(&self, node: &NodeId) -> Option<LastKnown> {
        let all = self.0.lock();
        let LastProbe { observed, earlier_position, .. } = all.get(node)?;
        observed.position.clone().map(|position| (position, observed.at)).or_else(|| earlier_position.clone())
    }

    pub(crate) fn count(&self) -> usize {
        self.0.lock().len()
    }

    pub(crate) fn keep_only(&self, keep: impl Fn(&NodeId) -> bool) {
        self.0.lock().retain(|node, _| keep(node));
    }
}
