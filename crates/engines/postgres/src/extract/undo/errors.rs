//! Explains the errors of an undo's statements.

use crate::connect::{server_message, sql};
use mainstay_engine_support::undo::{cannot_undo, errors};
use mainstay_model::{Error, error::sanitize};

pub(super) const ACTION: &str = "restoring the rows";

pub(super) fn busy() -> Error {
    errors::busy("other transactions lock or alter the tables; try again")
}

/// Returns a converter for the error of a statement about the rows of `table`.
pub(super) fn row_error(table: &str) -> impl Fn(tokio_postgres::Error) -> Error {
    // These are a lock timeout, and deadlocks and serialization failures.
    const BUSY: [&str; 2] = ["55P03", "40"];
    // These are data exceptions, violated constraints, errors that functions raise, a missing
    // privilege, and a value for a column that is generated always.
    const REFUSED: [&str; 5] = ["22", "23", "P0", "42501", "428C9"];
    move |e| {
        let has = |codes: &[&str]| {
            e.code().is_some_and(|code| codes.iter().any(|start| code.code().starts_with(start)))
        };
        match e.as_db_error() {
            Some(_) if has(&BUSY) => busy(),
            Some(db) if has(&REFUSED) => {
                cannot_undo(format!("{} refuses a row: {}", sanitize(table), server_message(db)))
            }
            _ => sql(ACTION)(e),
        }
    }
}
