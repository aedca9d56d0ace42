//! Counts the requests and bytes of one storage.

use mainstay_drivers::traffic::{MeterReading, TrafficCounters};
use mainstay_model::StorageId;
use parking_lot::Mutex;

/// The traffic counters of one storage.
pub struct Meter {
    /// Random, so that a reader notices when the counters have restarted.
    id: u64,
    total: Mutex<TrafficCounters>,
}

impl Default for Meter {
    fn default() -> Self {
        Meter { id: rand::random(), total: Mutex::default() }
    }
}

impl Meter {
    pub fn add(&self, counters: TrafficCounters) {
        let mut total = self.total.lock();
        *total = total.plus(counters);
    }

    pub fn count_sent(&self, bytes: usize) {
        self.add(TrafficCounters { sent: bytes as u64, ..TrafficCounters::default() });
    }

    pub fn count_received(&self, bytes: usize) {
        self.add(TrafficCounters { received: bytes as u64, ..TrafficCounters::default() });
    }

    pub fn read(&self, storage: &StorageId) -> MeterReading {
        MeterReading { storage: storage.clone(), meter: self.id, total: *self.total.lock() }
    }
}
