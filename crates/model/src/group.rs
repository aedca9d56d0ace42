//! A group: clusters that are backed up and restored as a whole, at one consistent point.

use crate::{
    BackupId, ClusterId, GroupBackupId, GroupId, Name, OperationId, ProjectId, ScheduleId, Time,
    backup::{Backup, BackupStatus},
    retention::Retention,
};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The maximum number of clusters in a group. Their backups run concurrently and wait for each
/// other.
pub const MAX_MEMBERS: usize = 8;

/// A set of clusters that are backed up and restored together, at one consistent point.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Group {
    /// The ID of this group of clusters that are backed up together.
    pub id: GroupId,
    /// The ID of the project that owns the group and its clusters.
    pub project: ProjectId,
    /// The name that a user gave this group of clusters that are backed up together.
    pub name: Name,
    /// The clusters of the group: at least two, in the order in which they were named.
    pub members: Vec<ClusterId>,
    /// When this group of clusters was created.
    pub created_at: Time,
}

/// Status of a group backup: `running`; `completed`; `partial` (can be restored, but a copy is
/// missing); `failed` (cannot be restored as a group).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum GroupBackupStatus {
    Running,
    /// All parts are verified and from the same point in time.
    Completed,
    /// All parts can be restored, but at least one copy is missing.
    Partial,
    /// At least one part is missing, so that the group cannot be restored.
    Failed,
}

/// A backup of all clusters of a group at one consistent point. It consists of an ordinary backup
/// of each cluster.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct GroupBackup {
    pub id: GroupBackupId,
    pub project: ProjectId,
    /// The ID of the group of clusters that was backed up.
    pub group: GroupId,
    /// The name of the group of clusters that was backed up.
    pub group_name: Name,
    /// Whether the backup of the whole group is running, completed, missing a copy, or failed.
    pub status: GroupBackupStatus,
    /// A free-text note about the group backup.
    pub description: String,
    pub created_at: Time,
    /// When the group backup ended. `None` while it runs.
    pub finished_at: Option<Time>,
    /// The backup of each member cluster.
    pub parts: Vec<MemberBackup>,
    /// How often the backups of all clusters of the group were restarted, because they did not
    /// reach one consistent point.
    pub round: u32,
    /// The days to keep each member's backup, if that is set.
    pub retention_days: Option<i64>,
    /// The retention rules for each cluster's backup, if a schedule made the group backup.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub retention: Option<Retention>,
    /// The schedule that made the group backup, if one did.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub schedule: Option<ScheduleId>,
    /// The names or IDs of the storages that the members' backups are written to.
    pub storages: Vec<String>,
    /// The days to keep the backups' copies, by storage, for storages that have their own
    /// retention.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub copy_retention: BTreeMap<String, i64>,
    /// Whether the backups of all clusters reached one consistent point. Their status may still
    /// change: a failed copy is retried, or a restore test fails.
    #[serde(default)]
    #[serde(rename = "met")]
    pub is_consistent: bool,
    /// Why the group backup failed or is incomplete.
    pub error: Option<String>,
}

impl GroupBackup {
    /// Computes the status and the error from the current state of the parts. `parts` has their
    /// backups in the order of `self.parts`, with `None` for a deleted one. A group backup that is
    /// running, or never reached a consistent point, keeps its stored status and error.
    pub fn compute_status<'a>(
        &self,
        parts: impl IntoIterator<Item = Option<&'a Backup>>,
    ) -> (GroupBackupStatus, Option<String>) {
        // Records from before the field `is_consistent` existed have only their status.
        let is_consistent = self.is_consistent || self.status == GroupBackupStatus::Completed;
        if self.status == GroupBackupStatus::Running || !is_consistent {
            return (self.status, self.error.clone());
        }
        let mut status = GroupBackupStatus::Completed;
        let mut problems = vec![];
        for (part, backup) in self.parts.iter().zip(parts) {
            if let Some((worse, why)) = part_problem(backup) {
                problems.push(format!("{}: {why}", part.cluster_name));
                status = if status == GroupBackupStatus::Failed { status } else { worse };
            }
        }
        (status, (!problems.is_empty()).then(|| problems.join("; ")))
    }
}

/// The status to which this part degrades the group backup, and why. `None` if the part is
/// complete.
fn part_problem(part: Option<&Backup>) -> Option<(GroupBackupStatus, String)> {
    let Some(part) = part else {
        return Some((GroupBackupStatus::Failed, "it was deleted".into()));
    };
    let why = || part.error.clone().unwrap_or_else(|| "it is not complete".into());
    match part.status {
        _ if part.is_incomplete() => Some((GroupBackupStatus::Failed, why())),
        BackupStatus::Completed => None,
        BackupStatus::Partial if part.is_restorable() => Some((GroupBackupStatus::Partial, why())),
        BackupStatus::Deleting => Some((GroupBackupStatus::Failed, "it is being deleted".into())),
        _ => Some((GroupBackupStatus::Failed, why())),
    }
}

/// One member's backup in a group backup.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct MemberBackup {
    /// The ID of the cluster, one of a group that is backed up together.
    pub cluster: ClusterId,
    /// The name of the cluster, one of a group that is backed up together.
    pub cluster_name: String,
    /// The ID of this cluster's own backup within the group backup.
    pub backup: BackupId,
    /// The operation that makes the backup.
    pub operation: OperationId,
}
