//! Runs assertion queries as the cluster's user, in a read-only transaction.
//!
//! A procedure could end that transaction and then write, so the text must begin like a query. It
//! is prepared first, which rejects multiple statements.

use crate::{
    MariaDb,
    connect::{self, STATEMENT_TIMEOUTS, cells, error_message, server_error},
    names::socket,
};
use async_trait::async_trait;
use futures::TryStreamExt;
use mainstay_drivers::{
    Result,
    engine::{AssertionQueries, MAX_RESULT_BYTES, NOT_THERE, Node},
};
use mainstay_model::{Error, ErrorCode};
use sqlx::{AssertSqlSafe, Either, Executor, SqlSafeStr, Statement, raw_sql};
use sqlx_mysql::MySqlConnection;
use std::time::Duration;

/// The most rows that a result may have.
const MAX_ROWS: usize = 1000;

#[async_trait]
impl AssertionQueries for MariaDb {
    fn syntax(&self) -> &'static str {
        "one query (SELECT, WITH or VALUES), run in the database of the cluster"
    }

    async fn run_query(&self, node: &Node, query: &str, time_limit: Duration) -> Result<String> {
        if !is_query(query) {
            return Err(Error::invalid(
                "query",
                "must be a single query that begins with SELECT, WITH or VALUES",
            ));
        }
        let user = &node.plan.accounts.user;
        let database = user.database.as_deref().unwrap_or_default();
        let login = connect::node_login_options(node, &user.user, &user.password)
            .database(database)
            .socket(socket(node));
        let unreachable = |e| {
            Error::unavailable(
                ErrorCode::EngineUnreachable,
                format!("node {}: {}", node.plan.name, error_message(&e)),
            )
        };
        let mut connection = connect::open(login).await.map_err(unreachable)?;
        let conn = connection.get().map_err(unreachable)?;
        // The server enforces the time limit. This timeout is for a server that hangs.
        let timeout = time_limit + Duration::from_secs(10);
        match tokio::time::timeout(timeout, run_read_only(conn, query, time_limit)).await {
            Ok(result) => result,
            Err(_) => Err(Error::timed_out(format!("no answer within {timeout:?}"))),
        }
    }
}

/// Whether the text begins with `SELECT`, `WITH` or `VALUES`. An executable comment (`/*!`) before
/// that word is refused, because it may hide a statement.
fn is_query(query: &str) -> bool {
    let mut rest = query.trim_start_matches(|c: char| c.is_whitespace() || c == '(');
    loop {
        let after = match rest.as_bytes() {
            [b'-', b'-', ..] | [b'#', ..] => rest.split_once('\n').map(|(_, after)| after),
            [b'/', b'*', b'!', ..] | [b'/', b'*', b'M', b'!', ..] => None,
            [b'/', b'*', ..] => rest.split_once("*/").map(|(_, after)| after),
            _ => break,
        };
        let Some(after) = after else { return false };
        rest = after.trim_start_matches(|c: char| c.is_whitespace() || c == '(');
    }
    let word: String = rest.chars().take_while(char::is_ascii_alphabetic).collect();
    ["select", "with", "values"].contains(&word.to_ascii_lowercase().as_str())
}

/// Runs the query, and returns its rows as lines of tab-separated values.
async fn run_read_only(
    conn: &mut MySqlConnection,
    query: &str,
    time_limit: Duration,
) -> Result<String> {
    // The first comment is read by MariaDB alone, the second by MySQL.
    let begin = format!(
        "SET SESSION sql_select_limit = {} /*M! , max_statement_time = {} */ /*!80000 , max_execution_time = {} */; \
         START TRANSACTION READ ONLY",
        MAX_ROWS + 1,
        time_limit.as_secs_f64(),
        time_limit.as_millis()
    );
    raw_sql(AssertSqlSafe(begin)).execute(&mut *conn).await.map_err(query_error)?;
    let query = AssertSqlSafe(query.to_string()).into_sql_str();
    let prepared = Executor::prepare(&mut *conn, query.clone()).await.map_err(query_error)?;
    if prepared.columns().is_empty() {
        return Err(Error::invalid("query", "this statement returns no result; use a query"));
    }
    if !matches!(prepared.parameters(), None | Some(Either::Right(0))) {
        return Err(Error::invalid("query", "parameters (?) are not supported here"));
    }
    let mut rows = raw_sql(query).fetch(conn);
    let mut lines = Vec::new();
    let mut bytes = 0;
    while let Some(row) = rows.try_next().await.map_err(query_error)? {
        let line =
            cells(&row).into_iter().map(Option::unwrap_or_default).collect::<Vec<_>>().join("\t");
        bytes += line.len() + 1;
        if bytes > MAX_RESULT_BYTES + 1 {
            return Err(Error::invalid(
                "query",
                format!("the result is longer than {MAX_RESULT_BYTES} bytes"),
            ));
        }
        lines.push(line);
    }
    if lines.len() > MAX_ROWS {
        return Err(Error::invalid(
            "query",
            format!("the result has more than {MAX_ROWS} rows; use count(*) instead"),
        ));
    }
    Ok(lines.join("\n"))
}

/// Converts the error of a query, and keeps the server's message.
fn query_error(e: sqlx::Error) -> Error {
    const SYNTAX_ERROR: u16 = 1064;
    let message = format!("the query failed: {}", error_message(&e));
    match server_error(&e).map(|(number, _)| number) {
        Some(number) if STATEMENT_TIMEOUTS.contains(&number) => {
            Error::timed_out("it took too long and was cancelled")
        }
        Some(SYNTAX_ERROR) => {
            Error::invalid("query", format!("must be a single query: {}", error_message(&e)))
        }
        // The database, table or column does not exist.
        Some(1049 | 1146 | 1054) => Error::failed(NOT_THERE, message),
        // A table or an index is corrupt.
        Some(126 | 127 | 145 | 1034 | 1035 | 1194 | 1195 | 1712 | 1877) => {
            Error::integrity(message)
        }
        _ => Error::failed(ErrorCode::EngineRefused, message),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_begins_like_a_query_is_one() {
        for query in [
            "select 1",
            "  (SELECT 1)",
            "-- why\nwith x as (select 1) select * from x",
            "/* a */ # b\n values (1)",
        ] {
            assert!(is_query(query), "{query}");
        }
        for other in [
            "call p()",
            "/*! call p() */",
            "/*M!100100 call p() */",
            "/* open",
            "-- select 1",
            "",
            "set @a = 1",
            "selector",
        ] {
            assert!(!is_query(other), "{other}");
        }
    }
}
