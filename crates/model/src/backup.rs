//! A backup: one recovery point of one cluster, with one or more copies.

use crate::{
    Action, ActionKind, BackupId, ClusterId, ClusterName, GroupBackupId, Message, ProjectId,
    ScheduleId, StorageId, Time,
    node::WalPosition,
    retention::{KEEP_FAILED_DAYS, Retention},
    shard::{HashSlots, ShardMetadata},
    wal::ReplayResults,
};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// Why a backup was made: `manual`; `scheduled`; `promotion` (after a replica became the primary);
/// `final` (before the cluster was deleted); `pre_restore` (before a restore replaced the data, a
/// database was deleted, or the number of shards was changed).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum BackupKind {
    Manual,
    Scheduled,
    /// Made after a replica became the primary.
    Promotion,
    /// Made before the cluster was deleted.
    Final,
    /// A safety backup from before a restore, the deletion of a database, or a change of shards.
    PreRestore,
}

/// Node that backups are read from: `replica` (the primary is used if no replica is in sync) or
/// `primary`.
#[derive(
    Debug, Clone, Copy, Default, PartialEq, Eq, Hash, Serialize, Deserialize, utoipa::ToSchema,
)]
#[serde(rename_all = "snake_case")]
#[schema(as = ReadFrom)]
pub enum ReadPreference {
    /// A replica that is in sync, or the primary if there is none.
    #[default]
    Replica,
    Primary,
}

impl ReadPreference {
    pub fn as_str(self) -> &'static str {
        match self {
            ReadPreference::Replica => "replica",
            ReadPreference::Primary => "primary",
        }
    }
}

/// Status of a backup or copy: `running`; `completed` (stored and verified); `partial` (at least
/// one copy is missing); `failed`; `deleting` (undelete can still cancel the deletion); `expired`
/// (deleted by the retention policy).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum BackupStatus {
    Running,
    /// Stored, read back and verified.
    Completed,
    /// At least one copy is missing.
    Partial,
    Failed,
    /// Marked for deletion.
    Deleting,
    /// Deleted by the retention policy.
    Expired,
}

/// Verification level of a backup: `none`; `verified` (read back after it was made); `drilled` (a
/// restore test passed); `suspicious` (unexpectedly small or damaged, or a restore test failed).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(rename_all = "snake_case")]
#[schema(as = Proof)]
pub enum Verification {
    /// Not verified.
    None,
    /// Read back after it was made.
    Verified,
    /// A restore test has passed.
    Drilled,
    /// Unexpectedly small or damaged, or a restore test has failed.
    Suspicious,
}

/// Result of one check of a backup, of restored data or of a backup storage.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct Check {
    /// Name of the check, such as `read_back`, `file_list` or `row_counts`.
    pub name: String,
    /// Whether the check passed.
    pub ok: bool,
    /// Whether the check is optional. If so, `ok: false` is not an error. Absent if the check is
    /// required.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub optional: bool,
    /// What was found.
    pub detail: String,
    /// What `detail` advises. Absent if it advises nothing.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub actions: Vec<Action>,
    /// Name of the backup storage whose copy was checked. Only for the check named `verify`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub storage: Option<String>,
    /// An engine parameter that the restored data needs. Absent if it needs none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub setting: Option<Box<NeededSetting>>,
}

/// An engine parameter that a restore sets because of what it found in the data.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct NeededSetting {
    /// Name of the parameter.
    pub name: String,
    /// Its value. `null` stands for the default.
    pub value: Option<String>,
    /// Whether it is set only in a cluster that gets the data of another one. The value `on` then
    /// lets the data act as in the original, such as by running its scheduled jobs.
    pub only_in_copies: bool,
}

impl Check {
    /// Sets the name of the storage whose copy was checked.
    pub fn with_storage(self, name: &str) -> Self {
        Check { storage: Some(name.into()), ..self }
    }

    /// The name of the checked storage. Earlier versions stored it only as a prefix of `detail`.
    pub fn storage_name(&self) -> Option<&str> {
        self.storage.as_deref().or_else(|| Some(self.detail.split_once(": ")?.0))
    }

    /// A required check with its result.
    pub fn new(name: &str, ok: bool, detail: impl Into<Message>) -> Self {
        let Message { text: detail, actions, .. } = detail.into();
        Check {
            name: name.into(),
            ok,
            optional: false,
            detail,
            actions,
            storage: None,
            setting: None,
        }
    }

    /// A check that could not run, or that does not apply here. It is not a failure.
    pub fn skipped(name: &str, detail: impl Into<Message>) -> Self {
        Check { optional: true, ..Check::new(name, false, detail) }
    }

    /// Whether the check is required and did not pass.
    pub fn failed(&self) -> bool {
        !self.ok && !self.optional
    }

    /// Whether the check compares counts from before the backup and after the restore, such as
    /// `key_counts`. Such a check can fail for intact data.
    pub fn compares_counts(&self) -> bool {
        self.name.ends_with("_counts")
    }
}

/// The name of the check that compares the size of a backup with that of the previous one.
pub const SIZE_CHECK: &str = "plausible";
/// The name of the check that fails if a backup lacks a part of the data.
pub const COMPLETE_CHECK: &str = "complete";
/// The name of the optional check that warns if this host's collations differ from those that the
/// restored indexes were built with.
pub const COLLATIONS_CHECK: &str = "collations";
/// The name of the optional check that warns of an extension that does not work on this host.
pub const EXTENSIONS_CHECK: &str = "extensions";
/// The name of the check that lists what depends on the names which a restore has changed.
pub const NAMES_CHECK: &str = "names";

/// Returns an error for the first failed check, comparisons of counts last. If only counts differ,
/// it suggests `--accept-differences`.
pub fn ensure_checks_passed(checks: &[Check]) -> crate::Result<()> {
    // `false` sorts first, so a comparison of counts is chosen only if nothing else failed.
    let Some(failed_check) =
        checks.iter().filter(|c| c.failed()).min_by_key(|c| c.compares_counts())
    else {
        return Ok(());
    };
    let error = crate::Error::integrity(format!(
        "the restored data failed the check {}: {}",
        failed_check.name, failed_check.detail
    ));
    let restore = ActionKind::Restore.action();
    let hint = format!(
        "the files are intact and the server starts, so to use this data anyway, run {restore} \
         with --accept-differences"
    );
    let hint = Message::new(hint, [restore]);
    Err(if failed_check.compares_counts() { error.with_hint(hint) } else { error })
}

/// One step of the instructions for a manual restore, for a cluster that Mainstay only backs up.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct RestoreStep {
    /// What to do.
    pub title: String,
    /// Where to do it, and how to check that it worked.
    pub text: String,
    /// Shell commands to run, in order. Empty if the step depends on how the cluster is installed.
    pub commands: Vec<String>,
}

impl RestoreStep {
    /// A step of the instructions for a manual restore, with the shell commands to run.
    pub fn new(
        title: &str,
        text: impl Into<String>,
        commands: impl IntoIterator<Item = String>,
    ) -> RestoreStep {
        RestoreStep {
            title: title.into(),
            text: text.into(),
            commands: commands.into_iter().collect(),
        }
    }
}

/// Result of the last health check of a backup storage.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, utoipa::ToSchema)]
#[schema(as = LastCheck)]
pub struct LastHealthCheck {
    /// When the check ran.
    #[schema(value_type = String, format = DateTime)]
    pub at: Time,
    /// Whether all required checks passed.
    pub ok: bool,
    /// Results of the individual checks.
    pub rows: Vec<Check>,
}

/// Last restore test of a backup.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, utoipa::ToSchema)]
#[schema(as = Drill)]
pub struct RestoreTest {
    /// When the restore test ran.
    #[schema(value_type = String, format = DateTime)]
    pub at: Time,
    /// Whether the restore test passed.
    pub ok: bool,
    /// Duration of the restore test in seconds.
    pub seconds: f64,
}

/// A backup's pending deletion by retention, which can be undone until `until`.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct PendingDeletion {
    /// The end of the grace period in which the deletion can be undone.
    pub until: Time,
    /// Why retention deletes the backup.
    pub reason: String,
    /// The status that the backup gets back if the deletion is undone.
    #[serde(rename = "was")]
    pub previous_status: BackupStatus,
}

/// The stored [`BackupMetadata::contents`] of a broker's backup without messages.
pub const DEFINITIONS_ONLY: &str = "definitions only, no messages";
/// The stored [`BackupMetadata::contents`] of a broker's backup with messages.
pub const WITH_MESSAGES: &str = "definitions and messages";

/// A backup's metadata, recorded at the source when the backup was made. Its counts are compared
/// after a restore. Exact counts and estimates are separate maps, with keys such as `keys.db0` and
/// `rows.public.t`.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct BackupMetadata {
    /// The name of the database engine, such as `postgres`.
    pub engine: String,
    /// The version of the database server that was backed up.
    pub engine_version: String,
    /// The IDs of the builds (exact sets of program files) that the server ran from. Empty if
    /// Mainstay did not install the engine.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub builds: Vec<String>,
    /// The paths of each build's packages in the conda channel, by build ID, so that a restore can
    /// install the same files. Omits builds from an archive. This is untrusted input.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub packages: BTreeMap<String, Vec<String>>,
    /// Identifies the replication history: a system identifier or a replication ID.
    pub history: String,
    /// The log position at which the backup began.
    pub start: Option<WalPosition>,
    /// The log position at which the backup ended.
    pub stop: Option<WalPosition>,
    /// Counts of rows or keys by name, such as `keys.db0`, that must be equal after a restore of
    /// this backup.
    pub exact: BTreeMap<String, u64>,
    /// Estimated counts by name, such as `rows.public.t`. They only serve to notice a suspicious
    /// size.
    pub estimates: BTreeMap<String, u64>,
    /// The names of the cluster's own database and login, under the keys `database` and `role`, so
    /// that a restore to another cluster can rename them.
    pub names: BTreeMap<String, String>,
    /// Describes the objects that depend on `names`, and that a restore cannot adapt to new ones.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub name_uses: Vec<String>,
    /// Describes what the backup contains, for engines whose backups differ in that:
    /// `definitions, no messages`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub contents: Option<String>,
    /// The source's database roles besides the cluster's own login. A cluster that the backup is
    /// restored to cannot have the name of one of them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub roles: Vec<String>,
    /// The database users that Mainstay managed in the cluster when the backup was made.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub users: Vec<crate::db_user::DbUser>,
    /// The settings that were fixed when the data was created, as far as they are not the defaults.
    /// Only a server with the same values can use the data.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub fixed_settings: BTreeMap<String, String>,
    /// The database in the cluster's URL, if a migration brought it and it keeps its name in every
    /// restore. The URL of a new cluster then names it too.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub migrated_database: Option<String>,
    /// The memory that the data used, for engines whose data must fit into memory.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub memory_bytes: Option<u64>,
    /// The name of the node that the backup was read from. With shards or stopped nodes, the names
    /// of all such nodes, separated by commas.
    pub node: String,
    /// Whether the node that the backup was read from was a primary or a replica, if that is known.
    pub role: Option<crate::node::NodeRole>,
    /// The versions of the programs that made the backup, by program name.
    pub tools: BTreeMap<String, String>,
    /// When the backup reached its end position in the log, `stop`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub stopped_at: Option<Time>,
    /// The backup has every write acknowledged before this time. It is close to `stopped_at`, and
    /// never later than the data.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub as_of: Option<Time>,
    /// Tables and indexes that were already damaged on the node's disk when the backup read them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub damaged: Vec<DamagedTable>,
    /// Describes the data that the server could not reach, so that the backup lacks it. Such a
    /// backup can be restored, but never counts as good.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub missing: Vec<String>,
    /// Describes what clients deleted while the backup ran, and what it therefore does not have.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub deleted_meanwhile: Vec<String>,
    /// Whether the node's data came from a rewind (the reuse of a former primary's files) that was
    /// not verified yet.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_unverified: bool,
    /// Unlogged tables, which are empty after a restore, and sequences, which are set back.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub unlogged: Vec<UnloggedTable>,
    /// Tables that the server keeps only in memory, as `database.table`. They are empty after a
    /// restore too.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub memory_tables: Vec<String>,
    /// The state that lets the next backup read only what has changed. `None` if the engine always
    /// reads everything.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[serde(rename = "captured")]
    pub incremental: Option<IncrementalState>,
    /// Whether the snapshot has a directory for each of the cluster's stopped nodes.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_node_directories: bool,
    /// The metadata of each shard, if the cluster is sharded.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub shards: Vec<ShardMetadata>,
    /// The shard's hash slots, if this is the metadata of one shard.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub slots: Option<HashSlots>,
    /// The history of the cluster's data that the backup belongs to: each restore or upgrade begins
    /// a new one. It is unrelated to the field `history`. Releases before 0.4.0 did not record it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub provenance: Option<Box<crate::history::Provenance>>,
}

impl BackupMetadata {
    /// The engine's version with its build IDs, as clusters and backups store it:
    /// `18.6+3fa9c1d2e4b5`.
    pub fn pinned_version(&self) -> String {
        crate::build::pin_version(&self.engine_version, &self.builds)
    }
}

/// A table or index with pages that fail their checksums.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DamagedTable {
    /// The qualified name, for display: `table shop.public.orders`.
    pub name: String,
    /// The path of the damaged file, relative to the data directory.
    pub file: String,
    /// The numbers of the first damaged pages, in order.
    pub blocks: Vec<u32>,
    /// The total number of damaged pages.
    pub count: u64,
}

/// A table whose rows are in no backup and on no replica, or a sequence whose value is not.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct UnloggedTable {
    /// The name with its database and schema, for display.
    pub name: String,
    /// The size on disk, as far as it could be determined.
    pub bytes: u64,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_sequence: bool,
}

/// The state that a later incremental backup needs in order to use this backup as its base.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct IncrementalState {
    /// The time on the node's clock before the first byte was read.
    pub began_at: Time,
    /// Identifies the data directory, history and format, in an engine-specific form. Data is
    /// reused only if this is unchanged.
    pub identity: String,
    /// A random ID of this backup run. The node records it too, and a backup is a base only for a
    /// node that has the record.
    pub token: String,
    /// The backup whose unchanged data this one reused.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub base: Option<BackupId>,
    /// The number of incremental backups since the last full read; 0 for a full read.
    #[serde(default)]
    pub generation: u32,
    /// Bytes that were reused from `base` instead of being read.
    #[serde(default)]
    pub kept_bytes: u64,
}

impl IncrementalState {
    /// The most backups in a chain: one full read and the incremental backups after it. The next
    /// backup reads all data again, to find faulty disks and clocks.
    pub const LONGEST_CHAIN: u32 = 7;
}

/// The record of one backup of a cluster, with its copy in each storage.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Backup {
    pub id: BackupId,
    pub project: ProjectId,
    /// The ID of the cluster that was backed up.
    pub cluster: ClusterId,
    pub cluster_name: ClusterName,
    /// Why the backup was made.
    pub kind: BackupKind,
    /// The schedule that made the backup, if one did.
    #[serde(default)]
    pub schedule: Option<ScheduleId>,
    /// The group backup (of several clusters at one consistent point) that this backup was started
    /// for. If that was restarted, its `parts` no longer list this backup.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub part_of: Option<GroupBackupId>,
    /// Whether the backup is running, completed, missing a copy, failed, being deleted or expired.
    pub status: BackupStatus,
    /// Whether the backup is unverified, was read back, passed a restore test, or is suspicious.
    #[serde(rename = "proof")]
    pub verification: Verification,
    /// A free-text note about the backup.
    pub description: String,
    /// The name of the database engine, such as `postgres`.
    pub engine: String,
    /// The cluster's engine version when the backup was made, with the IDs of its builds if
    /// Mainstay installed it: `18.6+3fa9c1d2e4b5`.
    pub engine_version: String,
    pub created_at: Time,
    /// When the backup ended. `None` while it runs.
    pub finished_at: Option<Time>,
    /// A fixed time at which the backup expires, if it was given one. `retention` has its other
    /// rules.
    pub expires_at: Option<Time>,
    /// The retention rules of its schedule when the backup was made (later edits do not apply), or
    /// those given for a manual backup. With `None`, the cluster's backup policy decides.
    #[serde(default)]
    pub retention: Option<Retention>,
    /// Retention never deletes a pinned backup.
    pub pinned: bool,
    /// The pending deletion by the retention policy, while it can be undone. If the status is
    /// `deleting` and this is `None`, it no longer can.
    #[serde(default)]
    pub deleting: Option<PendingDeletion>,
    /// The size of the data before compression and deduplication, once it is known.
    pub data_bytes: Option<u64>,
    /// What was recorded at the source, such as log positions and row counts. `None` until the data
    /// was read.
    #[serde(rename = "facts")]
    pub metadata: Option<BackupMetadata>,
    /// The results of the checks that verified the backup.
    pub checks: Vec<Check>,
    /// The result of the last restore test. `None` if the backup was never tested.
    #[serde(rename = "drill")]
    pub restore_test: Option<RestoreTest>,
    /// How far the WAL archive could be replayed onto the backup.
    #[serde(default)]
    pub replay: ReplayResults,
    /// Why the backup failed or is incomplete.
    pub error: Option<String>,
    /// What `error` advises. It may also have the actions of an earlier error.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub error_actions: Vec<Action>,
    /// The backup's copy in each of its storages.
    pub copies: Vec<StoredCopy>,
}

/// A backup's copy in one storage.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct StoredCopy {
    /// The ID of the backup storage that holds this copy of the backup.
    pub storage: StorageId,
    /// The name of the backup storage that holds this copy of the backup.
    pub storage_name: String,
    /// The type of the storage. Empty for copies from versions that did not record it.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub kind: String,
    /// The state of this one copy of the backup, such as running, completed or failed.
    pub status: BackupStatus,
    /// The ID of the snapshot that holds this copy in the storage's repository, once it is stored.
    pub snapshot: Option<String>,
    /// Bytes that the copy added to the storage, after compression and deduplication.
    pub added_bytes: Option<u64>,
    /// When the copy was last read back and found intact. `None` before that, and after damage was
    /// found.
    pub verified_at: Option<Time>,
    /// Why the copy failed or is damaged.
    pub error: Option<String>,
    /// What `error` advises. It may also have the actions of an earlier error.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub error_actions: Vec<Action>,
    /// How often Mainstay has retried this copy automatically after it failed.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub tries: u32,
    /// When the last automatic retry was started. `None` if there was none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tried_at: Option<Time>,
    /// The object lock that protects the copy from deletion, if the storage supports it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lock: Option<ObjectLock>,
    /// When the copy may be deleted although its backup is kept. With `None`, it is kept as long as
    /// the backup.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub expires_at: Option<Time>,
    /// The end of the grace period in which this copy's deletion can be undone. If the status is
    /// `deleting` and this is `None`, it no longer can.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub deleting_until: Option<Time>,
}

/// The object lock of a backup's copy, or of a part of the WAL archive.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct ObjectLock {
    /// The copy cannot be deleted before this time. `None` if it is not locked yet.
    pub until: Option<Time>,
    /// The lock's end time that was last requested from the storage. It is recorded because the
    /// backup's expiry may change.
    #[serde(rename = "wanted")]
    pub requested_until: Time,
    /// When Mainstay last tried to set or extend the lock.
    pub tried_at: Time,
    /// Why the last attempt to set or extend the lock failed. `None` if it succeeded.
    pub error: Option<String>,
}

fn is_zero(n: &u32) -> bool {
    *n == 0
}

impl Backup {
    /// The time up to which the backup has the data. It can be later than `created_at`: a backup
    /// takes time, and starts over if it is interrupted.
    pub fn data_as_of(&self) -> Time {
        self.metadata.as_ref().and_then(|facts| facts.as_of).unwrap_or(self.created_at)
    }
    /// Whether it lacks [data that the server could not reach](BackupMetadata::missing).
    pub fn is_incomplete(&self) -> bool {
        self.metadata.as_ref().is_some_and(|metadata| !metadata.missing.is_empty())
    }
    /// The number of shards in the backup. `None` if the cluster had no shards.
    pub fn shard_count(&self) -> Option<u32> {
        Some(self.metadata.as_ref()?.shards.len() as u32).filter(|shards| *shards > 0)
    }

    /// The end of the longest object lock on its copies, if that is in the future.
    pub fn locked_until(&self, now: Time) -> Option<Time> {
        self.copies.iter().filter_map(|c| c.lock.as_ref()?.until).filter(|t| *t > now).max()
    }
    /// Whether the backup can be restored: it is completed or partial, so not being deleted, and
    /// has a verified copy.
    pub fn is_restorable(&self) -> bool {
        matches!(self.status, BackupStatus::Completed | BackupStatus::Partial)
            && self.copies.iter().any(StoredCopy::is_good)
    }
    /// Whether a user may still restore this failed backup by accepting differences: a restore or
    /// restore test failed, but a copy is verified, and no check failed except of counts or size.
    pub fn may_be_intact(&self) -> bool {
        self.status == BackupStatus::Failed
            && self.restore_test.as_ref().is_some_and(|drill| !drill.ok)
            && self.copies.iter().any(StoredCopy::is_good)
            && self
                .checks
                .iter()
                .all(|c| !c.failed() || c.compares_counts() || c.name == SIZE_CHECK)
    }
    /// Whether this failed backup may still be restored from another of its copies. That restore
    /// repeats every check that can have failed.
    pub fn may_have_intact_copy(&self) -> bool {
        self.copies.len() > 1
            && self.may_be_intact()
            && !self.checks.iter().any(|c| c.failed() && c.compares_counts())
    }
    /// The earliest time at which the backup or one of its copies expires by age, or its pending
    /// deletion is due. `None` if time alone never expires it. This only says when to evaluate
    /// retention, which may still keep the backup.
    pub fn next_expiry(&self) -> Option<Time> {
        if let Some(deleting) = &self.deleting {
            return Some(deleting.until);
        }
        if self.pinned || matches!(self.status, BackupStatus::Running | BackupStatus::Deleting) {
            return None;
        }
        let by_retention =
            self.retention.as_ref().and_then(|r| r.days).map(|d| self.created_at.plus_days(d));
        let by_failure = (self.status == BackupStatus::Failed)
            .then(|| self.created_at.plus_days(KEEP_FAILED_DAYS));
        let backup_expiry =
            [by_retention, self.expires_at].into_iter().flatten().min().or(by_failure);
        self.copies.iter().filter_map(StoredCopy::next_expiry).chain(backup_expiry).min()
    }
    /// Cancels the pending deletions of copies. Returns whether there were any.
    pub fn undelete_copies(&mut self) -> bool {
        let mut has_undeleted = false;
        for copy in self.copies.iter_mut().filter(|c| c.deleting_until.is_some()) {
            copy.status = BackupStatus::Completed;
            copy.deleting_until = None;
            has_undeleted = true;
        }
        has_undeleted
    }
    /// Whether it counts as "last good": restorable and not suspicious.
    pub fn is_good(&self) -> bool {
        self.is_restorable()
            && matches!(self.verification, Verification::Verified | Verification::Drilled)
    }
}

impl StoredCopy {
    /// Whether the copy is completely stored and verified.
    pub fn is_good(&self) -> bool {
        self.status == BackupStatus::Completed
            && self.snapshot.is_some()
            && self.verified_at.is_some()
    }
    /// Whether it was stored, and was later found damaged or gone.
    pub fn is_damaged(&self) -> bool {
        self.status == BackupStatus::Failed && self.snapshot.is_some()
    }
    /// Whether this copy of the backup has expired or is being deleted, so that its absence does
    /// not make the backup incomplete.
    pub fn is_discarded(&self) -> bool {
        matches!(self.status, BackupStatus::Deleting | BackupStatus::Expired)
    }
    /// When retention should next evaluate this copy: at the end of its pending deletion, or else
    /// at its own expiry, which applies only to a good copy.
    fn next_expiry(&self) -> Option<Time> {
        self.deleting_until.or(self.expires_at.filter(|_| self.is_good()))
    }
}
