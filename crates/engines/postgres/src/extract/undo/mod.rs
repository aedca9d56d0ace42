//! Reverts the rows of one change, by the rule of [`mainstay_engine_support::undo`].
//!
//! As with [`missing_rows`](super::missing_rows), an unprivileged reader prints the restored rows,
//! and a [`delegate`](super::delegate) writes the live ones without firing triggers.

mod definition;
mod driver;
mod errors;
mod foreign_keys;
mod live;
mod save;
mod statements;

pub(crate) use driver::{check, clean_up, count, revert};
pub(crate) use save::save;
