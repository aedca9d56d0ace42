//! Attached clusters: they run without Mainstay, which only backs them up. Such a cluster has one
//! node, no process and no endpoint. Its settings hold its location, with the main address in
//! [`URL_SETTING`]. Its user is the login that Mainstay was given, if any.
//!
//! rke2 takes a whole machine, and Camunda usually runs in Kubernetes, so Mainstay cannot run them
//! as nodes. Their backups are copied to Mainstay's storages, because a backup that stayed in their
//! own stores could not be verified, or found after a disaster.
//!
//! The engine implements backups but no [`ManagedServer`](crate::engine::ManagedServer). The node's
//! directory holds only the engine's own state, and
//! [`Engine::after_start`](crate::engine::Engine::after_start) cleans up after an interrupted
//! backup.

use crate::{Result, location::S3Location, node::Node};
use async_trait::async_trait;
use mainstay_model::{
    Secret,
    backup::{BackupMetadata, RestoreStep},
};
use std::{collections::BTreeMap, io::Read, sync::Arc, time::Duration};

/// The name of the setting that holds the main address of an attached cluster, one that Mainstay
/// only backs up.
pub const URL_SETTING: &str = "url";

/// The extra methods of an engine whose clusters Mainstay does not run, but only backs up.
#[async_trait]
pub trait AttachedBackups: Send + Sync {
    /// Checks that a backup could be made, and changes nothing. The error names the setting at
    /// fault.
    async fn check_ready(&self, node: &Node) -> Result<()>;

    /// The manual steps that restore this backup, after its files were unpacked to `$DIR`.
    fn restore_steps(&self, facts: &BackupMetadata) -> Vec<RestoreStep>;

    /// The default number of completed backups, and of failed ones, that a new cluster keeps.
    /// `Some` mirrors such a limit of the vendor's own service, and also limits manual backups to
    /// one an hour.
    fn retention_count(&self) -> Option<u32> {
        None
    }
}

/// Read access to the S3 prefix to which an attached cluster writes its own backups. Calls block,
/// as those of a [`SnapshotSource`](crate::storage::SnapshotSource) do.
pub trait BucketReader: Send + Sync {
    /// Returns the size of each object, by its key without the prefix.
    fn list(&self) -> Result<BTreeMap<String, u64>>;

    /// Opens the object `key` for reading. The reader fails if the object has fewer than `size`
    /// bytes.
    fn open(self: Arc<Self>, key: &str, size: u64) -> Box<dyn Read + Send>;
}

/// A function that opens an S3 bucket for reading, given its location, the secret access key and
/// how long the server may go without a successful response.
pub type OpenBucket = fn(&S3Location, &Secret, Duration) -> Result<Arc<dyn BucketReader>>;
