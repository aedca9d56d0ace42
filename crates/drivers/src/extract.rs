//! Copying a part of restored data, such as one table, from an isolated instance into a running
//! cluster.
//!
//! The copy is written under a staging name and renamed atomically, so that clients never see half
//! of it. The object that it replaces is kept until the whole operation has succeeded.
//!
//! [`RowRestorer`] makes no such copy: it adds missing rows to live tables in one transaction.

pub use mainstay_model::output::CopiedItem;

use crate::{Result, node::Node, partial::PartialRestores, progress::Progress};
use async_trait::async_trait;
use mainstay_model::{
    backup::BackupMetadata,
    backup_contents::{BackupContents, ExportFormat, MissingRows},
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
    /// Whether only the keys that the target lacks are copied. See [`Extractor::copies_keys`].
    #[serde(default)]
    pub missing_keys: bool,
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

    /// Fails if `part` is known to have no rows at a point in time after the backup that `facts`
    /// describes. For such a restore, the agent calls this first. It then calls
    /// [`Extractor::check`] with `facts.unlogged` empty, as those tables may have become logged.
    async fn check_replay(
        &self,
        _target: &Node,
        _facts: &BackupMetadata,
        _part: &ExtractSpec,
    ) -> Result<()> {
        Ok(())
    }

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

    /// Whether [`ExtractSpec::name`] is a pattern of keys. Only such an engine gets
    /// [`ExtractSpec::missing_keys`].
    fn copies_keys(&self) -> bool {
        false
    }

    /// The engine's support for restoring only the files that one table or database needs. `None`
    /// if the isolated instance needs all files of a backup.
    fn partial_restores(&self) -> Option<&dyn PartialRestores> {
        None
    }

    /// The engine's support for adding the rows that live tables lack.
    fn missing_rows(&self) -> Option<&dyn RowRestorer> {
        None
    }
}

/// The live tables that get the rows which they lack.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct MissingRowsSpec {
    /// The database of the tables; `None` is the cluster's own.
    pub database: Option<String>,
    /// The tables, as the user typed them.
    pub tables: Vec<String>,
    /// Whether rows are added although their live parents may be new rows with the same keys.
    #[serde(default)]
    pub allow_changed_parents: bool,
    /// A unique name for temporary objects, made of lower-case letters, digits and underscores.
    pub stage: String,
}

/// Adds the rows of a restored backup whose keys the live tables lack. It never changes or deletes
/// a live row. `source` is a temporary instance with the backup, whose tables are not changed.
#[async_trait]
pub trait RowRestorer: Send + Sync {
    /// Fails if the running primary `target` lacks one of the tables, or one of them cannot get
    /// rows in this way, for example because it has no key.
    async fn check_tables(&self, target: &Node, spec: &MissingRowsSpec) -> Result<()>;

    /// Counts the missing rows, and fails if they are known not to fit.
    async fn count_rows(
        &self,
        source: &Node,
        target: &Node,
        spec: &MissingRowsSpec,
        progress: &Progress,
    ) -> Result<MissingRows>;

    /// Inserts the missing rows of all tables in one transaction, and compares them with the
    /// backup's. Returns their counts, and the transaction, which is still open. An interrupted
    /// call has committed or rolled back before this one compares.
    async fn insert_rows(
        &self,
        source: &Node,
        target: &Node,
        spec: &MissingRowsSpec,
        progress: &Progress,
    ) -> Result<(MissingRows, Box<dyn OpenTransaction>)>;

    /// Removes what the other methods may have left in `target`. Idempotent.
    async fn clean_up(&self, _target: &Node, _spec: &MissingRowsSpec) -> Result<()> {
        Ok(())
    }
}

/// A transaction in a running cluster. Dropping it rolls it back.
#[async_trait]
pub trait OpenTransaction: Send {
    async fn commit(self: Box<Self>) -> Result<()>;
}
