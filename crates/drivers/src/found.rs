//! What a storage tells of its backups and WAL archives to somebody who has lost the records of them.

use crate::edition::first;
use mainstay_model::{BackupId, ClusterId, Error, ErrorCode, ProjectId, Result, Time, backup::Facts};
use serde::{Deserialize, Serialize};

/// What is known of one backup beyond what it says of itself.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", tag = "result", content = "reason")]
pub enum Tested {
    Passed,
    /// It does not restore, or not to what it should be.
    Damaged(String),
    /// It is much smaller than the one before it, or shares content with a damaged one, and was not tested since.
    Doubtful(String),
}

/// A part of a log, as its snapshot describes itself to somebody who knows nothing else of it.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct FoundLog {
    pub snapshot: String,
    pub part: BackupId,
    pub line: BackupId,
    pub history: String,
    pub from: u64,
    pub to: u64,
    pub until: Time,
    pub stored_at: Time,
    pub first: String,
    pub last: String,
    pub pieces: u64,
    pub bytes: u64,
}

/// A repository found in a place by somebody who has only a recovery key.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct FoundRepository {
    pub project: ProjectId,
    pub cluster: ClusterId,
    #[serde(default = "first")]
    pub edition: u32,
    /// Whether the key opens it.
    pub opens: bool,
    /// Whether opening failed for another reason than the key, which may therefore be the right one.
    #[serde(default)]
    pub unchecked: bool,
    /// Whether further keys could be let in: not where nothing can be written.
    #[serde(default = "yes")]
    pub takes_keys: bool,
    pub holds: Holds,
    /// What its newest backup calls it.
    pub name: String,
    /// Oldest first.
    pub backups: Vec<FoundBackup>,
    /// The parts of its log, where they were asked for.
    #[serde(default)]
    pub log: Vec<FoundLog>,
    /// Why there is no more to say of it.
    pub error: Option<String>,
}

/// Explains which repositories were not opened, as clauses that continue a sentence. It is empty if all were opened.
pub fn not_opened(found: &[FoundRepository]) -> String {
    let locked = found.iter().filter(|r| !r.opens && !r.unchecked).count();
    let errors: Vec<&str> = found.iter().filter(|r| r.unchecked).filter_map(|r| r.error.as_deref()).collect();
    let locked = (locked > 0).then(|| format!("; {locked} of its repositories cannot be opened with this key"));
    let unchecked = errors.first().map(|why| format!("; {} of its repositories could not be checked: {why}", errors.len()));
    locked.into_iter().chain(unchecked).collect()
}

/// An error if a later repository of the same cluster could not be read, as the newest backup may be in that one.
pub fn refuse_unread_successor(found: &[FoundRepository], chosen: &FoundRepository) -> Result<()> {
    let later = found.iter().filter(|r| r.cluster == chosen.cluster && r.edition > chosen.edition);
    let mut unread = later.filter(|r| r.unchecked || r.opens && r.backups.iter().all(|b| b.error.is_some()));
    let Some(why) = unread.find_map(|r| r.error.as_ref().or_else(|| r.backups.last()?.error.as_ref())) else { return Ok(()) };
    let message = format!("a repository that may have newer backups of {} could not be read: {why}", chosen.name);
    Err(Error::conflict(ErrorCode::NoBackup, message).with_hint("try again, or choose an older backup by its ID"))
}

fn yes() -> bool {
    true
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Holds {
    Cluster,
    ControlPlane,
    /// No backup that could be believed.
    Nothing,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct FoundBackup {
    pub snapshot: String,
    pub backup: BackupId,
    pub kind: String,
    pub description: String,
    pub created_at: Time,
    pub data_bytes: u64,
    pub facts: Facts,
    /// Why it is not to be used.
    pub error: Option<String>,
    /// What a restore test has shown, as the storage remembers it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tested: Option<Tested>,
}
