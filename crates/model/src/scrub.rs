//! The results of scrubs, which read stored backup data again to find damage.

use crate::{BackupId, ClusterId, ProjectId, StorageId, Time};
use serde::{Deserialize, Serialize};

/// The latest attempt to read all data of a cluster's newest good backup from one storage.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct ScrubRecord {
    pub project: ProjectId,
    /// The ID of the cluster whose backup was read again to find damage.
    pub cluster: ClusterId,
    /// The name of the cluster whose backup was read again to find damage.
    pub cluster_name: String,
    /// The ID of the backup storage from which the backup was read again to find damage.
    pub storage: StorageId,
    /// The name of the backup storage from which the backup was read again to find damage.
    pub storage_name: String,
    /// The backup whose data was read.
    pub backup: BackupId,
    /// The time of the latest attempt.
    pub at: Time,
    /// When all data was last read without an error.
    pub good_at: Option<Time>,
    /// The error of the latest attempt. `None` if it succeeded.
    pub error: Option<String>,
    /// Whether `error` is damage that was found and recorded. Otherwise the data could not be read.
    #[serde(default)]
    pub found_damage: bool,
}
