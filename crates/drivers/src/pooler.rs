//! An engine's usual connection pooler, such as PgBouncer. Every host runs one per cluster, between
//! two ports of its gateway, so the pooler needs to know nothing of nodes, TLS or the allow-list.

use crate::{
    Result,
    node::Node,
    runtime::{FileSpec, InstanceSpec},
};
use async_trait::async_trait;
use mainstay_model::{Secret, pooling::Pooling};
use std::path::{Path, PathBuf};

/// Finds and configures an engine's connection pooler, such as PgBouncer.
#[async_trait]
pub trait Pooler: Send + Sync {
    /// Finds the pooler's binary. The error says how to install it. `extra` are directories of
    /// unpacked packages.
    fn find_program(&self, extra: &[PathBuf]) -> Result<PathBuf>;

    /// Reads the logins from the running primary, and returns them in the format of the pooler's
    /// user file.
    async fn read_users(&self, node: &Node) -> Result<Secret>;

    /// The pooler's configuration files in `dir`, which it rereads at a reload. Without `users`,
    /// the user file is left out.
    fn config_files(&self, dir: &Path, pooling: &Pooling, users: Option<&Secret>) -> Vec<FileSpec>;

    /// Describes the pooler's process, which runs as the OS user `user` with its configuration in
    /// `dir`.
    fn instance_spec(
        &self,
        program: PathBuf,
        dir: &Path,
        user: Option<String>,
        log_file: PathBuf,
    ) -> InstanceSpec;
}
