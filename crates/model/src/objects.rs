//! The topics, queues or indices of a cluster, with the figures that their operators watch. A
//! figure that could not be read is `None`.

use crate::open_enum::OpenEnum;
use serde::{Deserialize, Serialize};
use std::cmp::Reverse;
use utoipa::ToSchema;

/// The most entries of one list. This also limits the series of a cluster in `/metrics`.
pub const MAX_OBJECTS: usize = 1_000;
/// Consumer groups with a longer name are left out. A client chooses the name of its group, and
/// Kafka accepts up to 32 KiB.
const MAX_GROUP_BYTES: usize = 500;

/// What an engine keeps its data in.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum ObjectKind {
    Topics,
    Queues,
    Indices,
}

impl ObjectKind {
    /// Every kind.
    pub const ALL: [ObjectKind; 3] = [ObjectKind::Topics, ObjectKind::Queues, ObjectKind::Indices];

    /// The name of the kind, which is also that of the engine's capability.
    pub fn as_str(self) -> &'static str {
        match self {
            ObjectKind::Topics => "topics",
            ObjectKind::Queues => "queues",
            ObjectKind::Indices => "indices",
        }
    }
}

/// The topics, queues or indices of a cluster. Each list has at most 1,000 entries.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct ClusterObjects {
    /// Which list the engine fills. The others are empty. `consumer_lags` belongs to `topics`.
    #[schema(value_type = ObjectKind)]
    pub kind: OpenEnum<ObjectKind>,
    /// Topics: those with offline or under-replicated partitions first, then the largest.
    pub topics: Vec<TopicStats>,
    /// The lag of each consumer group in each topic: unknown lags first, then the largest.
    pub consumer_lags: Vec<ConsumerLag>,
    /// Queues: those of unknown length first, then the longest.
    pub queues: Vec<QueueStats>,
    /// Indices: the least healthy first, then the largest.
    pub indices: Vec<IndexStats>,
    /// How many topics, queues or indices are left out because of the limit.
    pub omitted: u64,
    /// How many consumer lags are left out because of the limit, or because the name of the group
    /// has more than 500 bytes.
    pub omitted_lags: u64,
    /// What could not be read, one sentence each. Consumer groups may then be missing.
    pub warnings: Vec<String>,
}

/// A topic and the state of its partitions.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct TopicStats {
    /// Name of the topic.
    pub name: String,
    /// Number of partitions.
    pub partitions: u64,
    /// Partitions without a leader.
    pub offline_partitions: u64,
    /// Partitions with a replica that is not in sync.
    pub under_replicated_partitions: u64,
    /// How many offsets the partitions span. With transactions or compaction, there are fewer
    /// messages than that. `null` if a partition could not be read.
    pub messages: Option<u64>,
}

/// How far a consumer group is behind in a topic.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct ConsumerLag {
    /// Name of the consumer group.
    pub group: String,
    /// Name of the topic.
    pub topic: String,
    /// State of the group in the engine's words, such as `stable`, or `empty` without consumers.
    pub state: Option<String>,
    /// Offsets that the group has yet to commit, in all partitions together. `null` if unknown.
    pub lag: Option<u64>,
}

/// A queue or stream, with its depth and its consumers.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct QueueStats {
    /// Virtual host of the queue.
    pub vhost: String,
    /// Name of the queue.
    pub name: String,
    /// Type of the queue, such as `quorum`, `classic` or `stream`. `null` if unknown.
    pub queue_type: Option<String>,
    /// State in the engine's words, such as `running`, `minority` or `down`. `null` if unknown.
    pub state: Option<String>,
    /// Ready and unacknowledged messages together. `null` if unknown.
    pub messages: Option<u64>,
    /// Messages that wait for a consumer. `null` if unknown.
    pub ready: Option<u64>,
    /// Messages that were delivered and are not acknowledged yet. `null` if unknown.
    pub unacknowledged: Option<u64>,
    /// Number of consumers. `null` if unknown.
    pub consumers: Option<u64>,
}

/// The health of an index: `red` lacks a primary shard, and `yellow` lacks a replica.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum IndexHealth {
    Red,
    Yellow,
    Green,
}

impl IndexHealth {
    /// The word that the API has for it.
    pub fn as_str(self) -> &'static str {
        match self {
            IndexHealth::Red => "red",
            IndexHealth::Yellow => "yellow",
            IndexHealth::Green => "green",
        }
    }
}

/// An index, with its size and its health.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct IndexStats {
    /// Name of the index.
    pub name: String,
    /// Health of the index. `null` if unknown.
    #[schema(value_type = Option<IndexHealth>)]
    pub health: Option<OpenEnum<IndexHealth>>,
    /// Whether the index is closed. Its documents and size are then unknown.
    pub closed: bool,
    /// Number of primary shards. `null` if unknown.
    pub shards: Option<u64>,
    /// Number of replicas that each shard should have. `null` if unknown.
    pub replicas: Option<u64>,
    /// Documents as of the last refresh, including nested ones. `null` if unknown.
    pub documents: Option<u64>,
    /// Size on disk, including replicas. `null` if unknown.
    pub size_bytes: Option<u64>,
}

impl ClusterObjects {
    /// Empty lists for an engine of this kind.
    pub fn new(kind: ObjectKind) -> ClusterObjects {
        ClusterObjects {
            kind: kind.into(),
            topics: vec![],
            consumer_lags: vec![],
            queues: vec![],
            indices: vec![],
            omitted: 0,
            omitted_lags: 0,
            warnings: vec![],
        }
    }

    /// Keeps the entries that have `filter` in one of their names, in upper or lower case.
    pub fn filter(&mut self, filter: &str) {
        let filter = filter.to_lowercase();
        let matches = |name: &str| name.to_lowercase().contains(&filter);
        self.topics.retain(|topic| matches(&topic.name));
        self.consumer_lags.retain(|lag| matches(&lag.topic) || matches(&lag.group));
        self.queues.retain(|queue| matches(&queue.name) || matches(&queue.vhost));
        self.indices.retain(|index| matches(&index.name));
    }

    /// Sorts each list by urgency, cuts it at [`MAX_OBJECTS`], and counts what is left out. Names
    /// break ties, so that the same entries stay from one reading to the next.
    pub fn limit(&mut self) {
        // Sorts the largest figure first, and an unknown one before that.
        let largest = |figure: Option<u64>| Reverse(figure.unwrap_or(u64::MAX));
        self.topics.sort_by_cached_key(|topic| {
            let faults = (topic.offline_partitions, topic.under_replicated_partitions);
            (Reverse(faults), largest(topic.messages), topic.name.clone())
        });
        self.consumer_lags
            .sort_by_cached_key(|lag| (largest(lag.lag), lag.group.clone(), lag.topic.clone()));
        self.queues.sort_by_cached_key(|queue| {
            (largest(queue.messages), queue.vhost.clone(), queue.name.clone())
        });
        self.indices.sort_by_cached_key(|index| {
            (index.health, Reverse(index.size_bytes), index.name.clone())
        });
        self.omitted += cut(&mut self.topics) + cut(&mut self.queues) + cut(&mut self.indices);
        let lags = self.consumer_lags.len();
        self.consumer_lags.retain(|lag| lag.group.len() <= MAX_GROUP_BYTES);
        self.consumer_lags.truncate(MAX_OBJECTS);
        self.omitted_lags += (lags - self.consumer_lags.len()) as u64;
    }
}

/// Truncates the list to [`MAX_OBJECTS`] entries, and returns how many were removed.
fn cut<T>(list: &mut Vec<T>) -> u64 {
    let removed = list.len().saturating_sub(MAX_OBJECTS);
    list.truncate(MAX_OBJECTS);
    removed as u64
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lag(group: &str, lag: Option<u64>) -> ConsumerLag {
        ConsumerLag { group: group.into(), topic: "orders".into(), state: None, lag }
    }

    fn many() -> ClusterObjects {
        let mut all = ClusterObjects::new(ObjectKind::Topics);
        for n in 0..1_005 {
            all.consumer_lags.push(lag(&format!("Group-{n}."), Some(n)));
            all.topics.push(TopicStats {
                name: format!("topic-{n}"),
                partitions: 1,
                offline_partitions: 0,
                under_replicated_partitions: u64::from(n == 0),
                messages: Some(n),
            });
        }
        all.consumer_lags.push(lag("unknown", None));
        all.consumer_lags.push(lag(&"long".repeat(200), None));
        all
    }

    #[test]
    fn the_limit_keeps_what_is_urgent_and_counts_the_rest() {
        let mut all = many();
        all.limit();
        assert_eq!(all.topics.len(), MAX_OBJECTS);
        assert_eq!(all.topics[0].name, "topic-0");
        assert_eq!(all.topics[1].name, "topic-1004");
        assert_eq!(all.omitted, 5);
        assert_eq!(all.consumer_lags[..2], [lag("unknown", None), lag("Group-1004.", Some(1_004))]);
        assert_eq!(all.omitted_lags, 7);
    }

    #[test]
    fn a_filter_finds_what_the_limit_leaves_out() {
        let mut all = many();
        all.filter("gROUP-1.");
        all.limit();
        assert_eq!(all.consumer_lags, [lag("Group-1.", Some(1))]);
        assert_eq!(all.omitted_lags, 0);
    }
}
