//! Alerts.

use mainstay_model::{Action, Time, alert::AlertKind, open_enum::OpenEnum};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use utoipa::ToSchema;

/// An alert: a problem that Mainstay found. The alert stays open until the problem is resolved.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct Alert {
    /// ID of the alert.
    pub id: String,
    /// What is wrong, such as `backup_overdue` or `disk_full`.
    #[schema(value_type = AlertKind)]
    pub kind: OpenEnum<AlertKind>,
    /// `critical` if this kind of alert can mean that a cluster does not serve, and otherwise
    /// `warning`. Older servers leave it out.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub severity: Option<String>,
    /// `open` while the problem exists, `cleared` after the problem is resolved.
    pub state: String,
    /// Type of the affected object: `cluster`, `node`, `operation`, `disk`, `machine`, `host`,
    /// `coordination`, `certificate`, `storage`, `schedule`, `group` or `notifier`.
    pub object_kind: String,
    /// ID of the affected object.
    pub object: String,
    /// Name of the affected object.
    pub object_name: String,
    /// Name of the affected cluster. `null` if the alert is not about a single cluster.
    pub cluster: Option<String>,
    /// Description of the problem in one sentence.
    pub sentence: String,
    /// What `sentence` advises. Absent if it advises nothing.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub actions: Vec<Action>,
    /// The RFC 3339 times in `sentence`, exactly as written there.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub times: Vec<String>,
    /// When the alert was raised.
    #[schema(value_type = String, format = DateTime)]
    pub raised_at: Time,
    /// When a user acknowledged the alert. `null` if it is not acknowledged.
    #[schema(value_type = Option<String>, format = DateTime)]
    pub acknowledged_at: Option<Time>,
    /// User or token that acknowledged the alert, such as `user:ada`. `null` if it is not
    /// acknowledged.
    pub acknowledged_by: Option<String>,
    /// When the problem was resolved. `null` while the alert is open.
    #[schema(value_type = Option<String>, format = DateTime)]
    pub cleared_at: Option<Time>,
    /// Next steps, if the alert is open and about the health of a cluster. A page of alerts has
    /// them for its first 20 clusters.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub remedies: Vec<crate::Remedy>,
    /// Path on this server of the manual's section about this kind of alert, such as
    /// `/docs/run/alerts#node_down`. Older servers leave it out.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub manual_path: Option<String>,
}

/// A limit at which an alert is raised.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct Threshold {
    /// Name of the threshold, such as `disk_percent`.
    pub name: String,
    /// Current value. The unit is part of the name: percent, minutes, seconds, bytes or days.
    pub value: u64,
    /// Where the value is set: `cluster`, `project` or `default`.
    pub from: String,
    /// Lowest allowed value.
    pub least: u64,
    /// Highest allowed value.
    pub most: u64,
    /// What the threshold measures.
    pub meaning: String,
}

/// Alert thresholds of a project or a cluster.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct Thresholds {
    /// All thresholds with their current values.
    pub thresholds: Vec<Threshold>,
}

/// Alert thresholds to change. Thresholds that are not listed keep their value.
#[derive(Debug, Clone, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct PatchThresholds {
    /// New values by threshold name, such as `{"disk_percent": 85}`. `null` removes the value, so
    /// that the project's value or the default applies again.
    #[serde(default)]
    pub thresholds: BTreeMap<String, Option<u64>>,
}
