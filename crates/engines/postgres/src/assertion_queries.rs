//! Runs assertion queries as the cluster's user, in a read-only transaction.
//!
//! The text is first prepared alone, which rejects multiple statements. It then runs as a subquery,
//! which rejects anything but a query, and lets the server limit the size of the result.

use crate::{
    Postgres,
    cells::Cells,
    connect::{Session, as_user, sql},
    error_classes::is_damage,
};
use async_trait::async_trait;
use mainstay_drivers::{
    Result,
    engine::{AssertionQueries, MAX_RESULT_BYTES, NOT_THERE, Node},
};
use mainstay_model::Error;
use std::time::Duration;
use tokio_postgres::error::SqlState;

/// Rows an answer may have, and characters of one value.
const ROWS: usize = 1000;
const VALUE: usize = 4096;

#[async_trait]
impl AssertionQueries for Postgres {
    fn syntax(&self) -> &'static str {
        "one query (SELECT, WITH or VALUES), run in the database of the cluster"
    }

    async fn run_query(&self, node: &Node, question: &str, within: Duration) -> Result<String> {
        let session = as_user(node, within).await?;
        session.query(UNHURRIED, &[]).await.map_err(sql("preparing the query"))?;
        session
            .batch_execute("START TRANSACTION READ ONLY")
            .await
            .map_err(sql("preparing the query"))?;
        // The server ends it by itself; this is for one that does not even do that.
        let timeout = within + Duration::from_secs(10);
        match tokio::time::timeout(timeout, answer(&session, question)).await {
            Ok(answer) => answer,
            Err(_) => Err(Error::timed_out(format!("no answer within {timeout:?}"))),
        }
    }
}

/// Time-outs that an owner may keep with a database or role, beside those that the session begins
/// with.
const UNHURRIED: &str = "SELECT pg_catalog.set_config(name, '0', false) FROM pg_catalog.pg_settings
 WHERE name IN ('transaction_timeout', 'idle_session_timeout')";

async fn answer(session: &Session, question: &str) -> Result<String> {
    let alone = question.trim_end().trim_end_matches(';');
    let prepared = session.prepare(alone).await.map_err(refused)?;
    if prepared.columns().is_empty() {
        return Err(Error::invalid("query", "this statement returns no result; use a query"));
    }
    if !prepared.params().is_empty() {
        return Err(Error::invalid("query", "parameters ($1) are not supported here"));
    }
    let names: Vec<String> =
        (1..=prepared.columns().len()).map(|n| format!("mainstay_{n}")).collect();
    let texts: Vec<String> =
        names.iter().map(|name| format!("pg_catalog.left({name}::text, {VALUE})")).collect();
    // On lines of their own, so that a comment at the end of the question ends with it.
    let bounded = format!(
        "SELECT {} FROM (\n{alone}\n) AS mainstay_answer({}) LIMIT {}",
        texts.join(", "),
        names.join(", "),
        ROWS + 1
    );
    let rows = session.query(&bounded, &[]).await.map_err(refused)?;
    if rows.len() > ROWS {
        return Err(Error::invalid(
            "query",
            format!("the result has more than {ROWS} rows; use count(*) instead"),
        ));
    }
    let line = |row: &tokio_postgres::Row| {
        let cells =
            (0..names.len()).map(|at| Ok(row.cell::<Option<&str>>(at)?.unwrap_or_default()));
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

/// What the server says of a question, in its own words.
fn refused(e: tokio_postgres::Error) -> Error {
    match e.code() {
        Some(&SqlState::QUERY_CANCELED) => Error::timed_out("it took too long and was cancelled"),
        Some(&SqlState::SYNTAX_ERROR) => {
            let said = e.as_db_error().map(|d| d.message().to_string()).unwrap_or_default();
            Error::invalid("query", format!("must be a single query: {said}"))
        }
        Some(
            &SqlState::UNDEFINED_TABLE
            | &SqlState::UNDEFINED_COLUMN
            | &SqlState::INVALID_SCHEMA_NAME,
        ) => sql("the query failed")(e).with_code(NOT_THERE),
        Some(state)
            if e.as_db_error()
                .is_some_and(|said| is_damage(state.code(), said.message(), true)) =>
        {
            Error::integrity(sql("the query found damage")(e).message)
        }
        _ => sql("the query failed")(e),
    }
}
