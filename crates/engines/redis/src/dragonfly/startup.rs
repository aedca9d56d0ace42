//! Flags that have other values while a server gets its data, and are set once it has them.
//!
//! A primary starts with a memory limit that its snapshot fits. A replica starts empty, so it
//! writes no snapshot before its first copy: that would replace the data of a former primary.

use super::{
    config::{self, SNAPSHOT_PREFIX},
    memory::{self, MAX_MEMORY},
    server::info,
    snapshot_files,
};
use crate::{
    connect::{Session, admin_session_with_timeout},
    info::Info,
};
use mainstay_drivers::{
    Result,
    engine::{Exposure, Node},
};
use mainstay_engine_support::{staged::SERVER_STALL_TIMEOUT, start_parameters};
use mainstay_model::node::NodeRole;
use redis::cmd;

/// The flag with the snapshot's name. If it is empty, the server writes no snapshot when it stops.
const FILE_NAME_FLAG: &str = "dbfilename";

/// Returns the node with the flags for its start. It is not used for an isolated instance, which
/// clients cannot reach.
pub(super) fn with_startup_flags(node: &Node, role: NodeRole) -> Node {
    let limit = memory::memory_limit(&node.plan.settings);
    let mut flags = vec![];
    let raised = match role {
        NodeRole::Primary => {
            limit.zip(snapshot_files::recorded_memory(node)).map(|(limit, used)| limit.max(used))
        }
        NodeRole::Replica => {
            flags.extend([(config::SCHEDULE_FLAG, String::new()), (FILE_NAME_FLAG, String::new())]);
            limit.map(memory::replica_limit)
        }
    };
    flags.extend(raised.map(|bytes| (MAX_MEMORY, bytes.to_string())));
    config::with_flags(node, flags)
}

/// Returns the flags that the server still has from its start, each with the value that it should
/// have now.
pub(super) async fn pending_flags(
    node: &Node,
    session: &mut Session,
    info: &Info,
) -> Result<Vec<(&'static str, String)>> {
    let is_primary = info.role() == Some(NodeRole::Primary);
    let has_data = is_primary || info.position().is_some();
    if node.exposure == Exposure::Isolated || !has_data {
        return Ok(vec![]);
    }
    // Settings of the plan may be waiting for a restart.
    let in_force = start_parameters::in_force(node).await?;
    let mut flags = vec![];
    if let Some(limit) = memory::memory_limit(&in_force)
        && is_primary
        && info.number::<u64>(MAX_MEMORY) > Some(limit)
    {
        flags.push((MAX_MEMORY, limit.to_string()));
    }
    let name: Vec<String> =
        session.query("reading its settings", cmd("CONFIG").arg("GET").arg(FILE_NAME_FLAG)).await?;
    if name.last().is_some_and(String::is_empty) {
        // The name comes last, because it shows that both were set.
        flags.push((config::SCHEDULE_FLAG, config::snapshot_cron(&in_force)));
        flags.push((FILE_NAME_FLAG, SNAPSHOT_PREFIX.into()));
    }
    Ok(flags)
}

/// Gives a server that has its data the flags for serving it.
pub(super) async fn apply_pending_flags(node: &Node) -> Result<()> {
    // A change of the schedule waits for a snapshot that is being written.
    let mut session = admin_session_with_timeout(node, SERVER_STALL_TIMEOUT).await?;
    let info = info(&mut session).await?;
    for (name, value) in pending_flags(node, &mut session, &info).await? {
        let action = format!("setting {name}");
        session.query::<()>(&action, cmd("CONFIG").arg("SET").arg(name).arg(value)).await?;
    }
    Ok(())
}
