//! The names of a node's accounts and files.

use mainstay_drivers::engine::Node;
use mainstay_engine_support::instance_file_stem;
use std::path::PathBuf;

/// Mainstay's own user.
pub(super) const ADMIN_USER: &str = "mainstay";

/// The user that replicas and backups log in as.
pub(super) const REPLICATION_USER: &str = "mainstay-replication";

/// The cluster's user. Clients that send only a password log in as this user.
pub(super) const DEFAULT_USER: &str = "default";

pub(super) const DUMP_FILE: &str = "dump.rdb";

pub(super) fn socket(node: &Node) -> PathBuf {
    node.paths.sockets.join(format!("{}.sock", instance_file_stem(node)))
}
