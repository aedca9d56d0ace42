//! MySQL's part of [`crate::binlog::salvage`]. The server itself skips the transactions that it has.

use super::{
    binary_log, disk_state, events,
    gtid::highest_number,
    status::{replica_status, stop_replication},
};
use crate::{
    binlog::{
        salvage::{ACTION, Tail, read_log_end, resume},
        walk::FIRST_EVENT_OFFSET,
    },
    connect::admin_session,
};
use mainstay_drivers::{
    Result,
    engine::{Node, SalvagedWal},
};
use std::path::Path;

/// Has the replica replay the binary log in `lost`, the failed primary's data directory, after its
/// relay log. Returns `None` if that log is not its primary's, or lacks transactions itself.
pub(super) async fn run(node: &Node, lost: &Path) -> Result<Option<SalvagedWal>> {
    let mut session = admin_session(node).await?.with_long_timeout();
    let Some(status) = replica_status(&mut session).await? else { return Ok(None) };
    let Some(end) = read_log_end(lost, disk_state::log_end).await? else { return Ok(None) };
    let primary = &end.position.history;
    let executed = session.scalar(ACTION, "SELECT @@GLOBAL.gtid_executed").await?;
    let applied = highest_number(&executed, primary);
    let last = highest_number(&end.position.text, primary);
    if status.get("Master_UUID") != Some(primary) || applied > last {
        return Ok(None);
    }
    let follows_replica = move |log: &Path, size: u64| {
        let before = events::read(log, FIRST_EVENT_OFFSET, size)?.before;
        Ok(before.is_some_and(|before| is_applied(&before, &executed)))
    };
    let Some(tail) = Tail::read(lost, events::GTID, follows_replica).await? else {
        return Ok(None);
    };
    let salvaged = SalvagedWal { unreadable: tail.unreadable };
    if applied == last {
        return Ok(Some(salvaged));
    }
    let logs = tail.stage(node, &mut session).await?;
    stop_replication(&mut session).await?;
    let replayed = binary_log::apply(node, &logs, None).await;
    resume(node, &mut session, &status).await?;
    replayed.map(|()| Some(salvaged))
}

/// Whether a replica with the GTID set `executed` has reached the end of `set`.
fn is_applied(set: &str, executed: &str) -> bool {
    let mut servers = set.split(',').filter_map(|member| member.split(':').next());
    servers.all(|server| highest_number(set, server) <= highest_number(executed, server))
}
