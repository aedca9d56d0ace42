//! Reads the columns and the unique keys of a table.

use crate::connect::{Session, literal};
use mainstay_drivers::Result;
use mainstay_engine_support::tables::Table;

const ACTION: &str = "reading the definition of a table";
pub(super) const PRIMARY: &str = "PRIMARY";

/// Selects the columns of the unique keys for `read_keys`, the primary key first. The third value
/// is `Key::is_partial`. The column that ends a row's lifetime is left out: the server appends it
/// to each key of a system-versioned table.
const UNIQUE_KEYS: &str = "
    SELECT INDEX_NAME, COLUMN_NAME, COLUMN_NAME IS NULL OR NULLABLE = 'YES' OR INDEX_TYPE = 'HASH'
    FROM information_schema.STATISTICS
    WHERE {scope} AND NON_UNIQUE = 0 AND COALESCE(COLUMN_NAME, '') NOT IN (
        SELECT COLUMN_NAME FROM information_schema.COLUMNS WHERE {scope} AND GENERATION_EXPRESSION = 'ROW END'
    )
    ORDER BY INDEX_NAME <> 'PRIMARY', INDEX_NAME, SEQ_IN_INDEX";

#[derive(Clone, Default, PartialEq)]
pub(super) struct Column {
    pub name: String,
    /// The `COLUMN_TYPE`, such as `varchar(20)`.
    pub kind: String,
    /// Both are empty unless the column has text.
    pub charset: String,
    pub collation: String,
    pub is_generated: bool,
    /// Whether an insert must give it a value.
    pub is_required: bool,
    pub defaults_to_null: bool,
    /// Whether it has `ON UPDATE CURRENT_TIMESTAMP`.
    pub is_auto_updated: bool,
}

impl Column {
    /// Returns the type with its character set, as SQL.
    pub fn definition(&self) -> String {
        match self.charset.as_str() {
            "" => self.kind.clone(),
            charset => format!("{} CHARACTER SET {charset} COLLATE {}", self.kind, self.collation),
        }
    }

    /// Converts a value, so that it is compared as this column's values are, and with its indexes.
    pub fn comparable(&self, value: &str) -> String {
        match self.charset.as_str() {
            "" => value.into(),
            charset => format!("CONVERT({value} USING {charset}) COLLATE {}", self.collation),
        }
    }

    /// Converts a value, so that only exactly the same value of this column is equal to it.
    pub fn exact(&self, value: &str) -> String {
        const AS_BYTES: [&str; 5] = ["point", "linestring", "polygon", "geom", "vector"];
        if !self.charset.is_empty() {
            format!("CAST(CONVERT({value} USING utf8mb4) AS BINARY)")
        } else if AS_BYTES.iter().any(|kind| self.kind.contains(kind)) {
            format!("CAST({value} AS BINARY)")
        } else {
            value.into()
        }
    }
}

/// A unique key.
#[derive(Clone, Default, PartialEq)]
pub(super) struct Key {
    pub name: String,
    pub columns: Vec<String>,
    /// Whether it has columns that are NULL in some rows, or cannot look rows up.
    is_partial: bool,
}

/// Returns the rows of a query about one table, with NULL as an empty string. `{scope}` in the query
/// stands for the condition that selects the table.
pub(super) async fn read_rows<const N: usize>(
    session: &mut Session,
    table: &Table<()>,
    query: &str,
) -> Result<Vec<[String; N]>> {
    let scope = format!(
        "TABLE_SCHEMA = {} AND TABLE_NAME = {}",
        literal(&table.schema),
        literal(&table.name)
    );
    let rows = session.rows(ACTION, &query.replace("{scope}", &scope)).await?;
    let texts = |row: Vec<Option<String>>| {
        <[String; N]>::try_from(Vec::from_iter(row.into_iter().map(Option::unwrap_or_default))).ok()
    };
    Ok(rows.into_iter().filter_map(texts).collect())
}

pub(super) async fn read_columns(session: &mut Session, table: &Table<()>) -> Result<Vec<Column>> {
    const COLUMNS: &str = "
        SELECT
            COLUMN_NAME, COLUMN_TYPE, CHARACTER_SET_NAME, COLLATION_NAME,
            COALESCE(GENERATION_EXPRESSION, '') <> '',
            IS_NULLABLE = 'NO' AND COLUMN_DEFAULT IS NULL AND EXTRA NOT LIKE '%auto_increment%' AND DATA_TYPE <> 'enum',
            IS_NULLABLE = 'YES' AND (COLUMN_DEFAULT IS NULL /*M! OR COLUMN_DEFAULT = 'NULL' */),
            LOWER(EXTRA) LIKE '%on update%'
        FROM information_schema.COLUMNS
        WHERE {scope}
        ORDER BY ORDINAL_POSITION";
    let column = |[name, kind, charset, collation, generated, required, null, updated]: [String;
                      8]| Column {
        name,
        kind,
        charset,
        collation,
        is_generated: generated == "1",
        is_required: required == "1",
        defaults_to_null: null == "1",
        is_auto_updated: updated == "1",
    };
    Ok(read_rows::<8>(session, table, COLUMNS).await?.into_iter().map(column).collect())
}

async fn read_keys(session: &mut Session, table: &Table<()>) -> Result<Vec<Key>> {
    let mut keys: Vec<Key> = vec![];
    for [name, column, partial] in read_rows::<3>(session, table, UNIQUE_KEYS).await? {
        if keys.last().is_none_or(|key| key.name != name) {
            keys.push(Key { name, ..Key::default() });
        }
        if let Some(key) = keys.last_mut() {
            key.columns.push(column);
            key.is_partial |= partial == "1";
        }
    }
    Ok(keys)
}

/// Reads the key by which rows are compared: the primary key, or else a unique key without NULL.
pub(super) async fn read_row_key(session: &mut Session, table: &Table<()>) -> Result<Option<Key>> {
    Ok(read_keys(session, table).await?.into_iter().find(|key| !key.is_partial))
}

/// Reads the groups of columns that tell a row from a later one with the same key: each unique key,
/// and each column with a row's time of creation. The names are in lower case.
pub(super) async fn read_identities(
    session: &mut Session,
    table: &Table<()>,
) -> Result<Vec<Vec<String>>> {
    const CREATION_TIMES: &str = "
        SELECT COLUMN_NAME
        FROM information_schema.COLUMNS
        WHERE {scope}
            AND DATA_TYPE IN ('datetime', 'timestamp')
            AND (LOWER(COLUMN_NAME) LIKE 'created%' OR LOWER(COLUMN_DEFAULT) LIKE 'current_timestamp%')";
    let mut identities: Vec<Vec<String>> = vec![];
    for key in read_keys(session, table).await? {
        identities.push(key.columns.iter().map(|name| name.to_lowercase()).collect());
    }
    for [name] in read_rows::<1>(session, table, CREATION_TIMES).await? {
        identities.push(vec![name.to_lowercase()]);
    }
    Ok(identities)
}
