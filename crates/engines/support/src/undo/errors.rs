//! The errors of an undo, and their form for a restore of missing rows.

use mainstay_model::{Error, ErrorCode, error::sanitize};

const CANNOT_UNDO: &str = "the change cannot be undone: ";
pub(super) const BY_HAND: &str = "restore the table under another name, and copy the rows with SQL";

/// The error for a change that cannot be undone exactly. The control plane adds what to do instead.
pub fn cannot_undo(reason: impl std::fmt::Display) -> Error {
    Error::conflict(ErrorCode::CannotUndo, format!("{CANNOT_UNDO}{reason}"))
}

pub fn altered_values(table: &str, column: &str) -> Error {
    let [table, column] = [table, column].map(sanitize);
    cannot_undo(format!("column {column} of {table} would store other values than it had before"))
}

/// The error for what clients do at the same time. It is transient, so the step is retried.
pub fn busy(reason: &str) -> Error {
    Error::unavailable(ErrorCode::TableBusy, format!("no row was changed, as {reason}"))
}

/// Turns a refusal into the error for a table to which no missing rows can be added at all.
pub fn unsuitable_table(error: Error) -> Error {
    let Some(reason) = error.message.strip_prefix(CANNOT_UNDO) else { return error };
    let message = format!("missing rows cannot be added: {reason}");
    Error::conflict(ErrorCode::NoExtract, message).with_field("tables").with_hint(BY_HAND)
}

/// Turns a refusal into the error for missing rows that do not fit the live tables.
pub(super) fn unfit_rows(error: Error) -> Error {
    let Some(reason) = error.message.strip_prefix(CANNOT_UNDO) else { return error };
    Error::conflict(ErrorCode::DoesNotFit, format!("no row was added: {reason}"))
}

/// Explains the error for a name that the cluster's tables do not have.
pub fn not_in_cluster(error: Error) -> Error {
    error
        .context("in the cluster")
        .with_field("tables")
        .with_hint("a table that was dropped has to be restored as a whole")
}
