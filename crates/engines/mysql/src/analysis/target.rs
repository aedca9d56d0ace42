//! Reads from the catalogue what is needed to suggest an index for a table.

use crate::connect::{Session, ident, literal};
use mainstay_drivers::Result;
use mainstay_engine_support::analysis::conditions::{IndexTarget, KeyColumn};

/// A longer column gets a prefix index. Three columns of this length fit into InnoDB's limit of
/// 3,072 bytes.
const MAX_KEY_CHARS: u64 = 255;
/// The endings of the names of types that cannot have an ordinary index.
const UNINDEXED: [&str; 8] =
    ["json", "vector", "geometry", "point", "linestring", "polygon", "collection", "set"];

/// Reads a table's estimated rows and its indexable columns. `None` if there is no such table.
pub(super) async fn read(
    session: &mut Session,
    database: &str,
    table: &str,
) -> Result<Option<IndexTarget>> {
    let doing = "reading the columns of a table";
    let of_table =
        format!("TABLE_SCHEMA = {} AND TABLE_NAME = {}", literal(database), literal(table));
    let size = format!(
        "SELECT TABLE_ROWS FROM information_schema.TABLES WHERE {of_table} AND TABLE_TYPE IN ('BASE TABLE', 'SYSTEM VERSIONED')"
    );
    let Ok(rows) = session.one(doing, &size).await?.parse::<u64>() else { return Ok(None) };
    let leading = format!(
        "SELECT COLUMN_NAME FROM information_schema.STATISTICS WHERE {of_table} AND SEQ_IN_INDEX = 1 AND INDEX_TYPE = 'BTREE'"
    );
    let leading: Vec<String> =
        session.rows(doing, &leading).await?.into_iter().flatten().flatten().collect();
    let all = format!(
        "SELECT COLUMN_NAME, DATA_TYPE, CHARACTER_MAXIMUM_LENGTH FROM information_schema.COLUMNS WHERE {of_table}"
    );
    let columns = session.rows(doing, &all).await?;
    Ok(Some(IndexTarget {
        rows,
        columns: columns.into_iter().filter_map(|row| column(row, &leading)).collect(),
        create: format!("ALTER TABLE {}.{} ADD INDEX", ident(database), ident(table)),
    }))
}

fn column(row: Vec<Option<String>>, leading: &[String]) -> Option<KeyColumn> {
    let [name, kind, length] = <[_; 3]>::try_from(row).ok()?;
    let name = name?;
    let kind = kind?;
    if UNINDEXED.iter().any(|end| kind.ends_with(end)) {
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
