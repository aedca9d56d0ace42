//! Lists a database's user tables, finds one by name, and determines its kind.

use super::super::connect::{Session, sql};
use crate::cells::Cells;
use mainstay_drivers::Result;
use mainstay_model::{Error, ErrorCode};

pub(crate) type Table = mainstay_engine_support::tables::Table<u32>;

pub(crate) fn find_table<'a>(name: &str, tables: &'a [Table]) -> Result<&'a Table> {
    mainstay_engine_support::tables::find(name, tables, "public")
}

pub(crate) async fn list_tables(session: &Session) -> Result<Vec<Table>> {
    const TABLES: &str = "
        SELECT
            c.oid, n.nspname::text, c.relname::text,
            quote_ident(n.nspname::text),
            quote_ident(c.relname::text)
        FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace
        WHERE c.relkind IN ('r', 'p')
            AND c.relpersistence <> 't'
            AND n.nspname <> 'information_schema'
            AND n.nspname !~ '^pg_'
        ORDER BY 2, 3";
    let rows = session.query(TABLES, &[]).await.map_err(sql("listing the tables"))?;
    let table = |row: &tokio_postgres::Row| {
        Ok(Table {
            id: row.cell(0)?,
            schema: row.cell(1)?,
            name: row.cell(2)?,
            quoted: (row.cell(3)?, row.cell(4)?),
        })
    };
    rows.iter().map(table).collect()
}

/// Selects the OIDs of the table `$1`, its partitions, and the tables that inherit from it.
pub(crate) const INHERITANCE_TREE: &str = "WITH RECURSIVE family (id) AS (SELECT $1::oid UNION SELECT inhrelid FROM pg_inherits JOIN family ON inhparent = id) TABLE family";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum TableKind {
    /// An ordinary or a partitioned table.
    Plain,
    /// Other tables inherit from it.
    Inherited,
    Hypertable,
}

/// Returns the kind of the table. Fails if the backup lacks some of its rows.
pub(super) async fn table_kind(session: &Session, table: &Table) -> Result<TableKind> {
    let query = format!(
        "SELECT
             min(c.oid::regclass::text) FILTER (WHERE c.relpersistence = 'u' AND c.relkind = 'r'),
             bool_or(c.oid <> $1 AND NOT c.relispartition),
             bool_or(c.oid <> $1 AND c.relnamespace::regnamespace::text = '_timescaledb_internal')
             OR EXISTS (SELECT FROM pg_trigger WHERE tgrelid = $1 AND tgname = 'ts_insert_blocker')
         FROM pg_class c
         WHERE c.oid IN ({INHERITANCE_TREE})"
    );
    let row = session.query_one(&query, &[&table.id]).await.map_err(sql("looking at the table"))?;
    let unlogged_table: Option<&str> = row.cell(0)?;
    let has_children: bool = row.cell(1)?;
    let is_hypertable: bool = row.cell(2)?;
    match (unlogged_table, has_children, is_hypertable) {
        (Some(unlogged), ..) => Err(unlogged_error(&table.full(), unlogged)),
        (None, _, true) => Ok(TableKind::Hypertable),
        (None, true, false) => Ok(TableKind::Inherited),
        (None, false, false) => Ok(TableKind::Plain),
    }
}

/// Returns the error for a table without rows in the backup. `unlogged` is the table itself, or one
/// of its partitions or children.
pub(super) fn unlogged_error(table: &str, unlogged: &str) -> Error {
    let reason =
        format!("{unlogged} is unlogged, and backups do not contain the rows of such tables");
    Error::conflict(ErrorCode::NoRows, format!("table {table} cannot be copied: {reason}"))
}
