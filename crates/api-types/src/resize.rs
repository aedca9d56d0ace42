//! Sizes of nodes, and maintenance windows.

use mainstay_model::{Time, size_plan::SizePlan};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// The size of a node: either a plan, or amounts. An amount that is left out is that of the
/// cluster's nodes now.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct NodeSize {
    /// Name of a plan, as listed by `GET /plans`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub plan: Option<String>,
    /// Number of CPUs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cpus: Option<u64>,
    /// Memory in bytes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub memory_bytes: Option<u64>,
    /// Disk space in bytes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub storage_bytes: Option<u64>,
}

/// A new node.
#[derive(Debug, Clone, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct AddNode {
    /// Name of the host. Default: a host that has no node of the cluster, in another region if
    /// possible.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub host: Option<String>,
    /// Number of the shard that gets the replica. Default: the shard with the fewest nodes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub shard: Option<u32>,
    /// Size of the node. Default: the size of the cluster's nodes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub size: Option<NodeSize>,
    /// Machine to rent for the node, in place of `host` and `size`. Default: the node runs on an
    /// existing host.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub machine: Option<crate::MachineOrder>,
}

/// A restart or resize for the next maintenance window.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct PlanMaintenance {
    /// Days and time of the window, such as `sun 03:00-05:00`.
    pub window: String,
    /// Time zone of the window, such as `Europe/Berlin`. Default: the time zone of the Mainstay
    /// server.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub time_zone: Option<String>,
    /// New size of the nodes; requires the role `admin`. Without it, the cluster is restarted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub size: Option<NodeSize>,
}

/// A restart or resize that waits for its maintenance window.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct Maintenance {
    /// New size of the nodes. `null` for a restart.
    pub size: Option<SizePlan>,
    /// When the window begins. `null` if unknown.
    #[schema(value_type = Option<String>, format = DateTime)]
    pub begins_at: Option<Time>,
    /// Why it could not start in an earlier window. `null` if there was no problem.
    pub problem: Option<String>,
}
