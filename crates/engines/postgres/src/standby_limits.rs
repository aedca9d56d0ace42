//! Settings such as `max_connections` that must be at least as high on a replica as on its primary,
//! or the replica refuses to start. The server compares with the replica's control file, which has
//! the last value that it replayed, and not with the primary's current one.
//!
//! So a replica starts with the larger of the configured value and that of its control file. This
//! works whatever happened after a limit was lowered: restarts in any order, a power failure, or a
//! new copy of the data.

use crate::{parameters, tools::control_file};
use mainstay_drivers::{
    Result,
    engine::{Exposure, Node},
    files,
};

/// What `pg_controldata` calls them.
const LIMITS: [(&str, &str); 5] = [
    ("max_connections", "max_connections setting"),
    ("max_worker_processes", "max_worker_processes setting"),
    (SENDERS, "max_wal_senders setting"),
    (PREPARED, "max_prepared_xacts setting"),
    ("max_locks_per_transaction", "max_locks_per_xact setting"),
];

pub(super) const SENDERS: &str = "max_wal_senders";
pub(super) const PREPARED: &str = "max_prepared_transactions";

/// Twice what PostgreSQL's own walsenders need for a deploy with two replicas and two backups.
const MAX_WAL_SENDERS: i64 = 16;

pub(super) fn is_one(name: &str) -> bool {
    LIMITS.iter().any(|(limit, _)| *limit == name)
}

/// The connections for replicas and backups that this node allows.
pub(super) fn wal_senders(node: &Node) -> String {
    node.plan.settings.get(SENDERS).cloned().unwrap_or_else(|| MAX_WAL_SENDERS.to_string())
}

/// The node with its limits raised to what its data demand. A primary's data demand nothing.
pub(super) async fn startable(node: &Node) -> Result<Node> {
    let mut node = node.clone();
    let is_replica = files::is_file(node.paths.data.join("standby.signal"));
    if !is_replica && node.exposure == Exposure::Served {
        return Ok(node);
    }
    let text = control_file(&node).await?;
    let wanted = parameters::wanted(&node.plan);
    for (name, label) in LIMITS {
        let Some(demanded) = number_after(&text, label) else { continue };
        let listed = wanted.iter().find(|w| w.name == name);
        let now = listed
            .and_then(|w| w.value.as_deref().unwrap_or(w.default).parse().ok())
            .unwrap_or(MAX_WAL_SENDERS);
        if demanded > now {
            node.plan.settings.insert(name.into(), demanded.to_string());
        }
    }
    Ok(node)
}

fn number_after(text: &str, label: &str) -> Option<i64> {
    text.lines().find_map(|line| line.strip_prefix(label)?.strip_prefix(':'))?.trim().parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_control_file_says_what_is_demanded() {
        let text = "wal_log_hints setting:                on\nmax_connections setting:              100\nmax_prepared_xacts setting:           0\n";
        assert_eq!(
            LIMITS.map(|(_, label)| number_after(text, label)),
            [Some(100), None, None, Some(0), None]
        );
    }
}
