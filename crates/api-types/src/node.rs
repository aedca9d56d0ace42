//! Nodes.

pub use mainstay_model::node_limit::{LimitEffect, LimitName, NodeLimit};
use mainstay_model::{
    Action, Time,
    node::{NodeRole, PositionUnit},
    open_enum::OpenEnum,
};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use utoipa::ToSchema;

/// How to remove a node.
#[derive(Debug, Clone, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct RemoveNode {
    /// Name of the node, as confirmation. Required unless `dry_run` is set.
    #[serde(default)]
    pub confirm: Option<String>,
    /// Afterwards, remove its host and destroy that host's rented machine, which must hold nothing
    /// else. Only for administrators.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub destroy: bool,
    /// Remove the node although it may have writes that no other node has.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub allow_data_loss: bool,
}

// Released command lines cannot read a response with another value, so none may be added.
/// Status of a node: `creating`; `seeding` (data is being copied or verified, or the server is
/// starting); `running`; `lagging` (a replica that is behind or disconnected); `ahead` (a replica
/// with writes that its primary lacks); `stopped`; `fenced` (a former primary that must be rebuilt
/// with a resync); `failed`; `unknown`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum NodeStatus {
    Creating,
    Seeding,
    Running,
    Lagging,
    Ahead,
    Stopped,
    Fenced,
    Failed,
    Unknown,
}

/// A node of a cluster: one database server.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct Node {
    /// ID of the node.
    pub id: String,
    /// Name of the node, such as `shop-1`.
    pub name: String,
    /// `primary` or `replica`. In the mode `multi-primary`, all nodes are primaries.
    #[schema(value_type = NodeRole)]
    pub role: OpenEnum<NodeRole>,
    /// Number of its shard. Absent if the cluster is not sharded.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub shard: Option<u32>,
    /// Whether the read-write endpoint sends clients to this node.
    #[serde(default)]
    pub receives_clients: bool,
    /// Current status of the node, such as `running`.
    #[schema(value_type = NodeStatus)]
    pub status: OpenEnum<NodeStatus>,
    /// `true` while the node runs and its data is being verified after a rewind; otherwise absent.
    /// Its `status` is then `seeding`, but a replica replicates, and a primary serves clients.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub verifying: bool,
    /// Why the node has this status. `null` if the status needs no explanation.
    pub status_reason: Option<String>,
    /// What `status_reason` advises. Absent if it advises nothing.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub status_reason_actions: Vec<Action>,
    /// The RFC 3339 times in `status_reason`, exactly as written there.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub status_reason_times: Vec<String>,
    /// Name of the machine that the node runs on.
    pub host: String,
    /// Size of this node. Absent if it shares the whole machine.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub size: Option<crate::SizePlan>,
    /// IP address or host name that the database server listens on.
    pub address: String,
    /// TCP port that the database server listens on.
    pub port: u16,
    /// Replication lag in bytes; where `lag_unit` is another, a measure that grows with the lag.
    /// `null` if unknown.
    pub lag_bytes: Option<u64>,
    /// Replication lag in `lag_unit`. `null` if unknown.
    #[serde(default)]
    pub lag: Option<u64>,
    /// What the engine counts.
    #[serde(default)]
    #[schema(value_type = PositionUnit)]
    pub lag_unit: OpenEnum<PositionUnit>,
    /// Replication lag in seconds. `null` if unknown.
    pub lag_seconds: Option<f64>,
    /// Current position in the engine's log: an LSN or a replication offset. `null` if unknown.
    pub position: Option<String>,
    /// Number of client connections. `null` if unknown.
    pub connections: Option<u64>,
    /// What the node can use up, and how much of it is used. A limit that is not measured at the
    /// moment is left out.
    #[serde(default)]
    pub limits: Vec<NodeLimit>,
    /// When the node was created.
    #[schema(value_type = String, format = DateTime)]
    pub created_at: Time,
    /// When the status was last checked.
    #[schema(value_type = String, format = DateTime)]
    pub observed_at: Time,
}

/// How to promote a replica.
#[derive(Debug, Clone, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct PromoteNode {
    /// Name of the node, as confirmation. Required unless `dry_run` is set.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub confirm: Option<String>,
    /// Promote the replica even if the primary does not respond or recent writes may be lost. The
    /// dry run reports the known data loss. The old primary is fenced and must be rebuilt with a
    /// resync. It also accepts the loss of rows that a replica may lack, such as those of unlogged
    /// tables, in an otherwise planned promotion. No effect if no data can be lost.
    #[serde(default)]
    pub allow_data_loss: bool,
}

/// Current resource usage of a node.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct NodeMetrics {
    /// Name of the node.
    pub node: String,
    /// CPU time in seconds since the database server started.
    pub cpu_seconds: f64,
    /// Memory usage in bytes.
    pub memory_bytes: u64,
    /// Number of open files. `null` if unknown.
    pub open_files: Option<u64>,
    /// Size of the data directory in bytes.
    pub data_bytes: u64,
    /// Free space in bytes on the disk that holds the data.
    pub disk_free_bytes: u64,
    /// Size in bytes of the disk that holds the data.
    pub disk_total_bytes: u64,
    /// Number of client connections. `null` if unknown.
    pub connections: Option<u64>,
}

/// Resource usage of a cluster's nodes over time.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct Curves {
    /// Time between two values in seconds.
    pub step_seconds: i64,
    /// Times of the values as Unix timestamps in seconds, oldest first.
    pub times: Vec<i64>,
    /// Values of each node.
    pub nodes: Vec<NodeCurves>,
    /// What happened to the cluster in this time, oldest first.
    #[serde(default)]
    pub marks: Vec<CurveMark>,
}

/// An event that graphs mark.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct CurveMark {
    /// When it began.
    #[schema(value_type = String, format = DateTime)]
    pub at: Time,
    /// `backup`, `promotion`, `restart`, `restore`, `resize` or `crash`.
    pub kind: String,
}

/// Resource usage of a node over time.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct NodeCurves {
    /// ID of the node.
    pub id: String,
    /// Name of the node.
    pub name: String,
    /// `primary` or `replica`.
    #[schema(value_type = NodeRole)]
    pub role: OpenEnum<NodeRole>,
    /// Values by metric: `cpu_percent`, `memory_percent`, `memory_bytes`, `disk_percent`,
    /// `connections`, `disk_read_bytes_per_second`, `disk_written_bytes_per_second`, `lag_bytes`,
    /// `lag_seconds`, `host_cpu_percent`, `host_memory_percent`,
    /// `network_received_bytes_per_second`, `network_sent_bytes_per_second`,
    /// `operations_per_second`, `cache_hit_percent`, `evictions_per_second` and `data_bytes`. Each
    /// list has one value for each entry of `times`; `null` means unknown. Percentages of CPU,
    /// memory and disk refer to the whole machine.
    pub series: BTreeMap<String, Vec<Option<f64>>>,
    /// Maximum values by metric. Only for ranges of a day or more, for which `series` contains
    /// averages.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub maxima: BTreeMap<String, Vec<Option<f64>>>,
    /// Days until the disk is full at the growth rate of the last hour. `null` if usage is not
    /// growing or the rate is unknown.
    pub days_to_full: Option<f64>,
}

/// Log of a node's database server.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct Logs {
    /// Name of the node.
    pub node: String,
    /// Lines of `entries`, oldest first. Without a filter, no more lines than were requested.
    pub lines: Vec<String>,
    /// Latest entries that match, oldest first.
    #[serde(default)]
    pub entries: Vec<mainstay_model::server_log::LogEntry>,
    /// Number of entries that match in the whole log. If it is higher than the number of `entries`,
    /// older ones were left out.
    #[serde(default)]
    pub matches: u64,
    /// Send this as `cursor` to get the entries that were written since.
    #[serde(default)]
    pub cursor: String,
}
