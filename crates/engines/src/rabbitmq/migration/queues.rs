//! Finds the queues with messages that can be moved, and counts those messages.

use crate::{http::text, rabbitmq::api::format_names};
use mainstay_drivers::Result;
use mainstay_engine_support::migrating::sanitize_server_message;
use mainstay_model::{Error, ErrorCode};
use serde_json::{Value, json};
use std::{collections::BTreeMap, time::Duration};

/// The time after which every queue has reported its length. A quorum queue does so every five
/// seconds.
pub(super) const REPORT_DELAY: Duration = Duration::from_secs(6);

/// The fields of a queue that come from statistics, and the request for them.
pub(super) const DETAIL_FIELDS: [&str; 3] =
    ["consumers", "message_bytes", "effective_policy_definition"];
pub(super) const DETAILS_PATH: &str =
    "queues?columns=vhost,name,consumers,message_bytes,effective_policy_definition";

/// The virtual host and the name.
pub(super) type QueueKey = (String, String);

pub(super) fn queue_key(queue: &Value) -> QueueKey {
    (text(&queue["vhost"]).into(), text(&queue["name"]).into())
}

/// Copies `fields` from the entries of `details` to the same queues in `queues`. A field that an
/// entry lacks is skipped.
pub(super) fn copy_fields(queues: &mut [Value], details: &[Value], fields: &[&str]) {
    let by_key: BTreeMap<QueueKey, &Value> =
        details.iter().map(|entry| (queue_key(entry), entry)).collect();
    for queue in queues {
        let entry = by_key.get(&queue_key(queue));
        if let (Some(entry), Some(queue)) = (entry, queue.as_object_mut()) {
            let present = fields.iter().filter(|field| !entry[**field].is_null());
            queue.extend(present.map(|field| (field.to_string(), entry[*field].clone())));
        }
    }
}

/// Whether the queue belongs to a client that is connected to the source. A shovel that leaves an
/// auto-delete queue would delete it, with the messages that it still has.
pub(super) fn is_temporary(queue: &Value) -> bool {
    queue["exclusive"] == true
        || queue["auto_delete"] == true
        || text(&queue["name"]).starts_with("amq.")
}

/// Whether a shovel can move the queue's messages. Reading does not empty a stream, so a shovel
/// would neither end nor know where to resume.
pub(super) fn is_movable(queue: &Value) -> bool {
    !is_temporary(queue) && queue["type"] != "stream"
}

/// Lists the first few names, sanitized for a message. Returns `None` if there are none.
pub(super) fn format_names_if_any<'a>(
    queues: impl IntoIterator<Item = &'a Value>,
) -> Option<String> {
    let queues: Vec<&Value> = queues.into_iter().collect();
    (!queues.is_empty()).then(|| sanitize_server_message(&format_names(queues)))
}

/// Returns the movable queues that have messages, each with only its key and its length. Fails if a
/// queue reports no length.
pub(super) fn nonempty_movable_queues(queues: &[Value]) -> Result<Vec<Value>> {
    let movable = || queues.iter().filter(|queue| is_movable(queue));
    if let Some(unreported) =
        format_names_if_any(movable().filter(|queue| !queue["messages"].is_u64()))
    {
        let message = format!(
            "these queues report no length: {unreported}; start the nodes that are down, and try again"
        );
        return Err(Error::unavailable(ErrorCode::SourceUnreadable, message));
    }
    let summary = |queue: &Value| {
        let (vhost, name) = queue_key(queue);
        json!({ "vhost": vhost, "name": name, "messages": message_count(queue) })
    };
    Ok(movable().filter(|queue| message_count(queue) > 0).map(summary).collect())
}

fn message_count(queue: &Value) -> u64 {
    queue["messages"].as_u64().unwrap_or_default()
}

pub(super) fn total_messages(queues: &[Value]) -> u64 {
    queues.iter().map(message_count).fold(0, u64::saturating_add)
}

/// Names the queues from which a client of the source takes messages.
pub(super) fn names_with_consumers(queues: &[Value]) -> Option<String> {
    let is_positive =
        |queue: &Value, field: &str| queue[field].as_u64().is_some_and(|count| count > 0);
    format_names_if_any(queues.iter().filter(|queue| {
        is_movable(queue)
            && (is_positive(queue, "consumers") || is_positive(queue, "messages_unacknowledged"))
    }))
}

/// Returns notes about the queues that have fewer or more messages in the target than they had at
/// the source before the move.
pub(super) fn length_difference_notes(before: &[Value], after: &[Value]) -> Vec<String> {
    let longer_in_first = |first: &[Value], second: &[Value]| {
        let lengths: BTreeMap<QueueKey, u64> =
            second.iter().map(|queue| (queue_key(queue), message_count(queue))).collect();
        format_names_if_any(first.iter().filter(|queue| {
            lengths.get(&queue_key(queue)).copied().unwrap_or_default() < message_count(queue)
        }))
    };
    let fewer = longer_in_first(before, after).map(|queues| {
        format!(
            "these queues have fewer messages than they had at the source, as some expired, were \
             dropped by a limit or were consumed there: {queues}"
        )
    });
    let more = longer_in_first(after, before).map(|queues| {
        format!(
            "these queues have more messages than they had at the source, as some were published \
             or dead-lettered meanwhile, or are duplicates from an interruption: {queues}"
        )
    });
    fewer.into_iter().chain(more).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn queue(name: &str, messages: u64) -> Value {
        json!({ "vhost": "/", "name": name, "messages": messages })
    }

    #[test]
    fn only_lasting_queues_with_messages_are_moved() {
        let stream = json!({ "vhost": "/", "name": "log", "type": "stream" });
        let reply = json!({ "vhost": "/", "name": "reply", "auto_delete": true, "messages": 1 });
        let queues = [queue("orders", 2), queue("idle", 0), queue("amq.gen-1", 1), stream, reply];
        assert_eq!(nonempty_movable_queues(&queues).unwrap(), [queue("orders", 2)]);
    }

    #[test]
    fn a_queue_without_a_length_is_not_empty() {
        let mut queues =
            [json!({ "vhost": "/", "name": "a" }), json!({ "vhost": "/", "name": "b" })];
        copy_fields(&mut queues, &[queue("a", 0)], &["messages"]);
        let error = nonempty_movable_queues(&queues).unwrap_err();
        assert!(error.message.contains("no length: b;"), "{error}");
    }

    #[test]
    fn lost_and_duplicated_messages_are_named() {
        let before = [queue("same", 1), queue("expired", 1), queue("twice", 1)];
        let notes = length_difference_notes(&before, &[queue("same", 1), queue("twice", 2)]);
        assert_eq!(notes.len(), 2, "{notes:?}");
        assert!(notes[0].ends_with(": expired"), "{notes:?}");
        assert!(notes[1].ends_with(": twice"), "{notes:?}");
        assert!(length_difference_notes(&before, &before).is_empty());
    }
}
