//! Browses a running node's tables page by page. Rows are read as the cluster's user, because views
//! run user-defined code.

use crate::{
    MariaDb,
    connect::{self, STATEMENT_TIMEOUTS, Session, cells, ident, literal, server_error, sql_error},
    databases::{database_names, statistics_session},
    extract::rows::read_columns,
    names::USER,
    row_filter::validate_times,
};
use async_trait::async_trait;
use mainstay_drivers::{Result, browse::DataBrowser, engine::Node};
use mainstay_engine_support::row_clauses::{clauses, too_slow};
use mainstay_model::{
    Error,
    browse::{
        DataItem, DataItems, DataRows, ITEMS_PER_PAGE, PageRequest, ROWS_PER_PAGE, max_value_chars,
        truncate_chars, truncate_page,
    },
};

const SESSION_SETTINGS: &str = "SET SESSION sql_mode = '', lock_wait_timeout = 5 /*M! , max_statement_time = 12 */ /*!80000 , max_execution_time = 12000 */";

/// Returns the names of all databases, and the name of the requested one.
async fn resolve_database(
    session: &mut Session,
    request: &PageRequest,
) -> Result<(Vec<String>, String)> {
    let databases = database_names(session).await?;
    let database = request.database.clone().unwrap_or_else(|| USER.into());
    if databases.contains(&database) {
        Ok((databases, database))
    } else {
        Err(Error::not_found("database", &database))
    }
}

#[async_trait]
impl DataBrowser for MariaDb {
    async fn list_items(&self, node: &Node, request: &PageRequest) -> Result<DataItems> {
        let offset = request.offset()?;
        let mut session = statistics_session(node).await?;
        let (databases, database) = resolve_database(&mut session, request).await?;
        let query = format!(
            "SELECT
                 TABLE_NAME,
                 IF(TABLE_TYPE = 'VIEW', 'view', 'table'),
                 TABLE_ROWS, DATA_LENGTH + INDEX_LENGTH
             FROM information_schema.TABLES
             WHERE TABLE_SCHEMA = {}
                 AND LOCATE(LOWER({}), LOWER(CONVERT(TABLE_NAME USING utf8mb4))) > 0
             ORDER BY TABLE_NAME
             LIMIT {} OFFSET {offset}",
            literal(&database),
            literal(&request.name),
            ITEMS_PER_PAGE + 1
        );
        let item = |row: Vec<Option<String>>| {
            let [name, kind, rows, bytes] = <[_; 4]>::try_from(row).ok()?;
            let [rows, size_bytes] = [rows, bytes].map(|cell| cell?.parse().ok());
            Some(DataItem { name: name?, kind: kind?, rows, size_bytes, ttl_seconds: None })
        };
        let mut items = session
            .rows("listing the tables", &query)
            .await?
            .into_iter()
            .filter_map(item)
            .collect();
        Ok(DataItems {
            databases,
            database,
            next_cursor: truncate_page(&mut items, offset, ITEMS_PER_PAGE),
            items,
        })
    }

    async fn read_rows(&self, node: &Node, request: &PageRequest) -> Result<DataRows> {
        let offset = request.offset()?;
        let action = "reading the table";
        let mut session = connect::user_session(node, SESSION_SETTINGS).await?;
        let (_, database) = resolve_database(&mut session, request).await?;
        let table = &request.name;
        let columns = read_columns(&mut session, &database, table).await?;
        if columns.is_empty() {
            return Err(Error::not_found("table", table).with_hint(format!(
                "searched database {}",
                mainstay_model::error::sanitize(&database)
            )));
        }
        let key_query = format!(
            "SELECT COLUMN_NAME
             FROM information_schema.STATISTICS
             WHERE TABLE_SCHEMA = {} AND TABLE_NAME = {} AND INDEX_NAME = 'PRIMARY'
             ORDER BY SEQ_IN_INDEX",
            literal(&database),
            literal(table)
        );
        let primary_key = Vec::from_iter(
            session
                .rows(action, &key_query)
                .await?
                .into_iter()
                .flatten()
                .flatten()
                .map(|name| ident(&name)),
        );
        // One more character and one more row than a page shows are read, to detect that more
        // follow.
        let max_chars = max_value_chars(columns.len());
        let values =
            Vec::from_iter(columns.iter().map(|column| column.prefix_expression(max_chars + 1)));
        let clauses = clauses(&request.selection, &columns, &primary_key, &row_hash(&values))?;
        validate_times(&mut session, &request.selection.filter, &columns).await?;
        let source = format!("{}.{}{clauses}", ident(&database), ident(table));
        let query = format!(
            "SELECT {} FROM {source} LIMIT {} OFFSET {offset}",
            values.join(", "),
            ROWS_PER_PAGE + 1
        );
        session.run(action, "START TRANSACTION READ ONLY").await?;
        let truncate_row = |row: Vec<Option<String>>| {
            row.iter()
                .map(|value| value.as_deref().map(|value| truncate_chars(value, max_chars)))
                .collect()
        };
        let fetched = session.try_rows(&query).await.map_err(|e| match server_error(&e) {
            Some((number, _)) if STATEMENT_TIMEOUTS.contains(&number) => too_slow(),
            _ => sql_error(&node.plan.name, action, &e),
        })?;
        let mut rows = fetched.iter().map(cells).map(truncate_row).collect();
        let next_cursor = truncate_page(&mut rows, offset, ROWS_PER_PAGE);
        Ok(DataRows {
            columns: columns.into_iter().map(|column| column.name).collect(),
            rows,
            next_cursor,
            sortable: true,
        })
    }
}

/// Returns an SQL expression that hashes a row's values, to give rows a stable order. The values
/// themselves are not enough for that, because the server sorts only by the start of a long text.
fn row_hash(values: &[String]) -> String {
    let parts = Vec::from_iter(
        values.iter().map(|value| format!("IFNULL(HEX(CAST({value} AS BINARY)), '-')")),
    );
    format!("SHA2(CONCAT_WS(',', {}), 256)", parts.join(", "))
}
