//! Failures of one node. Those that are files in its data outlast a restart, and end when the data
//! is replaced.

use crate::fake_runtime::Process;
use mainstay_drivers::engine::Node;
use mainstay_model::{
    Time,
    node::{EngineState, NodeObservation},
};
use std::{fs::OpenOptions, io::Write, path::Path};

/// The key in the memory of a process that hangs.
pub const HANGS: &str = "hangs";
/// A marker file that makes the server fail to start.
pub const BROKEN: &str = "broken";
/// A marker file that makes the server start, fill its log, and never become ready.
pub const LOOPS: &str = "loops";
/// A file that stands for a damaged page, which only the verification after a rewind finds.
pub const DAMAGED_PAGE: &str = "damaged_page";

pub(super) fn refuse_broken(data: &Path) -> Result<(), String> {
    if data.join(BROKEN).exists() { Err("a file is damaged".into()) } else { Ok(()) }
}

/// Whether the process runs, and answers clients and other nodes.
pub(super) fn is_responsive(process: &Process) -> bool {
    process.runs() && !process.memory.contains_key(HANGS) && !loops(process)
}

/// Whether the process never becomes ready, so that it cannot accept a write.
pub fn loops(process: &Process) -> bool {
    process.argument("--data").is_some_and(|data| Path::new(data).join(LOOPS).exists())
}

/// Returns the result of probing a node that does not answer.
pub(super) fn observe_unresponsive(node: &Node, now: Time) -> NodeObservation {
    if !node.paths.data.join(LOOPS).exists() {
        return NodeObservation::unknown(now, "connection refused");
    }
    if let Ok(mut log) = OpenOptions::new().append(true).open(node.paths.log.join("fake.log")) {
        let _ = writeln!(log, "trying again");
    }
    NodeObservation {
        state: EngineState::Starting,
        ..NodeObservation::unknown(now, "trying again")
    }
}
