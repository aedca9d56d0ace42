//! Decides which nodes synchronize the logical replication slots of their primary.

use mainstay_drivers::engine::{Exposure, Node};
use mainstay_engine_support::version_key;
use mainstay_model::amount::parse_bool;

const FAILOVER_SINCE: u32 = 17;
/// This setting is given on the command line: some versions stop if it is reloaded before
/// `wal_level` is in force.
pub(super) const SYNC_SETTING: &str = "sync_replication_slots";

/// Whether the node's version supports failover slots.
pub(super) fn supports_failover(node: &Node) -> bool {
    version_key(&node.installed.version).first().is_some_and(|major| *major >= FAILOVER_SINCE)
}

/// Whether the node, as a replica, copies the slots of its primary.
pub(super) fn is_enabled(node: &Node) -> bool {
    let setting = |name: &str| node.plan.settings.get(name).map_or("", String::as_str);
    let is_possible = supports_failover(node)
        && setting("wal_level") == "logical"
        && parse_bool(setting("hot_standby_feedback")) == Some(true);
    is_possible && node.exposure == Exposure::Served && node.plan.accounts.has_replication_user()
}
