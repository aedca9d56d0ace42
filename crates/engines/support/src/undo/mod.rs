//! Undoes one transaction of an SQL engine. The [`rule`] decides for each row, so an engine only
//! reads rows into a [`RowSaver`], and writes them as [`LiveTables`].
//!
//! A restore of [`missing_rows`] is the undo of the deletions between a backup and now.

mod attempt;
mod context;
mod difference;
mod display;
pub mod errors;
mod exchanges;
mod foreign_keys;
mod live;
pub mod missing_rows;
pub mod pairing;
pub mod parents;
mod revert;
mod rows;
mod rule;

pub use difference::{RowSaver, SavedTable, States, saved_tables};
pub use display::{RowList, literal, unique_key_note};
pub use errors::cannot_undo;
pub use live::{Constraint, ForeignKey, LiveTables, Purpose, Write, Written};
pub use revert::{count, revert};
pub use rows::{Row, RowFile, Value};
