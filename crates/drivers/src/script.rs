//! Scripts that change restored data before anybody can connect to it.

use crate::{Result, node::Node};
use async_trait::async_trait;
use std::collections::BTreeMap;

/// A user's script that masks (anonymizes) restored data, and what it needs to know of the source,
/// the cluster that the data comes from.
#[derive(Debug, Clone, Default)]
pub struct Masking {
    /// The text of the user's SQL script that replaces sensitive values.
    pub script: String,
    /// The databases that the masked copy keeps although the script does not run in them. Other
    /// such databases lose their data.
    pub keep_databases: Vec<String>,
    /// The `database` and `role` names of the cluster that was backed up, from the backup's
    /// metadata. The restore has renamed them, but the script was written for them.
    pub source_names: BTreeMap<String, String>,
    /// The engine parameters of the cluster that was backed up. The script runs with those that
    /// change the meaning of a statement.
    pub source_settings: BTreeMap<String, String>,
}

impl Masking {
    /// Wraps `script` with no names or settings of the original cluster, and no extra databases to
    /// keep.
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
    /// The number of rows that the statement changed; `None` if it emptied tables without counting
    /// their rows, as `TRUNCATE` does.
    pub rows: Option<u64>,
}

/// The result of a masking script that has run to its end.
#[derive(Debug, Clone, Default)]
pub struct MaskReport {
    /// One entry for each statement of the masking script that can change rows.
    pub changes: Vec<RowChange>,
    /// Sentences for users on what masking did besides the script, such as which databases it left
    /// out or kept.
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
