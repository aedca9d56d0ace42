//! The port and socket of a node, and the names of Mainstay's own roles and databases.

use mainstay_drivers::engine::{Exposure, Node};

/// Mainstay's superuser. It can log in only through the private socket.
pub(super) const ADMIN: &str = "mainstay";

/// The role with which replicas log in.
pub(super) const REPLICATION: &str = "mainstay_replication";

/// Database names that are reserved for PostgreSQL or Mainstay.
pub(super) const RESERVED_DATABASES: [&str; 4] = ["postgres", "template0", "template1", "mainstay"];

/// The port number in the name of an isolated instance's socket. It differs from the port of every
/// served instance, as both may use the same socket directory.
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
