//! Checks the missing rows against the unique and foreign keys of the live tables: once before any
//! row is inserted, and once inside the transaction.
//!
//! The missing rows wait in temporary tables, where they are called staged. In the queries, `m` is
//! a staged row, `l` a live row, and `p` the parent row that a foreign key refers to.

use super::{
    super::qualified_name,
    ACTION, number,
    staged::{ROW_NUMBER, StagedTable},
    table::Key,
};
use crate::connect::{Session, ident};
use mainstay_drivers::Result;
use mainstay_engine_support::tables::missing_rows::{conflicts, orphans};

fn find_parent<'a>(tables: &'a [StagedTable], key: &Key) -> Option<&'a StagedTable> {
    let (schema, name) = &key.parent;
    tables.iter().find(|table| table.live.table.schema == *schema && table.live.table.name == *name)
}

fn orphans_problem(
    tables: &[StagedTable],
    table: &StagedTable,
    key: &Key,
    rows: u64,
) -> Option<String> {
    let parent = format!("{}.{}", key.parent.0, key.parent.1);
    let is_named = find_parent(tables, key).is_some();
    (rows > 0).then(|| orphans(&table.counts.name, rows, &key.name, &parent, is_named))
}

/// Returns the condition that the `columns` of the row `alias` have these values.
pub(super) fn has_values(alias: &str, columns: &[String], values: &[String]) -> String {
    let equal =
        |(column, value): (&String, &String)| format!("{alias}.{} = {value}", ident(column));
    Vec::from_iter(columns.iter().zip(values).map(equal)).join(" AND ")
}

fn none_is_null(values: &[String]) -> String {
    Vec::from_iter(values.iter().map(|value| format!("{value} IS NOT NULL"))).join(" AND ")
}

/// Returns a sentence for each key that the staged rows would violate. Keys of columns that the
/// backup lacks are checked only when the rows are inserted.
pub(super) async fn staged_violations(
    cluster: &mut Session,
    tables: &[StagedTable],
    stage: &str,
) -> Result<Vec<String>> {
    let mut problems = vec![];
    for table in tables.iter().filter(|table| table.counts.missing > 0) {
        for key in table.live.unique_keys.iter().filter(|key| key.name != table.live.key.name) {
            let Some(condition) = table.has_values(&key.columns) else { continue };
            let live = table.live.quoted_name();
            let query = format!(
                "SELECT COUNT(*) FROM {} m STRAIGHT_JOIN {live} l ON {condition}",
                table.name
            );
            let rows = number(cluster, &query).await?;
            problems.extend((rows > 0).then(|| conflicts(&table.counts.name, rows, &key.name)));
        }
        for key in &table.live.foreign_keys {
            let rows = staged_orphans(cluster, tables, table, key, stage).await?;
            problems.extend(orphans_problem(tables, table, key, rows));
        }
    }
    Ok(problems)
}

/// Counts the staged rows whose parent is neither live nor staged.
async fn staged_orphans(
    cluster: &mut Session,
    tables: &[StagedTable],
    table: &StagedTable,
    key: &Key,
    stage: &str,
) -> Result<u64> {
    let values_in = |table: &StagedTable, columns: &[String]| {
        columns.iter().map(|column| table.value(column)).collect::<Option<Vec<_>>>()
    };
    let Some(values) = values_in(table, &key.columns) else { return Ok(0) };
    let mut parents = vec![qualified_name(&key.parent.0, &key.parent.1)];
    if let Some(parent) = find_parent(tables, key) {
        let Some(parent_values) = values_in(parent, &key.parent_columns) else { return Ok(0) };
        // The keys get a table of their own, as MySQL reads a temporary table only once in a query.
        let keys = qualified_name(&key.parent.0, &format!("{stage}_keys"));
        let names = Vec::from_iter(key.parent_columns.iter().map(|column| ident(column)));
        let selected =
            parent_values.iter().zip(&names).map(|(value, name)| format!("{value} AS {name}"));
        let create = format!(
            "CREATE TEMPORARY TABLE {keys} ({ROW_NUMBER}, INDEX ({})) ENGINE = InnoDB SELECT {} FROM {} m",
            names.join(", "),
            Vec::from_iter(selected).join(", "),
            parent.name
        );
        cluster
            .run_all(ACTION, &[format!("DROP TEMPORARY TABLE IF EXISTS {keys}"), create])
            .await?;
        parents.push(keys);
    }
    let is_parent = has_values("p", &key.parent_columns, &values);
    let lacks = String::from_iter(
        parents
            .iter()
            .map(|from| format!(" AND NOT EXISTS (SELECT 1 FROM {from} p WHERE {is_parent})")),
    );
    let query =
        format!("SELECT COUNT(*) FROM {} m WHERE {}{lacks}", table.name, none_is_null(&values));
    number(cluster, &query).await
}

/// Returns a sentence for each foreign key that the inserted rows violate. It also locks their
/// parent rows, so that no client deletes one before the commit. The server releases the lock of a
/// row that a `WHERE` rejects, so the query reads all inserted rows, and not only the orphans.
pub(super) async fn inserted_violations(
    cluster: &mut Session,
    tables: &[StagedTable],
) -> Result<Vec<String>> {
    let mut problems = vec![];
    for table in tables.iter().filter(|table| table.counts.missing > 0) {
        for key in &table.live.foreign_keys {
            let values =
                Vec::from_iter(key.columns.iter().map(|name| format!("l.{}", ident(name))));
            let query = format!(
                "SELECT SUM({} AND p.{} IS NULL) FROM {} LEFT JOIN {} p ON {} LOCK IN SHARE MODE",
                none_is_null(&values),
                key.parent_columns.first().map(|name| ident(name)).unwrap_or_default(),
                table.with_live_rows(),
                qualified_name(&key.parent.0, &key.parent.1),
                has_values("p", &key.parent_columns, &values)
            );
            problems.extend(orphans_problem(tables, table, key, number(cluster, &query).await?));
        }
    }
    Ok(problems)
}
