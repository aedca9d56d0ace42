//! `mainstay.json`, the last file of every snapshot. It has what the catalogue needs to know about
//! the backup, and is readable after a restore with any other tool.

use mainstay_drivers::storage::{SnapshotEntry, SnapshotLabel};
use mainstay_model::{
    Error, Result,
    backup::{BackupMetadata, Check},
};
use serde::{Deserialize, Serialize};

/// The record's file name at the root of the snapshot. No source may use this name.
pub const NAME: &str = "mainstay.json";
/// The name of the list of files, which is stored next to the record if the repository's format
/// cannot hold all metadata of the files.
pub const FILE_LIST: &str = "mainstay.files";

/// The content of `mainstay.json`.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Record {
    pub version: u32,
    pub label: SnapshotLabel,
    /// The engine's metadata of the backup, such as its version and WAL positions.
    pub facts: BackupMetadata,
    /// The bytes and files of the source, without the record itself.
    pub data_bytes: u64,
    pub files: u64,
    /// The checks made before the record was written. The read-back comes later.
    pub checks: Vec<Check>,
}

impl Record {
    pub fn to_json(&self) -> Result<Vec<u8>> {
        serde_json::to_vec_pretty(self).map_err(Error::internal)
    }

    pub fn from_json(bytes: &[u8]) -> Result<Self> {
        serde_json::from_slice(bytes)
            .map_err(|e| Error::integrity(format!("{NAME} of the snapshot is not readable: {e}")))
    }
}

/// One line of `mainstay.files`.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct ListedFile {
    #[serde(flatten)]
    pub entry: SnapshotEntry,
    /// The SHA-256 of a file's content, in hex; `None` for other entries.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sha256: Option<String>,
}

pub fn to_lines(files: &[ListedFile]) -> Result<Vec<u8>> {
    let mut lines = Vec::new();
    for file in files {
        serde_json::to_writer(&mut lines, file).map_err(Error::internal)?;
        lines.push(b'\n');
    }
    Ok(lines)
}

pub fn from_lines(bytes: &[u8], snapshot: &str) -> Result<Vec<ListedFile>> {
    let parse = |line| {
        serde_json::from_slice(line).map_err(|e| {
            Error::integrity(format!("{FILE_LIST} of snapshot {snapshot} is not readable: {e}"))
        })
    };
    bytes.split(|b| *b == b'\n').filter(|l| !l.is_empty()).map(parse).collect()
}
