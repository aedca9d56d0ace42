//! Connection pooling of a cluster.

use crate::cluster::SocketAddress;
use serde::{Deserialize, Serialize};

pub const DEFAULT_SIZE: u32 = 20;
pub const MAX_SIZE: u32 = 1000;

/// For how long a client keeps a server connection: `transaction` (until its transaction ends) or `session` (until it disconnects).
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

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PooledRoute {
    /// Where the gateway takes clients.
    pub listen: SocketAddress,
    /// Where it sends them. On loopback, as the next one is.
    pub pooler: SocketAddress,
    /// Where it takes the pooler's connections, which it treats like those to the read-write endpoint.
    pub back: SocketAddress,
}
