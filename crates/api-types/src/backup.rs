//! Backups.

use mainstay_model::{
    Action, Time,
    backup::{BackupKind, BackupStatus, Check, ReadPreference, RestoreTest, Verification},
    open_enum::OpenEnum,
};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use utoipa::ToSchema;

/// A backup of a cluster, stored as one or more copies.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct Backup {
    /// ID of the backup.
    pub id: String,
    /// Name of the cluster.
    pub cluster: String,
    /// ID of the cluster. A deleted cluster may have the same name as another one.
    #[serde(default)]
    pub cluster_id: String,
    /// Why the backup was made, such as `manual` or `scheduled`.
    #[schema(value_type = BackupKind)]
    pub kind: OpenEnum<BackupKind>,
    /// ID of the schedule that made the backup. If a `scheduled` backup has none, Mainstay made it
    /// for the reason in `description`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub schedule: Option<String>,
    /// How the backup was started and where it is stored, such as `Manual local` or
    /// `Automated external (S3)`.
    pub method: String,
    /// Status of the backup, such as `completed`.
    #[schema(value_type = BackupStatus)]
    pub status: OpenEnum<BackupStatus>,
    /// Whether the backup was cancelled. Its `status` is then `failed`.
    #[serde(default)]
    pub cancelled: bool,
    /// Verification level of the backup: `none`, `verified`, `drilled` (a restore test passed) or
    /// `suspicious`.
    #[schema(value_type = Verification)]
    pub proof: OpenEnum<Verification>,
    /// Description given when the backup was created.
    pub description: String,
    /// When the backup was started.
    #[schema(value_type = String, format = DateTime)]
    pub created_at: Time,
    /// Point in time of the data in the backup. `null` until the time is known. This time can be
    /// later than `created_at`, because a backup takes time and restarts after an interruption.
    #[schema(value_type = Option<String>, format = DateTime)]
    #[serde(default)]
    pub data_as_of: Option<Time>,
    /// When the backup ended. `null` while it is running.
    #[schema(value_type = Option<String>, format = DateTime)]
    pub finished_at: Option<Time>,
    /// Time after which the retention policy can delete the backup. `null` if there is no fixed
    /// date.
    #[schema(value_type = Option<String>, format = DateTime)]
    pub expires_at: Option<Time>,
    /// The retention rule or setting that keeps the backup, as text.
    pub keep_reason: String,
    /// What `keep_reason` advises. Absent if it advises nothing.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub keep_reason_actions: Vec<Action>,
    /// The RFC 3339 times in `keep_reason`, exactly as written there.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub keep_reason_times: Vec<String>,
    /// `keep_reason` without its time, if it is a rule that keeps the backup until then, such as
    /// `7 days`. Otherwise absent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub keep_rule: Option<String>,
    /// Time until which the deletion of the backup can be undone. `null` if the backup is not being
    /// deleted.
    #[schema(value_type = Option<String>, format = DateTime)]
    #[serde(default)]
    pub deleting_until: Option<Time>,
    /// Database engine, as listed by `GET /engines`.
    pub engine: String,
    /// Version of the database server that the backup was made from.
    pub engine_version: String,
    /// ID of the build of that server, as `build` of the cluster. `null` for a package of the
    /// machine.
    #[serde(default)]
    pub engine_build: Option<String>,
    /// What the backup contains, for engines whose backups differ in that, such as
    /// `definitions, no messages`. Otherwise `null`.
    #[serde(default)]
    pub contents: Option<String>,
    /// Tables whose rows the backup lacks, as text, such as
    /// `rows of unlogged tables: shop.public.carts`. Absent if none are known.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub left_out: Option<String>,
    /// Number of shards in the backup. Absent if the cluster was not sharded.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub shards: Option<u32>,
    /// Position in the engine's log that the backup restores to: an LSN or a replication offset.
    /// `null` if unknown.
    pub position: Option<String>,
    /// Size of the data in bytes, before compression and deduplication. `null` if unknown.
    pub data_bytes: Option<u64>,
    /// Results of the checks made on the backup.
    pub checks: Vec<Check>,
    /// Last restore test of the backup. `null` if it was not tested.
    pub drill: Option<RestoreTest>,
    /// Whether the backup is pinned. Retention policies do not delete pinned backups.
    pub pinned: bool,
    /// ID of the group backup that this backup is part of. `null` if it is not part of one.
    pub group_backup: Option<String>,
    /// Why the backup failed or is incomplete. `null` if it succeeded.
    pub error: Option<String>,
    /// What `error` advises. Absent if it advises nothing.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub error_actions: Vec<Action>,
    /// The RFC 3339 times in `error`, exactly as written there.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub error_times: Vec<String>,
    /// Copies of the backup, one for each backup storage.
    pub copies: Vec<BackupCopy>,
}

/// A copy of a backup in one backup storage.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct BackupCopy {
    /// Name of the backup storage.
    pub storage: String,
    /// Status of the copy. `expired` means that the copy was removed by its retention policy.
    #[schema(value_type = BackupStatus)]
    pub status: OpenEnum<BackupStatus>,
    /// Bytes that the copy added to the storage, after compression and deduplication. `null` if
    /// unknown.
    pub added_bytes: Option<u64>,
    /// When the copy was last read back and verified. `null` if it was not verified.
    #[schema(value_type = Option<String>, format = DateTime)]
    pub verified_at: Option<Time>,
    /// Why the copy failed. `null` if it succeeded.
    pub error: Option<String>,
    /// What `error` advises. Absent if it advises nothing.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub error_actions: Vec<Action>,
    /// The RFC 3339 times in `error`, exactly as written there.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub error_times: Vec<String>,
    /// ID of the snapshot in the repository, as `restic` expects it. `null` if the copy does not
    /// exist.
    pub snapshot: Option<String>,
    /// Time until which object lock protects the copy from deletion. `null` if it is not locked.
    #[schema(value_type = Option<String>, format = DateTime)]
    pub locked_until: Option<Time>,
    /// Why the copy is not locked although its storage supports object lock. `null` if there was no
    /// error.
    pub lock_error: Option<String>,
    /// Time after which Mainstay deletes this copy, even if the backup is still kept. `null` if the
    /// copy is kept as long as the backup.
    #[schema(value_type = Option<String>, format = DateTime)]
    #[serde(default)]
    pub expires_at: Option<Time>,
    /// Time until which the removal of the copy can be undone. `null` if the copy is not being
    /// removed.
    #[schema(value_type = Option<String>, format = DateTime)]
    #[serde(default)]
    pub deleting_until: Option<Time>,
    /// Why a copy still exists after `expires_at`, or why it was removed. `null` for other copies.
    #[serde(default)]
    pub keep_reason: Option<String>,
    /// What `keep_reason` advises. Absent if it advises nothing.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub keep_reason_actions: Vec<Action>,
    /// The RFC 3339 times in `keep_reason`, exactly as written there.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub keep_reason_times: Vec<String>,
}

/// Options of a new backup.
#[derive(Debug, Clone, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct CreateBackup {
    /// Description of the backup, at most 500 characters.
    #[serde(default)]
    pub description: String,
    /// Days to keep the backup. Default: the backup policy's rule for manual backups, which is 7
    /// days unless changed. Cannot be combined with `keep`.
    #[serde(default)]
    pub retention_days: Option<i64>,
    /// Keep the backup until a user deletes it. Cannot be combined with `retention_days`.
    #[serde(default)]
    pub keep: bool,
    /// Names or IDs of the backup storages that get a copy. Default for a cluster: `local`. Default
    /// for a group: the storages of the group's schedules, otherwise the storages of each member's
    /// schedules.
    #[serde(default)]
    pub storages: Vec<String>,
    /// Store copies in at least two regions. If `storages` is empty, Mainstay selects two storages
    /// with different region labels.
    #[serde(default)]
    pub dual_region: bool,
    /// Days to keep the copies in individual storages, by storage name or ID, such as
    /// `{"local": 7}`. Must be shorter than the retention of the backup, and at least one storage
    /// must keep its copy as long as the backup.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub copy_retention: BTreeMap<String, i64>,
    /// Stop all nodes for a short time, so that the backup has RabbitMQ's messages. A dry run gives
    /// the expected length of the stop. Only for a cluster whose engine has the capability
    /// `stopped_backups`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub stop_nodes: bool,
}

/// Where to store another copy of a backup.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct CopyBackup {
    /// Name or ID of the backup storage.
    pub storage: String,
}

/// Shell commands that restore a backup without Mainstay.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct Commands {
    /// ID of the backup.
    pub backup: String,
    /// Commands for the first copy that has commands available.
    pub commands: Vec<String>,
    /// Commands for each good copy.
    #[serde(default)]
    pub copies: Vec<CopyCommands>,
}

/// Shell commands that restore one copy of a backup without Mainstay.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct CopyCommands {
    /// Name of the backup storage.
    pub storage: String,
    /// Commands to run, in order. Empty if `error` is set.
    pub commands: Vec<String>,
    /// Why the commands are not available. `null` if the commands are available.
    pub error: Option<String>,
}

/// Backup settings that apply to all backups of a cluster, in addition to its schedules.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct BackupPolicy {
    /// Name of the cluster.
    pub cluster: String,
    /// Number of most recent completed manual backups to keep. `null` if each manual backup is kept
    /// for 7 days instead. Backups with their own retention are not affected.
    pub manual_keep_last: Option<u32>,
    /// Whether manual backups are limited to one per hour.
    pub manual_limit: bool,
    /// Number of most recent good backups that are never deleted by a policy.
    pub min_keep: u32,
    /// Node that backups are read from. Group backups, and backups made before a restore, a
    /// promotion or a deletion, are always read from the primary.
    #[schema(value_type = ReadPreference)]
    pub from: OpenEnum<ReadPreference>,
}

/// New backup settings of a cluster. They replace all existing backup settings.
#[derive(Debug, Clone, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct SetBackupPolicy {
    /// Number of most recent completed manual backups to keep, 1 to 1000. Default: each manual
    /// backup is kept for 7 days instead.
    #[serde(default)]
    pub manual_keep_last: Option<u32>,
    /// Limit manual backups to one per hour.
    #[serde(default)]
    pub manual_limit: bool,
    /// Number of most recent good backups that are never deleted by a policy, 1 to 1000. Default:
    /// 2.
    #[serde(default)]
    pub min_keep: Option<u32>,
    /// Which node to read backups from. Default: a replica that is in sync.
    #[serde(default)]
    pub from: ReadPreference,
    /// Name of the cluster. Required if the change deletes backups.
    #[serde(default)]
    pub confirm: Option<String>,
}

/// Backups that were marked for deletion.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
#[schema(as = Announced)]
pub struct AnnouncedDeletions {
    /// Name of the cluster.
    pub cluster: String,
    /// Number of backups marked for deletion. Each deletion can be undone until the backup's
    /// `deleting_until`.
    pub backups: u64,
    /// Number of copies that are marked for deletion while their backups are kept.
    #[serde(default)]
    pub copies: u64,
}
