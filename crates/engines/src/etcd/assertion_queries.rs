//! Assertion queries for etcd: the value of a key, or the number of keys with a prefix.

use super::{
    Etcd,
    api::{encode_key, parse_number, prefix_range, read_range},
};
use crate::http::text;
use async_trait::async_trait;
use base64::{Engine as _, engine::general_purpose::STANDARD};
use mainstay_drivers::{
    Result,
    engine::{AssertionQueries, MAX_RESULT_BYTES, Node},
};
use mainstay_model::Error;
use serde_json::json;
use std::time::Duration;

#[async_trait]
impl AssertionQueries for Etcd {
    fn syntax(&self) -> &'static str {
        "get KEY, or count PREFIX"
    }

    async fn run_query(&self, node: &Node, query: &str, timeout: Duration) -> Result<String> {
        let (verb, key) = mainstay_engine_support::verb_and_name(query);
        match &*verb {
            "get" if !key.is_empty() => {
                let response = read_range(node, json!({ "key": encode_key(key) }), timeout).await?;
                let value =
                    STANDARD.decode(text(&response["kvs"][0]["value"])).map_err(Error::internal)?;
                if value.len() > MAX_RESULT_BYTES {
                    return Err(Error::invalid(
                        "query",
                        format!(
                            "the value has more than {MAX_RESULT_BYTES} bytes; ask for a smaller one"
                        ),
                    ));
                }
                Ok(String::from_utf8_lossy(&value).into_owned())
            }
            "count" => {
                let [first, end] = prefix_range(key);
                let request = json!({ "key": first, "range_end": end, "count_only": true });
                let response = read_range(node, request, timeout).await?;
                Ok(parse_number(&response["count"]).to_string())
            }
            _ => Err(Error::invalid("query", format!("must be {}", self.syntax()))),
        }
    }
}
