//! The names of a node's accounts and files.

use mainstay_drivers::engine::Node;
use mainstay_engine_support::stem;
use std::path::PathBuf;

/// Mainstay's own user.
pub(super) const ADMIN: &str = "mainstay";

/// What replicas log in as, and backups.
pub(super) const REPLICATION: &str = "mainstay-replication";

/// The customer's. Clients that send a password alone mean this one.
pub(super) const USER: &str = "default";

pub(super) const DUMP: &str = "dump.rdb";

pub(super) fn socket(node: &Node) -> PathBuf {
    node.paths.sockets.join(format!("{}.sock", stem(node)))
}
