//! A cluster's maintenance window, what Mainstay did in it, and the updates that wait.

use crate::{
    Action, NodeId, OperationId, Time, cluster::VersionConfig, open_enum::OpenEnum,
    timing::RecurringWindow,
};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// When Mainstay may restart a cluster's nodes by itself, and what for.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct MaintenanceWindow {
    /// The days, start time and length of the window.
    pub window: RecurringWindow,
    /// Whether patch releases and replaced packages are applied in the window.
    pub auto_upgrade: bool,
    /// Whether the nodes restart once a week, even if no update waits.
    pub weekly_restart: bool,
    /// No work starts in a maintenance window that ends by this time: it was handled already, or
    /// ended before this configuration was set.
    pub done_until: Time,
}

/// The current and the last maintenance of a cluster. It is stored apart from the window, so that
/// work under way is still tracked if the window is turned off.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct MaintenanceLog {
    /// The work that is under way, if any.
    pub run: Option<MaintenanceRun>,
    /// The result of the last maintenance window.
    pub last: Option<LastMaintenance>,
    /// The start of the last window in which the nodes restarted.
    pub restarted_in: Option<Time>,
    /// The engine version with which a node failed to start in an automatic update. It is not tried
    /// again.
    pub bad_build: Option<BadBuild>,
}

/// The work on a cluster in one window: an operation for each stage.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct MaintenanceRun {
    /// The start of the maintenance window in which the work runs.
    pub begins: Time,
    /// The end of the maintenance window in which the work runs.
    pub ends: Time,
    /// The cluster's version before the work.
    pub from: String,
    /// The target version. `None` means a restart.
    pub to: Option<String>,
    /// The work in words, such as `the update from version 18.4 to 18.6`.
    pub what: String,
    /// The current stage of the work: install, backup or restart.
    pub stage: MaintenanceStage,
    /// The operation that performs the current stage.
    pub operation: OperationId,
}

/// A stage of the work in a maintenance window.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum MaintenanceStage {
    /// The new build of the engine is installed.
    Install,
    /// The cluster is backed up before its nodes restart.
    Backup,
    /// The nodes restart, with the new version if there is one.
    Restart,
}

/// What came of a maintenance window: `idle` (no work was known), `done`, `skipped` (the work did
/// not start) or `failed`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum MaintenanceResult {
    Idle,
    Done,
    Skipped,
    Failed,
}

/// The result of a cluster's last maintenance window.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct LastMaintenance {
    /// When the result was recorded.
    pub at: Time,
    /// Whether the maintenance window had no work, or its work was done, was skipped or failed.
    pub result: MaintenanceResult,
    /// The result as a message for users.
    pub sentence: String,
    /// The cluster's engine version, if the maintenance window's result needs an alert. The alert
    /// stays active while the cluster has this version.
    pub alert_for: Option<String>,
}

/// A version (`to`) with which a node failed to start. It is not tried again while the cluster has
/// the version `from`.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct BadBuild {
    /// The version that the cluster had before the failed update.
    pub from: String,
    /// The version with which a node failed to start.
    pub to: String,
    /// The error of the failed update.
    pub why: String,
}

/// A rolling update that is under way. If it fails, the cluster is rolled back to `from`.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct RollingUpdate {
    /// The version and settings from before the update, to which a failure rolls back.
    pub from: VersionConfig,
    /// The primary when the update began.
    pub primary: Option<NodeId>,
    /// The nodes that were started with the new version.
    pub started: BTreeSet<NodeId>,
    /// Whether the rollback is possible only until one node runs the new version.
    #[serde(default)]
    pub is_one_way: bool,
}

/// Type of a pending update: `new_build` (a patch release or newer libraries), `replaced_package`
/// (a node runs files that were replaced on its host), `restart` (settings wait for a restart) or
/// `end_of_life` (the version gets no more fixes, now or within 180 days).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum PendingUpdateKind {
    NewBuild,
    ReplacedPackage,
    Restart,
    EndOfLife,
}

/// An update that a cluster needs.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct PendingUpdate {
    /// Type of the update.
    #[schema(value_type = PendingUpdateKind)]
    pub kind: OpenEnum<PendingUpdateKind>,
    /// What waits, and how to apply it.
    pub sentence: String,
    /// What `sentence` advises. Absent if it advises nothing.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub actions: Vec<Action>,
}
