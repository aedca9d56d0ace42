//! Connection pooling.

use crate::Endpoint;
use mainstay_model::{open_enum::OpenEnum, pooling::PoolMode};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// Connection pooling of a cluster.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct Pooling {
    /// For how long a client keeps a server connection.
    #[schema(value_type = PoolMode)]
    pub mode: OpenEnum<PoolMode>,
    /// Most server connections for each user and database, on each host.
    pub size: u32,
    /// Endpoint for pooled connections to the primary.
    pub endpoint: Endpoint,
    /// Why pooled connections may not work. `null` if the pooler runs on every host that answers.
    pub problem: Option<String>,
}

/// The new connection pooling of a cluster.
#[derive(Debug, Clone, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct SetPooling {
    /// For how long a client keeps a server connection. `null` turns pooling off.
    #[serde(default)]
    pub mode: Option<PoolMode>,
    /// Most server connections for each user and database, on each host. Default: the current size,
    /// or 20.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(minimum = 1, maximum = 1000)]
    pub size: Option<u32>,
}
