//! The time of a transfer's last progress. A transfer times out when it stalls, however long it
//! takes in total.

use parking_lot::Mutex;
use std::{sync::Arc, time::Duration};
use tokio::time::Instant;

#[derive(Clone)]
pub struct LastProgress(Arc<Mutex<Instant>>);

impl LastProgress {
    pub fn new() -> Self {
        LastProgress(Arc::new(Mutex::new(Instant::now())))
    }

    pub fn touch(&self) {
        *self.0.lock() = Instant::now();
    }

    pub fn last(&self) -> Instant {
        *self.0.lock()
    }

    /// Returns once there was no progress for `timeout`, counted from this call at the earliest.
    pub async fn stalled(&self, timeout: Duration) {
        let start = Instant::now();
        loop {
            let deadline = self.last().max(start) + timeout;
            if deadline <= Instant::now() {
                return;
            }
            tokio::time::sleep_until(deadline).await;
        }
    }
}
