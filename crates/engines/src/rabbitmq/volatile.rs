//! Finds the queues whose messages would be lost. A backup of a running broker has no messages, and
//! a node that stops drops the transient messages of its classic queues.

use super::{
    RabbitMq,
    api::{cli_output, current_queues, management_api},
    member::Member,
};
use crate::http::text;
use async_trait::async_trait;
use base64::{Engine as _, engine::general_purpose::STANDARD};
use mainstay_drivers::{
    Result,
    engine::Node,
    volatile::{Disruption, VolatileData, VolatileKind},
};
use mainstay_model::Error;
use serde::Deserialize;
use serde_json::Value;

/// An Erlang expression that prints the lengths of all queues as JSON, in Base64 so that no
/// terminal encoding changes it. The management API has only statistics, which lack the messages of
/// the last seconds. So does `info` for a quorum queue, and `stat` lacks unacknowledged messages,
/// so the larger of both counts. A queue that does not answer has no length.
const LENGTHS: &str = "
    Count = fun(Q) ->
        try
            {ok, Ready, _} = rabbit_amqqueue:stat(Q),
            Info = rabbit_amqqueue:info(Q, [messages, messages_persistent]),
            Numbers = maps:from_list([Item || {_, N} = Item <- Info, is_integer(N)]),
            Numbers#{messages => max(Ready, maps:get(messages, Numbers))}
        catch _:_ -> #{} end
    end,
    Describe = fun(Q) ->
        {resource, Host, queue, Name} = amqqueue:get_name(Q),
        maps:merge(Count(Q), #{vhost => Host, name => Name})
    end,
    base64:encode_to_string(iolist_to_binary(
        rabbit_json:encode(lists:map(Describe, rabbit_amqqueue:list())))).";

#[derive(Deserialize)]
struct QueueLength {
    vhost: String,
    name: String,
    messages: Option<u64>,
    #[serde(default)]
    messages_persistent: u64,
}

#[async_trait]
impl VolatileData for RabbitMq {
    fn volatile_kind(&self) -> VolatileKind {
        VolatileKind {
            lost_by: vec![Disruption::Stop, Disruption::Deletion],
            term: "messages of queues".into(),
            advice: "let consumers take them first".into(),
        }
    }

    async fn find_volatile(
        &self,
        node: &Node,
        disruption: Disruption,
        database: Option<&str>,
    ) -> Result<Vec<String>> {
        let own_name = Member::read(node).await?.name(node);
        let is_stop = disruption == Disruption::Stop;
        let mut queues = current_queues(&management_api(node)).await?;
        // An exclusive queue ends with its connection in any case. A stop affects only the classic
        // queues on this node.
        queues.retain(|queue| {
            queue["exclusive"] != true
                && database.is_none_or(|wanted| queue["vhost"] == wanted)
                && (!is_stop || queue["type"] == "classic" && queue["node"] == own_name.as_str())
        });
        if queues.is_empty() {
            return Ok(vec![]);
        }
        let lengths = read_lengths(node, &own_name).await?;
        let loses_messages = |queue: &&Value| {
            let is_same = |length: &&QueueLength| {
                queue["vhost"] == length.vhost && queue["name"] == length.name
            };
            // A queue without an entry was deleted meanwhile.
            lengths.iter().find(is_same).is_some_and(|length| {
                let is_kept = is_stop && queue["durable"] == true;
                let kept = if is_kept { length.messages_persistent } else { 0 };
                // A stream reports its length only from time to time.
                queue["type"] == "stream" || length.messages.is_none_or(|all| all > kept)
            })
        };
        let describe =
            |queue: &Value| format!("{} in {}", text(&queue["name"]), text(&queue["vhost"]));
        Ok(queues.iter().filter(loses_messages).map(describe).collect())
    }
}

async fn read_lengths(node: &Node, own_name: &str) -> Result<Vec<QueueLength>> {
    let expression = LENGTHS.trim().replace('\n', " ");
    let output = cli_output(node, "rabbitmqctl", own_name, &["eval", &expression]).await?;
    let json = STANDARD.decode(output.trim().trim_matches('"')).map_err(Error::internal)?;
    serde_json::from_slice(&json).map_err(Error::internal)
}
