//! Clusters that run without Mainstay, which only backs them up. Such a cluster has one node without a process and no endpoint. Its
//! settings say where it is, with its main address in [`URL`]; its user is the login that Mainstay was given, if any.
//!
//! [`Engine::bootstrap`](crate::engine::Engine::bootstrap) prepares the node's directory for the engine's own notes, and
//! [`Engine::started`](crate::engine::Engine::started) undoes what an interrupted backup left.

use crate::{Result, engine::Node};
use async_trait::async_trait;
use mainstay_model::backup::{Facts, RestoreStep};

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
