//! Connection pooling of a cluster.

use crate::cluster::SocketAddress;
use serde::{Deserialize, Serialize};

/// The default number of server connections in the pool of each user and database.
pub const DEFAULT_SIZE: u32 = 20;
/// The maximum number of server connections in the pool of each user and database.
pub const MAX_SIZE: u32 = 1000;

/// For how long a client keeps a server connection: `transaction` (until its transaction ends) or
/// `session` (until it disconnects).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum PoolMode {
    /// A client keeps a server connection until its transaction ends.
    Transaction,
    /// A client keeps a server connection until it disconnects.
    Session,
}

/// A cluster's configuration of connection pooling.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Pooling {
    /// Whether a client keeps a server connection for a transaction or for its whole session.
    pub mode: PoolMode,
    /// The number of server connections for each user and database, on each host.
    pub size: u32,
    /// The addresses of the pooled endpoint and of the pooler.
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
    #[serde(rename = "back")]
    pub pooler_upstream: SocketAddress,
}
