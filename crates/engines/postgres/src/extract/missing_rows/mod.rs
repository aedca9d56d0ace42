//! Adds the rows of a backup whose keys the live tables lack.
//!
//! A [`delegate`](super::delegate) collects these rows in temporary tables, which are in no
//! publication and on no replica, and then inserts them in one transaction. Triggers and rules do not
//! fire, as they would change the restored rows or live ones. That turns off foreign keys too, so
//! the [`constraints`] are checked here after all tables have their rows. The order of the tables,
//! cycles and self-references therefore do not matter.

pub(super) mod constraints;
mod driver;
pub(super) mod keys;
mod parents;
pub(super) mod sequences;
pub(super) mod staged;
pub(super) mod table;

use crate::connect::{server_message, sql};
use mainstay_engine_support::tables::missing_rows::{rows_busy, rows_do_not_fit};
use mainstay_model::{Error, error::sanitize};
use tokio_postgres::error::SqlState;

const ACTION: &str = "restoring the missing rows";

/// Returns a converter for the error of a statement about the rows of `table`.
fn row_error(table: &str) -> impl Fn(tokio_postgres::Error) -> Error {
    // These classes are data exceptions, violated constraints and errors that functions raise.
    const ABOUT_ROWS: [&str; 3] = ["22", "23", "P0"];
    move |e| match e.as_db_error() {
        Some(db)
            if [SqlState::LOCK_NOT_AVAILABLE, SqlState::T_R_DEADLOCK_DETECTED]
                .contains(db.code()) =>
        {
            rows_busy()
        }
        Some(db) if ABOUT_ROWS.iter().any(|class| db.code().code().starts_with(class)) => {
            rows_do_not_fit(&[format!("{} refuses a row: {}", sanitize(table), server_message(db))])
        }
        _ => sql(ACTION)(e),
    }
}
