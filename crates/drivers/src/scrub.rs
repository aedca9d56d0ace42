//! Scrubbing: the depth and the results of integrity checks of stored backups.

use crate::{
    Result,
    progress::Progress,
    storage::{Snapshot, Storage},
};
use mainstay_model::{Error, ErrorKind, Time};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// How much of a snapshot a check reads.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum ScrubDepth {
    /// Checks the snapshot record, its trees, the index, and the presence and size of every pack
    /// that it needs.
    Structure,
    /// Like `Structure`, and also reads, decrypts and hashes every byte.
    Data,
    /// Like `Data`, but skips what was read for other snapshots within the last hour, if the
    /// storage tracks that.
    #[serde(rename = "Unread")]
    DataNotRecentlyRead,
    /// Like `DataNotRecentlyRead`, but skips only what was read at this time or later.
    DataNotReadSince(Time),
}

/// The snapshots of a repository, and the snapshot records that could not be read.
pub struct SnapshotListing {
    /// The snapshots whose records are intact, oldest first.
    pub snapshots: Vec<Snapshot>,
    /// An error for each snapshot whose record (its metadata file) cannot be decrypted.
    pub damaged: Vec<Error>,
}

/// The result of a check of several snapshots.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct ScrubReport {
    /// Bytes that were read and found good.
    pub bytes: u64,
    /// The snapshots that are damaged or missing, each with the reason.
    pub damaged: BTreeMap<String, String>,
    /// The repository's files that are damaged or missing, whether a snapshot needs them or not.
    pub damaged_files: Vec<String>,
}

impl ScrubReport {
    /// Scrubs by calling `Storage::verify` for each snapshot.
    pub async fn verify_each(
        storage: &(impl Storage + ?Sized),
        snapshots: &[String],
        depth: ScrubDepth,
        progress: &Progress,
    ) -> Result<Self> {
        let mut scrubbed = ScrubReport::default();
        for snapshot in snapshots {
            match storage.verify(snapshot, depth, progress).await {
                Ok(bytes) => scrubbed.bytes += bytes,
                Err(e) if matches!(e.kind, ErrorKind::Integrity | ErrorKind::NotFound) => {
                    _ = scrubbed.damaged.insert(snapshot.clone(), e.message);
                }
                Err(e) => return Err(e),
            }
        }
        Ok(scrubbed)
    }
}
