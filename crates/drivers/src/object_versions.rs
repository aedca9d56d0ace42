//! Versioned buckets, which keep deleted and overwritten objects.

use mainstay_model::{ClusterId, ProjectId, Time};
use serde::{Deserialize, Serialize};

/// The snapshots that one repository should hold, according to the control plane's database.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct ExpectedRepository {
    pub project: ProjectId,
    pub cluster: ClusterId,
    /// The IDs of the snapshots that should exist.
    pub snapshots: Vec<String>,
    /// When the oldest backup whose copy in this repository is damaged was finished.
    pub damaged: Option<Time>,
}

/// A finding that objects of a repository were deleted or overwritten, apparently not by Mainstay.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct ForeignDeletion {
    pub cluster: ClusterId,
    /// A description for users, such as "the config was deleted".
    pub what: String,
    /// When the deletion began, by the server's clock.
    pub at: Time,
}

/// The result of restoring the earlier object versions of a versioned bucket.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct UndeleteReport {
    /// The number of objects that were restored.
    pub objects: u64,
    /// Repositories that were skipped, because a new one was created at the same path.
    pub skipped: Vec<String>,
}
