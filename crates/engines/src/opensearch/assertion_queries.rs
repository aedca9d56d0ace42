//! Assertion queries for OpenSearch: counts the documents of an index, optionally filtered by a
//! query string.

use super::{OpenSearch, accounts::as_user};
use async_trait::async_trait;
use mainstay_drivers::{
    Result,
    engine::{AssertionQueries, NOT_THERE, Node},
};
use mainstay_model::{Error, error::sanitize};
use reqwest::Method;
use serde_json::json;
use std::time::Duration;

#[async_trait]
impl AssertionQueries for OpenSearch {
    fn syntax(&self) -> &'static str {
        "count INDEX, or count INDEX QUERY with a query string such as status:paid"
    }

    async fn run_query(&self, node: &Node, question: &str, within: Duration) -> Result<String> {
        let (verb, rest) = mainstay_engine_support::verb_and_name(question);
        let (index, query) = rest.split_once(' ').unwrap_or((rest, "*"));
        if verb != "count" || index.trim_matches('.').is_empty() {
            return Err(Error::invalid("query", format!("must be {}", self.syntax())));
        }
        let api = as_user(node)?.with_timeout(within + Duration::from_secs(5));
        let limit = format!("{}ms", within.as_millis());
        let search = json!({ "size": 0, "track_total_hits": true, "timeout": limit, "query": { "query_string": { "query": query } } });
        let answer = api
            .fetch(
                Method::POST,
                &format!("/{}/_search?allow_partial_search_results=false", in_path(index)),
                Some(&search),
            )
            .await?;
        match answer.status.as_u16() {
            200 => Ok(answer.body["hits"]["total"]["value"].to_string()),
            404 => Err(Error::failed(NOT_THERE, format!("there is no index {}", sanitize(index)))),
            400 => Err(Error::invalid("query", answer.reason())),
            _ => Err(api.refused("counting documents", &answer)),
        }
    }
}

pub(super) fn in_path(name: &str) -> String {
    name.bytes()
        .map(|byte| {
            if byte.is_ascii_alphanumeric() {
                char::from(byte).to_string()
            } else {
                format!("%{byte:02X}")
            }
        })
        .collect()
}
