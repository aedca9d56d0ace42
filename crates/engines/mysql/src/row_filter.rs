//! Builds the conditions that filter a table's rows. The server reads a mistyped number or date as
//! zero and returns the wrong rows, so values are checked first.

use crate::{
    connect::{Session, ident, literal},
    extract::rows::Column,
};
use mainstay_drivers::Result;
use mainstay_engine_support::row_clauses::{SqlColumn, find_column, needs_value};
use mainstay_model::{
    Error,
    error::sanitize,
    row_selection::{RowCondition, RowOperator, RowPredicate},
};

/// A prefix length that includes all of any value, since the server's packets have at most 1 GiB.
const FULL_LENGTH: usize = 1 << 30;

impl SqlColumn for Column {
    fn name(&self) -> &str {
        &self.name
    }

    fn quoted(&self) -> String {
        ident(&self.name)
    }

    /// Returns the SQL condition that compares the column with `value`. JSON is compared as text,
    /// and a binary column accepts a value such as `0x1f`.
    fn compare(&self, operator: RowOperator, value: &str) -> Result<String> {
        let left = if self.kind == "json" { as_text(self) } else { self.readable_expression() };
        let hex_digits = value
            .strip_prefix("0x")
            .filter(|digits| digits.bytes().all(|digit| digit.is_ascii_hexdigit()));
        let right = match (self.kind.as_str(), hex_digits) {
            (
                "tinyint" | "smallint" | "mediumint" | "int" | "bigint" | "decimal" | "double"
                | "bit" | "year",
                _,
            ) => number_literal(self, value)?,
            ("float", _) => format!("CAST({} AS FLOAT)", number_literal(self, value)?),
            (_, Some(digits)) if self.is_binary() => format!("UNHEX('{digits}')"),
            _ => literal(value),
        };
        Ok(format!("{left} {} {right}", operator.as_sql()))
    }

    fn contains(&self, part: &str) -> String {
        format!("LOCATE(LOWER({}), LOWER({})) > 0", literal(part), as_text(self))
    }
}

/// Returns an expression for the column's whole value as UTF-8 text.
fn as_text(column: &Column) -> String {
    format!("CONVERT({} USING utf8mb4)", column.prefix_expression(FULL_LENGTH))
}

/// Checks that the value is a number, and returns it unquoted. The server might compare a quoted
/// one with the precision of a `DOUBLE`.
fn number_literal(column: &Column, value: &str) -> Result<String> {
    let is_boolean = ["true", "false"].iter().any(|word| value.eq_ignore_ascii_case(word));
    if is_boolean || value.parse::<f64>().is_ok_and(f64::is_finite) {
        Ok(value.into())
    } else {
        Err(wrong_type_error(column, value, "a number"))
    }
}

fn wrong_type_error(column: &Column, value: &str, expected: &str) -> Error {
    if value.trim().is_empty() {
        return needs_value(&column.name);
    }
    Error::invalid(
        "filter",
        format!("column {} needs {expected}, not \"{}\"", sanitize(&column.name), sanitize(value)),
    )
}

/// Refuses dates and times that the server cannot read.
pub(crate) async fn validate_times(
    session: &mut Session,
    filter: &[RowCondition],
    columns: &[Column],
) -> Result<()> {
    for condition in filter {
        let RowPredicate::Compare(_, value) = &condition.predicate else { continue };
        let column = find_column(columns, &condition.column, "filter")?;
        let (kind, expected) = match column.kind.as_str() {
            "date" | "datetime" | "timestamp" => {
                ("DATETIME(6)", "a date such as 2026-01-31 or '2026-01-31 14:00'")
            }
            "time" => ("TIME(6)", "a time such as 14:00"),
            _ => continue,
        };
        let cast = format!("SELECT CAST({} AS {kind}) IS NULL", literal(value));
        if session.scalar("checking the filter", &cast).await? != "0" {
            return Err(wrong_type_error(column, value, expected));
        }
    }
    Ok(())
}
