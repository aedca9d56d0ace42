//! Lists a database's user tables, finds one by name, and determines its kind.

use super::super::connect::{Session, sql};
use crate::cells::Cells;
use mainstay_drivers::Result;
use mainstay_model::{Error, ErrorCode};

pub(crate) type Table = mainstay_engine_support::tables::Table<u32>;

pub(crate) fn find<'a>(typed: &str, all: &'a [Table]) -> Result<&'a Table> {
    mainstay_engine_support::tables::find(typed, all, "public")
}

pub(crate) async fn tables(session: &Session) -> Result<Vec<Table>> {
    const TABLES: &str = "SELECT c.oid, n.nspname::text, c.relname::text, quote_ident(n.nspname::text), quote_ident(c.relname::text)
        FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace
       WHERE c.relkind IN ('r', 'p') AND c.relpersistence <> 't' AND n.nspname <> 'information_schema' AND n.nspname !~ '^pg_'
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

/// The ids of the table `$1` and of all that have rows of it: partitions, and tables that inherit.
pub(crate) const FAMILY: &str = "WITH RECURSIVE family (id) AS (SELECT $1::oid UNION SELECT inhrelid FROM pg_inherits JOIN family ON inhparent = id) TABLE family";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum TableKind {
    /// Also with partitions.
    Plain,
    /// Other tables inherit from it.
    Inherited,
    Hypertable,
}

/// An error if the backup lacks rows of the table.
pub(super) async fn kind(session: &Session, table: &Table) -> Result<TableKind> {
    let query = format!(
        "SELECT min(c.oid::regclass::text) FILTER (WHERE c.relpersistence = 'u' AND c.relkind = 'r'), bool_or(c.oid <> $1 AND NOT c.relispartition),
                bool_or(c.oid <> $1 AND c.relnamespace::regnamespace::text = '_timescaledb_internal')
                OR EXISTS (SELECT FROM pg_trigger WHERE tgrelid = $1 AND tgname = 'ts_insert_blocker')
           FROM pg_class c WHERE c.oid IN ({FAMILY})"
    );
    let row = session.query_one(&query, &[&table.id]).await.map_err(sql("looking at the table"))?;
    match (row.cell::<Option<&str>>(0)?, row.cell(1)?, row.cell(2)?) {
        (Some(unlogged), ..) => Err(no_rows(&table.full(), unlogged)),
        (None, _, true) => Ok(TableKind::Hypertable),
        (None, true, false) => Ok(TableKind::Inherited),
        (None, false, false) => Ok(TableKind::Plain),
    }
}

/// `unlogged` is the table itself, or one that has rows of it.
pub(super) fn no_rows(table: &str, unlogged: &str) -> Error {
    let why = format!("{unlogged} is unlogged, and backups do not contain the rows of such tables");
    Error::conflict(ErrorCode::NoRows, format!("table {table} cannot be copied: {why}"))
}
