//! The state of a trial, which loads a dump without its rows and goes on after errors, to find the
//! statements that the real load would fail on.

use super::statement::Statement;
use crate::migration::obstacles::Obstacles;
use std::collections::BTreeSet;
use tokio_postgres::error::DbError;

pub(super) struct Trial {
    pub obstacles: Obstacles,
    /// Whether `pg_restore` has generated the script, so that obstacles name no line.
    pub is_archive: bool,
    /// The tables whose rows were left out.
    pub unfilled: BTreeSet<String>,
}

impl Trial {
    pub fn new(is_archive: bool) -> Trial {
        Trial { obstacles: Obstacles::default(), is_archive, unfilled: BTreeSet::new() }
    }

    /// Whether the trial itself may have caused the error, so that it is not reported. That is so
    /// if the server is too small (SQLSTATE class 53), or if the rows that were left out may be the
    /// cause. Missing rows do not explain an error in names, syntax or privileges (class 42). In a
    /// `CREATE` or `ALTER`, they explain only the classes 2x, such as a violated constraint.
    pub fn is_own_fault(&self, statement: &Statement, e: &DbError) -> bool {
        let code = e.code().code();
        let is_definition = statement.starts_any(&["CREATE", "ALTER"]) && !code.starts_with('2');
        code.starts_with("53")
            || !self.unfilled.is_empty() && !is_definition && !code.starts_with("42")
    }
}
