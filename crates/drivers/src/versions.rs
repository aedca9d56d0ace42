//! Buckets that keep what was deleted or overwritten.

use mainstay_model::{ClusterId, ProjectId, Time};
use serde::{Deserialize, Serialize};

/// What the catalogue has in one repository.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Expected {
    pub project: ProjectId,
    pub cluster: ClusterId,
    pub snapshots: Vec<String>,
    /// When the oldest backup that is damaged there was complete.
    pub damaged: Option<Time>,
}

/// Objects of a repository were deleted or overwritten, and it does not look like Mainstay's own work.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Deletion {
    pub cluster: ClusterId,
    /// For people, such as "the config was deleted".
    pub what: String,
    /// When it began, by the server's clock.
    pub at: Time,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Undeleted {
    pub objects: u64,
    /// Repositories that were left alone, as a new one was made in their place.
    pub skipped: Vec<String>,
}
