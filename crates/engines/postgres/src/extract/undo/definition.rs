//! Reads the definitions of a change's tables, in a restored instance or in the cluster.

use super::{
    super::{
        PARTITION_TREE,
        find::{Table, TableKind, list_tables, table_kind},
        qualified,
    },
    columns::{Column, read_columns},
    errors::ACTION,
    keys::{UniqueKey, unique_keys},
};
use crate::{
    cells::Cells,
    connect::{Session, connect_admin_by_name, sql},
    migration::checksum::SETTINGS,
};
use mainstay_drivers::{Result, engine::Node};
use mainstay_engine_support::undo::{Purpose, SavedTable, cannot_undo};
use mainstay_model::{
    Error, ErrorCode, ErrorKind,
    change::{Change, Effect, EffectKind},
    error::sanitize,
};
use std::collections::BTreeSet;

/// Clients queue behind a statement that waits for a lock, so no statement here may wait long.
pub(super) const LOCK_TIMEOUT: &str = "SET lock_timeout = '10s'";

/// `hooks` are the triggers and rules for writes, with the sessions in which they fire: `O` is
/// ordinary ones, `R` those of replicas, and `A` all. With `$2`, only those for inserts count.
/// The flags 4, 8 and 16 of `tgtype` stand for `INSERT`, `DELETE` and `UPDATE`.
const PROPERTIES: &str = "
, hooks (name, enabled) AS (
    SELECT format('trigger %I', tgname), tgenabled
    FROM pg_trigger
    WHERE tgrelid IN (TABLE tree) AND NOT tgisinternal AND tgtype & CASE WHEN $2 THEN 4 ELSE 28 END <> 0
    UNION
    SELECT format('rule %I', rulename), ev_enabled FROM pg_rewrite WHERE ev_class = $1 AND (ev_type = '3' OR NOT $2)
)
SELECT
    r.oid,
    r.relname::text,
    c.relkind = 'p',
    ARRAY(TABLE tree ORDER BY 1),
    ARRAY(SELECT relid::oid FROM pg_partition_ancestors(c.oid) WHERE relid <> c.oid),
    ARRAY(SELECT name FROM hooks WHERE enabled = 'O' ORDER BY 1),
    (SELECT min(name) FROM hooks WHERE enabled IN ('A', 'R'))
FROM pg_class c JOIN pg_class r ON r.oid = coalesce(pg_partition_root(c.oid)::oid, c.oid)
WHERE c.oid = $1";

#[derive(PartialEq)]
pub(super) struct Definition {
    pub table: Table,
    /// The OID and the name of the table, or of the table that it is a partition of.
    pub root: u32,
    pub root_name: String,
    is_partitioned: bool,
    /// The OIDs of the table and of its partitions.
    pub tree: Vec<u32>,
    /// The OIDs of the tables that it is a partition of.
    pub ancestors: Vec<u32>,
    /// The triggers and rules that an ordinary write would fire.
    pub hooks: Vec<String>,
    /// One that the undo would fire too.
    forced_hook: Option<String>,
    pub columns: Vec<Column>,
    pub unique_keys: Vec<UniqueKey>,
}

/// Returns the database of a change, and the tables in which it has changed rows.
pub(super) fn changed_tables(change: &Change) -> Option<(&str, BTreeSet<&str>)> {
    use EffectKind::*;
    let is_about_rows =
        |effect: &&Effect| [Emptied, Deleted, Updated, Inserted].iter().any(|k| effect.kind == *k);
    let effects = change.effects.iter().filter(is_about_rows);
    let database = effects.clone().find_map(|effect| effect.database.as_deref())?;
    Some((database, effects.filter_map(|effect| effect.table.as_deref()).collect()))
}

pub(super) async fn admin_session(node: &Node, database: &str) -> Result<Session> {
    let session = connect_admin_by_name(node, database).await.map_err(|e| match e.kind {
        ErrorKind::NotFound => cannot_undo(format!("there is no database {}", sanitize(database))),
        _ => e,
    })?;
    session.batch_execute(&format!("{SETTINGS} {LOCK_TIMEOUT}")).await.map_err(sql(ACTION))?;
    Ok(session)
}

/// Reads the tables with exactly these names.
pub(super) async fn read_all(
    admin: &Session,
    names: &[&str],
    purpose: Purpose,
) -> Result<Vec<Definition>> {
    let all = list_tables(admin).await?;
    let mut definitions = vec![];
    for name in names {
        let named = Vec::from_iter(all.iter().filter(|table| table.full() == *name));
        let name = sanitize(name);
        definitions.push(match named[..] {
            [table] => Definition::read(admin, table, purpose).await?,
            [] => return Err(cannot_undo(format!("there is no table {name} any more"))),
            _ => return Err(cannot_undo(format!("several tables are named {name}"))),
        });
    }
    Ok(definitions)
}

impl Definition {
    pub async fn read(admin: &Session, table: &Table, purpose: Purpose) -> Result<Definition> {
        let name = sanitize(&table.full());
        match table_kind(admin, table).await {
            Ok(TableKind::Plain | TableKind::Inherited) => {}
            Ok(TableKind::Hypertable) => {
                return Err(cannot_undo(format!("{name} is a hypertable")));
            }
            Err(e) if e.code == ErrorCode::NoRows => {
                return Err(cannot_undo(format!("{name} is unlogged, so no backup has its rows")));
            }
            Err(e) => return Err(e),
        }
        let query = format!("WITH tree AS ({PARTITION_TREE}) {PROPERTIES}");
        let only_inserts = purpose == Purpose::MissingRows;
        let row =
            admin.query_one(&query, &[&table.id, &only_inserts]).await.map_err(sql(ACTION))?;
        Ok(Definition {
            table: table.clone(),
            root: row.cell(0)?,
            root_name: row.cell(1)?,
            is_partitioned: row.cell(2)?,
            tree: row.cell(3)?,
            ancestors: row.cell(4)?,
            hooks: row.cell(5)?,
            forced_hook: row.cell(6)?,
            columns: read_columns(admin, table.id).await?,
            unique_keys: unique_keys(admin, table.id).await?,
        })
    }

    /// Returns the refusal `table public.orders {reason}`.
    pub fn refusal(&self, reason: &str) -> Error {
        cannot_undo(format!("table {} {reason}", sanitize(&self.table.full())))
    }

    pub fn quoted_name(&self) -> String {
        qualified(&self.table.schema, &self.table.name)
    }

    /// Returns the table for a statement, without the tables that inherit from it.
    pub fn own_rows(&self) -> String {
        format!("{} {}", if self.is_partitioned { "" } else { "ONLY" }, self.quoted_name())
    }

    /// Whether a row can be both in this table and in the one with this OID.
    pub fn overlaps(&self, other: u32) -> bool {
        self.tree.contains(&other) || self.ancestors.contains(&other)
    }

    pub fn column(&self, name: &str) -> Option<&Column> {
        self.columns.iter().find(|column| column.name == name)
    }

    /// Returns the names of the columns of the key by which rows are compared.
    pub fn key_columns(&self) -> Result<&[String]> {
        self.unique_keys.iter().find_map(|key| key.columns.as_deref()).ok_or_else(|| {
            self.refusal("has no primary key, and no unique key whose columns are NOT NULL")
        })
    }

    pub fn require_writable(&self) -> Result<()> {
        let Some(hook) = &self.forced_hook else { return Ok(()) };
        Err(self.refusal(&format!(
            "has the {}, which is enabled as ALWAYS or REPLICA, so it would fire and could change rows",
            sanitize(hook)
        )))
    }

    /// Describes what is saved of its rows. The server computes generated columns again.
    pub fn to_saved(&self, database: &str) -> Result<SavedTable> {
        let key = self.key_columns()?;
        let saved = self.columns.iter().filter(|c| !c.is_generated || key.contains(&c.name));
        let columns = Vec::from_iter(saved.clone().map(|column| column.name.clone()));
        let is_deferred = |k: &UniqueKey| k.is_deferrable && k.columns.as_deref() == Some(key);
        Ok(SavedTable {
            database: database.into(),
            name: self.table.full(),
            types: saved.map(|column| column.kind.clone()).collect(),
            key: key.iter().filter_map(|name| columns.iter().position(|c| c == name)).collect(),
            columns,
            may_exchange_keys: self.unique_keys.iter().any(is_deferred),
            ..SavedTable::default()
        })
    }
}
