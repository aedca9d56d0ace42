//! Reverts the rows of one change, or adds the [`missing_rows`] of a backup, by the rule of
//! [`mainstay_engine_support::undo`].
//!
//! An unprivileged reader prints the restored rows, and a [`writer`] writes the live ones. Triggers
//! and rules do not fire, as they would change the restored rows or live ones.

mod columns;
mod definition;
mod driver;
mod errors;
mod foreign_keys;
mod keys;
mod live;
mod missing_rows;
mod save;
mod schema;
mod sequences;
mod statements;
mod writer;

pub(crate) use driver::{check, clean_up, count, revert};
pub(crate) use save::save;
