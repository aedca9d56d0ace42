//! A cluster's maintenance window, what Mainstay did in it, and the updates that wait.

use crate::{NodeId, OperationId, Time, cluster::Release, timing::Window};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// When Mainstay may restart a cluster's nodes by itself, and what for.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct MaintenanceWindow {
    pub window: Window,
    pub auto_upgrade: bool,
    pub weekly_restart: bool,
    /// The windows that end up to this instant were handled, or were before these values were set.
    pub done_until: Time,
}

/// It outlives the window, so that work under way is followed to its end if the window is turned off.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct MaintenanceLog {
    pub run: Option<MaintenanceRun>,
    pub last: Option<LastMaintenance>,
    /// When the last window began in which the nodes restarted.
    pub restarted_in: Option<Time>,
    pub bad_build: Option<BadBuild>,
}

/// The work on a cluster in one window: an operation for each stage.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct MaintenanceRun {
    pub begins: Time,
    pub ends: Time,
    /// The version of the cluster before.
    pub from: String,
    /// The version that it gets. `None` is a restart.
    pub to: Option<String>,
    /// The work in words, such as `the update from version 18.4 to 18.6`.
    pub what: String,
    pub stage: MaintenanceStage,
    pub operation: OperationId,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum MaintenanceStage {
    Install,
    Backup,
    Restart,
}

/// What came of a maintenance window: `idle` (no work was known), `done`, `skipped` (the work did not start) or `failed`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum MaintenanceResult {
    Idle,
    Done,
    Skipped,
    Failed,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct LastMaintenance {
    pub at: Time,
    pub result: MaintenanceResult,
    pub sentence: String,
    /// Set if work was left undone: an alert is open while the cluster has this version.
    pub alert_for: Option<String>,
}

/// A version with which a node did not start. It is not tried again while the cluster has the version `from`.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct BadBuild {
    pub from: String,
    pub to: String,
    pub why: String,
}

/// An update by restarts that is under way, and that returns to `from` if it fails.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct RollingUpdate {
    pub from: Release,
    pub primary: Option<NodeId>,
    /// The nodes that were started with the new version.
    pub started: BTreeSet<NodeId>,
}

/// Type of a pending update: `new_build` (a patch release or newer libraries), `replaced_package` (a node runs files that were replaced
/// on its host), `restart` (settings wait for a restart) or `end_of_life` (the version gets no more fixes, now or within 180 days).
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
    pub kind: PendingUpdateKind,
    /// What waits, and how to apply it.
    pub sentence: String,
}
