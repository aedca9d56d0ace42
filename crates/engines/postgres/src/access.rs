//! Where a node listens, and Mainstay's own roles there.

use mainstay_drivers::engine::{Exposure, Node};

/// Mainstay's superuser: private socket only.
pub(super) const ADMIN: &str = "mainstay";

/// What replicas log in as.
pub(super) const REPLICATION: &str = "mainstay_replication";

/// Databases that are the server's or ours.
pub(super) const RESERVED_DATABASES: [&str; 4] = ["postgres", "template0", "template1", "mainstay"];

/// The port an isolated instance's socket is named by: never that of a served one, should both
/// share a directory.
const ISOLATED_PORT: u16 = 1;

pub(super) fn port(node: &Node) -> u16 {
    match node.exposure {
        Exposure::Served => node.plan.port,
        Exposure::Isolated => ISOLATED_PORT,
    }
}

pub(super) fn socket(node: &Node) -> std::path::PathBuf {
    node.paths.sockets.join(format!(".s.PGSQL.{}", port(node)))
}
