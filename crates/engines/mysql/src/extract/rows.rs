//! Reads a table's rows, as `INSERT` statements or as readable values.
//!
//! The dump tools are not used, because they round `FLOAT` values and write statements only for the
//! table's original name.

use super::{ACTION, COPY_SETTINGS, json, qualified_name, write_error};
use crate::connect::{Session, error_message, ident, literal};
use futures::TryStreamExt;
use mainstay_drivers::{Result, engine::Node, progress::Progress};
use mainstay_engine_support::migrating::sanitize_server_message;
use mainstay_model::{Error, ErrorCode, Sensitive};
use sqlx::Row;
use sqlx_mysql::MySqlRow;
use std::{borrow::Cow, collections::BTreeSet};

/// The approximate size of one `INSERT` statement.
pub(super) const BATCH_BYTES: usize = 1 << 20;

/// Makes the server refuse a value that does not fit its column. Invalid dates, and rows that are
/// older than a check constraint, are still copied unchanged.
const STRICT_MODE: &str = "SET SESSION sql_mode = 'STRICT_ALL_TABLES,NO_AUTO_VALUE_ON_ZERO,ALLOW_INVALID_DATES' \
                      /*M! , check_constraint_checks = 0 */";

/// Substrings that identify binary types.
const BINARY_TYPES: [&str; 4] = ["blob", "binary", "bit", "vector"];
/// Substrings that identify spatial types.
const SPATIAL_TYPES: [&str; 4] = ["point", "linestring", "polygon", "geom"];

/// The character sets that survive a round trip through UTF-8. Others have duplicate characters, or
/// characters that Unicode lacks.
const ROUND_TRIP_CHARSETS: &str = "'latin1', 'utf8', 'utf8mb3', 'utf8mb4'";

/// A table's column, with the SQL expressions that read its values.
pub(crate) struct Column {
    pub name: String,
    /// The `DATA_TYPE` in lower case, such as `varchar`.
    pub kind: String,
    /// Whether the server computes the column's values.
    pub is_generated: bool,
    /// False for a virtual column, and for the row start and row end of a system-versioned table.
    pub is_stored: bool,
    /// Whether its character set is not in [`ROUND_TRIP_CHARSETS`], so that its strings are copied
    /// as bytes.
    has_lossy_charset: bool,
}

impl Column {
    fn type_contains_any(&self, substrings: &[&str]) -> bool {
        substrings.iter().any(|substring| self.kind.contains(substring))
    }

    /// Whether the values are shown to people in hexadecimal.
    pub fn is_binary(&self) -> bool {
        self.kind != "bit" && self.type_contains_any(&BINARY_TYPES)
    }

    /// Whether the values can be written as quoted UTF-8 strings without loss.
    fn is_text(&self) -> bool {
        !self.has_lossy_charset
            && ![BINARY_TYPES, SPATIAL_TYPES].iter().any(|types| self.type_contains_any(types))
    }

    /// Returns an expression that selects the value without loss, for an `INSERT`. The server
    /// prints fewer digits of a `FLOAT` than it stores. `ENUM` members are selected by number,
    /// because two may have the same name, and one may be empty like the value 0.
    pub fn exact_expression(&self) -> String {
        let name = ident(&self.name);
        match self.kind.as_str() {
            "float" => format!("CAST({name} AS DOUBLE)"),
            "enum" | "set" => format!("CAST({name} AS UNSIGNED)"),
            // sqlx does not know the type `VECTOR`.
            kind if self.has_lossy_charset || kind == "vector" => format!("CAST({name} AS BINARY)"),
            _ => name,
        }
    }

    /// Returns an expression that selects the value for people. [`Column::display_value`] formats
    /// its result.
    pub fn readable_expression(&self) -> String {
        let name = ident(&self.name);
        match self.kind.as_str() {
            "bit" => format!("{name} + 0"),
            "vector" | "float" => self.exact_expression(),
            _ if self.type_contains_any(&SPATIAL_TYPES) => format!("ST_AsText({name})"),
            _ => name,
        }
    }

    /// Returns an expression that selects at least the first `chars` characters of the value as
    /// text.
    pub fn prefix_expression(&self, chars: usize) -> String {
        match self.kind.as_str() {
            "float" => ident(&self.name),
            _ if self.is_binary() => {
                format!("CONCAT('0x', HEX(LEFT({}, {chars})))", self.readable_expression())
            }
            _ => format!("LEFT({}, {chars})", self.readable_expression()),
        }
    }

    /// Formats a value that [`Column::readable_expression`] has selected. Bytes are converted to
    /// hexadecimal here, because the server's `HEX()` returns NULL for large values.
    pub fn display_value<'a>(&self, value: Option<&'a [u8]>) -> Option<Cow<'a, [u8]>> {
        let parse_double = |text: &[u8]| str::from_utf8(text).ok()?.parse::<f64>().ok();
        // A `FLOAT` was selected as a `DOUBLE`, which has more digits than people expect.
        if self.kind == "float"
            && let Some(float) = value.and_then(parse_double)
        {
            return Some((float as f32).to_string().into_bytes().into());
        }
        value.map(|bytes| {
            if self.is_binary() {
                format!("0x{}", hex::encode_upper(bytes)).into_bytes().into()
            } else {
                bytes.into()
            }
        })
    }
}

/// Reads a table's columns in their order.
pub(crate) async fn read_columns(
    session: &mut Session,
    database: &str,
    table: &str,
) -> Result<Vec<Column>> {
    let query = format!(
        "SELECT
             COLUMN_NAME, DATA_TYPE,
             COALESCE(GENERATION_EXPRESSION, '') <> '',
             COALESCE(CHARACTER_SET_NAME, 'latin1') NOT IN ({ROUND_TRIP_CHARSETS}),
             COALESCE(EXTRA, '') NOT LIKE '%VIRTUAL%'
             AND COALESCE(GENERATION_EXPRESSION, '') NOT IN ('ROW START', 'ROW END')
         FROM information_schema.COLUMNS
         WHERE TABLE_SCHEMA = {} AND TABLE_NAME = {}
         ORDER BY ORDINAL_POSITION",
        literal(database),
        literal(table)
    );
    let column = |row: Vec<Option<String>>| {
        let [name, kind, flags @ ..] = <[Option<String>; 5]>::try_from(row).ok()?;
        let [is_generated, has_lossy_charset, is_stored] =
            flags.map(|flag| flag.as_deref() == Some("1"));
        Some(Column {
            name: name?,
            kind: kind?.to_ascii_lowercase(),
            is_generated,
            is_stored,
            has_lossy_charset,
        })
    };
    Ok(session.rows("reading the columns", &query).await?.into_iter().filter_map(column).collect())
}

/// Returns the query for these columns. It selects an empty string first, because sqlx mistakes a
/// first value of more than 16 MB for the end of the rows.
pub(crate) fn select_query(columns: impl Iterator<Item = String>, table: &str) -> String {
    format!(
        "SELECT ''{} FROM {table}",
        columns.map(|column| format!(", {column}")).collect::<String>()
    )
}

/// Returns a column's value from a row of [`select_query`]. The first column has the index 0.
pub(crate) fn column_value(row: &MySqlRow, index: usize) -> Option<&[u8]> {
    row.try_get_unchecked::<Option<&[u8]>, _>(index + 1).ok().flatten()
}

pub(crate) fn backup_read_error(e: sqlx::Error) -> Error {
    Error::failed(
        ErrorCode::BackupUnreadable,
        format!("the table could not be read in the backup: {}", error_message(&e)),
    )
}

/// Inserts the rows of a table into a table of the cluster.
pub(crate) struct RowWriter<'a> {
    pub session: &'a mut Session,
    pub target: &'a Node,
    /// The quoted name of the target table, with its database.
    pub table: String,
    /// Converts an error that occurs while the source is read.
    pub read_error: fn(sqlx::Error) -> Error,
}

impl RowWriter<'_> {
    /// Copies all rows of the source's table. Each `INSERT` is its own transaction, so that
    /// replicas keep up.
    pub async fn copy_rows(
        &mut self,
        source: &mut Session,
        database: &str,
        table: &str,
        progress: &Progress,
    ) -> Result<()> {
        let mut columns = read_columns(source, database, table).await?;
        columns.retain(|column| !column.is_generated);
        let prefix = insert_prefix(&self.table, &columns);
        self.session.run(ACTION, STRICT_MODE).await?;
        let max_packet_bytes = self
            .session
            .scalar(ACTION, "SELECT @@max_allowed_packet")
            .await?
            .parse()
            .unwrap_or(BATCH_BYTES);
        let query = select_query(
            columns.iter().map(Column::exact_expression),
            &qualified_name(database, table),
        );
        let mut rows = source.stream(query).map_err(self.read_error)?;
        let mut statement = prefix.clone();
        // The number of `ENUM` values 0 in the batch, for which `insert_batch` expects warnings.
        let mut empty_enums = 0;
        while let Some(row) = rows.try_next().await.map_err(self.read_error)? {
            let tuple = row_literal(&row, &columns);
            if statement.len() > prefix.len() {
                // The batch is sent before it gets too large, so a large row has its own statement.
                if statement.len() + tuple.len() > BATCH_BYTES.min(max_packet_bytes / 2) {
                    self.insert_batch(
                        &statement,
                        std::mem::take(&mut empty_enums),
                        max_packet_bytes,
                        progress,
                    )
                    .await?;
                    statement.truncate(prefix.len());
                } else {
                    statement.push_str(", ");
                }
            }
            statement.push_str(&tuple);
            empty_enums += columns
                .iter()
                .enumerate()
                .filter(|(index, column)| {
                    column.kind == "enum" && column_value(&row, *index) == Some(b"0")
                })
                .count();
        }
        if statement.len() > prefix.len() {
            self.insert_batch(&statement, empty_enums, max_packet_bytes, progress).await?;
        }
        self.session.run(ACTION, COPY_SETTINGS).await
    }

    /// Runs one `INSERT`. The `ENUM` value 0 can be written only without strict mode, and causes
    /// one warning each time. `empty_enums` is the number of such values in the statement. Any
    /// other warning is an error.
    async fn insert_batch(
        &mut self,
        statement: &str,
        empty_enums: usize,
        max_packet_bytes: usize,
        progress: &Progress,
    ) -> Result<()> {
        if progress.is_cancelled() {
            return Err(Error::conflict(ErrorCode::Cancelled, "copying the table was cancelled"));
        }
        // The server would close the connection without an explanation.
        if statement.len() >= max_packet_bytes {
            let message = format!(
                "a row needs a statement of {} MB, and {} takes {} MB; increase max_allowed_packet for the copy",
                (statement.len() >> 20) + 1,
                self.target.plan.name,
                max_packet_bytes >> 20
            );
            return Err(Error::conflict(ErrorCode::RowTooLarge, message));
        }
        if empty_enums > 0 {
            self.session
                .run(ACTION, "SET SESSION sql_mode = 'NO_AUTO_VALUE_ON_ZERO,ALLOW_INVALID_DATES'")
                .await?;
        }
        self.session.try_rows(statement).await.map_err(|e| write_error(self.target, &e))?;
        if self.session.scalar(ACTION, "SHOW COUNT(*) WARNINGS").await? != empty_enums.to_string() {
            return Err(self.changed_value_error().await?);
        }
        if empty_enums > 0 {
            self.session.run(ACTION, STRICT_MODE).await?;
        }
        progress.add(statement.len() as u64);
        Ok(())
    }

    /// Builds an error from the warnings of the last statement, which name the changed columns.
    async fn changed_value_error(&mut self) -> Result<Error> {
        let mut warnings = BTreeSet::new();
        let rows = self.session.rows(ACTION, "SHOW WARNINGS").await?;
        // The columns are the level, the code and the message.
        for warning in rows.into_iter().filter_map(|row| row.into_iter().nth(2)?) {
            // The number of the row at the end means nothing outside the statement.
            warnings.insert(
                warning
                    .rsplit_once(" at row ")
                    .map_or(warning.as_str(), |(start, _)| start)
                    .to_string(),
            );
        }
        let warnings =
            sanitize_server_message(&warnings.into_iter().collect::<Vec<_>>().join("; "));
        let message = format!(
            "{} would store other values than the original has: {}",
            self.target.plan.name,
            Sensitive(warnings)
        );
        Ok(Error::failed(ErrorCode::DoesNotFit, message))
    }
}

/// Returns the start of an `INSERT`, up to `VALUES`.
pub(super) fn insert_prefix(table: &str, columns: &[Column]) -> String {
    format!(
        "INSERT INTO {table} ({}) VALUES ",
        columns.iter().map(|column| ident(&column.name)).collect::<Vec<_>>().join(", ")
    )
}

/// Formats a row as a tuple for an `INSERT`.
pub(super) fn row_literal(row: &MySqlRow, columns: &[Column]) -> String {
    let values = columns
        .iter()
        .enumerate()
        .map(|(index, column)| value_literal(column_value(row, index), column));
    format!("({})", values.collect::<Vec<_>>().join(", "))
}

/// Formats a value as an SQL literal.
fn value_literal(value: Option<&[u8]>, column: &Column) -> String {
    let Some(bytes) = value else { return "NULL".into() };
    match std::str::from_utf8(bytes) {
        Ok(number)
            if ["enum", "set"].contains(&column.kind.as_str()) && number.parse::<u64>().is_ok() =>
        {
            number.into()
        }
        Ok(text) if column.kind == "json" => {
            json::exact_expression(text).unwrap_or_else(|| literal(text))
        }
        Ok(text) if text.is_empty() || column.is_text() => literal(text),
        _ => format!("0x{}", hex::encode(bytes)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn column(kind: &str) -> Column {
        Column {
            name: "a`b".into(),
            kind: kind.into(),
            is_generated: false,
            is_stored: true,
            has_lossy_charset: false,
        }
    }

    #[test]
    fn values_are_written_as_the_server_reads_them() {
        let cases: [(&str, Option<&[u8]>, &str); 9] = [
            ("enum", Some(b"2"), "2"),
            ("varchar", Some(b"it's \\"), r"'it''s \\'"),
            ("varchar", None, "NULL"),
            ("longblob", Some(b"A\0"), "0x4100"),
            ("varbinary", Some(b""), "''"),
            ("bit", Some(b"\x05"), "0x05"),
            ("geomcollection", Some(b"\0\0"), "0x0000"),
            ("text", Some(b"\xff"), "0xff"),
            ("decimal", Some(b"1.50"), "'1.50'"),
        ];
        for (kind, value, expected) in cases {
            assert_eq!(value_literal(value, &column(kind)), expected, "{kind}");
        }
        let encoded = Column { has_lossy_charset: true, ..column("varchar") };
        assert_eq!(
            (encoded.exact_expression(), value_literal(Some(b"\0a"), &encoded)),
            ("CAST(`a``b` AS BINARY)".into(), "0x0061".into())
        );
    }

    #[test]
    fn columns_are_read_for_the_server_and_for_people() {
        let both = |kind| (column(kind).exact_expression(), column(kind).readable_expression());
        assert_eq!(
            both("float"),
            ("CAST(`a``b` AS DOUBLE)".into(), "CAST(`a``b` AS DOUBLE)".into())
        );
        assert_eq!(
            column("float").display_value(Some(b"1234.710693359375")).as_deref(),
            Some(&b"1234.7107"[..])
        );
        assert_eq!(both("bit").1, "`a``b` + 0");
        assert_eq!(
            both("vector"),
            ("CAST(`a``b` AS BINARY)".into(), "CAST(`a``b` AS BINARY)".into())
        );
        assert_eq!(both("multipoint").1, "ST_AsText(`a``b`)");
        assert_eq!(both("mediumblob"), ("`a``b`".into(), "`a``b`".into()));
        for (kind, shown) in [("mediumblob", "0x4A"), ("bit", "J"), ("char", "J")] {
            assert_eq!(
                column(kind).display_value(Some(b"J")).as_deref(),
                Some(shown.as_bytes()),
                "{kind}"
            );
        }
        assert_eq!(
            select_query(["a".to_string(), "b".into()].into_iter(), "t"),
            "SELECT '', a, b FROM t"
        );
    }
}
