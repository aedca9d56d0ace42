//! Pauses a cluster's sessions before a planned promotion, and counts how many were kept or closed.

use super::gauge::Gauge;
use mainstay_drivers::sessions::PinReason;
use mainstay_model::route::{MovedSessions, PasswordVerifiers};
use parking_lot::Mutex;
use std::{sync::Arc, time::Duration};
use tokio::time::{Instant, sleep};

const LOOK_EVERY: Duration = Duration::from_millis(1);
/// How long sessions are given to reach the new primary before they are counted.
const ARRIVAL_LIMIT: Duration = Duration::from_secs(5);

pub(crate) struct Pause {
    pub(crate) verifiers: PasswordVerifiers,
    pub(crate) tally: Arc<Tally>,
    /// Open sessions that are not waited for.
    pub(crate) bound: Gauge,
}

#[derive(Default)]
pub(crate) struct Tally {
    /// Sessions that have left the old primary, and have neither arrived nor ended.
    pub(crate) under_way: Gauge,
    counts: Mutex<MovedSessions>,
}

impl Tally {
    pub(crate) fn count(&self, outcome: Result<(), PinReason>) {
        let mut counts = self.counts.lock();
        match outcome {
            Ok(()) => counts.kept += 1,
            Err(obstacle) => *counts.closed.entry(obstacle.into()).or_default() += 1,
        }
    }

    pub(crate) async fn result(&self) -> MovedSessions {
        until(ARRIVAL_LIMIT, || self.under_way.value() == 0).await;
        MovedSessions { under_way: self.under_way.value(), ..self.counts.lock().clone() }
    }
}

pub(crate) async fn until(limit: Duration, holds: impl Fn() -> bool) {
    let end = Instant::now() + limit;
    while !holds() && Instant::now() < end {
        sleep(LOOK_EVERY).await;
    }
}
