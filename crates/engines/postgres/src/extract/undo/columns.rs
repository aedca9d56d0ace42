//! Reads the columns of a table, and prints their values.

use super::errors::ACTION;
use crate::{
    cells::Cells,
    connect::{Session, sql},
};
use mainstay_drivers::Result;
use tokio_postgres::Row;

const COLUMNS: &str = "
SELECT
    a.attname::text,
    a.attnum,
    format_type(a.atttypid, a.atttypmod),
    a.attgenerated <> '',
    a.attnotnull AND NOT a.atthasdef AND a.attidentity = '' AND t.typdefault IS NULL
FROM pg_attribute a JOIN pg_type t ON t.oid = a.atttypid
WHERE a.attrelid = $1 AND a.attnum > 0 AND NOT a.attisdropped
ORDER BY a.attnum";

#[derive(PartialEq)]
pub(super) struct Column {
    pub name: String,
    pub number: i16,
    /// The type, as SQL.
    pub kind: String,
    pub is_generated: bool,
    /// Whether an insert must give it a value.
    pub is_required: bool,
}

pub(super) async fn read_columns(admin: &Session, table: u32) -> Result<Vec<Column>> {
    let column = |row: &Row| {
        Ok(Column {
            name: row.cell(0)?,
            number: row.cell(1)?,
            kind: row.cell(2)?,
            is_generated: row.cell(3)?,
            is_required: row.cell(4)?,
        })
    };
    admin.query(COLUMNS, &[&table]).await.map_err(sql(ACTION))?.iter().map(column).collect()
}

/// The same as [`printed`] for a value of this type, in less time for the usual ones.
pub(super) fn printed_as(value: &str, kind: &str) -> String {
    const PLAIN: [&str; 7] =
        ["smallint", "integer", "bigint", "numeric", "text", "character varying", "uuid"];
    let name = kind.split('(').next().unwrap_or(kind);
    match PLAIN.contains(&name) {
        true => format!("({value}::pg_catalog.text COLLATE \"C\")"),
        false => printed(value),
    }
}

/// Returns an expression for a value as its type prints it. A cast to `text` may print less.
pub(super) fn printed(value: &str) -> String {
    format!(
        "(CASE WHEN pg_catalog.num_nulls({value}) = 0 THEN pg_catalog.format('%s', {value}) END COLLATE \"C\")"
    )
}
