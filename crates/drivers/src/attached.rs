//! Clusters that run without Mainstay, which only backs them up. Such a cluster has one node without a process and no endpoint. Its
//! settings say where it is, with its main address in [`URL`]; its user is the login that Mainstay was given, if any.
//!
//! Its engine is a source of backups without a [`Server`](crate::engine::Server). The node's directory has the engine's own notes, and
//! [`Engine::started`](crate::engine::Engine::started) undoes what an interrupted backup left.

use crate::{Result, node::Node, place::S3Place};
use async_trait::async_trait;
use mainstay_model::{
    Secret,
    backup::{Facts, RestoreStep},
};
use std::{collections::BTreeMap, io::Read, sync::Arc, time::Duration};

pub const URL: &str = "url";

#[async_trait]
pub trait Attached: Send + Sync {
    /// An error that names the setting, unless a backup could be made. Changes nothing.
    async fn examine(&self, node: &Node) -> Result<()>;

    /// What a person does to restore this backup, after its files were unpacked to `$DIR`.
    fn restore_steps(&self, facts: &Facts) -> Vec<RestoreStep>;

    /// Where its makers' own service has these limits: how many completed and how many failed backups are kept, with one manual backup
    /// an hour.
    fn keeps(&self) -> Option<u32> {
        None
    }
}

/// The objects below a prefix in S3, where such a cluster writes its own backups. Calls block, as those of a
/// [`Source`](crate::storage::Source) do.
pub trait Bucket: Send + Sync {
    /// Their sizes, by their keys without the prefix.
    fn list(&self) -> Result<BTreeMap<String, u64>>;

    /// The reader fails if the object has fewer than `size` bytes.
    fn open(self: Arc<Self>, key: &str, size: u64) -> Box<dyn Read + Send>;
}

/// With the secret access key, and how long the server may be without a good answer.
pub type OpenBucket = fn(&S3Place, &Secret, Duration) -> Result<Arc<dyn Bucket>>;
