//! Buckets that keep what was deleted or overwritten.

use crate::{Result, progress::Progress, storage::StorageSpec};
use async_trait::async_trait;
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

#[async_trait]
pub trait Versions: Send + Sync {
    /// Looks briefly at the `expected` repositories, or thoroughly at all. `None` if the place keeps no versions.
    async fn deletions(&self, spec: &StorageSpec, expected: Option<Vec<Expected>>) -> Result<Option<Vec<Deletion>>>;

    /// Makes the objects of that time current again, in all repositories of the place. Newer objects stay. Done already is done.
    async fn undelete(&self, spec: &StorageSpec, as_of: Time, progress: &Progress) -> Result<Undeleted>;
}
