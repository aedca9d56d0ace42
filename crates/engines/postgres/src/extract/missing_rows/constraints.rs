//! Checks the missing rows against the unique and foreign keys of the live tables: once before any
//! row is inserted, and once inside the transaction.
//!
//! The missing rows wait in temporary tables, where they are called staged. In the queries, `OFFSET
//! 0` makes the server look up each row's key instead of joining whole tables.

use super::{
    keys::{ForeignKey, UniqueKey},
    row_error,
    staged::StagedTable,
};
use crate::connect::{Session, ident};
use mainstay_drivers::Result;
use mainstay_engine_support::tables::missing_rows::{conflicts, orphans};

#[derive(Clone, Copy, PartialEq)]
pub(super) enum Moment {
    /// The rows are only in the temporary tables.
    Staged,
    /// The rows of all tables are inserted. The server has checked the keys that are not deferrable.
    Inserted,
}

/// Returns a sentence for each key that the rows violate.
pub(super) async fn violations(
    writer: &Session,
    tables: &[StagedTable],
    moment: Moment,
) -> Result<Vec<String>> {
    let mut problems = vec![];
    for table in tables.iter().filter(|table| table.counts.missing > 0) {
        let name = &table.counts.name;
        let rows = match moment {
            Moment::Staged => table.name.clone(),
            Moment::Inserted => table.inserted_rows(),
        };
        for key in &table.live.unique_keys {
            // Staged rows were selected for lacking the table's key. After the insert, only
            // deferrable keys are unchecked.
            if key.name == table.live.key.name && moment == Moment::Staged
                || !key.is_deferrable && moment == Moment::Inserted
            {
                continue;
            }
            let query = conflicts_query(&table.live.quoted_name(), &table.live.key, key, &rows);
            let found = count(writer, name, &query).await?;
            problems.extend((found > 0).then(|| conflicts(name, found, &key.name)));
        }
        for key in &table.live.foreign_keys {
            let parents = Vec::from_iter(tables.iter().filter(|t| t.live.root == key.parent_root));
            let found = count(writer, name, &orphans_query(key, &rows, &parents, moment)).await?;
            let is_named = !parents.is_empty();
            problems.extend(
                (found > 0).then(|| orphans(name, found, &key.name, &key.parent, is_named)),
            );
        }
    }
    Ok(problems)
}

async fn count(writer: &Session, table: &str, query: &str) -> Result<u64> {
    let rows: i64 = writer.query_one_scalar(query, &[]).await.map_err(row_error(table))?;
    Ok(rows.unsigned_abs())
}

/// Counts the `rows` for which a row of `live` with another `row_key` has the same values of `key`.
/// Two rows with the same `row_key` are found when the written rows are read back.
pub(crate) fn conflicts_query(
    live: &str,
    row_key: &UniqueKey,
    key: &UniqueKey,
    rows: &str,
) -> String {
    let mut columns = vec![];
    let mut conditions = vec![];
    for (index, (expression, operator)) in key.expressions.iter().zip(&key.operators).enumerate() {
        columns.push(format!("{expression} AS v{index}"));
        let equal = format!("l.v{index} {operator} m.v{index}");
        conditions.push(if key.nulls_are_equal {
            format!("({equal} OR l.v{index} IS NULL AND m.v{index} IS NULL)")
        } else {
            equal
        });
    }
    let mut same_row = vec![];
    let key_columns = row_key.columns.iter().flatten().zip(&row_key.operators);
    for (index, (column, operator)) in key_columns.enumerate() {
        columns.push(format!("{} AS k{index}", ident(column)));
        same_row.push(format!("l.k{index} {operator} m.k{index}"));
    }
    let values = |from: &str| {
        format!("(SELECT {} FROM {from} r WHERE {})", columns.join(", "), key.condition)
    };
    format!(
        "SELECT pg_catalog.count(*) FROM {} m WHERE EXISTS (SELECT FROM {} l WHERE {} AND NOT ({}) OFFSET 0)",
        values(rows),
        values(live),
        conditions.join(" AND "),
        same_row.join(" AND ")
    )
}

/// Counts the `rows` without a parent. `named` are the tables whose staged rows may be parents. Inside
/// the transaction, each parent is locked as the server would do, so that no client deletes it.
fn orphans_query(key: &ForeignKey, rows: &str, named: &[&StagedTable], moment: Moment) -> String {
    let is_parent = key.join_condition();
    let allowed_nulls = if key.is_match_full { key.columns.len() - 1 } else { 0 };
    let lock = if moment == Moment::Inserted && key.is_lockable { "FOR KEY SHARE" } else { "" };
    let mut query = format!(
        "SELECT pg_catalog.count(*)
         FROM {rows} c
         WHERE {} AND pg_catalog.num_nulls({}) <= {allowed_nulls}
             AND NOT EXISTS (SELECT FROM {} p WHERE {is_parent} OFFSET 0 {lock})",
        key.condition,
        key.columns.join(", "),
        key.parent_rows()
    );
    if moment == Moment::Staged {
        for parent in named {
            query += &format!(" AND NOT EXISTS (SELECT FROM {} p WHERE {is_parent})", parent.name);
        }
    }
    query
}
