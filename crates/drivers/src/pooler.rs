//! A connection pooler of the engine's own community. Every host runs one for a cluster, between two ports of its gateway, so it
//! needs to know nothing of nodes, TLS or the allow-list.

use crate::{
    Result,
    node::Node,
    runtime::{FileSpec, InstanceSpec},
};
use async_trait::async_trait;
use mainstay_model::{Secret, pooling::Pooling};
use std::path::{Path, PathBuf};

#[async_trait]
pub trait Pooler: Send + Sync {
    /// An error that says how to install it. `extra` are folders of unpacked packages.
    fn program(&self, extra: &[PathBuf]) -> Result<PathBuf>;

    /// Of the running primary: who may log in, as the pooler reads it.
    async fn users(&self, node: &Node) -> Result<Secret>;

    /// Its files in `dir`, which it reads again at a reload. Without `users`, their file is left out.
    fn files(&self, dir: &Path, pooling: &Pooling, users: Option<&Secret>) -> Vec<FileSpec>;

    fn spec(&self, program: PathBuf, dir: &Path, user: Option<String>, log_file: PathBuf) -> InstanceSpec;
}
