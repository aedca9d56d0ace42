//! Undoes one transaction of an SQL engine. The [`rule`] decides for each row, so an engine only
//! reads rows into a [`RowSaver`], and writes them as [`LiveTables`].

mod difference;
mod display;
mod live;
mod revert;
mod rows;
mod rule;

pub use difference::{RowSaver, SavedTable, saved_tables};
pub use display::{RowList, literal};
pub use live::{ForeignKey, LiveTables, Write};
pub use revert::{count, revert};
pub use rows::{Row, RowFile, Value};

use mainstay_model::{Error, ErrorCode};

/// The error for a change that cannot be undone exactly. The control plane adds what to do instead.
pub fn cannot_undo(reason: impl std::fmt::Display) -> Error {
    Error::conflict(ErrorCode::CannotUndo, format!("the change cannot be undone: {reason}"))
}
