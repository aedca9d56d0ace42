//! Copying a part of restored data, such as one table, from an isolated instance into a running
//! cluster.
//!
//! The copy is written under a staging name and renamed atomically, so that clients never see half
//! of it. The object that it replaces is kept until the whole operation has succeeded.

pub use mainstay_model::output::CopiedItem;

use crate::{Result, node::Node, partial::PartialRestores, progress::Progress};
use async_trait::async_trait;
use mainstay_model::{
    backup::BackupMetadata,
    backup_contents::{BackupContents, ExportFormat},
};
use serde::{Deserialize, Serialize};
use std::fs::File;

/// The table, keys or database to copy, and the name of the copy.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ExtractSpec {
    /// The database to copy from; `None` is the cluster's own.
    pub database: Option<String>,
    /// A table or a key pattern, as the user typed it. `None` is the whole database.
    pub name: Option<String>,
    /// The final name of the copy. `None` keeps the original name.
    pub rename: Option<String>,
    /// Whether an existing object with the final name may be replaced.
    pub replace: bool,
    /// The staging name of the copy until it is complete: unique, and made of lower-case letters,
    /// digits and underscores.
    pub stage: String,
}

/// What to do with a table, keys or database that was copied from a backup under a staging name:
/// publish it, roll it back, or delete what it replaced.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum ExtractAction {
    /// Gives the copy its final name. An object that had this name is kept aside.
    Publish,
    /// Deletes the copy, published or not, and gives the replaced object its name back.
    Withdraw,
    /// Deletes the replaced object.
    Finish,
}

/// Copies a part of a restored backup (a table, keys or a database) to a running cluster or a file.
#[async_trait]
pub trait Extractor: Send + Sync {
    /// Fails if the running primary `target` cannot accept the table, keys or database, for example
    /// because the name is in use. Returns the row count, if the backup's metadata has it.
    async fn check(
        &self,
        target: &Node,
        facts: &BackupMetadata,
        part: &ExtractSpec,
    ) -> Result<Option<u64>>;

    /// Copies the table, keys or database from `source`, a temporary instance with the restored
    /// backup, to the running primary `target`, and compares the rows. Replaces the leftovers of an
    /// interrupted call. `source` may be modified, as it is discarded afterwards.
    async fn copy(
        &self,
        source: &Node,
        target: &Node,
        part: &ExtractSpec,
        progress: &Progress,
    ) -> Result<CopiedItem>;

    /// Gives the copied table, keys or database its final name, rolls it back, or deletes what it
    /// replaced, in one transaction. Idempotent.
    async fn apply_action(
        &self,
        target: &Node,
        part: &ExtractSpec,
        action: ExtractAction,
    ) -> Result<()>;

    /// Lists the contents of the cluster's database in `source`, a temporary instance with the
    /// restored backup. The queries in the result are meant for
    /// [`AssertionQueries`](crate::engine::AssertionQueries).
    async fn list_contents(&self, source: &Node) -> Result<BackupContents>;

    /// Writes the table `name` of the cluster's database in the restored `source` to `output`.
    async fn export(
        &self,
        source: &Node,
        name: &str,
        format: ExportFormat,
        output: File,
    ) -> Result<()>;

    /// The engine's support for restoring only the files that one table or database needs. `None`
    /// if the isolated instance needs all files of a backup.
    fn partial_restores(&self) -> Option<&dyn PartialRestores> {
        None
    }
}
