//! How well a running server serves its applications.

use crate::{node_limit::NodeLimit, workload::PreparedTransaction};
use serde::{Deserialize, Serialize};

/// A server reports a damaged page for so long after it last read one.
pub const DAMAGE_SECONDS: u64 = 3600;
/// Shorter transactions and waits are not reported.
pub const SLOW_SECONDS: u64 = 30;

/// A part of each probe. What was not checked yet, or could not be checked, is `None`.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Health {
    /// The limits that the probe itself measures.
    pub limits: Vec<NodeLimit>,
    pub report: Option<Box<HealthReport>>,
    /// The sequence that is nearest to its end. Empty if there is none, and for a replica.
    pub sequences: Option<Vec<NodeLimit>>,
    /// Why a replica has given up receiving changes. What it has received is still the primary's data.
    pub receive_error: Option<String>,
    /// Names of the replicas for which this primary no longer has the WAL that they need.
    pub lost_replicas: Vec<String>,
}

/// The result of the check that runs in the background, less often than a probe.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct HealthReport {
    pub limits: Vec<NodeLimit>,
    /// Where the server has read a damaged page lately: `database shop`.
    pub damage: Option<String>,
    pub prepared: Vec<PreparedTransaction>,
    pub longest_transaction: Option<SlowSession>,
    pub longest_lock_wait: Option<SlowSession>,
}

/// A session of a client, and for how long it has been in a transaction or has waited.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct SlowSession {
    pub session: u64,
    pub seconds: u64,
}

impl Health {
    pub fn is_empty(&self) -> bool {
        *self == Health::default()
    }

    pub fn all_limits(&self) -> impl Iterator<Item = &NodeLimit> {
        let reported = self.report.iter().flat_map(|report| &report.limits);
        self.limits.iter().chain(reported).chain(self.sequences.iter().flatten())
    }
}
