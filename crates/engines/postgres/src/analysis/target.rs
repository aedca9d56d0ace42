//! Reads from the catalogue what is needed to suggest an index for a table. It takes no lock.

use crate::{
    cells::Cells,
    connect::{Session, sql},
};
use mainstay_drivers::Result;
use mainstay_engine_support::analysis::conditions::{IndexTarget, KeyColumn};

/// Finds the table on which a new index for `$1.$2` is created. For a partition or a hypertable's
/// chunk, that is its root table. Selects that table's OID and name, the estimated rows of `$1.$2`,
/// and whether the table has partitions or chunks.
const TABLE: &str = "
WITH RECURSIVE up(id, level, estimate) AS (
    SELECT c.oid, 0, greatest(c.reltuples::bigint, pg_stat_get_live_tuples(c.oid))
    FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace
    WHERE n.nspname::text = $1 AND c.relname::text = $2
    UNION ALL
    SELECT i.inhparent, up.level + 1, up.estimate
    FROM up
    JOIN pg_inherits i ON i.inhrelid = up.id
    JOIN pg_class c ON c.oid = up.id
    JOIN pg_namespace n ON n.oid = c.relnamespace
    WHERE c.relispartition OR n.nspname = '_timescaledb_internal'
)
SELECT
    c.oid,
    format('%I.%I', n.nspname, c.relname),
    up.estimate,
    c.relkind = 'p' OR c.relhassubclass
FROM (SELECT * FROM up ORDER BY level DESC LIMIT 1) up
JOIN pg_class c ON c.oid = up.id
JOIN pg_namespace n ON n.oid = c.relnamespace
WHERE n.nspname <> 'information_schema' AND n.nspname !~ '^(pg_|_timescaledb_)'";

/// Selects the columns of the table `$1` that an index is suggested for: booleans, times,
/// intervals, enums, addresses, numbers, text, UUIDs and bytes. [`read_index_target`] names the
/// results.
const COLUMNS: &str = "
SELECT
    a.attname::text, quote_ident(a.attname), t.typcategory = 'S',
    EXISTS (
        SELECT
        FROM pg_index i
        WHERE i.indrelid = a.attrelid
            AND i.indkey[0] = a.attnum
            AND i.indisvalid
            AND i.indpred IS NULL
    )
FROM pg_attribute a JOIN pg_type t ON t.oid = a.atttypid
WHERE a.attrelid = $1
    AND a.attnum > 0
    AND NOT a.attisdropped
    AND (t.typcategory IN ('B', 'D', 'E', 'I', 'N', 'S', 'T') OR t.typname IN ('uuid', 'bytea'))";

/// Reads the size and the indexable columns of a table. Returns `None` for a table that does not
/// exist, or that belongs to the server.
pub(super) async fn read_index_target(
    session: &Session,
    schema: &str,
    table: &str,
) -> Result<Option<IndexTarget>> {
    let action = "reading the columns of a table";
    let table_row = session.query_opt(TABLE, &[&schema, &table]).await.map_err(sql(action))?;
    let Some(table_row) = table_row else { return Ok(None) };
    let id: u32 = table_row.cell(0)?;
    let name: String = table_row.cell(1)?;
    let has_parts: bool = table_row.cell(3)?;
    let mut columns = vec![];
    for row in session.query(COLUMNS, &[&id]).await.map_err(sql(action))? {
        columns.push(KeyColumn {
            name: row.cell(0)?,
            sql: row.cell(1)?,
            is_text: row.cell(2)?,
            leads_index: row.cell(3)?,
        });
    }
    Ok(Some(IndexTarget {
        rows: table_row.count(2)?.unwrap_or_default(),
        columns,
        create: format!("CREATE INDEX {}ON {name}", concurrently(has_parts)),
    }))
}

/// Returns the option `CONCURRENTLY`, except for partitioned tables and hypertables, which do not
/// support it.
pub(super) fn concurrently(has_parts: bool) -> &'static str {
    if has_parts { "" } else { "CONCURRENTLY " }
}
