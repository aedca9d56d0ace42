//! Deleted objects that still exist in a storage, because it refused the deletion.

use crate::{BackupId, ClusterId, StorageId, Time};
use serde::{Deserialize, Serialize};

/// A snapshot or a whole repository that is no longer needed but still uses space.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct UndeletableObject {
    /// The ID of the backup storage that refused the deletion.
    pub storage: StorageId,
    /// The ID of the cluster whose backup data could not be deleted.
    pub cluster: ClusterId,
    /// The name of the cluster whose backup data could not be deleted.
    pub cluster_name: String,
    /// The ID of the snapshot that could not be deleted. `None` means the cluster's whole
    /// repository in the storage.
    pub snapshot: Option<String>,
    /// The ID of the backup, or of the part of the WAL archive, whose snapshot could not be
    /// deleted.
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
