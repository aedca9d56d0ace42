//! The backups and WAL archives found by scanning a storage, for recovery without the control
//! plane's database.

use crate::edition::first_edition;
use mainstay_model::{
    BackupId, ClusterId, Error, ErrorCode, ErrorKind, ProjectId, Result, Time,
    backup::BackupMetadata,
};
use serde::{Deserialize, Serialize};

/// Whether a backup passed its restore test, is damaged or is in doubt. Stored separately from the
/// backup.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", tag = "result", content = "reason")]
pub enum TestVerdict {
    /// The backup passed its restore test.
    Passed,
    /// The backup does not restore, or restores to wrong data.
    Damaged(String),
    /// The backup is much smaller than the previous one, or shares content with a damaged one, and
    /// was not tested since.
    Doubtful(String),
}

/// One part of a WAL archive (a snapshot of WAL segments), as described by the snapshot's own
/// metadata.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct DiscoveredWalPart {
    /// The repository's ID of the snapshot that holds this part of the WAL archive.
    pub snapshot: String,
    /// Mainstay's ID of this part of the WAL archive.
    pub part: BackupId,
    /// The ID of the WAL chain that the part belongs to. A restore, or WAL that was lost at its
    /// source, begins a new chain.
    #[serde(rename = "line")]
    pub chain: BackupId,
    /// The replication history of the WAL, such as PostgreSQL's system identifier and timeline.
    pub history: String,
    /// The WAL position at which the part starts, as `WalPosition::bytes`.
    pub from: u64,
    /// The WAL position at which the part ends, as `WalPosition::bytes`.
    pub to: u64,
    /// Every write acknowledged up to this time is in this part or an earlier one.
    pub until: Time,
    /// When the snapshot of this part of the WAL archive was requested, by the control plane's
    /// clock.
    pub stored_at: Time,
    /// The name of the part's first WAL segment.
    pub first: String,
    /// The name of the part's last WAL segment.
    pub last: String,
    /// The number of WAL segments in the part.
    #[serde(rename = "pieces")]
    pub segments: u64,
    /// The total size of the part's files, before compression.
    pub bytes: u64,
    #[serde(default)]
    pub changes: crate::changes::ListedChanges,
}

/// A repository found by scanning a storage with only a recovery key.
///
/// | `opens` | `unchecked` | outcome of the scan |
/// |---|---|---|
/// | yes | no | The backups were listed, or `error` says that the repository is damaged. |
/// | yes | yes | The key fits, but the storage failed while the backups were listed. |
/// | no | no | The key does not fit. |
/// | no | yes | The storage failed before the key could be tried. |
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct DiscoveredRepository {
    /// The ID of the project in the repository's path.
    pub project: ProjectId,
    /// The ID of the cluster in the repository's path.
    pub cluster: ClusterId,
    /// The repository's number among those of the cluster in this storage: 1, and higher for each
    /// change of the master encryption key.
    #[serde(default = "first_edition")]
    pub edition: u32,
    /// Whether the recovery key opens the repository.
    pub opens: bool,
    /// Whether the storage failed during the scan. That says nothing about the key or the backups.
    #[serde(default)]
    pub unchecked: bool,
    /// Whether this installation could add its own key to the repository, which it needs to write
    /// there. In a read-only or full storage it cannot, and reads with the recovery key instead.
    #[serde(default = "yes")]
    pub takes_keys: bool,
    /// Whether the repository has backups of a cluster, of the control plane, or no usable ones.
    pub holds: RepositoryContent,
    /// The cluster's name according to the newest usable backup.
    pub name: String,
    /// The backups found in the repository, oldest first.
    pub backups: Vec<DiscoveredBackup>,
    /// The parts of the WAL archive, if they were requested.
    #[serde(default)]
    #[serde(rename = "log")]
    pub wal_parts: Vec<DiscoveredWalPart>,
    /// Why the repository could not be opened or fully listed.
    pub error: Option<String>,
}

impl DiscoveredRepository {
    /// Fails if the repository was opened, but the storage could not be read to list its backups.
    pub fn refuse_unlisted(&self) -> Result<()> {
        let Some(why) = self.error.as_ref().filter(|_| self.opens && self.unchecked) else {
            return Ok(());
        };
        let message = format!("the backups of {} could not be listed: {why}", self.cluster);
        Err(Error::unavailable(ErrorCode::StorageUnreachable, message).with_hint("try again"))
    }
}

/// Explains which repositories were not opened, as clauses that continue a sentence. It is empty if
/// all were opened.
pub fn describe_unopened(found: &[DiscoveredRepository]) -> String {
    let locked = found.iter().filter(|r| !r.opens && !r.unchecked).count();
    let errors: Vec<&str> =
        found.iter().filter(|r| r.unchecked).filter_map(|r| r.error.as_deref()).collect();
    let locked = (locked > 0)
        .then(|| format!("; {locked} of its repositories cannot be opened with this key"));
    let unchecked = errors
        .first()
        .map(|why| format!("; {} of its repositories could not be checked: {why}", errors.len()));
    locked.into_iter().chain(unchecked).collect()
}

/// Fails if the cluster has a newer repository than `chosen` (after a change of the master key)
/// that could not be read, as the newest backup may be in that one.
pub fn check_later_editions(
    found: &[DiscoveredRepository],
    chosen: &DiscoveredRepository,
) -> Result<()> {
    let later = found.iter().filter(|r| r.cluster == chosen.cluster && r.edition > chosen.edition);
    let mut unread =
        later.filter(|r| r.unchecked || r.opens && r.backups.iter().all(|b| b.error.is_some()));
    let Some(why) =
        unread.find_map(|r| r.error.as_ref().or_else(|| r.backups.last()?.error.as_ref()))
    else {
        return Ok(());
    };
    let message = format!(
        "a repository that may have newer backups of {} could not be read: {why}",
        chosen.name
    );
    Err(Error::conflict(ErrorCode::NoBackup, message)
        .with_hint("try again, or choose an older backup by its ID"))
}

/// Whether an error of a storage shows that data is damaged or missing. Every other error only says
/// that the storage could not be read.
pub fn is_damage(e: &Error) -> bool {
    matches!(e.kind, ErrorKind::Integrity | ErrorKind::NotFound)
}

/// The default of `takes_keys` for serde.
fn yes() -> bool {
    true
}

/// What a repository holds backups of.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum RepositoryContent {
    /// The repository has backups of a database cluster.
    Cluster,
    /// The repository has backups of Mainstay's own database.
    ControlPlane,
    /// The repository has no backup that can be trusted.
    Nothing,
}

/// A backup found by scanning a repository, as its own snapshot describes it.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct DiscoveredBackup {
    /// The repository's ID of the snapshot that holds the backup.
    pub snapshot: String,
    /// Mainstay's ID of the backup.
    pub backup: BackupId,
    /// The kind in the snapshot's label, such as `manual` or `scheduled`.
    pub kind: String,
    /// The backup's free-text description.
    pub description: String,
    /// When the backup was created, according to the snapshot's label.
    pub created_at: Time,
    /// The total size of the backup's files, before compression and deduplication.
    pub data_bytes: u64,
    /// The engine's metadata of the backup: version, WAL positions and counts.
    pub facts: BackupMetadata,
    /// Why the backup must not be restored; `None` if it is usable.
    pub error: Option<String>,
    /// Whether `error` only says that the storage could not be read. The backup may be intact.
    #[serde(default)]
    pub unchecked: bool,
    /// The result of the backup's restore test, as recorded in the storage.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tested: Option<TestVerdict>,
}

impl DiscoveredBackup {
    /// Whether nothing is known to be wrong with the backup: it is usable or unchecked.
    pub fn may_be_usable(&self) -> bool {
        self.error.is_none() || self.unchecked
    }

    /// Fails if the backup could not be checked.
    pub fn refuse_unchecked(&self) -> Result<()> {
        let Some(why) = self.error.as_ref().filter(|_| self.unchecked) else { return Ok(()) };
        let message =
            format!("backup {} from {} could not be checked: {why}", self.backup, self.created_at);
        Err(Error::unavailable(ErrorCode::StorageUnreachable, message).with_hint("try again"))
    }

    /// Fails if one of `all` is newer than this backup and could not be checked, because only the
    /// user may choose older data.
    pub fn refuse_newer_unchecked<'a>(
        &self,
        all: impl IntoIterator<Item = &'a DiscoveredBackup>,
    ) -> Result<()> {
        let newer = all.into_iter().filter(|b| b.unchecked && b.created_at > self.created_at);
        let Some(newest) = newer.max_by_key(|b| b.created_at) else { return Ok(()) };
        // The message ends with the hint "try again", and this adds the alternative.
        newest.refuse_unchecked().map_err(|e| Error {
            message: format!("{}, or choose an older one with --backup {}", e.message, self.backup),
            ..e
        })
    }
}
