//! Repairing a cluster.

pub use mainstay_model::remedy::{Remedy, RemedyAction, RemedyLoss};
use mainstay_model::{Action, Time, cluster::ClusterStatus, open_enum::OpenEnum};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// What is wrong with a cluster, and the next steps.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct Repair {
    /// Name of the cluster.
    pub cluster: String,
    /// Current status of the cluster.
    #[schema(value_type = ClusterStatus)]
    pub status: OpenEnum<ClusterStatus>,
    /// Why the cluster has this status. `null` if it is running.
    pub status_reason: Option<String>,
    /// What `status_reason` advises. Absent if it advises nothing.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub status_reason_actions: Vec<Action>,
    /// The RFC 3339 times in `status_reason`, exactly as written there.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub status_reason_times: Vec<String>,
    /// Possible next steps. Those that lose nothing come first. Empty if the cluster is healthy.
    pub remedies: Vec<Remedy>,
}

/// The remedy to perform, with the values that it was offered with.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct PerformRemedy {
    /// Action of the remedy. `wait`, `manual` and `remove_host` cannot be performed here.
    pub action: RemedyAction,
    /// Target of the remedy.
    #[serde(default)]
    pub target: Option<String>,
    /// The loss that you accept. The request fails with `remedy_changed` if the remedy would lose
    /// more now.
    pub loss: RemedyLoss,
    /// With the loss `after`: writes up to this time must be kept.
    #[serde(default)]
    #[schema(value_type = Option<String>, format = DateTime)]
    pub loses_after: Option<Time>,
}

impl From<&Remedy> for PerformRemedy {
    fn from(remedy: &Remedy) -> Self {
        PerformRemedy {
            action: remedy.known_action(),
            target: remedy.target.clone(),
            loss: remedy.known_loss(),
            loses_after: remedy.loses_after,
        }
    }
}
