//! Checks that the data directory is still the one that an earlier backup was taken from.
//!
//! File sizes and times are comparable only within that directory. A rebuild, a restore or an undo
//! replaces it under the same name, and a promotion starts a new timeline. A machine may also be
//! rolled back with its disk, so that the directory looks the same but lacks changes that a backup
//! has. So each backup records a token beside the data, and only a backup whose token is still
//! there can be the base of an incremental one.

use super::BackupStart;
use mainstay_drivers::{Result, engine::Node, files};
use mainstay_engine_support::{private_file, version_key};
use serde::{Deserialize, Serialize};
use std::{
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
    time::UNIX_EPOCH,
};

/// The number of backups that are recorded.
const MAX_RECORDED: usize = 32;

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
struct BackupRecord {
    /// The directory identity and the token of each backup, oldest first.
    captures: Vec<(String, String)>,
}

/// The record is in the node's root, outside the directories that a restore replaces.
fn record_path(node: &Node) -> PathBuf {
    node.paths.root.join("captures.json")
}

/// Returns a text that is equal for two backups only if they read the same directory, with the same
/// timeline, major version and checksum setting. [`has_checksums`] relies on its end. Returns
/// `None` if the file system has no creation times, as an inode number alone may have been reused.
pub(super) fn identity(data: &Path, backup_start: &BackupStart) -> Option<String> {
    let metadata = files::metadata(data).ok()?;
    let created = metadata.created().ok()?.duration_since(UNIX_EPOCH).ok()?.as_nanos();
    let major = version_key(&backup_start.version).first().copied().unwrap_or_default();
    Some(format!(
        "directory {}:{}:{created}, timeline {}, version {major}, checksums {}",
        metadata.dev(),
        metadata.ino(),
        backup_start.timeline,
        backup_start.checksums
    ))
}

/// Whether the pages of the directory with this [`identity`] had checksums.
pub(super) fn has_checksums(identity: &str) -> bool {
    identity.ends_with("checksums on")
}

/// Reads the record. A missing or unreadable one counts as empty, which leads to a full backup. It
/// needs no protection: whoever can write to it could only cause a full backup, or spoil their own
/// data.
fn read_record(node: &Node) -> BackupRecord {
    files::read(record_path(node))
        .ok()
        .and_then(|bytes| serde_json::from_slice(&bytes).ok())
        .unwrap_or_default()
}

pub(super) fn is_recorded(node: &Node, identity: &str, token: &str) -> bool {
    read_record(node)
        .captures
        .iter()
        .any(|(known_identity, known_token)| known_identity == identity && known_token == token)
}

/// Adds a backup to the record, and drops the oldest ones beyond [`MAX_RECORDED`].
pub(super) async fn record(node: &Node, identity: &str, token: &str) -> Result<()> {
    let mut recorded = read_record(node);
    recorded.captures.push((identity.into(), token.into()));
    let excess = recorded.captures.len().saturating_sub(MAX_RECORDED);
    recorded.captures.drain(..excess);
    let content = serde_json::to_string(&recorded).map_err(mainstay_model::Error::internal)?;
    node.put_files(vec![private_file(record_path(node), content)]).await
}
