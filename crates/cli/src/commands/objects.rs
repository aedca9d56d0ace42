//! `mainstay cluster topics`, `mainstay cluster queues` and `mainstay cluster indices`

use crate::{
    args::objects::ObjectList,
    exit::{Exit, Failure, Outcome},
    output::{Show, bytes, escaped, note, paragraphs, verbatim_grid},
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
    found: &'a ClusterObjects,
    #[serde(skip)]
    is_filtered: bool,
}

pub(crate) async fn run(s: &Session, a: ObjectList, kind: ObjectKind) -> Outcome {
    let query = Vec::from_iter(a.filter.as_deref().map(|filter| ("filter", filter)));
    let found = s.get(routes::list_cluster_objects(&a.cluster).with_query(&query)).await?;
    if found.kind != kind {
        return Err(Failure::usage(format!(
            "cluster {0} has no {1}; use `mainstay cluster {2} {0}`",
            a.cluster,
            kind.as_str(),
            found.kind.as_str()
        )));
    }
    s.show(&Listing { found: &found, is_filtered: a.filter.is_some() })?;
    for (count, things) in [(found.omitted, kind.as_str()), (found.omitted_lags, "consumer lags")] {
        if count > 0 {
            note(format!("warning: the list of {things} leaves out {count}; use --filter"));
        }
    }
    found.warnings.iter().for_each(|warning| note(format!("warning: {warning}")));
    if !found.warnings.is_empty() {
        let sentence = format!(
            "the {0} of {1} were read only in part; see `mainstay cluster show {1}`, and try again",
            kind.as_str(),
            a.cluster
        );
        return Err(Failure::new(Exit::Failed, sentence));
    }
    Ok(Exit::Done)
}

fn number(figure: Option<u64>) -> String {
    figure.map_or_else(|| UNKNOWN.into(), |figure| figure.to_string())
}

fn word(word: Option<&str>) -> String {
    escaped(word.unwrap_or(UNKNOWN))
}

fn list<T>(none: &str, header: &[&str], rows: &[T], cells: fn(&T) -> Vec<String>) -> String {
    if rows.is_empty() { none.into() } else { verbatim_grid(header, rows.iter().map(cells)) }
}

fn topic_cells(topic: &TopicStats) -> Vec<String> {
    vec![
        escaped(&topic.name),
        number(topic.messages),
        topic.partitions.to_string(),
        topic.under_replicated_partitions.to_string(),
        topic.offline_partitions.to_string(),
    ]
}

fn lag_cells(lag: &ConsumerLag) -> Vec<String> {
    vec![escaped(&lag.group), escaped(&lag.topic), number(lag.lag), word(lag.state.as_deref())]
}

fn queue_cells(queue: &QueueStats) -> Vec<String> {
    vec![
        escaped(&queue.name),
        escaped(&queue.vhost),
        word(queue.queue_type.as_deref()),
        word(queue.state.as_deref()),
        number(queue.messages),
        number(queue.ready),
        number(queue.unacknowledged),
        number(queue.consumers),
    ]
}

fn index_cells(index: &IndexStats) -> Vec<String> {
    vec![
        escaped(&index.name),
        word(index.health.map(|health| health.as_str())),
        if index.closed { "closed".into() } else { "open".into() },
        number(index.documents),
        index.size_bytes.map_or_else(|| UNKNOWN.into(), bytes),
        number(index.shards),
        number(index.replicas),
    ]
}

/// After a partial reading, an empty list does not prove that there is nothing.
fn empty_text(things: &str, is_filtered: bool, is_complete: bool) -> String {
    match (is_complete, is_filtered) {
        (false, _) => format!("no {things} could be read"),
        (true, true) => format!("no {things} match the filter"),
        (true, false) => format!("no {things}"),
    }
}

impl Show for Listing<'_> {
    fn people(&self) -> String {
        let found = self.found;
        let none = |things: &str| empty_text(things, self.is_filtered, found.warnings.is_empty());
        match found.kind {
            ObjectKind::Topics => {
                let header = ["topic", "messages", "partitions", "under-replicated", "offline"];
                let topics = list(&none("topics"), &header, &found.topics, topic_cells);
                let header = ["consumer group", "topic", "lag", "state"];
                let no_groups = none("consumer groups with committed offsets");
                paragraphs(&[topics, list(&no_groups, &header, &found.consumer_lags, lag_cells)])
            }
            ObjectKind::Queues => {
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
                list(&none("queues"), &header, &found.queues, queue_cells)
            }
            ObjectKind::Indices => {
                let header =
                    ["index", "health", "state", "documents", "size", "shards", "replicas"];
                list(&none("indices"), &header, &found.indices, index_cells)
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
