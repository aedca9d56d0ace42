//! A backup: one recovery point of one cluster, with one or more copies.

use crate::{
    BackupId, ClusterId, ClusterName, GroupBackupId, ProjectId, ScheduleId, StorageId, Time,
    node::Position,
    retention::{FAILED_DAYS, Retention},
    shard::{HashSlots, ShardFacts},
};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// Why a backup was made: `manual`; `scheduled`; `promotion` (after a replica became the primary); `final` (before the
/// cluster was deleted); `pre_restore` (before a restore replaced the data, a database was deleted, or the number of shards
/// was changed).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum BackupKind {
    Manual,
    Scheduled,
    Promotion,
    Final,
    PreRestore,
}

/// Node that backups are read from: `replica` (the primary is used if no replica is in sync) or `primary`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum ReadFrom {
    /// A replica that is in sync, or the primary if there is none.
    #[default]
    Replica,
    Primary,
}

impl ReadFrom {
    pub fn as_str(self) -> &'static str {
        match self {
            ReadFrom::Replica => "replica",
            ReadFrom::Primary => "primary",
        }
    }
}

/// Status of a backup or copy: `running`; `completed` (stored and verified); `partial` (at least one copy is missing);
/// `failed`; `deleting` (undelete can still cancel the deletion); `expired` (deleted by the retention policy).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum BackupStatus {
    Running,
    /// Stored, read back and verified.
    Completed,
    Partial,
    Failed,
    Deleting,
    Expired,
}

/// Verification level of a backup: `none`; `verified` (read back after it was made); `drilled` (a restore test passed); `suspicious`
/// (unexpectedly small or damaged, or a restore test failed).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum Proof {
    None,
    Verified,
    Drilled,
    Suspicious,
}

/// Result of a check.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct Check {
    /// Name of the check, such as `read_back`, `file_list` or `row_counts`.
    pub name: String,
    /// Whether the check passed.
    pub ok: bool,
    /// Whether the check is optional. If so, `ok: false` is not an error. Absent if the check is required.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub optional: bool,
    /// What was found.
    pub detail: String,
    /// Name of the storage whose copy was checked. Only for `verify`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub storage: Option<String>,
}

impl Check {
    pub fn of_storage(self, name: &str) -> Self {
        Check { storage: Some(name.into()), ..self }
    }

    /// Earlier versions stored it only as the beginning of `detail`.
    pub fn storage_name(&self) -> Option<&str> {
        self.storage.as_deref().or_else(|| Some(self.detail.split_once(": ")?.0))
    }

    pub fn new(name: &str, ok: bool, detail: impl Into<String>) -> Self {
        Check { name: name.into(), ok, optional: false, detail: detail.into(), storage: None }
    }

    /// A check that could not run, or that does not apply here. It is not a failure.
    pub fn absent(name: &str, detail: impl Into<String>) -> Self {
        Check { name: name.into(), ok: false, optional: true, detail: detail.into(), storage: None }
    }

    pub fn failed(&self) -> bool {
        !self.ok && !self.optional
    }

    /// Whether it compares numbers that Mainstay counted, such as `key_counts`. Such a check can fail for intact data.
    pub fn compares_counts(&self) -> bool {
        self.name.ends_with("_counts")
    }
}

/// The name of the check that compares the size of a backup with that of the previous one.
pub const PLAUSIBLE: &str = "plausible";
/// The name of the check that is absent if restored indexes were sorted by other rules than this host has.
pub const COLLATIONS: &str = "collations";

/// The error of the first failed check. It offers a way out if only counts differ.
pub fn first_failure(checks: &[Check]) -> crate::Result<()> {
    let Some(bad) = checks.iter().filter(|c| c.failed()).min_by_key(|c| c.compares_counts()) else { return Ok(()) };
    let error = crate::Error::integrity(format!("the restored data failed the check {}: {}", bad.name, bad.detail));
    let way_out = "the files are intact and the server starts, so to use this data anyway, run `mainstay restore run` with \
                   --accept-differences";
    Err(if bad.compares_counts() { error.with_hint(way_out) } else { error })
}

/// One step of a restore that a person does.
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
    pub fn new(title: &str, text: impl Into<String>, commands: impl IntoIterator<Item = String>) -> RestoreStep {
        RestoreStep { title: title.into(), text: text.into(), commands: commands.into_iter().collect() }
    }
}

/// Result of the last health check of a backup storage.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct LastCheck {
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
pub struct Drill {
    /// When the restore test ran.
    #[schema(value_type = String, format = DateTime)]
    pub at: Time,
    /// Whether the restore test passed.
    pub ok: bool,
    /// Duration of the restore test in seconds.
    pub seconds: f64,
}

/// A deletion that is announced: until its date it can be undone.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Deleting {
    pub until: Time,
    pub reason: String,
    /// What it becomes again when the deletion is undone.
    pub was: BackupStatus,
}

/// What was counted in the source when the backup was made, and is compared after a restore.
/// Estimates and exact numbers are kept apart by their key: `keys.db0`, `rows.public.t`.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Facts {
    pub engine: String,
    pub engine_version: String,
    /// The [builds](crate::build) that ran the server, where Mainstay installed it.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub builds: Vec<String>,
    /// For each of these builds that is made of the channel's packages, their paths there. Nothing in it is trusted.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub packages: BTreeMap<String, Vec<String>>,
    /// Identity of the history: system identifier, replication id.
    pub history: String,
    pub start: Option<Position>,
    pub stop: Option<Position>,
    /// Counts that must be equal after a restore at this point.
    pub exact: BTreeMap<String, u64>,
    /// Counts that only serve to notice a suspicious size.
    pub estimates: BTreeMap<String, u64>,
    /// Names the data was known under, so that a restore elsewhere can rename them (database, role).
    pub names: BTreeMap<String, String>,
    /// For people, where backups of an engine differ in what they have: `definitions, no messages`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub contents: Option<String>,
    /// Roles beside those. A cluster that this is restored to cannot be called like one of them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub roles: Vec<String>,
    /// The database users that Mainstay managed at that time.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub users: Vec<crate::db_user::DbUser>,
    /// What the data took of the server's memory, where it has to fit in there.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub memory_bytes: Option<u64>,
    pub node: String,
    pub role: Option<crate::node::NodeRole>,
    pub tools: BTreeMap<String, String>,
    /// When it came to its `stop`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub stopped_at: Option<Time>,
    /// Everything that was acknowledged before is in it: close to `stopped_at`, and never later than the data.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub as_of: Option<Time>,
    /// What was damaged on the node's disk already when it was read.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub damaged: Vec<DamagedTable>,
    /// Tables that come back empty.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub unlogged: Vec<UnloggedTable>,
    /// Tables that the server keeps only in memory, as `database.table`. They come back empty too.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub memory_tables: Vec<String>,
    /// What the next backup needs to know to read only what changed since; `None` where the engine
    /// reads everything each time.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub captured: Option<Captured>,
    /// Of a sharded cluster: the backup of each shard.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub shards: Vec<ShardFacts>,
    /// Of one shard.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub slots: Option<HashSlots>,
}

impl Facts {
    /// The engine's version with its builds, as clusters and backups store it.
    pub fn pinned_version(&self) -> String {
        crate::build::pin(&self.engine_version, &self.builds)
    }
}

/// A table or an index with pages whose checksums do not fit them.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DamagedTable {
    /// With its database and schema, for people: `table shop.public.orders`.
    pub name: String,
    /// Relative to the data directory.
    pub file: String,
    /// The first of them, in order.
    pub blocks: Vec<u32>,
    /// How many there are.
    pub count: u64,
}

/// A table whose rows are in no backup and on no replica.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct UnloggedTable {
    /// With its database and schema, for people.
    pub name: String,
    /// On the disk, as far as that could be seen.
    pub bytes: u64,
}

/// How a backup was read, as far as a later one may be built on it.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Captured {
    /// On the node's own clock, before the first byte was read.
    pub began_at: Time,
    /// What must be the same for anything to be taken over: directory, history, format. The engine's own.
    pub identity: String,
    /// Names this capture; the node remembers it.
    pub token: String,
    /// The backup this one was built on.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub base: Option<BackupId>,
    /// How many backups since everything was read.
    #[serde(default)]
    pub generation: u32,
    /// Bytes that were not read but taken over.
    #[serde(default)]
    pub kept_bytes: u64,
}

/// The stored backup.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Backup {
    pub id: BackupId,
    pub project: ProjectId,
    pub cluster: ClusterId,
    pub cluster_name: ClusterName,
    pub kind: BackupKind,
    /// The schedule that made it.
    #[serde(default)]
    pub schedule: Option<ScheduleId>,
    /// The group backup it was begun as a part of. Whether it still is one, that one's parts say.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub part_of: Option<GroupBackupId>,
    pub status: BackupStatus,
    pub proof: Proof,
    pub description: String,
    pub engine: String,
    pub engine_version: String,
    pub created_at: Time,
    pub finished_at: Option<Time>,
    pub expires_at: Option<Time>,
    /// What its schedule kept when it was made (editing the schedule changes nothing already made), or
    /// what was asked for when it was made by hand. Where nothing was said its cluster's policy decides.
    #[serde(default)]
    pub retention: Option<Retention>,
    pub pinned: bool,
    /// While a policy's deletion of it can still be undone. A backup that is `deleting` without this is
    /// past that.
    #[serde(default)]
    pub deleting: Option<Deleting>,
    pub data_bytes: Option<u64>,
    pub facts: Option<Facts>,
    pub checks: Vec<Check>,
    pub drill: Option<Drill>,
    pub error: Option<String>,
    pub copies: Vec<Copy>,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Copy {
    pub storage: StorageId,
    pub storage_name: String,
    /// The storage's kind; empty where the copy is from before it was noted.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub kind: String,
    pub status: BackupStatus,
    /// The snapshot's id in the repository, once published.
    pub snapshot: Option<String>,
    pub added_bytes: Option<u64>,
    pub verified_at: Option<Time>,
    pub error: Option<String>,
    /// How often Mainstay tried by itself to make good for a copy that failed.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub tries: u32,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tried_at: Option<Time>,
    /// How it is locked, where its storage can.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lock: Option<CopyLock>,
    /// From when on it may go though its backup stays; without it, it stays as long as that.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub expires_at: Option<Time>,
    /// While its removal can still be undone. A copy that is `deleting` without this is past that.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub deleting_until: Option<Time>,
}

/// A copy in a storage with object lock.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct CopyLock {
    /// The copy cannot be deleted before this time. `None` if it is not locked yet.
    pub until: Option<Time>,
    /// What the lock was made for: the backup's time may be set anew.
    pub wanted: Time,
    pub tried_at: Time,
    pub error: Option<String>,
}

fn is_zero(n: &u32) -> bool {
    *n == 0
}

impl Backup {
    /// Of when its data is. A backup takes its time, and one that was interrupted begins anew.
    pub fn data_as_of(&self) -> Time {
        self.facts.as_ref().and_then(|facts| facts.as_of).unwrap_or(self.created_at)
    }
    /// `None` if the cluster had no shards.
    pub fn shards(&self) -> Option<u32> {
        Some(self.facts.as_ref()?.shards.len() as u32).filter(|shards| *shards > 0)
    }

    /// Until when a storage keeps it from being removed, as far as that is still to come.
    pub fn locked_until(&self, now: Time) -> Option<Time> {
        self.copies.iter().filter_map(|c| c.lock.as_ref()?.until).filter(|t| *t > now).max()
    }
    /// Whether a restore may start from it: read back and checked, or drilled, and not going away.
    pub fn is_restorable(&self) -> bool {
        matches!(self.status, BackupStatus::Completed | BackupStatus::Partial) && self.copies.iter().any(Copy::is_good)
    }
    /// Whether only a restore or a restore test has failed it, and no check but a comparison of counts is known to fail.
    pub fn may_only_differ(&self) -> bool {
        self.status == BackupStatus::Failed
            && self.drill.as_ref().is_some_and(|drill| !drill.ok)
            && self.copies.iter().any(Copy::is_good)
            && self.checks.iter().all(|c| !c.failed() || c.compares_counts() || c.name == PLAUSIBLE)
    }
    /// Whether what failed it may lie in one copy alone. A restore from another one repeats every check that can have failed.
    pub fn may_have_sound_copy(&self) -> bool {
        self.copies.len() > 1 && self.may_only_differ() && !self.checks.iter().any(|c| c.failed() && c.compares_counts())
    }
    /// From when on nothing but other backups keeps it: what its rules say by time is over then. `None`
    /// where time alone never lets it go. Retention decides; this only says when it is worth asking.
    pub fn lapses_at(&self) -> Option<Time> {
        if let Some(deleting) = &self.deleting {
            return Some(deleting.until);
        }
        if self.pinned || matches!(self.status, BackupStatus::Running | BackupStatus::Deleting) {
            return None;
        }
        let said = self.retention.as_ref().and_then(|r| r.days).map(|d| self.created_at.plus_days(d));
        let failed = (self.status == BackupStatus::Failed).then(|| self.created_at.plus_days(FAILED_DAYS));
        let own = [said, self.expires_at].into_iter().flatten().min().or(failed);
        self.copies.iter().filter_map(Copy::lapses_at).chain(own).min()
    }
    /// Brings back the copies whose removal was only announced; whether there were any.
    pub fn bring_copies_back(&mut self) -> bool {
        let mut any = false;
        for copy in self.copies.iter_mut().filter(|c| c.deleting_until.is_some()) {
            (copy.status, copy.deleting_until, any) = (BackupStatus::Completed, None, true);
        }
        any
    }
    /// Whether it counts as "last good": restorable and not suspicious.
    pub fn is_good(&self) -> bool {
        self.is_restorable() && matches!(self.proof, Proof::Verified | Proof::Drilled)
    }
}

impl Copy {
    pub fn is_good(&self) -> bool {
        self.status == BackupStatus::Completed && self.snapshot.is_some() && self.verified_at.is_some()
    }
    /// Whether it was stored, and was later found damaged or gone.
    pub fn is_damaged(&self) -> bool {
        self.status == BackupStatus::Failed && self.snapshot.is_some()
    }
    /// Whether it was let go, or is being: that it is not there says nothing against its backup.
    pub fn is_let_go(&self) -> bool {
        matches!(self.status, BackupStatus::Deleting | BackupStatus::Expired)
    }
    /// When it is worth asking whether it may go.
    fn lapses_at(&self) -> Option<Time> {
        self.deleting_until.or(self.expires_at.filter(|_| self.is_good()))
    }
}
