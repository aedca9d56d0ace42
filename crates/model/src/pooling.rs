//! Connection pooling of a cluster.

use crate::cluster::SocketAddress;
use serde::{Deserialize, Serialize};

pub const DEFAULT_SIZE: u32 = 20;
pub const MAX_SIZE: u32 = 1000;

/// For how long a client keeps a server connection: `transaction` (until its transaction ends) or
/// `session` (until it disconnects).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum PoolMode {
    Transaction,
    Session,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Pooling {
    pub mode: PoolMode,
    /// Server connections for each user and database, on each host.
    pub size: u32,
    pub route: PooledRoute,
}

/// The addresses of a pooled endpoint. Connections go from the client to the gateway, to the
/// pooler, and back through the gateway.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PooledRoute {
    /// The address at which the gateway accepts clients.
    pub listen: SocketAddress,
    /// The pooler's loopback address, to which the gateway forwards clients.
    pub pooler: SocketAddress,
    /// The loopback address at which the gateway accepts the pooler's connections. It treats them
    /// like those to the read-write endpoint.
    pub back: SocketAddress,
}
