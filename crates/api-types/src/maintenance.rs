//! Maintenance windows of clusters.

use mainstay_model::{Time, maintenance::MaintenanceResult, open_enum::OpenEnum};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// The time in which Mainstay restarts a cluster's nodes by itself. Settings that wait for a
/// restart are always applied in it.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct MaintenanceWindow {
    /// Days and time of the window, such as `sun 03:00-05:00`.
    pub window: String,
    /// Time zone of the window, such as `Europe/Berlin`.
    pub time_zone: String,
    /// Whether patch releases and replaced packages are applied in the window. The major version
    /// never changes.
    pub auto_upgrade: bool,
    /// Whether the nodes restart once a week, even if no update waits.
    pub weekly_restart: bool,
    /// When the next window begins. It is in the past while a window is open and its work is not
    /// finished. `null` if unknown.
    #[schema(value_type = Option<String>, format = DateTime)]
    pub next_begins_at: Option<Time>,
    /// When that window ends. `null` if unknown.
    #[schema(value_type = Option<String>, format = DateTime)]
    pub next_ends_at: Option<Time>,
}

/// What happened in a cluster's last maintenance window.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct LastMaintenance {
    /// When the result was recorded.
    #[schema(value_type = String, format = DateTime)]
    pub at: Time,
    /// Result of the window.
    #[schema(value_type = MaintenanceResult)]
    pub result: OpenEnum<MaintenanceResult>,
    /// What was done, or why it was not done.
    pub sentence: String,
}

/// Changes of a cluster's maintenance window. A field that is left out keeps its value.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct SetMaintenanceWindow {
    /// Days and time of the window, such as `sun 03:00-05:00`, or `off` for no window. It must last
    /// at least 30 minutes. Default for a cluster without a window, if another field needs one:
    /// `sun 03:00-05:00`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub window: Option<String>,
    /// Time zone of the window, such as `Europe/Berlin`. Default for a new window: the time zone of
    /// the Mainstay server.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub time_zone: Option<String>,
    /// Apply patch releases and replaced packages in the window. Only for engines with the
    /// capability `auto_upgrade`. Default for a new window: `false`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub auto_upgrade: Option<bool>,
    /// Restart the nodes once a week in the window. Default for a new window: `false`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub weekly_restart: Option<bool>,
}
