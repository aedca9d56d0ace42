//! How large the nodes of a new cluster are.

use serde::{Deserialize, Serialize};

/// A plan: the size of a cluster's nodes, and its price.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct SizePlan {
    /// Name of the plan, for scripts.
    pub name: String,
    /// Display name of the plan.
    pub title: String,
    /// Number of CPUs.
    pub cpus: u64,
    /// Memory in bytes.
    pub memory_bytes: u64,
    /// Disk space in bytes.
    pub storage_bytes: u64,
    /// Whether nodes share these resources. If so, there is no limit for a single node.
    pub shared: bool,
    /// Price of one node per hour. `null` if no price is set.
    pub price_per_hour: Option<f64>,
    /// Price of one node per month. `null` if no price is set.
    #[serde(default)]
    pub price_per_month: Option<f64>,
    /// Why this host does not have enough resources for a node of this plan. `null` if the plan can
    /// be chosen.
    #[serde(default)]
    pub unavailable: Option<String>,
}
