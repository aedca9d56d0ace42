//! The result of the latest probe of each node.

use crate::plan::nodes::candidate::LastKnownPosition;
use mainstay_model::{NodeId, Time, node::NodeObservation};
use parking_lot::Mutex;
use std::{collections::HashMap, time::Instant};

/// The result of the latest health probe of each node, kept in memory.
#[derive(Default)]
pub struct ProbeResults(Mutex<HashMap<NodeId, LastProbe>>);

struct LastProbe {
    observed: NodeObservation,
    started_at: Instant,
    /// The last position before the node stopped reporting one.
    earlier_position: Option<LastKnownPosition>,
    /// When the node was last seen connected to its primary.
    connected_at: Option<Time>,
    /// The time of the first of the consecutive probes that found the node not serving, or
    /// disconnected.
    unhealthy_since: Option<Time>,
}

impl LastProbe {
    /// Updates `connected_at` and `unhealthy_since` from the latest observation. Its `link_up` says
    /// whether a replica is connected to its upstream; `None` does not count as unhealthy.
    fn update_times(&mut self) {
        let observation = &self.observed;
        if observation.is_serving() && observation.link_up == Some(true) {
            self.connected_at = Some(observation.at);
        }
        let is_healthy = observation.is_serving() && observation.link_up != Some(false);
        self.unhealthy_since =
            if is_healthy { None } else { self.unhealthy_since.or(Some(observation.at)) };
    }
}

impl ProbeResults {
    /// Calls `read` on the node's latest result, under the lock. `None` if it was never probed.
    pub(super) fn with_latest<T>(
        &self,
        node: &NodeId,
        read: impl FnOnce(&NodeObservation) -> T,
    ) -> Option<T> {
        self.0.lock().get(node).map(|probe| read(&probe.observed))
    }

    /// Stores the result of a probe, unless there is one that began later. Returns whether anything
    /// but its time changed.
    pub fn record(&self, node: NodeId, observed: NodeObservation, started_at: Instant) -> bool {
        let mut probes = self.0.lock();
        let Some(probe) = probes.get_mut(&node) else {
            probes
                .entry(node)
                .or_insert(LastProbe {
                    observed,
                    started_at,
                    earlier_position: None,
                    connected_at: None,
                    unhealthy_since: None,
                })
                .update_times();
            return true;
        };
        if probe.started_at > started_at {
            return false;
        }
        probe.started_at = started_at;
        let mut before = std::mem::replace(&mut probe.observed, observed);
        // Both observations get the same time, so that the comparison ignores it.
        let before_at = std::mem::replace(&mut before.at, probe.observed.at);
        let has_changed = before != probe.observed;
        if let Some(position) = before.position.filter(|_| probe.observed.position.is_none()) {
            probe.earlier_position = Some((position, before_at));
        }
        probe.update_times();
        has_changed
    }

    /// When the node was last seen connected to its primary.
    pub(crate) fn connected_at(&self, node: &NodeId) -> Option<Time> {
        self.0.lock().get(node)?.connected_at
    }

    /// Since when the node is not serving, or disconnected from its primary. `None` if it is
    /// healthy or was never probed.
    pub(crate) fn unhealthy_since(&self, node: &NodeId) -> Option<Time> {
        self.0.lock().get(node)?.unhealthy_since
    }

    /// The last known position of a node, and its time.
    pub(crate) fn last_position(&self, node: &NodeId) -> Option<LastKnownPosition> {
        let probes = self.0.lock();
        let LastProbe { observed, earlier_position, .. } = probes.get(node)?;
        observed
            .position
            .clone()
            .map(|position| (position, observed.at))
            .or_else(|| earlier_position.clone())
    }

    /// The number of nodes that have a result.
    pub(crate) fn count(&self) -> usize {
        self.0.lock().len()
    }

    /// Forgets the results of the nodes that `keep` rejects.
    pub(crate) fn retain(&self, keep: impl Fn(&NodeId) -> bool) {
        self.0.lock().retain(|node, _| keep(node));
    }
}
