//! Runs assertion queries as the cluster's user, in a read-only transaction.
//!
//! The text is first prepared alone, which rejects multiple statements. It then runs as a subquery,
//! which rejects anything but a query, and lets the server limit the size of the result.

use crate::{
    Postgres,
    cells::Cells,
    connect::{Session, cluster_database, connect_read_only, sql},
    error_classes::is_damage,
    other_owners::{AS_CLUSTER_USER, advise_grant},
};
use async_trait::async_trait;
use mainstay_drivers::{
    Result,
    engine::{AssertionQueries, MAX_RESULT_BYTES, NOT_THERE, Node},
};
use mainstay_model::{Error, ErrorCode, Sensitive};
use std::time::Duration;
use tokio_postgres::error::SqlState;

/// The maximum number of rows in a result. Each value is cut after `MAX_VALUE_CHARS`.
const MAX_ROWS: usize = 1000;
const MAX_VALUE_CHARS: usize = 4096;

#[async_trait]
impl AssertionQueries for Postgres {
    fn syntax(&self) -> &'static str {
        "one query (SELECT, WITH or VALUES), run in the database of the cluster"
    }

    async fn run_query(&self, node: &Node, query: &str, time_limit: Duration) -> Result<String> {
        let session = connect_read_only(node, time_limit).await?;
        session.query(DISABLE_TIMEOUTS, &[]).await.map_err(sql("preparing the query"))?;
        session
            .batch_execute("START TRANSACTION READ ONLY")
            .await
            .map_err(sql("preparing the query"))?;
        // The server enforces the statement timeout. This limit is for a server that hangs.
        let timeout = time_limit + Duration::from_secs(10);
        match tokio::time::timeout(timeout, query_as_text(&session, query)).await {
            Ok(Err(e)) if e.code == ErrorCode::EngineRefused => {
                Err(advise_grant(e, node, cluster_database(node), AS_CLUSTER_USER).await)
            }
            Ok(result) => result,
            Err(_) => Err(Error::timed_out(format!("no answer within {timeout:?}"))),
        }
    }
}

/// Turns off the timeouts that an owner may have set for a database or role, and that the session's
/// startup options do not override.
const DISABLE_TIMEOUTS: &str =
    "SELECT pg_catalog.set_config(name, '0', false) FROM pg_catalog.pg_settings
 WHERE name IN ('transaction_timeout', 'idle_session_timeout')";

/// Runs the query, and returns its rows as lines with tabs between the values.
async fn query_as_text(session: &Session, query: &str) -> Result<String> {
    let statement = query.trim_end().trim_end_matches(';');
    let prepared = session.prepare(statement).await.map_err(query_error)?;
    if prepared.columns().is_empty() {
        return Err(Error::invalid("query", "this statement returns no result; use a query"));
    }
    if !prepared.params().is_empty() {
        return Err(Error::invalid("query", "parameters ($1) are not supported here"));
    }
    let names: Vec<String> =
        (1..=prepared.columns().len()).map(|n| format!("mainstay_{n}")).collect();
    let texts: Vec<String> = names
        .iter()
        .map(|name| format!("pg_catalog.left({name}::text, {MAX_VALUE_CHARS})"))
        .collect();
    // The query is on lines of its own, so that a trailing `--` comment does not hide the rest.
    let bounded = format!(
        "SELECT {} FROM (\n{statement}\n) AS mainstay_answer({}) LIMIT {}",
        texts.join(", "),
        names.join(", "),
        MAX_ROWS + 1
    );
    let rows = session.query(&bounded, &[]).await.map_err(query_error)?;
    if rows.len() > MAX_ROWS {
        return Err(Error::invalid(
            "query",
            format!("the result has more than {MAX_ROWS} rows; use count(*) instead"),
        ));
    }
    let line = |row: &tokio_postgres::Row| {
        let cells = (0..names.len())
            .map(|column| Ok(row.cell::<Option<&str>>(column)?.unwrap_or_default()));
        Ok(cells.collect::<Result<Vec<_>>>()?.join("\t"))
    };
    let text = rows.iter().map(line).collect::<Result<Vec<_>>>()?.join("\n");
    if text.len() > MAX_RESULT_BYTES {
        return Err(Error::invalid(
            "query",
            format!("the result is longer than {MAX_RESULT_BYTES} bytes"),
        ));
    }
    Ok(text)
}

/// Converts the error of a query, and keeps the server's message.
fn query_error(e: tokio_postgres::Error) -> Error {
    match e.code() {
        Some(&SqlState::QUERY_CANCELED) => Error::timed_out("it took too long and was cancelled"),
        Some(&SqlState::SYNTAX_ERROR) => {
            let detail = e.as_db_error().map(|db| db.message().to_string()).unwrap_or_default();
            Error::invalid("query", format!("must be a single query: {}", Sensitive(detail)))
        }
        Some(
            &SqlState::UNDEFINED_TABLE
            | &SqlState::UNDEFINED_COLUMN
            | &SqlState::INVALID_SCHEMA_NAME,
        ) => sql("the query failed")(e).with_code(NOT_THERE),
        Some(state)
            if e.as_db_error().is_some_and(|db| is_damage(state.code(), db.message(), true)) =>
        {
            Error::integrity(sql("the query found damage")(e).message)
        }
        _ => sql("the query failed")(e),
    }
}
