//! Restores.

use mainstay_model::{Action, Message, Time, open_enum::OpenEnum, restore::RestoreStatus};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// A restore of a backup.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct Restore {
    /// ID of the restore.
    pub id: String,
    /// ID of the backup.
    pub backup: String,
    /// Name of the cluster that the backup is restored to.
    pub target_cluster: String,
    /// Status of the restore. `undone` means that the previous data was restored.
    #[schema(value_type = RestoreStatus)]
    pub status: OpenEnum<RestoreStatus>,
    /// Whether the restore was cancelled. Its `status` is then `failed`.
    #[serde(default)]
    pub cancelled: bool,
    /// When the restore started.
    #[schema(value_type = String, format = DateTime)]
    pub started_at: Time,
    /// When the restore ended. `null` while it is running.
    #[schema(value_type = Option<String>, format = DateTime)]
    pub finished_at: Option<Time>,
    /// Time until which the restore can be undone. `null` if there is no previous data.
    #[schema(value_type = Option<String>, format = DateTime)]
    pub previous_data_until: Option<Time>,
    /// ID of the backup that was made of the previous data. `null` if there is none.
    pub safety_backup: Option<String>,
    /// Point in time that the data was restored to. `null` if the backup was restored without
    /// point-in-time recovery.
    #[schema(value_type = Option<String>, format = DateTime)]
    #[serde(default)]
    pub until: Option<Time>,
    /// Why the restore failed. `null` if there was no error.
    pub error: Option<String>,
    /// What `error` advises. Absent if it advises nothing.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub error_actions: Vec<Action>,
    /// The RFC 3339 times in `error`, exactly as written there.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub error_times: Vec<String>,
    /// Counts that differ from those of the backup and were accepted with `accept_differences`.
    /// Absent if there are none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub differences: Vec<String>,
    /// ID of the delta restore that this restore undoes. Absent if it is not an undo.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub undoes: Option<String>,
}

/// What to restore, and where. Give either `to` or `new`. Also give `backup`, `until` or both.
#[derive(Debug, Clone, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct RestoreRequest {
    /// ID of the backup, or `latest` for the newest good backup of `from_cluster`. Default: the
    /// latest backup before `until`.
    #[serde(default)]
    pub backup: Option<String>,
    /// Point in time to restore to: RFC 3339, or local time with a time zone name, such as
    /// `2026-11-30 14:05:00 Europe/Berlin`.
    #[serde(default)]
    pub until: Option<String>,
    /// Name or ID of the cluster whose data is restored. Not needed with a backup's ID. Default:
    /// the cluster in `to`.
    #[serde(default)]
    pub from_cluster: Option<String>,
    /// Name or ID of an existing cluster. Its data is replaced.
    #[serde(default)]
    pub to: Option<String>,
    /// Name of a new cluster to create.
    #[serde(default)]
    pub new: Option<String>,
    /// Time after which the cluster in `new` is deleted, such as `2h` or `3d`. It is then a copy,
    /// which is not backed up. Default: it stays, and is protected like its original.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub expires: Option<String>,
    /// Name or ID of the backup storage to read from. Default: selected automatically.
    #[serde(default)]
    pub storage: Option<String>,
    /// Name of the cluster in `to`, as confirmation. Required if its data is replaced.
    #[serde(default)]
    pub confirm: Option<String>,
    /// Whether to use the data although counts of tables, rows or keys differ from those that the
    /// backup recorded. All other checks must pass. The restore lists the differences.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub accept_differences: bool,
    /// Whether a new cluster may get an installed version that reads the backup, if the build that
    /// made the backup is not installed.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub use_installed: bool,
    /// Number of shards of the cluster in `new`; 0 for a cluster without shards. Default: as many
    /// as the backup has.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub shards: Option<u32>,
    /// Whether to overwrite the files of the cluster in `to` where they differ from the backup.
    /// This needs no space for a second copy, but the outage is longer, and an undo restores the
    /// safety backup.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub delta: bool,
    /// Whether a restore with `delta` makes no safety backup. The current data is then lost, and
    /// the restore cannot be undone.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub skip_safety_backup: bool,
}

/// One table, one database, or some keys, to copy from a backup to a running cluster. Give
/// `backup`, `until` or both.
#[derive(Debug, Clone, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct ExtractRequest {
    /// ID of the backup, or `latest` for the newest good backup of `from_cluster`. Default: the
    /// latest backup before `until`.
    #[serde(default)]
    pub backup: Option<String>,
    /// Point in time to copy from: RFC 3339, or local time with a time zone name, such as
    /// `2026-11-30 14:05:00 Europe/Berlin`.
    #[serde(default)]
    pub until: Option<String>,
    /// Name or ID of the cluster to copy from. Not needed with a backup's ID. Default: the cluster
    /// in `to`.
    #[serde(default)]
    pub from_cluster: Option<String>,
    /// Name or ID of the backup storage to read from. Default: selected automatically.
    #[serde(default)]
    pub storage: Option<String>,
    /// Name of the table, with or without its schema, or a pattern of keys such as `session:*`.
    /// Default: the whole database.
    #[serde(default)]
    pub name: Option<String>,
    /// Name of the database. Default: the cluster's database.
    #[serde(default)]
    pub database: Option<String>,
    /// Name or ID of the running cluster that gets the copy.
    pub to: String,
    /// Name of the copy, without a schema. Default: the name in the backup.
    #[serde(default)]
    pub rename: Option<String>,
    /// Whether to replace an existing table or key with the same name. The replaced data is lost.
    #[serde(default)]
    pub replace: bool,
    /// Whether to restore only the keys that the cluster lacks. Existing keys keep their values.
    /// Without this and `replace`, one existing key fails the whole request.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub missing_keys: bool,
    /// Name of the cluster in `to`, as confirmation. Required with `replace`.
    #[serde(default)]
    pub confirm: Option<String>,
}

/// Tables of a running cluster that get the rows of a backup whose primary keys they lack. Give
/// `opened`, or else `backup`, `until` or both.
#[derive(Debug, Clone, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct MissingRowsRequest {
    /// ID of the backup, or `latest` for the newest good backup of `from_cluster`. Default: the
    /// latest backup before `until`.
    #[serde(default)]
    pub backup: Option<String>,
    /// Point in time to take the rows from: RFC 3339, or local time with a time zone name.
    #[serde(default)]
    pub until: Option<String>,
    /// Name or ID of the cluster to take the rows from. Not needed with a backup's ID. Default: the
    /// cluster in `to`.
    #[serde(default)]
    pub from_cluster: Option<String>,
    /// Name or ID of the backup storage to read from. Default: selected automatically.
    #[serde(default)]
    pub storage: Option<String>,
    /// ID of the operation of an opened backup to take the rows from. The backup is restored again
    /// only if it is closed, or was opened for another cluster, host or table.
    #[serde(default)]
    pub opened: Option<String>,
    /// Name or ID of the running cluster that gets the rows.
    pub to: String,
    /// Name of the database. Default: the cluster's database.
    #[serde(default)]
    pub database: Option<String>,
    /// Names of the tables, with or without their schemas, in any order.
    pub tables: Vec<String>,
    /// Whether the rows are only counted and checked.
    #[serde(default)]
    pub count_only: bool,
    /// Whether rows are added although their live parents differ from those in the backup, and may
    /// be new rows that have taken their keys.
    #[serde(default)]
    pub allow_changed_parents: bool,
}

/// A backup to open, so that it can be browsed. Give `backup`, `until` or both.
#[derive(Debug, Clone, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct OpenBackup {
    /// ID of the backup, or `latest` for the newest good backup of `from_cluster`. Default: the
    /// latest backup before `until`.
    #[serde(default)]
    pub backup: Option<String>,
    /// Point in time to open: RFC 3339, or local time with a time zone name.
    #[serde(default)]
    pub until: Option<String>,
    /// Name or ID of the cluster. Not needed with a backup's ID.
    #[serde(default)]
    pub from_cluster: Option<String>,
    /// Name or ID of the backup storage to read from. Default: selected automatically.
    #[serde(default)]
    pub storage: Option<String>,
    /// Opens the backup only to download this table. If possible, the files of other tables are not
    /// restored, and queries are refused.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub table: Option<String>,
    /// Further tables that are needed besides `table`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub more_tables: Vec<String>,
    /// Name or ID of a running cluster that is to get missing rows from the backup. The backup is
    /// then opened on the host of its primary, and with its names.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub to: Option<String>,
    /// Database that contains `table`. Default: the cluster's database.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub database: Option<String>,
}

/// A query for an opened backup.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct QueryBackup {
    /// One read-only query, such as a `SELECT`.
    pub query: String,
    /// Name of the database. Default: the cluster's database.
    #[serde(default)]
    pub database: Option<String>,
}

/// Result of a query.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct QueryResult {
    /// Rows as lines, with a tab between columns.
    pub text: String,
}

/// What a restore would do.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct RestorePlan {
    /// Hash of the plan. Send it as `If-Match` with `POST /restores` to run exactly this plan.
    pub hash: String,
    /// ID of the backup.
    pub backup: String,
    /// Name of the backup storage to read from.
    pub storage: String,
    /// Name of the cluster that the data is restored to.
    pub target: String,
    /// `new_cluster`, `in_place` (replace the data of the backed-up cluster) or `other_cluster`
    /// (replace the data of another cluster).
    pub action: String,
    /// Database engine.
    pub engine: String,
    /// Version of the database engine that the backup was made from.
    pub engine_version: String,
    /// Data that is replaced or lost, one sentence each.
    pub loses: Vec<String>,
    /// Steps of the restore, one sentence each.
    pub steps: Vec<String>,
    /// Point in time of the restored data.
    #[schema(value_type = String, format = DateTime)]
    pub recovery_point: Time,
    /// Position in the engine's log that the backup restores to: an LSN or a replication offset.
    /// `null` if unknown.
    pub position: Option<String>,
    /// Point in time to restore to. `null` if the backup is restored without point-in-time
    /// recovery.
    #[schema(value_type = Option<String>, format = DateTime)]
    #[serde(default)]
    pub until: Option<Time>,
    /// Earliest point in time that can be restored. `null` if there is no recovery window.
    #[schema(value_type = Option<String>, format = DateTime)]
    #[serde(default)]
    pub earliest: Option<Time>,
    /// Latest point in time that can be restored. `null` if there is no recovery window.
    #[schema(value_type = Option<String>, format = DateTime)]
    #[serde(default)]
    pub latest: Option<Time>,
    /// Periods within the recovery window that cannot be restored.
    #[serde(default)]
    pub gaps: Vec<crate::Gap>,
    /// Disk space needed in addition to the current data, in bytes. It can be 0 for a delta
    /// restore.
    pub space_needed_bytes: u64,
    /// Estimate of how long clients cannot connect, in seconds. `null` unless it is a delta
    /// restore.
    #[serde(default)]
    pub expected_outage_seconds: Option<u64>,
    /// Risks to consider before the restore, one sentence each.
    pub warnings: Vec<String>,
    /// The texts of `warnings` in the same order, each with its actions and times.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warning_messages: Vec<Message>,
    /// Further facts that are not risks, one sentence each.
    #[serde(default)]
    pub notes: Vec<String>,
    /// The texts of `notes` in the same order, each with its actions and times.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub note_messages: Vec<Message>,
}
