//! `mainstay cluster topics`, `mainstay cluster queues` and `mainstay cluster indices`

use crate::{
    args::objects::ObjectList,
    exit::{Exit, Failure, Outcome},
    output::{Show, bytes, escaped, note, note_warnings, paragraphs, verbatim_grid},
    session::Session,
};
use mainstay_api_types::routes;
use mainstay_model::objects::{
    ClusterObjects, ConsumerLag, IndexStats, ObjectKind, QueueStats, TopicStats,
};
use serde::Serialize;

const UNKNOWN: &str = "unknown";

/// The server's answer, and whether a filter may be the reason for an empty list.
#[derive(Serialize)]
#[serde(transparent)]
struct Listing<'a> {
    objects: &'a ClusterObjects,
    #[serde(skip)]
    is_filtered: bool,
}

pub(crate) async fn run(session: &Session, args: ObjectList, kind: ObjectKind) -> Outcome<()> {
    let query = [("filter", args.filter.as_deref())];
    let objects = session
        .get(routes::list_cluster_objects(&args.cluster).with_optional_query(&query))
        .await?;
    if objects.kind != kind {
        return Err(Failure::usage(format!(
            "cluster {0} has no {1}; use `mainstay cluster {2} {0}`",
            args.cluster,
            kind.as_str(),
            objects.kind.text(ObjectKind::as_str)
        )));
    }
    session.show(&Listing { objects: &objects, is_filtered: args.filter.is_some() })?;
    for (count, noun) in [(objects.omitted, kind.as_str()), (objects.omitted_lags, "consumer lags")]
    {
        if count > 0 {
            note(format!("warning: the list of {noun} leaves out {count}; use --filter"));
        }
    }
    note_warnings(&objects.warnings);
    if !objects.warnings.is_empty() {
        let message = format!(
            "the {0} of {1} were read only in part; see `mainstay cluster show {1}`, and try again",
            kind.as_str(),
            args.cluster
        );
        return Err(Failure::new(Exit::Failed, message));
    }
    Ok(())
}

fn number_or_unknown(figure: Option<u64>) -> String {
    figure.map_or_else(|| UNKNOWN.into(), |figure| figure.to_string())
}

fn text_or_unknown(word: Option<&str>) -> String {
    escaped(word.unwrap_or(UNKNOWN))
}

fn list<T>(if_empty: &str, header: &[&str], rows: &[T], cells: fn(&T) -> Vec<String>) -> String {
    if rows.is_empty() { if_empty.into() } else { verbatim_grid(header, rows.iter().map(cells)) }
}

fn topic_cells(topic: &TopicStats) -> Vec<String> {
    vec![
        escaped(&topic.name),
        number_or_unknown(topic.messages),
        topic.partitions.to_string(),
        topic.under_replicated_partitions.to_string(),
        topic.offline_partitions.to_string(),
    ]
}

fn lag_cells(lag: &ConsumerLag) -> Vec<String> {
    vec![
        escaped(&lag.group),
        escaped(&lag.topic),
        number_or_unknown(lag.lag),
        text_or_unknown(lag.state.as_deref()),
    ]
}

fn queue_cells(queue: &QueueStats) -> Vec<String> {
    vec![
        escaped(&queue.name),
        escaped(&queue.vhost),
        text_or_unknown(queue.queue_type.as_deref()),
        text_or_unknown(queue.state.as_deref()),
        number_or_unknown(queue.messages),
        number_or_unknown(queue.ready),
        number_or_unknown(queue.unacknowledged),
        number_or_unknown(queue.consumers),
    ]
}

fn index_cells(index: &IndexStats) -> Vec<String> {
    vec![
        escaped(&index.name),
        text_or_unknown(index.health.map(|health| health.text(|known| known.as_str()))),
        if index.closed { "closed".into() } else { "open".into() },
        number_or_unknown(index.documents),
        index.size_bytes.map_or_else(|| UNKNOWN.into(), bytes),
        number_or_unknown(index.shards),
        number_or_unknown(index.replicas),
    ]
}

/// Returns the message for an empty list. After a partial read, that does not prove that there is
/// nothing.
fn empty_text(noun: &str, is_filtered: bool, is_complete: bool) -> String {
    match (is_complete, is_filtered) {
        (false, _) => format!("no {noun} could be read"),
        (true, true) => format!("no {noun} match the filter"),
        (true, false) => format!("no {noun}"),
    }
}

impl Show for Listing<'_> {
    fn to_text(&self) -> String {
        let objects = self.objects;
        let if_empty = |noun: &str| empty_text(noun, self.is_filtered, objects.warnings.is_empty());
        match objects.kind.known() {
            // `run` shows only the kind that was asked for.
            None => String::new(),
            Some(ObjectKind::Topics) => {
                let header = ["topic", "messages", "partitions", "under-replicated", "offline"];
                let topics = list(&if_empty("topics"), &header, &objects.topics, topic_cells);
                let header = ["consumer group", "topic", "lag", "state"];
                let no_groups = if_empty("consumer groups with committed offsets");
                paragraphs(&[topics, list(&no_groups, &header, &objects.consumer_lags, lag_cells)])
            }
            Some(ObjectKind::Queues) => {
                let header = [
                    "queue",
                    "virtual host",
                    "type",
                    "state",
                    "messages",
                    "ready",
                    "unacknowledged",
                    "consumers",
                ];
                list(&if_empty("queues"), &header, &objects.queues, queue_cells)
            }
            Some(ObjectKind::Indices) => {
                let header =
                    ["index", "health", "state", "documents", "size", "shards", "replicas"];
                list(&if_empty("indices"), &header, &objects.indices, index_cells)
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_empty_list_says_why_it_is_empty() {
        assert_eq!(empty_text("queues", false, true), "no queues");
        assert_eq!(empty_text("queues", true, true), "no queues match the filter");
        assert_eq!(empty_text("queues", true, false), "no queues could be read");
    }
}
