//! Copying a part of restored data, such as one table, out of an isolated instance and into a running cluster.
//!
//! The copy arrives under a name of its own and gets its final name in one step, so that nobody sees half of it. What
//! it replaces is kept until the whole is certain.

pub use mainstay_model::output::Copied;

use crate::{Result, node::Node, partial::PartialRestores, progress::Progress};
use async_trait::async_trait;
use mainstay_model::{
    backup::Facts,
    contents::{BackupContents, ExportFormat},
};
use serde::{Deserialize, Serialize};
use std::fs::File;

/// What is copied, and what it is called afterwards.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Part {
    /// The engine's database; `None` is the cluster's own.
    pub database: Option<String>,
    /// A table, or a pattern of keys, as a person typed it. `None` is the whole database.
    pub name: Option<String>,
    /// `None` keeps the name.
    pub rename: Option<String>,
    /// Whether what has the name already may be replaced.
    pub replace: bool,
    /// What the copy is called until it is complete: lower-case letters, digits and underscores, and known to nobody else.
    pub stage: String,
}

/// What becomes of a finished copy.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Placing {
    /// It gets its final name. What had that name is kept aside.
    Publish,
    /// It is deleted, published or not, and what it replaced has its name again.
    Withdraw,
    /// What it replaced is deleted.
    Finish,
}

#[async_trait]
pub trait Extract: Send + Sync {
    /// An error if the running primary `target` cannot take the part, for example because its name is in use. Otherwise
    /// how many rows a backup with these facts has of it, as far as they tell.
    async fn check(&self, target: &Node, facts: &Facts, part: &Part) -> Result<Option<u64>>;

    /// Copies the part from the isolated `source` to the running primary `target`, and compares the rows. What an
    /// interrupted call left is replaced. `source` is thrown away afterwards and may be changed.
    async fn copy(&self, source: &Node, target: &Node, part: &Part, progress: &Progress) -> Result<Copied>;

    /// One transaction, and nothing where it was done already.
    async fn place(&self, target: &Node, part: &Part, placing: Placing) -> Result<()>;

    /// What the isolated `source` has in the database of its plan. The queries are for
    /// [`AssertionQueries`](crate::engine::AssertionQueries).
    async fn contents(&self, source: &Node) -> Result<BackupContents>;

    /// Writes a table of that database to `output`.
    async fn export(&self, source: &Node, name: &str, format: ExportFormat, output: File) -> Result<()>;

    /// `None` if the isolated instance needs all files of a backup.
    fn partial_restores(&self) -> Option<&dyn PartialRestores> {
        None
    }
}
