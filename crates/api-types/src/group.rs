//! Groups: clusters that are backed up and restored together.

use crate::Backup;
use mainstay_model::{Time, group::GroupBackupStatus, open_enum::OpenEnum};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// A group of clusters that are backed up and restored together, at one consistent point in time.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct Group {
    /// ID of the group.
    pub id: String,
    /// Name of the group.
    pub name: String,
    /// Names of the member clusters. Deleted clusters are left out.
    pub members: Vec<String>,
    /// Number of member clusters, including deleted ones.
    pub size: u64,
    /// When the group was created.
    #[schema(value_type = String, format = DateTime)]
    pub created_at: Time,
    /// Latest backup of the group. `null` if there is none.
    pub last_backup: Option<GroupBackup>,
}

/// A new group of clusters.
#[derive(Debug, Clone, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct CreateGroup {
    /// Name of the group.
    pub name: String,
    /// Names or IDs of the member clusters, 2 to 8.
    pub members: Vec<String>,
}

/// Group options to change.
#[derive(Debug, Clone, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct PatchGroup {
    /// Names or IDs of all member clusters, 2 to 8. The change takes effect with the next backup of
    /// the group.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub members: Option<Vec<String>>,
}

/// A backup of all members of a group at one consistent point in time.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct GroupBackup {
    /// ID of the group backup.
    pub id: String,
    /// Name of the group.
    pub group: String,
    /// `completed` if all parts are completed. `partial` if all parts can be restored but a copy is
    /// missing.
    #[schema(value_type = GroupBackupStatus)]
    pub status: OpenEnum<GroupBackupStatus>,
    /// Whether the group backup was cancelled. Its `status` is then `failed`.
    #[serde(default)]
    pub cancelled: bool,
    /// Whether all parts exist and are verified, so that the group can be restored.
    pub restorable: bool,
    /// Description given when the backup was created.
    pub description: String,
    /// ID of the schedule that started the backup. `null` for manual backups.
    pub schedule: Option<String>,
    /// Whether all parts are pinned. Retention policies do not delete pinned backups.
    #[serde(default)]
    pub pinned: bool,
    /// When the backup was started.
    #[schema(value_type = String, format = DateTime)]
    pub created_at: Time,
    /// When the backup ended. `null` while it is running.
    #[schema(value_type = Option<String>, format = DateTime)]
    pub finished_at: Option<Time>,
    /// Backups of the members, one for each cluster.
    pub parts: Vec<GroupPart>,
    /// Why the backup failed or is incomplete. `null` if it succeeded.
    pub error: Option<String>,
}

/// The backup of one member in a group backup.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct GroupPart {
    /// Name of the cluster.
    pub cluster: String,
    /// ID of the backup.
    pub backup_id: String,
    /// The backup. `null` if it was deleted.
    pub backup: Option<Backup>,
}

/// Where to restore a group backup: either `in_place` or `new_suffix`.
#[derive(Debug, Clone, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct RestoreGroup {
    /// Replace the data of all members.
    #[serde(default)]
    pub in_place: bool,
    /// Restore to new clusters. Each is named after the member, followed by this suffix, such as
    /// `-test`.
    #[serde(default)]
    pub new_suffix: Option<String>,
    /// Name of the group, as confirmation. Required with `in_place`.
    #[serde(default)]
    pub confirm: Option<String>,
}
