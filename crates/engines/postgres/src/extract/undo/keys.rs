//! Reads the unique keys of a live table and of its partitions.

use super::{super::PARTITION_TREE, errors::ACTION};
use crate::{
    cells::Cells,
    connect::{Session, sql},
};
use mainstay_drivers::Result;
use tokio_postgres::Row;

/// Selects the unique indexes and exclusion constraints of the tables in `tree`, except those that
/// partitions inherit within it. The primary key comes first. Strategy 3 of a B-tree is equality.
const UNIQUE_KEYS: &str = "
SELECT
    x.relname::text,
    i.indisprimary,
    NOT i.indimmediate,
    i.indnullsnotdistinct,
    concat_ws(
        ' AND ', 'true', '(' || pg_get_expr(i.indpred, i.indrelid) || ')',
        CASE WHEN i.indrelid <> $1 THEN pg_get_partition_constraintdef(i.indrelid) END
    ),
    k.expressions,
    k.operators,
    CASE WHEN k.is_plain AND i.indrelid = $1 AND i.indpred IS NULL AND NOT i.indisexclusion THEN k.names END
FROM pg_index i
JOIN pg_class x ON x.oid = i.indexrelid
LEFT JOIN pg_constraint e ON e.conindid = i.indexrelid AND e.conrelid = i.indrelid AND e.contype IN ('x', 'p', 'u'),
    LATERAL (
        SELECT
            array_agg(
                concat('(', pg_get_indexdef(i.indexrelid, n, false), ')', ' COLLATE ' || nullif(i.indcollation[n - 1], 0)::regcollation)
                ORDER BY n
            ) AS expressions,
            array_agg(format('OPERATOR(%s.%s)', o.oprnamespace::regnamespace, o.oprname) ORDER BY n) AS operators,
            array_agg(a.attname::text ORDER BY n) AS names,
            bool_and(coalesce(a.attnotnull, false)) AS is_plain
        FROM generate_series(1, i.indnkeyatts) n
        JOIN pg_opclass c ON c.oid = i.indclass[n - 1]
        LEFT JOIN pg_amop m
            ON (m.amopfamily, m.amoplefttype, m.amoprighttype, m.amopstrategy) = (c.opcfamily, c.opcintype, c.opcintype, 3)
        JOIN pg_operator o ON o.oid = coalesce(e.conexclop[n], m.amopopr)
        LEFT JOIN pg_attribute a ON (a.attrelid, a.attnum) = (i.indrelid, i.indkey[n - 1])
    ) k
WHERE i.indrelid IN (TABLE tree)
    AND (i.indisunique OR i.indisexclusion)
    AND i.indisvalid
    AND (i.indrelid = $1 OR NOT x.relispartition)
ORDER BY i.indisprimary DESC, x.relname";

/// A unique index or an exclusion constraint.
#[derive(Clone, PartialEq)]
pub(super) struct UniqueKey {
    pub name: String,
    pub is_primary: bool,
    /// Whether the server checks it with a trigger.
    pub is_deferrable: bool,
    pub nulls_are_equal: bool,
    /// The condition for the rows that it covers.
    pub condition: String,
    pub expressions: Vec<String>,
    /// The operator that compares each expression.
    pub operators: Vec<String>,
    /// The names of its columns, if they identify every row of the table.
    pub columns: Option<Vec<String>>,
}

pub(super) async fn unique_keys(admin: &Session, table: u32) -> Result<Vec<UniqueKey>> {
    let key = |row: &Row| {
        Ok(UniqueKey {
            name: row.cell(0)?,
            is_primary: row.cell(1)?,
            is_deferrable: row.cell(2)?,
            nulls_are_equal: row.cell(3)?,
            condition: row.cell(4)?,
            expressions: row.cell(5)?,
            operators: row.cell(6)?,
            columns: row.cell(7)?,
        })
    };
    let query = format!("WITH tree AS ({PARTITION_TREE}) {UNIQUE_KEYS}");
    admin.query(&query, &[&table]).await.map_err(sql(ACTION))?.iter().map(key).collect()
}
