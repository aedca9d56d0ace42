//! Restoring only the files of a backup that one table or database needs.

use crate::{Result, node::Node};
use async_trait::async_trait;
use mainstay_model::backup::BackupMetadata;
use serde::{Deserialize, Serialize};
use std::{
    collections::{BTreeMap, BTreeSet},
    path::PathBuf,
};

/// The database or table that will be read from the restored data.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RestoreSubset {
    /// The name of the database to read; `None` is the cluster's own database.
    pub database: Option<String>,
    /// The table as the user typed it. `None` is the whole database.
    pub table: Option<String>,
    /// Further tables that are read together with `table`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub more_tables: Vec<String>,
    /// Whether the server is only read after its recovery, without the checks that open every
    /// database.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_only_read: bool,
}

impl RestoreSubset {
    /// The subset with these tables, or with the whole database if there are none.
    pub fn new(database: Option<String>, tables: impl IntoIterator<Item = String>) -> Self {
        let mut tables = tables.into_iter();
        let table = tables.next();
        RestoreSubset { database, table, more_tables: tables.collect(), is_only_read: false }
    }

    /// Each table, or a single `None` for the whole database.
    pub fn parts(&self) -> Vec<Option<&str>> {
        let more = self.more_tables.iter().map(|table| Some(table.as_str()));
        std::iter::once(self.table.as_deref()).chain(more).collect()
    }
}

/// The files of a backup that were not fetched, with their sizes. Paths are relative to the data
/// directory.
pub type OmittedFiles = BTreeMap<PathBuf, u64>;

/// The steps of a partial restore. They are called in this order, on an isolated node that is
/// discarded afterwards.
#[async_trait]
pub trait PartialRestores: Send + Sync {
    /// Guesses from the files fetched so far which omitted files are needed too. Called repeatedly
    /// until it returns none.
    async fn choose_files(
        &self,
        node: &Node,
        facts: &BackupMetadata,
        subset: &RestoreSubset,
        omitted: &OmittedFiles,
    ) -> Result<BTreeSet<PathBuf>>;

    /// Removes the omitted files from the backup's file list, before the fetched files are checked
    /// against it.
    async fn remove_from_manifest(&self, node: &Node, omitted: &OmittedFiles) -> Result<()>;

    /// Creates placeholders, so that the server can recover without the omitted files.
    async fn add_placeholders(&self, node: &Node, omitted: &OmittedFiles) -> Result<()>;

    /// Removes the placeholders after the server has recovered, so that reading omitted data is an
    /// error. Fails if it cannot guarantee that.
    async fn remove_placeholders(&self, node: &Node, omitted: &OmittedFiles) -> Result<()>;

    /// Asks the running server which of the omitted files the requested table or database needs.
    async fn missing_files(
        &self,
        node: &Node,
        subset: &RestoreSubset,
        omitted: &OmittedFiles,
    ) -> Result<BTreeSet<PathBuf>>;
}
