//! Copies all rows between a store in a file and one in PostgreSQL, in either direction.

use crate::{Store, StoreKind, error::error, kv, lease};
use futures::TryStreamExt;
use mainstay_model::Result;
use sqlx::{AnyConnection, AssertSqlSafe, Row, ValueRef};

/// Lists the columns of all tables in PostgreSQL. Tables come in the order of their creation, so
/// that a row is copied after the rows that it refers to. Bookkeeping tables are left out, as each
/// store has its own.
const SELECT_COLUMNS: &str = "
SELECT c.relname::text, a.attname::text, a.atttypid::regtype::text FROM pg_class c JOIN pg_attribute a ON a.attrelid = c.oid
 WHERE c.relkind = 'r' AND c.relnamespace = current_schema()::regnamespace AND a.attnum > 0 AND NOT a.attisdropped
   AND c.relname NOT IN ('store_schema', 'write_turn', 'changes', 'change_head') ORDER BY c.oid, a.attnum";

struct Column {
    table: String,
    name: String,
    sql_type: String,
}

/// Replaces all rows of `to` by those that `from` has at one moment. A table that only one of
/// them has is skipped without an error, so the caller must create all tables in `to` first.
pub async fn transfer(from: &Store, to: &Store) -> Result<()> {
    let (postgres, sqlite) =
        if from.kind() == StoreKind::Postgres { (from, to) } else { (to, from) };
    let rows: Vec<(String, String, String)> =
        sqlx::query_as(SELECT_COLUMNS).fetch_all(postgres.pool()).await.map_err(error)?;
    let mut columns: Vec<Column> =
        rows.into_iter().map(|(table, name, sql_type)| Column { table, name, sql_type }).collect();
    let sqlite_tables: Vec<String> = sqlx::query_scalar("SELECT name FROM sqlite_master")
        .fetch_all(sqlite.pool())
        .await
        .map_err(error)?;
    columns.retain(|column| sqlite_tables.contains(&column.table));
    let begin = if from.kind() == StoreKind::Postgres {
        "BEGIN ISOLATION LEVEL REPEATABLE READ"
    } else {
        "BEGIN"
    };
    let mut source = from.pool().begin_with(begin).await.map_err(error)?;
    let mut target = to.begin_write().await?;
    let tables: Vec<&[Column]> = columns.chunk_by(|a, b| a.table == b.table).collect();
    // In reverse order, each row is deleted before the rows that it refers to.
    for table in tables.iter().rev() {
        sqlx::query(AssertSqlSafe(format!("DELETE FROM {}", table[0].table)))
            .execute(&mut *target)
            .await
            .map_err(error)?;
    }
    for table in tables {
        copy_rows(table, &mut source, &mut target).await?;
    }
    // The lease is not carried over: no control plane has led in the target yet.
    kv::delete(&mut target, lease::NAME).await?;
    crate::commit(target).await
}

/// Copies all rows of one table, whose columns are `columns`. A NULL is written into the statement
/// as text, so only the other values are bound as parameters.
async fn copy_rows(
    columns: &[Column],
    source: &mut AnyConnection,
    target: &mut AnyConnection,
) -> Result<()> {
    let table = &columns[0].table;
    let names =
        columns.iter().map(|column| format!("\"{}\"", column.name)).collect::<Vec<_>>().join(", ");
    let mut rows = sqlx::query(AssertSqlSafe(format!("SELECT {names} FROM {table}"))).fetch(source);
    while let Some(row) = rows.try_next().await.map_err(error)? {
        let non_null: Vec<usize> = (0..columns.len())
            .filter(|index| !row.try_get_raw(*index).is_ok_and(|value| value.is_null()))
            .collect();
        let placeholder = |index| {
            non_null
                .iter()
                .position(|column| *column == index)
                .map_or("NULL".into(), |n| format!("${}", n + 1))
        };
        let placeholders: Vec<String> = (0..columns.len()).map(placeholder).collect();
        let mut insert = sqlx::query(AssertSqlSafe(format!(
            "INSERT INTO {table} ({names}) VALUES ({})",
            placeholders.join(", ")
        )));
        for index in non_null {
            insert = match columns[index].sql_type.as_str() {
                "bigint" => insert.bind(row.try_get::<i64, _>(index).map_err(error)?),
                "double precision" => insert.bind(row.try_get::<f64, _>(index).map_err(error)?),
                _ => insert.bind(row.try_get::<String, _>(index).map_err(error)?),
            };
        }
        insert.execute(&mut *target).await.map_err(error)?;
    }
    Ok(())
}
