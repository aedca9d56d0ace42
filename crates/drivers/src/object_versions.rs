//! Versioned buckets, which keep deleted and overwritten objects.

use mainstay_model::{ClusterId, ProjectId, Time};
use serde::{Deserialize, Serialize};

/// The snapshots that one repository should hold, according to the control plane's database.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct ExpectedRepository {
    /// The ID of the project in the repository's path.
    pub project: ProjectId,
    /// The ID of the cluster whose backups the repository holds.
    pub cluster: ClusterId,
    /// The IDs of the snapshots that should exist.
    pub snapshots: Vec<String>,
    /// The completion time of the oldest backup that is damaged in this repository, if any. Data
    /// files that existed then and were deleted later are reported as a possible cause.
    pub damaged: Option<Time>,
}

/// A finding that objects of a repository were deleted or overwritten, apparently not by Mainstay.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct ForeignDeletion {
    /// The ID of the cluster whose repository lost the objects.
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
