//! Assertion queries for RabbitMQ: the number of queues, or of the messages in a queue.

use super::{
    RabbitMq,
    api::{management_api, queues_with_lengths},
    backups::has_messages,
};
use async_trait::async_trait;
use mainstay_drivers::{
    Result,
    engine::{AssertionQueries, NOT_THERE, Node},
};
use mainstay_model::{Error, ErrorCode, backup::BackupMetadata, error::sanitize};
use std::time::Duration;

#[async_trait]
impl AssertionQueries for RabbitMq {
    fn syntax(&self) -> &'static str {
        "queues, or messages QUEUE (in all virtual hosts together)"
    }

    async fn run_query(&self, node: &Node, query: &str, timeout: Duration) -> Result<String> {
        let (verb, name) = mainstay_engine_support::verb_and_name(query);
        let list_queues =
            async || queues_with_lengths(&management_api(node).with_timeout(timeout)).await;
        match (&*verb, name) {
            ("queues", "") => Ok(list_queues().await?.len().to_string()),
            ("messages", name) if !name.is_empty() => {
                let lengths: Vec<_> = list_queues()
                    .await?
                    .iter()
                    .filter(|queue| queue["name"] == name)
                    .map(|queue| queue["messages"].as_u64())
                    .collect();
                if lengths.is_empty() {
                    return Err(Error::failed(
                        NOT_THERE,
                        format!("there is no queue {}", sanitize(name)),
                    ));
                }
                let unknown = || {
                    Error::failed(
                        ErrorCode::NotReported,
                        format!("the queue {} has not reported its length yet", sanitize(name)),
                    )
                };
                lengths
                    .into_iter()
                    .sum::<Option<u64>>()
                    .map(|sum| sum.to_string())
                    .ok_or_else(unknown)
            }
            _ => Err(Error::invalid("query", format!("must be {}", self.syntax()))),
        }
    }

    fn applies_to(&self, query: &str, backup: &BackupMetadata) -> bool {
        has_messages(backup) || mainstay_engine_support::verb_and_name(query).0 != "messages"
    }
}
