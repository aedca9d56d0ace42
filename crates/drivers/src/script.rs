//! Scripts that change restored data before anybody can connect to it.

use crate::{Result, node::Node};
use async_trait::async_trait;
use std::collections::BTreeMap;

/// A masking script, and what it needs to know of the cluster that it was written for.
#[derive(Debug, Clone, Default)]
pub struct Masking {
    pub script: String,
    /// The databases that are kept although the script does not run there.
    pub keep_databases: Vec<String>,
    /// The names that a restore replaces, as the metadata of the source's backup lists them.
    pub source_names: BTreeMap<String, String>,
    /// The settings of the source. Those that change the meaning of a statement apply.
    pub source_settings: BTreeMap<String, String>,
}

impl Masking {
    /// Returns a script that needs nothing of its source, and keeps no further database.
    pub fn new(script: &str) -> Masking {
        Masking { script: script.into(), ..Masking::default() }
    }
}

/// What a statement that can change rows has done. Its text is left out, as a script may contain a
/// salt or a password.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RowChange {
    /// The line of the script in which the statement begins.
    pub line: usize,
    /// The statement's first keyword, such as `UPDATE`.
    pub keyword: String,
    /// `None` if the statement has emptied tables without counting their rows.
    pub rows: Option<u64>,
}

/// The result of a masking script that has run to its end.
#[derive(Debug, Clone, Default)]
pub struct MaskReport {
    pub changes: Vec<RowChange>,
    /// One sentence for each thing that was left out.
    pub notes: Vec<String>,
}

/// Runs a user's script on restored data, before any client can connect to it.
#[async_trait]
pub trait ScriptRunner: Send + Sync {
    /// Runs the statements on the isolated instance `node`, as the cluster's user in its database.
    /// After an error the data must not be used.
    async fn run(&self, node: &Node, script: &str) -> Result<()>;

    /// Runs a data masking script like [`Self::run`], and ensures that no client can then read a
    /// value that the script replaced, or log in with the source's credentials. Only the databases
    /// in which the script runs, and those that are to be kept, keep their data.
    async fn mask(&self, node: &Node, masking: &Masking) -> Result<MaskReport>;
}
