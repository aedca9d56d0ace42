//! Shards.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// A shard: a part of a cluster's keys, with a primary and replicas of its own. What its primary
/// reports is `null` while that does not answer.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct Shard {
    /// Number of the shard.
    pub number: u32,
    /// Name of its primary.
    pub primary: String,
    /// Names of its nodes, the primary included.
    pub nodes: Vec<String>,
    /// Its hash slots as ranges, such as `0-5460,7000`.
    pub slots: Option<String>,
    /// How many of the 16384 hash slots it has.
    pub slot_count: Option<u32>,
    /// Number of its keys.
    pub keys: Option<u64>,
    /// Memory that its data uses, in bytes.
    pub memory_bytes: Option<u64>,
    /// Memory that its data may use, in bytes. Also `null` if there is no limit.
    pub memory_limit_bytes: Option<u64>,
}

/// The wanted number of shards.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct SetShards {
    /// Number of shards, 1 to 32. The present number balances the slots, and finishes an
    /// interrupted move.
    pub shards: u32,
    /// Name of the cluster, as confirmation. Required if the cluster has no shards yet, unless
    /// `dry_run` is set.
    #[serde(default)]
    pub confirm: Option<String>,
}
