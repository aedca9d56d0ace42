//! Restoring only the files of a backup that one table or database needs.

use crate::{Result, node::Node};
use async_trait::async_trait;
use mainstay_model::backup::Facts;
use serde::{Deserialize, Serialize};
use std::{
    collections::{BTreeMap, BTreeSet},
    path::PathBuf,
};

/// What will be read from the restored data.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Subset {
    /// `None` is the cluster's own database.
    pub database: Option<String>,
    /// The table as a person typed it. `None` is the whole database.
    pub table: Option<String>,
}

/// The files of a backup that were not fetched, with their sizes. Paths are relative to the data directory.
pub type Omitted = BTreeMap<PathBuf, u64>;

/// The methods are called in this order, on an isolated node that is thrown away afterwards.
#[async_trait]
pub trait PartialRestores: Send + Sync {
    /// Guesses from the files in the data directory which others are needed. It is asked again until it names none.
    async fn choose(&self, node: &Node, facts: &Facts, subset: &Subset, omitted: &Omitted) -> Result<BTreeSet<PathBuf>>;

    /// Takes the omitted files off the backup's list, before the others are checked against it.
    async fn unlist(&self, node: &Node, omitted: &Omitted) -> Result<()>;

    /// Lets the server recover without the omitted files.
    async fn add_placeholders(&self, node: &Node, omitted: &Omitted) -> Result<()>;

    /// The server has recovered and stopped. After this, reading omitted data is an error. It fails if that is not certain.
    async fn remove_placeholders(&self, node: &Node, omitted: &Omitted) -> Result<()>;

    /// Asks the running server which of the omitted files the subset needs.
    async fn missing(&self, node: &Node, subset: &Subset, omitted: &Omitted) -> Result<BTreeSet<PathBuf>>;
}
