//! The writes and faults of a run, and the nodes' final contents. Times are microseconds since the
//! machine started.

use rustix::time::{ClockId, clock_gettime};
use serde::Serialize;
use std::collections::BTreeMap;

pub(crate) fn now() -> u64 {
    let time = clock_gettime(ClockId::Boottime);
    time.tv_sec as u64 * 1_000_000 + time.tv_nsec as u64 / 1000
}

/// Appends its client and number to a log. It is never sent twice.
#[derive(Debug, Clone, Serialize)]
pub struct Write {
    pub client: u64,
    pub number: u64,
    /// To a node's own address, not to an endpoint.
    pub is_direct: bool,
    pub invoked: u64,
    pub completed: u64,
    pub outcome: WriteOutcome,
}

/// Such a write also moves 1 between the two accounts of its client, in the same transaction.
pub(crate) fn is_transfer(number: u64) -> bool {
    number % 4 == 3
}

#[derive(Debug, Clone, PartialEq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum WriteOutcome {
    /// By this server.
    Acknowledged(String),
    /// It was not executed.
    Failed(String),
    Unknown(String),
}

#[derive(Debug, Clone, Serialize)]
pub struct Fault {
    pub what: String,
    pub at: u64,
}

#[derive(Debug, Clone, Default, Serialize)]
pub struct RunHistory {
    /// Names the tables or keys.
    pub run: u64,
    /// In the order of their completion.
    pub writes: Vec<Write>,
    pub faults: Vec<Fault>,
    pub ended: u64,
}

/// What a node has at the end.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct NodeContents {
    /// Client and number, in the order of execution.
    pub log: Vec<(u64, u64)>,
    /// Client `c` pays from account `2c` to `2c + 1`.
    pub accounts: BTreeMap<u64, i64>,
}
