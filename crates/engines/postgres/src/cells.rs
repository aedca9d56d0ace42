//! Reads the values of a result row. `tokio_postgres`' own `Row::get` panics if the server sends
//! NULL or an unexpected type.

use mainstay_drivers::Result;
use mainstay_model::{Error, ErrorCode};
use std::{error::Error as _, fmt::Display};
use tokio_postgres::{Row, row::RowIndex, types::FromSql};

pub(crate) trait Cells {
    fn cell<'a, T: FromSql<'a>>(&'a self, column: impl RowIndex + Display) -> Result<T>;

    /// Reads a `bigint`. Returns `None` if it is NULL or negative.
    fn count(&self, column: usize) -> Result<Option<u64>> {
        Ok(self.cell::<Option<i64>>(column)?.and_then(|n| u64::try_from(n).ok()))
    }
}

impl Cells for Row {
    fn cell<'a, T: FromSql<'a>>(&'a self, column: impl RowIndex + Display) -> Result<T> {
        self.try_get(column).map_err(|e| {
            let cause = e.source().map(|source| format!(": {source}")).unwrap_or_default();
            Error::failed(
                ErrorCode::EngineRefused,
                format!("PostgreSQL sent an unexpected reply: {e}{cause}"),
            )
        })
    }
}

/// Collects the first value of each row.
pub(crate) fn first_column<'a, T: FromSql<'a>, C: FromIterator<T>>(rows: &'a [Row]) -> Result<C> {
    rows.iter().map(|row| row.cell(0)).collect()
}
