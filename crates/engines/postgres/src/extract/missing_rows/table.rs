//! Reads the definition of a live table, and refuses one that cannot get missing rows.

use super::{
    super::{
        PARTITION_TREE,
        find::{Table, TableKind, table_kind},
        qualified,
    },
    ACTION,
    keys::{ForeignKey, UniqueKey, foreign_keys, unique_keys},
};
use crate::{
    cells::Cells,
    connect::{Session, sql},
};
use mainstay_drivers::Result;
use mainstay_engine_support::tables::missing_rows::{no_key, unsuitable_table};
use mainstay_model::error::sanitize;
use tokio_postgres::Row;

const COLUMNS: &str = "
SELECT
    a.attname::text,
    a.attnum,
    format_type(a.atttypid, a.atttypmod),
    a.attgenerated <> '',
    a.attnotnull AND NOT a.atthasdef AND a.attidentity = '' AND t.typdefault IS NULL,
    a.attidentity <> '' OR EXISTS (
        SELECT
        FROM pg_attrdef f
        JOIN pg_depend d ON (d.classid, d.objid, d.refclassid) = (f.tableoid, f.oid, 'pg_class'::regclass::oid)
        JOIN pg_sequence s ON s.seqrelid = d.refobjid
        WHERE (f.adrelid, f.adnum) = (a.attrelid, a.attnum)
    )
FROM pg_attribute a JOIN pg_type t ON t.oid = a.atttypid
WHERE a.attrelid = $1 AND a.attnum > 0 AND NOT a.attisdropped
ORDER BY a.attnum";

/// Selects the table's properties. `hooks` are the triggers and rules for inserts, with the
/// sessions in which they fire: `O` is ordinary ones, `R` those of replicas, and `A` all. The flag
/// 4 of `tgtype` and the `ev_type` 3 stand for `INSERT`.
const PROPERTIES: &str = "
, hooks (name, enabled) AS (
    SELECT format('trigger %I', tgname), tgenabled
    FROM pg_trigger
    WHERE tgrelid IN (TABLE tree) AND NOT tgisinternal AND tgtype & 4 <> 0
    UNION
    SELECT format('rule %I', rulename), ev_enabled FROM pg_rewrite WHERE ev_class = $1 AND ev_type = '3'
)
SELECT
    coalesce(pg_partition_root(c.oid)::oid, c.oid),
    pg_get_userbyid(c.relowner)::text,
    c.relrowsecurity AND c.relforcerowsecurity,
    ARRAY(SELECT name FROM hooks WHERE enabled = 'O' ORDER BY 1),
    (SELECT min(name) FROM hooks WHERE enabled IN ('A', 'R'))
FROM pg_class c
WHERE c.oid = $1";

#[derive(PartialEq)]
pub(crate) struct Column {
    pub name: String,
    pub number: i16,
    /// The type, as SQL.
    pub kind: String,
    pub is_generated: bool,
    /// Whether an insert must give it a value.
    pub is_required: bool,
    /// Whether its default comes from a sequence.
    pub is_numbered: bool,
}

pub(crate) async fn read_columns(admin: &Session, table: u32) -> Result<Vec<Column>> {
    let column = |row: &Row| {
        Ok(Column {
            name: row.cell(0)?,
            number: row.cell(1)?,
            kind: row.cell(2)?,
            is_generated: row.cell(3)?,
            is_required: row.cell(4)?,
            is_numbered: row.cell(5)?,
        })
    };
    admin.query(COLUMNS, &[&table]).await.map_err(sql(ACTION))?.iter().map(column).collect()
}

/// Refuses a table whose rows are not its own, in the cluster or in the backup.
pub(super) async fn require_own_rows(admin: &Session, table: &Table) -> Result<()> {
    let reason = match table_kind(admin, table).await? {
        TableKind::Plain => return Ok(()),
        TableKind::Hypertable => "it is a hypertable",
        TableKind::Inherited => "other tables inherit from it",
    };
    Err(unsuitable_table(&table.full(), reason))
}

pub(super) struct LiveTable {
    pub table: Table,
    /// The OID of the table, or of the table that it is a partition of.
    pub root: u32,
    pub owner: String,
    pub has_forced_policies: bool,
    /// The triggers and rules that an ordinary insert would fire.
    pub hooks: Vec<String>,
    pub columns: Vec<Column>,
    /// The key by which rows are compared, and the names of its columns.
    pub key: UniqueKey,
    pub key_columns: Vec<String>,
    pub unique_keys: Vec<UniqueKey>,
    pub foreign_keys: Vec<ForeignKey>,
}

impl LiveTable {
    pub async fn read(admin: &Session, table: &Table) -> Result<LiveTable> {
        let name = table.full();
        require_own_rows(admin, table).await?;
        let query = format!("WITH tree AS ({PARTITION_TREE}) {PROPERTIES}");
        let row = admin.query_one(&query, &[&table.id]).await.map_err(sql(ACTION))?;
        if let Some(hook) = row.cell::<Option<&str>>(4)? {
            let reason = format!(
                "its {} is enabled as ALWAYS or REPLICA, so it would fire and could change rows",
                sanitize(hook)
            );
            return Err(unsuitable_table(&name, &reason));
        }
        let unique_keys = unique_keys(admin, table.id).await?;
        let (key, key_columns) = unique_keys
            .iter()
            .find_map(|key| Some((key.clone(), key.columns.clone()?)))
            .ok_or_else(|| no_key(&name))?;
        let foreign_keys = foreign_keys(admin, table.id).await?;
        if foreign_keys.iter().any(|key| key.has_period) {
            return Err(unsuitable_table(&name, "it has a foreign key with a PERIOD"));
        }
        Ok(LiveTable {
            table: table.clone(),
            root: row.cell(0)?,
            owner: row.cell(1)?,
            has_forced_policies: row.cell(2)?,
            hooks: row.cell(3)?,
            columns: read_columns(admin, table.id).await?,
            key,
            key_columns,
            unique_keys,
            foreign_keys,
        })
    }

    pub fn quoted_name(&self) -> String {
        qualified(&self.table.schema, &self.table.name)
    }

    /// Lists the tables that refer to this one, except those in `named`.
    pub async fn other_children(&self, admin: &Session, named: &[u32]) -> Result<Vec<String>> {
        const CHILDREN: &str = "
            SELECT DISTINCT conrelid::regclass::text
            FROM pg_constraint
            WHERE confrelid = $1
                AND conparentid = 0
                AND coalesce(pg_partition_root(conrelid)::oid, conrelid) <> ALL ($2::oid[])
            ORDER BY 1";
        admin.query_scalar(CHILDREN, &[&self.table.id, &named]).await.map_err(sql(ACTION))
    }
}
