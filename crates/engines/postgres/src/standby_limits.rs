//! Settings such as `max_connections` that must be at least as high on a replica as on its primary,
//! or the replica refuses to start. The server compares with the replica's control file, which has
//! the last value that it replayed, and not with the primary's current one.
//!
//! So a replica starts with the larger of the configured value and that of its control file. This
//! works whatever happened after a limit was lowered: restarts in any order, a power failure, or a
//! new copy of the data.

use crate::{parameters, tools::read_control_data};
use mainstay_drivers::{
    Result,
    engine::{Exposure, Node},
    files,
};

/// Each setting, with its label in the output of `pg_controldata`.
const LIMITS: [(&str, &str); 5] = [
    ("max_connections", "max_connections setting"),
    ("max_worker_processes", "max_worker_processes setting"),
    (WAL_SENDERS_SETTING, "max_wal_senders setting"),
    (PREPARED_SETTING, "max_prepared_xacts setting"),
    ("max_locks_per_transaction", "max_locks_per_xact setting"),
];

pub(super) const WAL_SENDERS_SETTING: &str = "max_wal_senders";
pub(super) const PREPARED_SETTING: &str = "max_prepared_transactions";

/// The default, which is twice the WAL senders that two replicas and two backups need.
const DEFAULT_WAL_SENDERS: i64 = 16;

pub(super) fn is_standby_limit(name: &str) -> bool {
    LIMITS.iter().any(|(limit, _)| *limit == name)
}

/// Returns the node's value of `max_wal_senders`.
pub(super) fn wal_senders(node: &Node) -> String {
    node.plan
        .settings
        .get(WAL_SENDERS_SETTING)
        .cloned()
        .unwrap_or_else(|| DEFAULT_WAL_SENDERS.to_string())
}

/// Returns the node with its limits raised to those in its control file. That applies to replicas
/// and to isolated instances, as both replay WAL. A primary that serves clients needs no change.
pub(super) async fn with_required_limits(node: &Node) -> Result<Node> {
    let mut node = node.clone();
    let is_replica = files::is_file(node.paths.data.join("standby.signal"));
    if !is_replica && node.exposure == Exposure::Served {
        return Ok(node);
    }
    let control = read_control_data(&node).await?;
    let planned = parameters::planned_settings(&node.plan);
    for (name, label) in LIMITS {
        let Some(required) = number_after(&control, label) else { continue };
        let listed = planned.iter().find(|setting| setting.name == name);
        // `max_wal_senders` is the only one of these limits that is not a parameter for users.
        let configured = listed
            .and_then(|setting| setting.value.as_deref().unwrap_or(setting.default).parse().ok())
            .unwrap_or(DEFAULT_WAL_SENDERS);
        if required > configured {
            node.plan.settings.insert(name.into(), required.to_string());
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
