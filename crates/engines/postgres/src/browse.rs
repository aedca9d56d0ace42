//! Pages of live data. Rows are read as the cluster's user, since views and casts are code of users.

use crate::{
    Postgres,
    connect::{admin, admin_named, as_user_in, databases, own_database, sql},
    workload::TABLE_BYTES,
};
use async_trait::async_trait;
use mainstay_drivers::{Result, browse::Browse, engine::Node};
use mainstay_model::{
    Error,
    browse::{DataItem, DataItems, DataRows, ITEMS, PageRequest, ROWS, cut, end_page, value_chars},
};
use std::time::Duration;
use tokio_postgres::Row;

const TIMEOUT: Duration = Duration::from_secs(15);

const NAME: &str = "format('%I.%I', n.nspname, c.relname)";
const TABLES: &str = "FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace
 WHERE c.relkind IN ('r', 'p', 'm', 'v') AND n.nspname <> 'information_schema' AND n.nspname !~ '^(pg_|_timescaledb_|timescaledb_)'";

fn database<'a>(node: &'a Node, request: &'a PageRequest) -> &'a str {
    request.database.as_deref().unwrap_or(own_database(node))
}

#[async_trait]
impl Browse for Postgres {
    async fn items(&self, node: &Node, request: &PageRequest) -> Result<DataItems> {
        let (database, offset) = (database(node, request), request.offset()?);
        let page = format!(
            "SELECT {NAME}, c.relkind = 'v', c.reltuples::bigint, {TABLE_BYTES} {TABLES}
                AND strpos(lower(n.nspname || '.' || c.relname), lower($1)) > 0 ORDER BY n.nspname, c.relname LIMIT {ITEMS} + 1 OFFSET {offset}"
        );
        let rows = admin_named(node, database).await?.query(&page, &[&request.name]).await.map_err(sql("listing the tables"))?;
        let item = |row: &Row| {
            let (is_view, number) = (row.get(1), |at: usize| row.get::<_, Option<i64>>(at).and_then(|n| u64::try_from(n).ok()));
            let (kind, size_bytes) = if is_view { ("view", None) } else { ("table", number(3)) };
            DataItem { name: row.get(0), kind: kind.into(), rows: number(2), size_bytes, ttl_seconds: None }
        };
        let mut items = rows.iter().map(item).collect();
        let all = databases(&admin(node).await?).await?;
        let databases = all.iter().filter_map(|(_, name)| name.as_str()).filter(|name| *name != "postgres").map(String::from).collect();
        Ok(DataItems { databases, database: database.into(), next_cursor: end_page(&mut items, offset, ITEMS), items })
    }

    async fn rows(&self, node: &Node, request: &PageRequest) -> Result<DataRows> {
        let (database, offset, doing) = (database(node, request), request.offset()?, "reading the table");
        let catalogue = admin_named(node, database).await?;
        let find = format!(
            "SELECT c.oid, {NAME} {TABLES} AND $1::text IN ({NAME}, n.nspname || '.' || c.relname, c.relname::text)
              ORDER BY {NAME} = $1 DESC, n.nspname = 'public' DESC LIMIT 1"
        );
        let table = catalogue.query_opt(&find, &[&request.name]).await.map_err(sql(doing))?;
        let searched = format!("searched database {}", mainstay_model::error::shown(database));
        let table = table.ok_or_else(|| Error::not_found("table", &request.name).with_hint(searched))?;
        const COLUMNS: &str = "
SELECT attname::text, quote_ident(attname), atttypid = 'bytea'::regtype,
       (SELECT array_position(conkey, attnum) FROM pg_constraint WHERE conrelid = attrelid AND contype = 'p')
  FROM pg_attribute WHERE attrelid = $1 AND attnum > 0 AND NOT attisdropped ORDER BY attnum";
        let columns = catalogue.query(COLUMNS, &[&table.get::<_, u32>(0)]).await.map_err(sql(doing))?;
        let chars = value_chars(columns.len());
        let page = select(table.get(1), &columns, chars, offset);
        let found = as_user_in(node, database, TIMEOUT).await?.query(&page, &[]).await.map_err(sql(doing))?;
        let values = |row: &Row| (0..row.len()).map(|at| row.get::<_, Option<&str>>(at).map(|value| cut(value, chars))).collect();
        let mut rows = found.iter().map(values).collect();
        let next_cursor = end_page(&mut rows, offset, ROWS);
        Ok(DataRows { columns: columns.iter().map(|column| column.get(0)).collect(), rows, next_cursor })
    }
}

/// In the order of the primary key, if there is one. Only the rows of the page are converted to text.
fn select(table: &str, columns: &[Row], chars: usize, offset: u64) -> String {
    let value = |column: &Row| match (column.get::<_, &str>(1), column.get(2)) {
        (name, true) => format!("pg_catalog.substr({name}, 1, {chars})::text"),
        (name, false) => format!("pg_catalog.substr({name}::text, 1, {chars} + 1)"),
    };
    let mut key: Vec<(i32, &str)> = columns.iter().filter_map(|column| Some((column.get::<_, Option<i32>>(3)?, column.get(1)))).collect();
    key.sort_unstable();
    let order = if key.is_empty() { String::new() } else { format!("ORDER BY {}", Vec::from_iter(key.iter().map(|k| k.1)).join(", ")) };
    let values = Vec::from_iter(columns.iter().map(value)).join(", ");
    format!("SELECT {values} FROM (SELECT * FROM {table} {order} LIMIT {ROWS} + 1 OFFSET {offset}) page")
}
