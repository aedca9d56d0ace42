//! Assertion queries for OpenSearch: counts the documents of an index, optionally filtered by a
//! query string.

use super::{OpenSearch, accounts::cluster_user_api};
use crate::http::encode_name;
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

    async fn run_query(&self, node: &Node, query: &str, timeout: Duration) -> Result<String> {
        let (verb, rest) = mainstay_engine_support::verb_and_name(query);
        let (index, query_string) = rest.split_once(' ').unwrap_or((rest, "*"));
        if verb != "count" || index.trim_matches('.').is_empty() {
            return Err(Error::invalid("query", format!("must be {}", self.syntax())));
        }
        let api = cluster_user_api(node)?.with_timeout(timeout + Duration::from_secs(5));
        let search_timeout = format!("{}ms", timeout.as_millis());
        let search = json!({ "size": 0, "track_total_hits": true, "timeout": search_timeout, "query": { "query_string": { "query": query_string } } });
        let response = api
            .fetch(
                Method::POST,
                &format!("/{}/_search?allow_partial_search_results=false", encode_name(index)),
                Some(&search),
            )
            .await?;
        match response.status.as_u16() {
            200 => Ok(response.body["hits"]["total"]["value"].to_string()),
            404 => Err(Error::failed(NOT_THERE, format!("there is no index {}", sanitize(index)))),
            400 => Err(Error::invalid("query", response.reason())),
            _ => Err(api.refusal_error("counting documents", &response)),
        }
    }
}
