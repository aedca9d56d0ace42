//! Runs `EXPLAIN` for a statement, as the cluster's user and in a read-only transaction. The
//! planner evaluates constant subqueries and calls their functions, so both are needed even though
//! `EXPLAIN` does not run the statement.

use super::{
    mariadb_plan, mysql_plan,
    statement::{may_be_truncated, placeholders, single_statement, to_select, tokens},
    target,
};
use crate::{
    connect::{
        self, LOCK_WAIT_TIMEOUT, STATEMENT_TIMEOUTS, Session, cells, ident, literal, server_error,
        sql_error,
    },
    dialect::{Vendor, dialect},
};
use mainstay_drivers::{Result, engine::Node};
use mainstay_engine_support::analysis::{
    failures::{self, PLANNING_TIMEOUT},
    values::{fill, parameters},
};
use mainstay_model::{
    Error,
    query_analysis::{ExplainRequest, QueryPlan},
};

const ACTION: &str = "planning the query";
/// The server's error code for a write in a read-only transaction.
const READ_ONLY_TRANSACTION: u16 = 1792;

/// Returns the plan of the requested statement, with advice on indexes for its full scans. If the
/// statement has placeholders and the request has no values, the result only lists the placeholders
/// and has `needs_values` set.
pub(super) async fn query_plan(node: &Node, request: &ExplainRequest) -> Result<QueryPlan> {
    let statement = single_statement(&request.statement)?;
    let (query, is_change) = to_select(&statement)?;
    if request.is_cut() || (request.is_recorded && may_be_truncated(&statement)) {
        return Err(failures::truncated_query());
    }
    let placeholders = placeholders(&query);
    let mut plan = QueryPlan {
        node: node.plan.name.clone(),
        parameters: parameters(&query, &placeholders),
        ..QueryPlan::default()
    };
    if request.values.is_empty() && !placeholders.is_empty() {
        return Ok(QueryPlan { needs_values: true, ..plan });
    }
    // The planner reads a row that it finds by a constant key, and prints its values in conditions.
    if !request.may_see_data {
        return Err(Error::forbidden(
            "this engine's plans can contain the values of rows, so they need the role admin",
        ));
    }
    let query = fill(&query, &placeholders, &request.values, literal)?;
    if is_change {
        plan.notes.push("this is the plan of the SELECT that finds the statement's rows".into());
    }
    if request.statement.contains("/*+") {
        plan.notes.push("the query's optimizer hints were left out".into());
    }
    let mut session = open_session(node, request.database.as_deref()).await?;
    // `PREPARE` refuses multiple statements, whereas the `EXPLAIN` below would run them.
    first_value(node, &mut session, &format!("PREPARE explained FROM {}", literal(&query))).await?;
    let json = first_value(node, &mut session, &format!("EXPLAIN FORMAT=JSON {query}")).await?;
    let tree = match dialect(node).vendor {
        Vendor::MariaDb => mariadb_plan::parse_plan(&json, &query)?,
        Vendor::MySql => mysql_plan::parse_plan(&json)?,
    };
    for scan in tree.flatten_into(&mut plan) {
        let database = scan.relation.schema.as_ref().or(request.database.as_ref());
        let Some(database) = database else { continue };
        let Some(target) = target::read(&mut session, database, &scan.relation.table).await? else {
            continue;
        };
        scan.advise(&target, tokens, &mut plan);
    }
    Ok(plan)
}

/// Opens a read-only transaction as the cluster's user. A digest has a space after the name of a
/// function, which needs `IGNORE_SPACE`. Version 2 of MySQL's JSON format is a tree with costs, and
/// is not the default in 8.4.
async fn open_session(node: &Node, database: Option<&str>) -> Result<Session> {
    let settings = format!(
        "SET SESSION sql_mode = 'IGNORE_SPACE', lock_wait_timeout = 5, innodb_lock_wait_timeout = 5 \
         /*M! , max_statement_time = {} */ \
         /*!80000 , max_execution_time = {}, information_schema_stats_expiry = 0, explain_json_format_version = 2 */",
        PLANNING_TIMEOUT.as_secs(),
        PLANNING_TIMEOUT.as_millis()
    );
    let mut session = connect::user_session(node, &settings).await?;
    if let Some(database) = database {
        session.run(ACTION, &format!("USE {}", ident(database))).await?;
    }
    session.run(ACTION, "SET SESSION TRANSACTION READ ONLY").await?;
    session.run(ACTION, "START TRANSACTION READ ONLY").await?;
    Ok(session)
}

/// Returns the first value of the statement's result.
async fn first_value(node: &Node, session: &mut Session, statement: &str) -> Result<String> {
    let rows = session.try_rows(statement).await.map_err(|e| explain_error(node, &e))?;
    Ok(rows.first().and_then(|row| cells(row).into_iter().next()).flatten().unwrap_or_default())
}

fn explain_error(node: &Node, e: &sqlx::Error) -> Error {
    match server_error(e) {
        Some((LOCK_WAIT_TIMEOUT, _)) => failures::locked(),
        Some((READ_ONLY_TRANSACTION, _)) => failures::would_write(),
        Some((number, _)) if STATEMENT_TIMEOUTS.contains(&number) => failures::too_slow(),
        Some((_, message)) => failures::refused(message),
        None => sql_error(&node.plan.name, ACTION, e),
    }
}
