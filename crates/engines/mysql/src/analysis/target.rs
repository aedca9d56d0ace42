//! Reads from the catalogue what is needed to suggest an index for a table.

use crate::connect::{Session, ident, literal};
use mainstay_drivers::Result;
use mainstay_engine_support::analysis::conditions::{IndexTarget, KeyColumn};

/// A longer column gets a prefix index, on its first 63 characters. Three columns of this length
/// fit into InnoDB's limit of 3,072 bytes.
const MAX_KEY_CHARS: u64 = 255;
/// The endings of the names of types that cannot have an ordinary index.
const UNINDEXABLE_TYPES: [&str; 8] =
    ["json", "vector", "geometry", "point", "linestring", "polygon", "collection", "set"];

/// Reads a table's estimated rows and its indexable columns. `None` if there is no such table.
pub(super) async fn read(
    session: &mut Session,
    database: &str,
    table: &str,
) -> Result<Option<IndexTarget>> {
    let action = "reading the columns of a table";
    let table_filter =
        format!("TABLE_SCHEMA = {} AND TABLE_NAME = {}", literal(database), literal(table));
    let rows_query = format!(
        "SELECT TABLE_ROWS FROM information_schema.TABLES WHERE {table_filter} AND TABLE_TYPE IN ('BASE TABLE', 'SYSTEM VERSIONED')"
    );
    let Ok(rows) = session.scalar(action, &rows_query).await?.parse::<u64>() else {
        return Ok(None);
    };
    let leading_query = format!(
        "SELECT COLUMN_NAME FROM information_schema.STATISTICS WHERE {table_filter} AND SEQ_IN_INDEX = 1 AND INDEX_TYPE = 'BTREE'"
    );
    let leading: Vec<String> =
        session.rows(action, &leading_query).await?.into_iter().flatten().flatten().collect();
    let columns_query = format!(
        "SELECT COLUMN_NAME, DATA_TYPE, CHARACTER_MAXIMUM_LENGTH FROM information_schema.COLUMNS WHERE {table_filter}"
    );
    let columns = session.rows(action, &columns_query).await?;
    Ok(Some(IndexTarget {
        rows,
        columns: columns.into_iter().filter_map(|row| key_column(row, &leading)).collect(),
        create: format!("ALTER TABLE {}.{} ADD INDEX", ident(database), ident(table)),
    }))
}

/// Converts a row of name, type and maximum length. `leading` are the columns with which an index
/// already begins. `None` if the column cannot have an ordinary index.
fn key_column(row: Vec<Option<String>>, leading: &[String]) -> Option<KeyColumn> {
    let [name, kind, length] = <[_; 3]>::try_from(row).ok()?;
    let name = name?;
    let kind = kind?;
    if UNINDEXABLE_TYPES.iter().any(|end| kind.ends_with(end)) {
        return None;
    }
    let is_long = length.and_then(|length| length.parse::<u64>().ok()) > Some(MAX_KEY_CHARS);
    let needs_prefix = is_long || kind.ends_with("text") || kind.ends_with("blob");
    let prefix = if needs_prefix { "(63)" } else { "" };
    Some(KeyColumn {
        sql: format!("{}{prefix}", ident(&name)),
        is_text: false,
        leads_index: leading.contains(&name),
        name,
    })
}
