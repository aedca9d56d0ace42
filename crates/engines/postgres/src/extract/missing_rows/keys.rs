//! Reads the unique and foreign keys of a live table and of its partitions.

use super::{super::PARTITION_TREE, ACTION};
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

/// Selects the foreign keys of the tables in `tree`, except those that the server has derived from
/// another one in it. Versions before 18 lack some columns, so those are read through JSON.
const FOREIGN_KEYS: &str = "
SELECT
    k.conname::text,
    k.confrelid::regclass::text,
    p.relkind = 'p',
    coalesce(pg_partition_root(p.oid)::oid, p.oid),
    r.rolname::text,
    NOT r.rolsuper AND NOT r.rolreplication,
    p.relrowsecurity AND p.relforcerowsecurity,
    k.confmatchtype = 'f',
    coalesce((to_jsonb(k) ->> 'conperiod')::bool, false),
    coalesce(CASE WHEN k.conrelid <> $1 THEN pg_get_partition_constraintdef(k.conrelid) END, 'true'),
    c.own, c.referenced, c.operators, p.oid
FROM pg_constraint k
JOIN pg_class p ON p.oid = k.confrelid
JOIN pg_roles r ON r.oid = p.relowner,
    LATERAL (
        SELECT
            array_agg(quote_ident(a.attname) ORDER BY n) AS own,
            array_agg(quote_ident(b.attname) ORDER BY n) AS referenced,
            array_agg(format('OPERATOR(%s.%s)', o.oprnamespace::regnamespace, o.oprname) ORDER BY n) AS operators
        FROM generate_subscripts(k.conkey, 1) n
        JOIN pg_attribute a ON (a.attrelid, a.attnum) = (k.conrelid, k.conkey[n])
        JOIN pg_attribute b ON (b.attrelid, b.attnum) = (k.confrelid, k.confkey[n])
        JOIN pg_operator o ON o.oid = k.conpfeqop[n]
    ) c
WHERE k.contype = 'f'
    AND k.conrelid IN (TABLE tree)
    AND coalesce((to_jsonb(k) ->> 'conenforced')::bool, true)
    AND NOT EXISTS (SELECT FROM pg_constraint u WHERE u.oid = k.conparentid AND u.conrelid IN (TABLE tree))
ORDER BY 1";

/// A unique index or an exclusion constraint.
#[derive(Clone, PartialEq)]
pub(crate) struct UniqueKey {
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

pub(super) struct ForeignKey {
    pub name: String,
    /// The quoted name of the table that it refers to.
    pub parent: String,
    pub parent_id: u32,
    is_parent_partitioned: bool,
    /// The OID of that table, or of the table that it is a partition of.
    pub parent_root: u32,
    pub parent_owner: String,
    /// Whether the restore's login can have the rights of that owner, which a lock on a row needs.
    pub is_lockable: bool,
    pub has_forced_policies: bool,
    pub is_match_full: bool,
    pub has_period: bool,
    /// The condition for the rows that it covers.
    pub condition: String,
    /// The quoted names of its columns in both tables.
    pub columns: Vec<String>,
    pub parent_columns: Vec<String>,
    /// The operator that compares each column of the parent with the table's.
    pub operators: Vec<String>,
}

impl ForeignKey {
    /// Returns the table that it refers to, without the tables that inherit from that one.
    pub fn parent_rows(&self) -> String {
        let only = if self.is_parent_partitioned { "" } else { "ONLY" };
        format!("{only} {}", self.parent)
    }

    /// Returns the condition that the row `p` is the parent of the row `c`.
    pub fn join_condition(&self) -> String {
        let columns = self.parent_columns.iter().zip(&self.operators).zip(&self.columns);
        Vec::from_iter(
            columns.map(|((parent, operator), own)| format!("p.{parent} {operator} c.{own}")),
        )
        .join(" AND ")
    }
}

async fn read(admin: &Session, query: &str, table: u32) -> Result<Vec<Row>> {
    let query = format!("WITH tree AS ({PARTITION_TREE}) {query}");
    admin.query(&query, &[&table]).await.map_err(sql(ACTION))
}

pub(crate) async fn unique_keys(admin: &Session, table: u32) -> Result<Vec<UniqueKey>> {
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
    read(admin, UNIQUE_KEYS, table).await?.iter().map(key).collect()
}

pub(super) async fn foreign_keys(admin: &Session, table: u32) -> Result<Vec<ForeignKey>> {
    let key = |row: &Row| {
        Ok(ForeignKey {
            name: row.cell(0)?,
            parent: row.cell(1)?,
            is_parent_partitioned: row.cell(2)?,
            parent_root: row.cell(3)?,
            parent_owner: row.cell(4)?,
            is_lockable: row.cell(5)?,
            has_forced_policies: row.cell(6)?,
            is_match_full: row.cell(7)?,
            has_period: row.cell(8)?,
            condition: row.cell(9)?,
            columns: row.cell(10)?,
            parent_columns: row.cell(11)?,
            operators: row.cell(12)?,
            parent_id: row.cell(13)?,
        })
    };
    read(admin, FOREIGN_KEYS, table).await?.iter().map(key).collect()
}
