//! Clusters that run without Mainstay, which only backs them up.

use mainstay_model::backup::RestoreStep;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use utoipa::ToSchema;

/// Request to attach a cluster, or to change the settings or the login of an attached one.
#[derive(Clone, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct AttachCluster {
    /// Name of the cluster, unique in the project. It cannot be changed later.
    pub name: String,
    /// An engine with the capability `attached`, as listed by `GET /engines`.
    pub engine: String,
    /// Addresses and directories of the cluster; see `parameters` of the engine. Settings of an
    /// attached cluster that are not named stay as they are. An empty value removes a setting.
    #[serde(default)]
    pub settings: BTreeMap<String, String>,
    /// User name for the cluster's search server. Default: no login, or the current one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub user: Option<String>,
    /// Password of that user. It is stored encrypted and never shown.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub password: Option<String>,
    /// First backup schedule of a newly attached cluster. Default: every day at 03:00, in the
    /// cluster's storages.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub schedule: Option<crate::SetSchedule>,
}

/// How to restore a backup of an attached cluster.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct RestoreSteps {
    /// ID of the backup.
    pub backup: String,
    /// Steps to do, in order.
    pub steps: Vec<RestoreStep>,
}
