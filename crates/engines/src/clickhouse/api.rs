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
use mainstay_engine_support::{netns, staged::STILL, start_parameters, without_server};
use mainstay_model::{
    Error, ErrorCode, Secret, Time,
    node::{EngineState, NodeObservation, NodeRole},
};
use reqwest::Method;
use std::time::Duration;

pub(super) type Rows = Vec<Vec<String>>;

pub(super) async fn api(node: &Node, user: &str, password: &Secret) -> Result<Api> {
    let address = (netns::address(node), config::port(node)).into();
    let at = if node.exposure == Exposure::Served {
        HttpTarget::Tcp(address)
    } else {
        HttpTarget::Isolated(address, netns::process(node).await?)
    };
    Ok(Api::new(&node.plan.name, at, basic_auth(user, password.reveal())))
}

/// Without `wait_end_of_query`, an error may follow the status 200.
async fn query(api: &Api, doing: &str, sql: &str, settings: &str) -> Result<Rows> {
    let path = format!("/?default_format=JSONCompactStrings&wait_end_of_query=1{settings}");
    let answer = api.fetch(Method::POST, &path, Some(&sql.into())).await?;
    if !answer.status.is_success() || answer.body.get("exception").is_some() {
        return Err(api.refused(doing, &answer));
    }
    Ok(elements(&answer.body["data"])
        .map(|row| elements(row).map(|value| text(value).to_string()).collect())
        .collect())
}

pub(super) async fn rows(node: &Node, doing: &str, sql: &str) -> Result<Rows> {
    rows_within(node, doing, sql, STILL).await
}

pub(super) async fn rows_within(
    node: &Node,
    doing: &str,
    sql: &str,
    within: Duration,
) -> Result<Rows> {
    query(&api(node, ADMIN, &node.plan.accounts.admin).await?.with_timeout(within), doing, sql, "")
        .await
}

/// As a string with `'`, or as a name with `` ` ``.
pub(super) fn quoted(quote: char, text: &str) -> String {
    format!("{quote}{}{quote}", text.replace('\\', "\\\\").replace(quote, &format!("\\{quote}")))
}

pub(super) async fn probe(node: &Node, now: Time) -> NodeObservation {
    match rows_within(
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
            pending_settings: start_parameters::waiting(&config::parameters(), node)
                .await
                .unwrap_or_default(),
            ..NodeObservation::unknown(now, "")
        },
        Err(e) if e.code == ErrorCode::NoServer => without_server(node, now).await,
        Err(e) => NodeObservation::unknown(now, e.message),
    }
}

#[async_trait]
impl AssertionQueries for ClickHouse {
    fn syntax(&self) -> &'static str {
        "one SELECT, without FORMAT"
    }

    async fn run_query(&self, node: &Node, question: &str, within: Duration) -> Result<String> {
        let user = &node.plan.accounts.user;
        let question = question.trim().trim_end_matches(';');
        let limits = format!(
            "&max_execution_time={}&max_result_bytes={MAX_RESULT_BYTES}&readonly=1",
            within.as_secs().max(1)
        );
        let api = api(node, &user.user, &user.password).await?.with_timeout(2 * within);
        match query(&api, "asking", &format!("SELECT * FROM (\n{question}\n)"), &limits).await {
            Ok(rows) => Ok(rows
                .iter()
                .map(|row| row.join("\t").replace("ᴺᵁᴸᴸ", ""))
                .collect::<Vec<_>>()
                .join("\n")),
            Err(e)
                if ["Code: 47.", "Code: 60.", "Code: 81."]
                    .iter()
                    .any(|unknown| e.message.contains(unknown)) =>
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
