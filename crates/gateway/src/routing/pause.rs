//! Pauses a cluster's sessions before a planned promotion, and counts how many were kept or closed.

use super::gauge::Gauge;
use mainstay_drivers::sessions::PinReason;
use mainstay_model::route::{MovedSessions, PasswordVerifiers};
use parking_lot::Mutex;
use std::{sync::Arc, time::Duration};
use tokio::time::{Instant, sleep};

const POLL_INTERVAL: Duration = Duration::from_millis(1);
/// How long sessions are given to reach the new primary before they are counted.
const ARRIVAL_TIMEOUT: Duration = Duration::from_secs(5);

pub(crate) struct Pause {
    pub(crate) verifiers: PasswordVerifiers,
    pub(crate) move_counts: Arc<MoveCounts>,
    /// The open sessions that cannot move, so the pause does not wait for them.
    pub(crate) pinned: Gauge,
}

#[derive(Default)]
pub(crate) struct MoveCounts {
    /// The sessions that have left the old primary, and have neither reconnected nor ended.
    pub(crate) under_way: Gauge,
    counts: Mutex<MovedSessions>,
}

impl MoveCounts {
    pub(crate) fn count(&self, outcome: Result<(), PinReason>) {
        let mut counts = self.counts.lock();
        match outcome {
            Ok(()) => counts.kept += 1,
            Err(reason) => *counts.closed.entry(reason.into()).or_default() += 1,
        }
    }

    pub(crate) async fn result(&self) -> MovedSessions {
        wait_until(ARRIVAL_TIMEOUT, || self.under_way.value() == 0).await;
        MovedSessions { under_way: self.under_way.value(), ..self.counts.lock().clone() }
    }
}

pub(crate) async fn wait_until(limit: Duration, condition: impl Fn() -> bool) {
    let deadline = Instant::now() + limit;
    while !condition() && Instant::now() < deadline {
        sleep(POLL_INTERVAL).await;
    }
}
