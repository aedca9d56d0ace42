//! Compares the live parents of the missing rows with the backup's rows of the same keys. The key
//! of a deleted parent may have been reused, and a restored row must not be attached to that new
//! row.

use super::{
    super::{new_table, qualified_name},
    ACTION,
    constraints::has_values,
    number,
    staged::StagedTable,
    table::{Column, Key, read_columns, read_identities},
};
use crate::connect::{Session, ident, literal};
use mainstay_drivers::Result;
use mainstay_engine_support::tables::parents::{PARENTS_PER_QUERY, ParentComparison, ParentRow};
use mainstay_model::Error;

/// Returns a sentence for each foreign key by which a staged row may get another parent.
pub(super) async fn parent_problems(
    cluster: &mut Session,
    backup: &mut Session,
    tables: &[StagedTable],
) -> Result<Vec<String>> {
    let mut problems = vec![];
    for table in tables.iter().filter(|table| table.counts.missing > 0) {
        for key in &table.live.foreign_keys {
            problems.extend(problem(cluster, backup, table, key).await?);
        }
    }
    Ok(problems)
}

/// The server ignores the case of a column's name.
fn column_names(columns: &[Column]) -> Vec<String> {
    columns.iter().map(|column| column.name.to_lowercase()).collect()
}

fn is_binary(column: &Column) -> bool {
    column.kind.contains("binary(")
}

/// Returns the expressions for the [`ParentRow`] of the row `p`, whose table has the columns `all`.
/// `hashed` names the columns that are compared by a hash of their value.
fn parent_row(key: &[Column], hashed: &[String], all: &[Column]) -> String {
    let mut values = vec![];
    for column in key {
        let value = format!("p.{}", ident(&column.name));
        values.push(if is_binary(column) { format!("HEX({value})") } else { value });
    }
    for name in hashed {
        let column = all.iter().find(|column| column.name.to_lowercase() == *name);
        let value = column.map(|column| column.exact(&format!("p.{}", ident(&column.name))));
        values.extend(value.map(|value| format!("SHA2({value}, 256)")));
    }
    values.join(", ")
}

/// Returns the condition that the row `p` has the key of one of these parents. With `(a, b) IN (…)`,
/// MariaDB would not convert the texts to the character sets of the columns.
fn has_key_of(key: &[Column], parents: &[(u64, ParentRow)]) -> String {
    let names = Vec::from_iter(key.iter().map(|column| column.name.clone()));
    let mut conditions = vec![];
    for (_, row) in parents {
        let values = key.iter().zip(row).map(|(column, text)| {
            let value = literal(text.as_deref().unwrap_or_default());
            if is_binary(column) { format!("UNHEX({value})") } else { value }
        });
        conditions.push(has_values("p", &names, &Vec::from_iter(values)));
    }
    conditions.join(" OR ")
}

/// Compares the parents of one foreign key in batches, and describes the problem if there is one.
async fn problem(
    cluster: &mut Session,
    backup: &mut Session,
    table: &StagedTable,
    key: &Key,
) -> Result<Option<String>> {
    let parent = new_table(&key.parent.0, &key.parent.1);
    let live = read_columns(cluster, &parent).await?;
    let names = Vec::from_iter(key.parent_columns.iter().map(|name| name.to_lowercase()));
    let mut referenced = live.clone();
    referenced.retain(|column| names.contains(&column.name.to_lowercase()));
    let values: Vec<String> = key.columns.iter().filter_map(|name| table.value(name)).collect();
    // No new row gets the UUID of another, and a column that was added had no parent before.
    if referenced.iter().any(|column| column.kind == "uuid") || values.len() < key.columns.len() {
        return Ok(None);
    }
    let former = read_columns(backup, &parent).await?;
    let former_names = column_names(&former);
    let is_in_backup = names.iter().all(|name| former_names.contains(name));
    let identities = read_identities(cluster, &parent).await?;
    let mut comparison =
        ParentComparison::new(&names, &column_names(&live), &former_names, &identities);
    let live_row = parent_row(&referenced, &comparison.columns, &live);
    let former_row = parent_row(&referenced, &comparison.columns, &former);
    let quoted = qualified_name(&parent.schema, &parent.name);
    let aliases = Vec::from_iter((0..values.len()).map(|index| format!("mainstay_{index}")));
    let selected = String::from_iter(
        values.iter().zip(&aliases).map(|(value, alias)| format!(", {value} AS {alias}")),
    );
    let grouped = Vec::from_iter(aliases.iter().map(|alias| format!("c.{alias}")));
    let is_parent = has_values("p", &key.parent_columns, &grouped);
    // The column `mainstay_row` numbers the rows of the staged table.
    let last = number(cluster, &format!("SELECT MAX(mainstay_row) FROM {}", table.name)).await?;
    for first in (1..=last).step_by(PARENTS_PER_QUERY) {
        // Selects each live parent of this batch of staged rows, with its number of children.
        let query = format!(
            "SELECT c.children, {live_row}
             FROM (
                 SELECT COUNT(*) AS children{selected} FROM {} m
                 WHERE mainstay_row >= {first} AND mainstay_row < {first} + {PARENTS_PER_QUERY}
                 GROUP BY {}
             ) c
             STRAIGHT_JOIN {quoted} p ON {is_parent}",
            table.name,
            aliases.join(", ")
        );
        let mut parents: Vec<(u64, ParentRow)> = vec![];
        for mut row in cluster.rows(ACTION, &query).await? {
            let children = row.remove(0).unwrap_or_default();
            parents.push((children.parse::<u64>().map_err(Error::internal)?, row));
        }
        let mut in_backup: Vec<ParentRow> = vec![];
        if is_in_backup && !parents.is_empty() {
            let has_key = has_key_of(&referenced, &parents);
            let query = format!("SELECT {former_row} FROM {quoted} p WHERE {has_key}");
            in_backup = backup.rows(ACTION, &query).await?;
        }
        comparison.compare(&parents, &in_backup);
    }
    Ok(comparison.problem(&table.counts.name, &parent.full()))
}
