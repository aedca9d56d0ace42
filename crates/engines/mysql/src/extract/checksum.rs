//! A checksum of a table's rows that does not depend on their order: the sum of the first 64 bits
//! of each row's SHA-256.
//!
//! The server computes it, in a session with [`COPY_SETTINGS`](super::COPY_SETTINGS), from strings
//! that are the same in all versions. `CHECKSUM TABLE` depends on the version and on the row
//! format.

use super::{
    qualified_name,
    rows::{Column, read_columns},
};
use crate::connect::{Session, ident};
use mainstay_drivers::Result;
use mainstay_model::{Error, ErrorCode, error::sanitize, text::pluralize};

const ACTION: &str = "comparing the rows";

/// The number of rows of a table, and the checksum of its stored columns.
pub(crate) struct Checksum {
    pub rows: u64,
    sum: String,
    /// The quoted name with the database.
    table: String,
    columns: Vec<Column>,
}

impl Checksum {
    pub async fn read(session: &mut Session, database: &str, table: &str) -> Result<Checksum> {
        let mut columns = read_columns(session, database, table).await?;
        columns.retain(|column| column.is_stored);
        let table = qualified_name(database, table);
        let values = session
            .rows(ACTION, &format!("SELECT COUNT(*), {} FROM {table}", sum_expression(&columns)))
            .await?;
        let mut values = values.into_iter().flatten().map(Option::unwrap_or_default);
        let rows = values.next().and_then(|rows| rows.parse().ok());
        let rows = rows.ok_or_else(|| {
            Error::failed(
                ErrorCode::TableUnreadable,
                format!("the rows of {} could not be counted", sanitize(&table)),
            )
        })?;
        Ok(Checksum { rows, sum: values.next().unwrap_or_default(), table, columns })
    }

    /// Describes how `copy` differs from this original, as the rest of a sentence about the table.
    pub fn brief_difference(&self, copy: &Checksum) -> Option<String> {
        let original_columns = self.column_names();
        let copy_columns = copy.column_names();
        if let Some(name) = original_columns
            .iter()
            .chain(&copy_columns)
            .find(|name| !original_columns.contains(name) || !copy_columns.contains(name))
        {
            return Some(format!("has the column {} on one side only", sanitize(name)));
        }
        if self.rows != copy.rows {
            return Some(format!(
                "has {}, and its copy {}",
                pluralize(self.rows, "row"),
                copy.rows
            ));
        }
        (self.sum != copy.sum).then(|| "has other values than its copy".into())
    }

    /// Describes the difference, and names the columns that differ. For that, both tables are read
    /// again in the sessions of their checksums.
    pub async fn difference(
        &self,
        copy: &Checksum,
        original_session: &mut Session,
        copy_session: &mut Session,
    ) -> Result<Option<String>> {
        let Some(summary) = self.brief_difference(copy) else { return Ok(None) };
        if self.rows != copy.rows || self.column_names() != copy.column_names() {
            return Ok(Some(summary));
        }
        let (original_sums, copy_sums) = tokio::try_join!(
            self.sums_by_column(original_session),
            copy.sums_by_column(copy_session)
        )?;
        let differing = (0..self.columns.len())
            .filter(|index| original_sums.get(*index) != copy_sums.get(*index));
        let names: Vec<String> =
            differing.map(|index| sanitize(&self.columns[index].name)).take(5).collect();
        Ok(Some(if names.is_empty() {
            summary
        } else {
            format!("{summary} in the column {}", names.join(", "))
        }))
    }

    fn column_names(&self) -> Vec<&str> {
        self.columns.iter().map(|column| column.name.as_str()).collect()
    }

    /// Computes a separate checksum for each column, in the order of `columns`.
    async fn sums_by_column(&self, session: &mut Session) -> Result<Vec<Option<String>>> {
        let sums: Vec<String> = self.columns.chunks(1).map(sum_expression).collect();
        Ok(session
            .rows(ACTION, &format!("SELECT {} FROM {}", sums.join(", "), self.table))
            .await?
            .concat())
    }
}

/// Returns the SQL expression for the checksum of these columns over all rows.
fn sum_expression(columns: &[Column]) -> String {
    let values: String = columns
        .iter()
        .map(|column| format!(", IFNULL({}, 'null')", value_expression(column)))
        .collect();
    format!("SUM(CAST(CONV(LEFT(SHA2(CONCAT_WS(',', ''{values}), 256), 16), 16, 10) AS UNSIGNED))")
}

/// Returns an expression for a column's value as a string without commas. The string is short,
/// because functions return NULL for a result that is longer than `max_allowed_packet`.
fn value_expression(column: &Column) -> String {
    let name = ident(&column.name);
    match column.kind.as_str() {
        "tinyint" | "smallint" | "mediumint" | "int" | "bigint" | "decimal" | "year" | "date"
        | "time" | "datetime" | "timestamp" | "inet4" | "inet6" | "uuid" => {
            format!("CAST({name} AS CHAR)")
        }
        // This gives all eight bytes, whereas MySQL rounds a long number that it casts to a string.
        // Adding zero removes a negative zero.
        "float" | "double" => format!("HEX(ST_AsBinary(POINT({name} + 0e0, 0)))"),
        "bit" => format!("CAST(CAST({name} AS UNSIGNED) AS CHAR)"),
        "enum" | "set" => format!("CONCAT(CAST({name} AS UNSIGNED), ':', HEX(CONCAT({name})))"),
        "char" | "varchar" | "binary" | "varbinary" => format!("HEX({name})"),
        _ => format!("SHA2({name}, 256)"),
    }
}
