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

/// A node whose host did not answer is tried last for this long, because each attempt costs a
/// client the whole timeout.
const AVOIDED_FOR: Duration = Duration::from_secs(30);

/// The counters that all sessions with one node share.
#[derive(Default)]
pub(super) struct Meter {
    pub(super) received: AtomicU64,
    pub(super) sent: AtomicU64,
    /// When a connection to the node's host last timed out.
    pub(super) timed_out_at: Mutex<Option<Instant>>,
}

#[derive(Default)]
pub(crate) struct Meters(Mutex<HashMap<SocketAddress, Arc<Meter>>>);

impl Meters {
    pub(super) fn get(&self, node: &SocketAddress) -> Arc<Meter> {
        self.0.lock().entry(node.clone()).or_default().clone()
    }

    pub(crate) fn is_unresponsive(&self, node: &SocketAddress) -> bool {
        self.get(node).timed_out_at.lock().is_some_and(|at| at.elapsed() < AVOIDED_FOR)
    }

    pub(crate) fn traffic(&self, node: &SocketAddress) -> NodeTraffic {
        let meter = self.get(node);
        NodeTraffic { received: meter.received.load(Relaxed), sent: meter.sent.load(Relaxed) }
    }
}
