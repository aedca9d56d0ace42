//! Lists topics, and the lag of each consumer group in them. A broker that does not answer makes
//! only its own figures unknown.

use super::{
    Kafka,
    cluster::{Cluster, Partition},
    groups::read_consumer_offsets,
    lag::{self, PartitionLag},
    wire::{Connection, check_error_code, str_bytes},
};
use async_trait::async_trait;
use futures::future::join_all;
use kafka_protocol::messages::{
    BrokerId, ListGroupsRequest, ListOffsetsRequest, TopicName,
    list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic},
};
use mainstay_drivers::{Result, engine::Node, objects::ObjectLister};
use mainstay_model::{
    Error,
    error::sanitize,
    objects::{ClusterObjects, ConsumerLag, ObjectKind, TopicStats},
    text::pluralize,
};
use std::{collections::BTreeMap, net::IpAddr, ops::Range, time::Duration};

/// How long a broker may take to report its groups, and again to report its partitions.
const BROKER_TIMEOUT: Duration = Duration::from_secs(8);
/// The internal topic whose leaders coordinate the groups.
const GROUPS_TOPIC: &str = "__consumer_offsets";

/// The partitions of each topic.
type Topics<'a> = BTreeMap<&'a str, Vec<&'a Partition>>;

struct ConsumerGroup {
    state: String,
    /// The committed offsets, by topic and partition.
    committed: BTreeMap<String, BTreeMap<i32, i64>>,
}

impl ConsumerGroup {
    /// Returns the group's next offset in a partition that has the offsets `span`. It is `None` if
    /// the group does not read the topic, or has committed an offset beyond the end.
    fn position(&self, partition: &Partition, span: &Range<i64>) -> Option<i64> {
        let committed = self.committed.get(&partition.topic)?.get(&partition.index);
        let position = committed.map_or(span.start, |offset| span.start.max(*offset));
        (position <= span.end).then_some(position)
    }
}

#[async_trait]
impl ObjectLister for Kafka {
    fn object_kind(&self) -> ObjectKind {
        ObjectKind::Topics
    }

    async fn list_objects(&self, node: &Node) -> Result<ClusterObjects> {
        let cluster = Cluster::read(node).await?;
        let mut objects = ClusterObjects::new(ObjectKind::Topics);
        // The groups come first, so that no offset is newer than the end that it is compared with.
        let groups = all_groups(node, &cluster, &mut objects.warnings).await;
        let mut requests = vec![];
        for (id, address) in &cluster.brokers {
            let led_partitions =
                cluster.user_partitions().filter(|partition| partition.leader == *id).collect();
            requests.push(with_timeout(read_partitions(node, *address, led_partitions, &groups)));
        }
        let mut logs = BTreeMap::new();
        for (id, result) in cluster.brokers.keys().zip(join_all(requests).await) {
            match result {
                Ok(broker_logs) => logs.extend(broker_logs),
                Err(e) => {
                    objects.warnings.push(format!("broker {id} sent no offsets: {}", e.message))
                }
            }
        }
        let unknown = cluster.user_partitions().count().saturating_sub(logs.len());
        if unknown > 0 {
            objects.warnings.push(format!(
                "the offsets of {} are unknown; check that all nodes run",
                pluralize(unknown, "partition")
            ));
        }
        let mut topics = Topics::new();
        for partition in cluster.user_partitions() {
            topics.entry(partition.topic.as_str()).or_default().push(partition);
        }
        objects.topics = topic_stats(&topics, &logs);
        objects.consumer_lags = consumer_lags(&topics, &logs, &groups);
        // If all partitions are known, only an offset beyond the end leaves a lag unknown.
        let beyond_end = objects.consumer_lags.iter().find(|lag| unknown == 0 && lag.lag.is_none());
        if let Some(lag) = beyond_end {
            objects.warnings.push(format!(
                "the group {} has committed an offset beyond the end of {}; reset its offsets",
                sanitize(&lag.group),
                lag.topic
            ));
        }
        Ok(objects)
    }
}

async fn with_timeout<T>(work: impl Future<Output = Result<T>>) -> Result<T> {
    let timed_out = |_| Error::timed_out(format!("it did not answer within {BROKER_TIMEOUT:?}"));
    tokio::time::timeout(BROKER_TIMEOUT, work).await.map_err(timed_out)?
}

/// Reads the consumer groups of all brokers, by their names. Missing ones are noted in `warnings`.
async fn all_groups(
    node: &Node,
    cluster: &Cluster,
    warnings: &mut Vec<String>,
) -> BTreeMap<String, ConsumerGroup> {
    let mut requests = vec![];
    for address in cluster.brokers.values() {
        requests.push(with_timeout(read_groups(node, *address)));
    }
    let mut groups = BTreeMap::new();
    for (id, result) in cluster.brokers.keys().zip(join_all(requests).await) {
        match result {
            Ok(broker_groups) => groups.extend(broker_groups),
            Err(e) => warnings
                .push(format!("the consumer groups of broker {id} are left out: {}", e.message)),
        }
    }
    let lacks_coordinator = cluster.partitions.iter().any(|partition| {
        partition.topic == GROUPS_TOPIC && !cluster.brokers.contains_key(&partition.leader)
    });
    if lacks_coordinator {
        warnings.push(
            "consumer groups without a coordinator are left out; start the nodes that do not run"
                .into(),
        );
    }
    groups
}

/// Reads the groups that this broker coordinates. Share groups commit no offsets.
async fn read_groups(node: &Node, broker: IpAddr) -> Result<BTreeMap<String, ConsumerGroup>> {
    let mut connection = Connection::open(node, broker).await?;
    let listed = connection.send(&ListGroupsRequest::default()).await?;
    check_error_code("listing the groups", listed.error_code)?;
    let mut groups = BTreeMap::new();
    for listed in listed.groups {
        if listed.protocol_type.as_str() == "share" {
            continue;
        }
        let name = listed.group_id.to_string();
        let state = listed.group_state.as_str().to_lowercase();
        let mut group = ConsumerGroup { state, committed: BTreeMap::new() };
        for committed in read_consumer_offsets(&mut connection, &name).await? {
            if committed.offset >= 0 {
                group
                    .committed
                    .entry(committed.topic)
                    .or_default()
                    .insert(committed.partition, committed.offset);
            }
        }
        groups.insert(name, group);
    }
    Ok(groups)
}

/// Reads the partitions that this broker leads. A partition for which it returns an error is left
/// out.
async fn read_partitions(
    node: &Node,
    broker: IpAddr,
    led_partitions: Vec<&Partition>,
    groups: &BTreeMap<String, ConsumerGroup>,
) -> Result<BTreeMap<String, PartitionLag>> {
    const EARLIEST: i64 = -2;
    const LATEST: i64 = -1;
    if led_partitions.is_empty() {
        return Ok(BTreeMap::new());
    }
    let mut connection = Connection::open(node, broker).await?;
    let starts = list_offsets(&mut connection, &led_partitions, EARLIEST).await?;
    let ends = list_offsets(&mut connection, &led_partitions, LATEST).await?;
    let mut logs = vec![];
    for partition in led_partitions {
        let name = partition.name();
        let Some((start, end)) = starts.get(&name).zip(ends.get(&name)) else { continue };
        let span = *start.min(end)..*end;
        let positions: Vec<i64> =
            groups.values().filter_map(|group| group.position(partition, &span)).collect();
        logs.push(PartitionLag::new(partition.clone(), span, &positions));
    }
    lag::skip_markers(&mut connection, &mut logs).await?;
    Ok(logs.into_iter().map(|log| (log.partition.name(), log)).collect())
}

/// Returns an offset of each partition, by the partition's name.
async fn list_offsets(
    connection: &mut Connection,
    partitions: &[&Partition],
    timestamp: i64,
) -> Result<BTreeMap<String, i64>> {
    let mut request = ListOffsetsRequest::default().with_replica_id(BrokerId(-1));
    for partition in partitions {
        let partition_request = ListOffsetsPartition::default()
            .with_partition_index(partition.index)
            .with_timestamp(timestamp);
        let topic = ListOffsetsTopic::default().with_name(TopicName(str_bytes(&partition.topic)));
        request.topics.push(topic.with_partitions(vec![partition_request]));
    }
    let mut offsets = BTreeMap::new();
    for topic in connection.send(&request).await?.topics {
        for listed in &topic.partitions {
            if listed.error_code == 0 && listed.offset >= 0 {
                offsets
                    .insert(format!("{}-{}", *topic.name, listed.partition_index), listed.offset);
            }
        }
    }
    Ok(offsets)
}

fn topic_stats(topics: &Topics<'_>, logs: &BTreeMap<String, PartitionLag>) -> Vec<TopicStats> {
    let mut stats = vec![];
    for (name, partitions) in topics {
        let offline = partitions.iter().filter(|partition| !partition.has_leader());
        let under_replicated = partitions
            .iter()
            .filter(|partition| partition.in_sync.len() < partition.replicas.len());
        let spans = partitions.iter().map(|partition| {
            logs.get(&partition.name()).map(|log| log.span.end.abs_diff(log.span.start))
        });
        stats.push(TopicStats {
            name: name.to_string(),
            partitions: partitions.len() as u64,
            offline_partitions: offline.count() as u64,
            under_replicated_partitions: under_replicated.count() as u64,
            messages: spans.sum(),
        });
    }
    stats
}

fn consumer_lags(
    topics: &Topics<'_>,
    logs: &BTreeMap<String, PartitionLag>,
    groups: &BTreeMap<String, ConsumerGroup>,
) -> Vec<ConsumerLag> {
    let mut consumer_lags = vec![];
    for (name, group) in groups {
        for topic in group.committed.keys() {
            // The offsets of a deleted topic can outlive it.
            let Some(partitions) = topics.get(topic.as_str()) else { continue };
            let lags = partitions.iter().map(|partition| {
                let log = logs.get(&partition.name())?;
                log.lag_at(group.position(partition, &log.span)?)
            });
            consumer_lags.push(ConsumerLag {
                group: name.clone(),
                topic: topic.clone(),
                state: Some(group.state.clone()).filter(|state| !state.is_empty()),
                lag: lags.sum(),
            });
        }
    }
    consumer_lags
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the message count and the lag of a topic with two partitions. A partition without a
    /// span could not be read.
    fn figures(spans: [Option<Range<i64>>; 2], committed: &[(i32, i64)]) -> [Option<u64>; 2] {
        let partitions =
            [0, 1].map(|index| Partition { topic: "orders".into(), index, ..Partition::default() });
        let committed = BTreeMap::from([("orders".into(), committed.iter().copied().collect())]);
        let group = ConsumerGroup { state: "empty".into(), committed };
        let mut logs = BTreeMap::new();
        for (partition, span) in partitions.iter().zip(spans) {
            let Some(span) = span else { continue };
            let positions = Vec::from_iter(group.position(partition, &span));
            logs.insert(partition.name(), PartitionLag::new(partition.clone(), span, &positions));
        }
        let topics = Topics::from([("orders", partitions.iter().collect())]);
        let groups = BTreeMap::from([("billing".into(), group)]);
        [topic_stats(&topics, &logs)[0].messages, consumer_lags(&topics, &logs, &groups)[0].lag]
    }

    #[test]
    fn lag_counts_what_the_partitions_still_have() {
        let spans = [Some(0..10), Some(5..8)];
        assert_eq!(figures(spans.clone(), &[(0, 10), (1, 8)]), [Some(13), Some(0)]);
        assert_eq!(figures(spans.clone(), &[(0, 6), (1, 2)]), [Some(13), Some(7)]);
        assert_eq!(figures(spans, &[(0, 10)]), [Some(13), Some(3)]);
    }

    #[test]
    fn one_unknown_partition_makes_the_sum_unknown() {
        assert_eq!(figures([Some(0..10), None], &[(0, 10), (1, 8)]), [None, None]);
        assert_eq!(figures([Some(0..10), Some(0..1)], &[(0, 11)]), [Some(11), None]);
    }
}
