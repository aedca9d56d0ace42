//! The record of a restore from a backup.

use crate::{Action, BackupId, ClusterId, RestoreId, Time};
use serde::{Deserialize, Serialize};

/// Whether the text stands for the newest good backup of a cluster, in place of an ID.
pub fn is_latest(backup: &str) -> bool {
    backup.eq_ignore_ascii_case("latest")
}

/// Status of a restore: `running`, `completed`, `failed`, or `undone` (the previous data was
/// restored).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum RestoreStatus {
    Running,
    Completed,
    Failed,
    Undone,
}

/// The stored restore. The `previous_` fields describe the replaced data, which is kept so that the
/// restore can be undone.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Restore {
    pub id: RestoreId,
    pub project: crate::ProjectId,
    /// The backup that is restored.
    pub backup: BackupId,
    /// The cluster that receives the data.
    pub target: ClusterId,
    /// The name of the cluster that receives the data.
    pub target_name: String,
    /// Whether the target existed before and its data was replaced.
    pub in_place: bool,
    pub status: RestoreStatus,
    pub started_at: Time,
    /// When the restore ended. `None` while it runs.
    pub finished_at: Option<Time>,
    /// The name of the directory in which `previous_node` keeps the replaced data.
    pub previous_label: Option<String>,
    /// The node that keeps the replaced data, so that the restore can be undone.
    pub previous_node: Option<crate::NodeId>,
    /// The other nodes that keep their replaced data under `previous_label`. Set for engines with a
    /// quorum, whose replaced data is that of all nodes.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub previous_voters: Vec<crate::NodeId>,
    /// The backup that holds the replaced data after a delta restore, which overwrites the existing
    /// files and so keeps no directory.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub previous_backup: Option<BackupId>,
    /// Until when the replaced data is kept, and so the restore can be undone.
    pub previous_until: Option<Time>,
    /// The backup of the target that was made before its data was replaced.
    pub safety_backup: Option<BackupId>,
    /// Why the restore failed.
    pub error: Option<String>,
    /// What `error` advises.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub error_actions: Vec<Action>,
    /// The target time of a point-in-time recovery. `None` restores the backup as it is.
    #[serde(default)]
    pub until: Option<Time>,
    /// The counts of rows or keys that differ from those of the backup, which a user has accepted.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub differences: Vec<String>,
    /// The ID of the delta restore (one that overwrote the existing files) that this restore
    /// undoes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub undoes: Option<RestoreId>,
    /// Whether the user chose to make no backup of the target before its data was replaced.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub skipped_safety_backup: bool,
}

/// How much a delta restore fetched from the backup, and how much was in the existing files
/// already.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeltaBytes {
    /// The bytes that differed, and were fetched from the backup.
    pub fetched_bytes: u64,
    /// The bytes that the existing files had already.
    pub kept_bytes: u64,
    /// Those of `fetched_bytes` that were fetched while the cluster still served.
    #[serde(default)]
    pub prefetched_bytes: u64,
    /// The size of the files that were compared and checked while the cluster still served, and
    /// were not read in the outage.
    #[serde(default)]
    pub compared_ahead_bytes: u64,
}
