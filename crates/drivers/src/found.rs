//! What a storage tells of its backups and WAL archives to somebody who has lost the records of them.

use mainstay_model::{BackupId, Time};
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
