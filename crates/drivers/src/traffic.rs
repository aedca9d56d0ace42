//! The traffic to and from a storage, in the classes that providers bill.

use mainstay_model::StorageId;
use serde::{Deserialize, Serialize};

/// Bytes sent and received, and numbers of requests. Requests are counted for S3 only.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TrafficCounters {
    /// The bytes uploaded to the storage.
    pub sent: u64,
    /// The bytes downloaded from the storage.
    pub received: u64,
    /// The number of S3 requests that write or list.
    pub writes: u64,
    /// The number of S3 requests that read.
    pub reads: u64,
    /// The number of S3 requests that delete.
    pub deletes: u64,
}

impl TrafficCounters {
    /// The sum of each counter, saturating.
    pub fn plus(self, other: TrafficCounters) -> TrafficCounters {
        self.combine(other, u64::saturating_add)
    }

    /// The difference of each counter, at least zero.
    pub fn minus(self, other: TrafficCounters) -> TrafficCounters {
        self.combine(other, u64::saturating_sub)
    }

    fn combine(self, other: TrafficCounters, with: fn(u64, u64) -> u64) -> TrafficCounters {
        TrafficCounters {
            sent: with(self.sent, other.sent),
            received: with(self.received, other.received),
            writes: with(self.writes, other.writes),
            reads: with(self.reads, other.reads),
            deletes: with(self.deletes, other.deletes),
        }
    }
}

/// The traffic of a backup storage since this process began to count it.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct MeterReading {
    /// The ID of the backup storage whose traffic was counted.
    pub storage: StorageId,
    /// Identifies this run of the counters, which start at zero in each process. Only readings with
    /// the same ID can be compared.
    pub meter: u64,
    /// The bytes and requests since this process began to count them for the storage.
    pub total: TrafficCounters,
}
