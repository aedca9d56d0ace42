//! A cluster's WAL archive (or that of its binary log or append-only file), for point-in-time
//! recovery.
//!
//! The archive consists of parts, one snapshot each, in each of its storages. The parts of one WAL
//! chain ([`WalChain`]) belong to one history of the data. A promotion continues the chain; a
//! restore, or WAL that was lost at its source, begins a new one. Within a chain, parts are ordered
//! by WAL position, and there is a gap if a part does not begin where the previous one ended.
//! Before it is stored, WAL waits in the spool, a buffer on the primary's host. A cluster with
//! shards has one archive too, and its spool on the first host has the WAL of all shards.

use crate::{BackupId, ClusterId, StorageId, Time, backup::ObjectLock};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// A cluster's configuration of point-in-time recovery.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PitrConfig {
    /// The storages that the WAL is archived to.
    pub storages: Vec<StorageId>,
    /// The minimum recovery window, in days.
    pub keep_days: i64,
}

/// A WAL chain: one history of the data, from the moment at which its archiving began.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct WalChain {
    /// The unique ID of this unbroken history of the WAL, which its parts store as `chain_id`.
    pub id: String,
    /// When the archiving of this chain began.
    pub started_at: Time,
}

/// The state of a cluster's WAL archiving.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct WalArchiveState {
    /// The WAL chain (one unbroken history of the data) that is being archived. `None` until the
    /// next archiving attempt begins a new one.
    #[serde(rename = "line")]
    pub chain: Option<WalChain>,
    /// The host that has the spool, where WAL waits for its upload. `None` is the first
    /// (control-plane) host.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub host: Option<crate::HostId>,
    /// The primary whose WAL was last received.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub node: Option<crate::NodeId>,
    /// The nodes of shards that keep WAL for the archive, as they are or were primaries.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub shard_nodes: BTreeSet<crate::NodeId>,
    /// Why the buffer of WAL that waits for upload (the spool) must be rebuilt from the current
    /// primary's WAL. Cleared when that is done.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub resuming: Option<String>,
    /// The WAL position at which the most recently archived range of WAL ends.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub stored: Option<crate::node::WalPosition>,
    /// How far the WAL was received into the spool, where it waits for its upload.
    #[serde(rename = "reached")]
    pub received: Option<WalProgress>,
    /// The error of the last attempt to receive WAL into the spool.
    #[serde(rename = "trouble")]
    pub last_error: Option<ArchiveFailure>,
    /// The archiving state of each storage.
    #[serde(rename = "places")]
    pub storages: BTreeMap<StorageId, StorageArchiveState>,
    /// When a base backup for point-in-time recovery was last requested, to limit how often that is
    /// repeated.
    pub base_asked_at: Option<Time>,
    /// When and why earlier WAL chains ended, newest last.
    #[serde(default)]
    pub breaks: Vec<WalChainBreak>,
}

/// A WAL position (`bytes`), and the time up to which the WAL before that position has every write
/// (`at`).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct WalProgress {
    /// The WAL position, as in `WalPosition::bytes`.
    pub bytes: u64,
    /// The WAL before the position has every write up to this time.
    pub at: Time,
}

/// What is known from replaying the WAL archive onto one backup.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReplayResults {
    /// How far a replay has come. The position is 0 if it is not known.
    pub reached: Option<WalProgress>,
    /// Where the backup's recovery window ends although the WAL goes on.
    pub failure: Option<ReplayFailure>,
}

/// WAL that is stored, but cannot be replayed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReplayFailure {
    /// The last moment that is known to be before the failure.
    pub last_good: Time,
    /// The first moment that is known to fail. Nothing is known about the time in between.
    pub fails_at: Time,
    pub found_at: Time,
    /// The engine's error.
    pub reason: String,
}

/// An ongoing archiving failure: when it began, and its latest error message.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ArchiveFailure {
    /// When archiving began to fail.
    pub since: Time,
    /// The latest error message.
    pub sentence: String,
}

/// The end of a WAL chain: when it ended, and why.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct WalChainBreak {
    /// When the WAL chain ended.
    pub at: Time,
    /// Why the WAL chain ended, as a message for users.
    pub sentence: String,
}

/// The archiving state of one storage.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct StorageArchiveState {
    /// The ID of the range of WAL (`WalPart`) that is being uploaded. It is recorded first, so that
    /// the part is recognised if the agent's reply is lost.
    pub pending: Option<BackupId>,
    /// Archived ranges of WAL that wait for deletion, because a newer one contains their WAL too.
    #[serde(default)]
    pub garbage: Vec<SupersededPart>,
    /// The ongoing failure to archive WAL to this storage, if any.
    #[serde(rename = "trouble")]
    pub last_error: Option<ArchiveFailure>,
}

/// A part of the WAL archive that is to be deleted, because a newer part has its WAL too.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SupersededPart {
    /// The ID of the archived range of WAL (`WalPart`) that is to be deleted.
    pub part: BackupId,
    /// The ID of the snapshot that holds the part in the repository.
    pub snapshot: String,
}

/// A range of WAL in one storage, stored as one snapshot. It counts as archived only after it was
/// read back.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct WalPart {
    /// The ID of this archived range of WAL. It has the form of a backup's ID.
    pub id: BackupId,
    /// The ID of the cluster whose WAL this is.
    pub cluster: ClusterId,
    /// The ID of the backup storage that holds this range of WAL.
    pub storage: StorageId,
    /// The ID of the snapshot that holds the part in the repository.
    pub snapshot: String,
    /// The ID of the WAL chain (one unbroken history of the data) that the part belongs to.
    #[serde(rename = "line")]
    pub chain_id: String,
    /// When the archiving of the part's WAL chain began.
    #[serde(rename = "line_started_at")]
    pub chain_started_at: Time,
    /// The `WalPosition::history` at the end of the part.
    pub history: String,
    /// The WAL position at which the part begins, as in `WalPosition::bytes`.
    pub from: u64,
    /// The WAL position at which the part ends.
    pub to: u64,
    /// Every write acknowledged until this time is in this part or in earlier ones.
    pub until: Time,
    /// When this range of WAL was first archived. A part that supersedes another keeps its time.
    pub stored_at: Time,
    /// The name of the part's first WAL file.
    pub first: String,
    /// The name of the part's last WAL file.
    pub last: String,
    /// The number of WAL files.
    #[serde(rename = "pieces")]
    pub segments: u64,
    /// The size of the part when it is fetched, in bytes.
    pub bytes: u64,
    /// The object lock, if the storage supports it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lock: Option<ObjectLock>,
    /// The damage that was found in the part. A damaged part counts as a gap.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub damage: Option<String>,
    /// Whether the part has the list of all changes in its WAL.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_changes: bool,
}

impl WalPart {
    /// Whether an object lock prevents the part's deletion.
    pub fn is_locked(&self, now: Time) -> bool {
        self.lock.as_ref().and_then(|l| l.until).is_some_and(|t| t > now)
    }
}
