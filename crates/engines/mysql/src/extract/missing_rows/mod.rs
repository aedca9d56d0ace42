//! Adds the rows of a backup whose keys the live tables lack.
//!
//! The cluster's user collects these rows in temporary tables, which are not in the binary log, and
//! then inserts them in one transaction. The server would check each foreign key at once, so the
//! [`constraints`] are checked here after all tables have their rows. The order of the tables, cycles
//! and self-references therefore do not matter.
//!
//! No row is added if one of the [`triggers`] would change a restored row, or write any other.

mod constraints;
mod driver;
mod parents;
mod staged;
pub(crate) mod table;
pub(crate) mod triggers;

use crate::connect::{LOCK_WAIT_TIMEOUT, Session, server_error, sql_error};
use mainstay_drivers::Result;
use mainstay_engine_support::tables::missing_rows::{rows_busy, rows_do_not_fit};
use mainstay_model::{Error, Sensitive, error::sanitize};

const ACTION: &str = "restoring the missing rows";

/// Returns the first row of a query as numbers. NULL, the sum of no rows, is 0.
async fn numbers(session: &mut Session, query: &str) -> Result<Vec<u64>> {
    let row = session.rows(ACTION, query).await?.into_iter().next().unwrap_or_default();
    let parse = |value: Option<String>| value.map_or(Ok(0), |text| text.parse::<u64>());
    row.into_iter().map(|value| parse(value).map_err(Error::internal)).collect()
}

async fn number(session: &mut Session, query: &str) -> Result<u64> {
    let first = numbers(session, query).await?.first().copied();
    first.ok_or_else(|| Error::internal("a count has no result"))
}

/// Converts the error of a statement that writes rows of `table` on the node `server`.
fn row_error(server: &str, table: &str, e: &sqlx::Error) -> Error {
    const DEADLOCK: u16 = 1213;
    const DUPLICATE_ENTRY: u16 = 1062;
    let table = sanitize(table);
    match server_error(e) {
        Some((LOCK_WAIT_TIMEOUT | DEADLOCK, _)) => rows_busy(),
        // The server's message has the row's values, which not every reader of the error may see.
        Some((DUPLICATE_ENTRY, message)) => {
            let key = message.rsplit_once(" for key ").map_or("", |(_, key)| key);
            rows_do_not_fit(&[format!("a row of {table} has a duplicate in the key {key}")])
        }
        Some((_, message)) => {
            rows_do_not_fit(&[format!("{table} refuses a row: {}", Sensitive(message))])
        }
        None => sql_error(server, ACTION, e),
    }
}
