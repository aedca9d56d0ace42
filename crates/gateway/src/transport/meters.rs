//! Counts the traffic of each node, and remembers which nodes did not answer.

use mainstay_model::{cluster::SocketAddress, route::NodeTraffic};
use parking_lot::Mutex;
use std::{
    collections::HashMap,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::{Duration, Instant},
};

/// For so long, a node on a host that did not answer is tried last: each try costs a client the
/// whole time limit.
const AVOIDED_FOR: Duration = Duration::from_secs(30);

/// What all sessions with one node have in common.
#[derive(Default)]
pub(super) struct Meter {
    pub(super) received: AtomicU64,
    pub(super) sent: AtomicU64,
    /// When its host last left an attempt to connect without an answer.
    pub(super) silent_at: Mutex<Option<Instant>>,
}

#[derive(Default)]
pub(crate) struct Meters(Mutex<HashMap<SocketAddress, Arc<Meter>>>);

impl Meters {
    pub(super) fn get(&self, node: &SocketAddress) -> Arc<Meter> {
        self.0.lock().entry(node.clone()).or_default().clone()
    }

    pub(crate) fn was_silent(&self, node: &SocketAddress) -> bool {
        self.get(node).silent_at.lock().is_some_and(|at| at.elapsed() < AVOIDED_FOR)
    }

    pub(crate) fn traffic(&self, node: &SocketAddress) -> NodeTraffic {
        let meter = self.get(node);
        NodeTraffic { received: meter.received.load(Relaxed), sent: meter.sent.load(Relaxed) }
    }
}
