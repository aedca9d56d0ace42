//! Runs SQL over HTTP: Mainstay's own statements, the probe, and assertion queries.

use super::{
    ClickHouse,
    config::{self, ADMIN},
};
use crate::http::{Api, HttpTarget, basic_auth, elements, text};
use async_trait::async_trait;
use mainstay_drivers::{
    Result,
    engine::{AssertionQueries, Exposure, MAX_RESULT_BYTES, NOT_THERE, Node},
};
use mainstay_engine_support::{
    netns, observe_without_server, staged::SERVER_STALL_TIMEOUT, start_parameters,
};
use mainstay_model::{
    Error, ErrorCode, Secret, Time,
    node::{EngineState, NodeObservation, NodeRole},
};
use reqwest::Method;
use std::time::Duration;

pub(super) type Rows = Vec<Vec<String>>;

/// Returns a client for the node's HTTP interface with this login.
pub(super) async fn api(node: &Node, user: &str, password: &Secret) -> Result<Api> {
    let address = (netns::address(node), config::http_port(node)).into();
    let target = if node.exposure == Exposure::Served {
        HttpTarget::Tcp(address)
    } else {
        HttpTarget::Isolated(address, netns::process(node).await?)
    };
    Ok(Api::new(&node.plan.name, target, basic_auth(user, password.reveal())))
}

/// Runs a statement, and returns its rows. Without `wait_end_of_query`, an error could follow the
/// status 200. `settings` are further URL parameters, each with a leading `&`.
async fn query(api: &Api, action: &str, sql: &str, settings: &str) -> Result<Rows> {
    let path = format!("/?default_format=JSONCompactStrings&wait_end_of_query=1{settings}");
    let response = api.fetch(Method::POST, &path, Some(&sql.into())).await?;
    if !response.status.is_success() || response.body.get("exception").is_some() {
        return Err(api.refusal_error(action, &response));
    }
    Ok(elements(&response.body["data"])
        .map(|row| elements(row).map(|value| text(value).to_string()).collect())
        .collect())
}

/// Runs a statement as Mainstay's administrative user.
pub(super) async fn query_rows(node: &Node, action: &str, sql: &str) -> Result<Rows> {
    query_rows_with_timeout(node, action, sql, SERVER_STALL_TIMEOUT).await
}

pub(super) async fn query_rows_with_timeout(
    node: &Node,
    action: &str,
    sql: &str,
    timeout: Duration,
) -> Result<Rows> {
    let api = api(node, ADMIN, &node.plan.accounts.admin).await?.with_timeout(timeout);
    query(&api, action, sql, "").await
}

/// Quotes a string literal with `'`, or an identifier with `` ` ``.
pub(super) fn quoted(quote: char, text: &str) -> String {
    format!("{quote}{}{quote}", text.replace('\\', "\\\\").replace(quote, &format!("\\{quote}")))
}

pub(super) async fn probe(node: &Node, now: Time) -> NodeObservation {
    match query_rows_with_timeout(
        node,
        "asking for its status",
        "SELECT 1",
        mainstay_drivers::engine::PROBE_TIMEOUT,
    )
    .await
    {
        Ok(_) => NodeObservation {
            state: EngineState::Ready,
            role: Some(NodeRole::Primary),
            detail: None,
            pending_settings: start_parameters::pending_settings(&config::parameters(), node)
                .await
                .unwrap_or_default(),
            ..NodeObservation::unknown(now, "")
        },
        Err(e) if e.code == ErrorCode::NoServer => observe_without_server(node, now).await,
        Err(e) => NodeObservation::unknown(now, e.message),
    }
}

#[async_trait]
impl AssertionQueries for ClickHouse {
    fn syntax(&self) -> &'static str {
        "one SELECT, without FORMAT"
    }

    /// Runs the query read-only as the cluster's user. The result has a line for each row, tabs
    /// between the columns, and an empty text for NULL, which ClickHouse sends as `ᴺᵁᴸᴸ`.
    async fn run_query(&self, node: &Node, sql: &str, timeout: Duration) -> Result<String> {
        let user = &node.plan.accounts.user;
        let sql = sql.trim().trim_end_matches(';');
        let limits = format!(
            "&max_execution_time={}&max_result_bytes={MAX_RESULT_BYTES}&readonly=1",
            timeout.as_secs().max(1)
        );
        let api = api(node, &user.user, &user.password).await?.with_timeout(2 * timeout);
        match query(&api, "asking", &format!("SELECT * FROM (\n{sql}\n)"), &limits).await {
            Ok(rows) => Ok(rows
                .iter()
                .map(|row| row.join("\t").replace("ᴺᵁᴸᴸ", ""))
                .collect::<Vec<_>>()
                .join("\n")),
            // These codes mean an unknown identifier, table or database.
            Err(e)
                if ["Code: 47.", "Code: 60.", "Code: 81."]
                    .iter()
                    .any(|code| e.message.contains(code)) =>
            {
                Err(e.with_code(NOT_THERE))
            }
            Err(e) if e.is_transient() => Err(e),
            Err(e) => Err(Error::invalid("query", e.message)),
        }
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn no_name_leaves_its_quotes() {
        assert_eq!(super::quoted('`', r"a`b\"), r"`a\`b\\`");
    }
}
