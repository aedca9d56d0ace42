//! Pages of live data. Rows are read as the cluster's user, since views and casts are code of users.

use crate::{
    Postgres,
    cells::{Cells, first_column},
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
            let (kind, size_bytes) = if row.cell(1)? { ("view", None) } else { ("table", row.count(3)?) };
            Ok(DataItem { name: row.cell(0)?, kind: kind.into(), rows: row.count(2)?, size_bytes, ttl_seconds: None })
        };
        let mut items = rows.iter().map(item).collect::<Result<_>>()?;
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
        let columns = catalogue.query(COLUMNS, &[&table.cell::<u32>(0)?]).await.map_err(sql(doing))?;
        let chars = value_chars(columns.len());
        let page = select(table.cell(1)?, &columns, chars, offset)?;
        let found = as_user_in(node, database, TIMEOUT).await?.query(&page, &[]).await.map_err(sql(doing))?;
        let values = |row: &Row| (0..row.len()).map(|at| Ok(row.cell::<Option<&str>>(at)?.map(|value| cut(value, chars)))).collect();
        let mut rows = found.iter().map(values).collect::<Result<_>>()?;
        let next_cursor = end_page(&mut rows, offset, ROWS);
        Ok(DataRows { columns: first_column(&columns)?, rows, next_cursor })
    }
}

/// In the order of the primary key, if there is one. Only the rows of the page are converted to text.
fn select(table: &str, columns: &[Row], chars: usize, offset: u64) -> Result<String> {
    let mut values = vec![];
    let mut key = vec![];
    for column in columns {
        let name: &str = column.cell(1)?;
        values.push(match column.cell(2)? {
            true => format!("pg_catalog.substr({name}, 1, {chars})::text"),
            false => format!("pg_catalog.substr({name}::text, 1, {chars} + 1)"),
        });
        key.extend(column.cell::<Option<i32>>(3)?.map(|place| (place, name)));
    }
    key.sort_unstable();
    let order = if key.is_empty() { String::new() } else { format!("ORDER BY {}", Vec::from_iter(key.iter().map(|k| k.1)).join(", ")) };
    Ok(format!("SELECT {} FROM (SELECT * FROM {table} {order} LIMIT {ROWS} + 1 OFFSET {offset}) page", values.join(", ")))
}
