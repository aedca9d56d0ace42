//! How well a running server serves its applications.

use crate::{Action, node_limit::NodeLimit, workload::PreparedTransaction};
use serde::{Deserialize, Serialize};

/// Damage is reported for this many seconds after the server last read a damaged page.
pub const DAMAGE_REPORT_SECONDS: u64 = 3600;
/// A transaction or a wait for a lock is reported once it has lasted this long.
pub const SLOW_SESSION_SECONDS: u64 = 30;

/// The findings of a probe (a node's periodic status check) on resource limits, replication and
/// damage. A value is `None` if it was not checked yet, or could not be checked.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct HealthFindings {
    /// The usage of the resource limits that are measured at every status check of the node.
    pub limits: Vec<NodeLimit>,
    /// The latest result of the less frequent background check for long transactions, lock waits
    /// and damage. `None` if there is none.
    pub report: Option<Box<HealthReport>>,
    /// The usage of the SQL sequence or auto-increment column that is closest to exhaustion. Empty
    /// if there is none, and for a replica. `None` if it was not checked.
    pub sequences: Option<Vec<NodeLimit>>,
    /// The extensions that any database of a primary has. `None` if that was not checked, which it
    /// is only for Mainstay's builds.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub extensions: Option<Vec<String>>,
    /// The extensions of which a database still has a faulty version, although its build has a fixed
    /// one.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub outdated_extensions: Vec<OutdatedExtension>,
    /// Why a replica has stopped receiving changes. The data that it has received still matches the
    /// primary's.
    pub receive_error: Option<String>,
    /// Names of the replicas for which this primary no longer has the WAL that they need.
    pub lost_replicas: Vec<String>,
    /// Some of the programs and libraries that the server runs, and that were replaced on disk.
    /// Empty also if that is not known.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub replaced_files: Vec<String>,
    /// Whether an earlier version of Mainstay started the server, so that it lacks something that
    /// only a restart of its cluster brings. False also if that is not known.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_start_outdated: bool,
}

/// An extension as one database has it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CreatedExtension {
    pub database: String,
    /// The extension's name in SQL.
    pub name: String,
    pub version: String,
}

/// An extension that a database has in a version with known faults.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct OutdatedExtension {
    pub extension: CreatedExtension,
    /// The faults, one sentence each.
    pub advisories: Vec<String>,
}

/// The result of the check that runs in the background, less often than a probe.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct HealthReport {
    /// The usage of the resource limits that are measured in the background, not at every probe.
    pub limits: Vec<NodeLimit>,
    /// The place of a damaged page that the server read recently: `database shop`.
    pub damage: Option<String>,
    /// The prepared (two-phase) transactions that are neither committed nor rolled back.
    pub prepared: Vec<PreparedTransaction>,
    /// The session with the oldest open transaction, if that has lasted `SLOW_SESSION_SECONDS`.
    pub longest_transaction: Option<SlowSession>,
    /// The session that has waited longest for a lock, if that has lasted `SLOW_SESSION_SECONDS`.
    pub longest_lock_wait: Option<SlowSession>,
    /// What is wrong with the whole cluster, although it serves. Each node may report the same.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<EngineWarning>,
}

/// A fault of a serving cluster that only its engine can see.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct EngineWarning {
    /// The kind of fault. A report has each kind at most once.
    pub kind: EngineWarningKind,
    /// Names what is affected, such as the first few queues, and says what to do.
    pub sentence: String,
    /// What `sentence` advises.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub actions: Vec<Action>,
}

/// The kinds of [`EngineWarning`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum EngineWarningKind {
    /// Some queues, partitions, indices or tables have fewer copies than the cluster promises.
    TooFewCopies,
    /// The server refuses the login that Mainstay prints for the cluster.
    LoginRefused,
    /// The server accepts a login whose password is publicly known.
    KnownPassword,
    /// A kind that a later release reports.
    #[serde(other)]
    Other,
}

/// A session of a client, and for how long it has been in a transaction or has waited.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct SlowSession {
    /// The session's number on its node: the process ID or connection ID.
    pub session: u64,
    /// How long the session has been in its transaction, or has waited for the lock.
    pub seconds: u64,
    /// The holder of the lock that the session waits for, directly or through other waiting
    /// sessions.
    #[serde(default)]
    pub lock_holder: Option<LockHolder>,
}

/// The holder of a lock that a session waits for: another session, by its number, or a prepared
/// transaction.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum LockHolder {
    Session(u64),
    PreparedTransaction,
}

impl HealthReport {
    /// Whether the report has a long transaction or a long wait for a lock.
    pub fn has_slow_session(&self) -> bool {
        self.longest_transaction.is_some() || self.longest_lock_wait.is_some()
    }

    /// Sets `lock_holder` of the slow sessions. `waits` has pairs of a waiting session and its
    /// blocker, where 0 is a prepared transaction.
    pub fn add_lock_holders(&mut self, waits: &[(u64, u64)]) {
        let blocker_of = |session: &u64| {
            waits.iter().find(|(waiting, _)| waiting == session).map(|(_, blocking)| *blocking)
        };
        for slow in self.longest_transaction.iter_mut().chain(&mut self.longest_lock_wait) {
            // Follow the blockers to the last one. In a deadlock they form a cycle, so the number
            // of steps is limited.
            let holder = std::iter::successors(blocker_of(&slow.session), blocker_of)
                .take(waits.len())
                .last();
            slow.lock_holder = holder.map(|session| {
                if session == 0 {
                    LockHolder::PreparedTransaction
                } else {
                    LockHolder::Session(session)
                }
            });
        }
    }
}

impl HealthFindings {
    /// Whether nothing was found or measured.
    pub fn is_empty(&self) -> bool {
        *self == HealthFindings::default()
    }

    /// The warnings of the latest background check. Empty also if there is no such check.
    pub fn warnings(&self) -> &[EngineWarning] {
        self.report.as_ref().map(|report| report.warnings.as_slice()).unwrap_or_default()
    }

    /// The usage of all resource limits: from the probe, the background check and the sequences.
    pub fn all_limits(&self) -> impl Iterator<Item = &NodeLimit> {
        let reported = self.report.iter().flat_map(|report| &report.limits);
        self.limits.iter().chain(reported).chain(self.sequences.iter().flatten())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_holder_of_a_lock_is_at_the_head_of_the_queue() {
        for (waits, holder) in [
            (vec![(3, 4)], None),
            (vec![(7, 3)], Some(LockHolder::Session(3))),
            (vec![(3, 4), (7, 3)], Some(LockHolder::Session(4))),
            (vec![(7, 3), (3, 0)], Some(LockHolder::PreparedTransaction)),
            (vec![(7, 3), (3, 4), (4, 3)], Some(LockHolder::Session(3))),
        ] {
            let slow = SlowSession { session: 7, seconds: 60, lock_holder: None };
            let mut report =
                HealthReport { longest_transaction: Some(slow), ..HealthReport::default() };
            report.add_lock_holders(&waits);
            assert_eq!(report.longest_transaction.unwrap().lock_holder, holder, "{waits:?}");
        }
    }
}
