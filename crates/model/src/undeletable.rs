//! Deleted objects that still exist in a storage, because it refused the deletion.

use crate::{BackupId, ClusterId, StorageId, Time};
use serde::{Deserialize, Serialize};

/// A snapshot or a whole repository that is no longer needed but still uses space.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct UndeletableObject {
    pub storage: StorageId,
    pub cluster: ClusterId,
    pub cluster_name: String,
    /// The ID of the snapshot that could not be deleted. `None` means the cluster's whole
    /// repository in the storage.
    pub snapshot: Option<String>,
    /// The ID that the snapshot had in the catalogue: of a backup, or of a part of the WAL archive.
    pub backup: Option<BackupId>,
    /// The size of the snapshot's data before compression and deduplication. 0 for a whole
    /// repository.
    pub data_bytes: u64,
    /// When the storage refused the deletion.
    pub at: Time,
    /// When the deletion was last attempted.
    pub tried_at: Time,
    /// The error with which the storage last refused the deletion.
    pub why: String,
}
