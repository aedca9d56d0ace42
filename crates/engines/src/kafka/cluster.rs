//! Reads cluster metadata from a broker: brokers, partitions, offsets and the controller quorum.
//! Also reassigns partitions.

use super::wire::{Link, TIMEOUT_MS, check_error_code, explained, text};
use kafka_protocol::messages::{
    AlterPartitionReassignmentsRequest, BrokerId, DescribeQuorumRequest, ListOffsetsRequest,
    MetadataRequest, TopicName,
    alter_partition_reassignments_request::{ReassignablePartition, ReassignableTopic},
    describe_quorum_request as quorum,
    describe_quorum_response::PartitionData as Quorum,
    fetch_request::FetchTopic,
    list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic},
};
use mainstay_drivers::{Result, engine::Node};
use mainstay_model::{Error, ErrorCode};
use std::{collections::BTreeMap, net::IpAddr, ops::Range};

#[derive(Debug, Clone, Default)]
pub(super) struct Partition {
    pub topic: String,
    pub index: i32,
    /// Its topic by id, which a later topic of the same name does not have.
    pub to_fetch: FetchTopic,
    pub is_internal: bool,
    /// Negative without one.
    pub leader: i32,
    pub replicas: Vec<i32>,
    pub in_sync: Vec<i32>,
}

impl Partition {
    /// As Kafka names its directory.
    pub fn name(&self) -> String {
        format!("{}-{}", self.topic, self.index)
    }

    /// Whether the broker should have a copy, and that copy is not in sync.
    pub fn is_behind_on(&self, broker: i32) -> bool {
        self.replicas.contains(&broker) && !self.in_sync.contains(&broker)
    }
}

pub(super) struct Cluster {
    pub id: String,
    /// Those that run.
    pub brokers: BTreeMap<i32, IpAddr>,
    pub partitions: Vec<Partition>,
}

impl Cluster {
    pub async fn read(node: &Node) -> Result<Cluster> {
        Cluster::over(&mut Link::own(node).await?).await
    }

    pub async fn over(link: &mut Link) -> Result<Cluster> {
        let all = link
            .ask(
                &MetadataRequest::default().with_topics(None).with_allow_auto_topic_creation(false),
            )
            .await?;
        let ids = |brokers: &[BrokerId]| brokers.iter().map(|broker| broker.0).collect();
        let mut partitions = vec![];
        for topic in &all.topics {
            check_error_code("listing the topics", topic.error_code)?;
            partitions.extend(topic.partitions.iter().map(|partition| Partition {
                topic: topic.name.as_ref().map(|name| name.to_string()).unwrap_or_default(),
                index: partition.partition_index,
                to_fetch: FetchTopic::default().with_topic_id(topic.topic_id),
                is_internal: topic.is_internal,
                leader: partition.leader_id.0,
                replicas: ids(&partition.replica_nodes),
                in_sync: ids(&partition.isr_nodes),
            }));
        }
        partitions.sort_by_key(Partition::name);
        let brokers = all
            .brokers
            .iter()
            .filter_map(|broker| Some((broker.node_id.0, broker.host.parse().ok()?)))
            .collect();
        Ok(Cluster {
            id: all.cluster_id.map(|id| id.to_string()).unwrap_or_default(),
            brokers,
            partitions,
        })
    }

    pub fn of_customers(&self) -> impl Iterator<Item = &Partition> {
        self.partitions.iter().filter(|partition| !partition.is_internal)
    }

    pub fn leader_of(&self, partition: &Partition) -> Result<IpAddr> {
        let missing = || {
            Error::unavailable(
                ErrorCode::NoLeader,
                format!(
                    "the partition {} has no leader; start the nodes that have it",
                    partition.name()
                ),
            )
        };
        self.brokers.get(&partition.leader).copied().ok_or_else(missing)
    }

    /// The offsets that consumers can read, by the name of the partition.
    pub async fn spans(
        &self,
        node: &Node,
        partitions: Vec<&Partition>,
    ) -> Result<BTreeMap<String, Range<i64>>> {
        const FIRST: i64 = -2;
        const NEXT: i64 = -1;
        let mut by_leader = BTreeMap::<_, Vec<_>>::new();
        let mut spans = BTreeMap::<_, Range<i64>>::new();
        for partition in partitions {
            by_leader.entry(self.leader_of(partition)?).or_default().push(partition);
        }
        // All ends as close together as can be.
        for which in [FIRST, NEXT] {
            for (leader, led) in &by_leader {
                let one = |partition: &&Partition| {
                    let asked = ListOffsetsPartition::default()
                        .with_partition_index(partition.index)
                        .with_timestamp(which);
                    ListOffsetsTopic::default()
                        .with_name(TopicName(text(&partition.topic)))
                        .with_partitions(vec![asked])
                };
                let request = ListOffsetsRequest::default()
                    .with_replica_id(BrokerId(-1))
                    .with_topics(led.iter().map(one).collect());
                for topic in Link::to(node, *leader).await?.ask(&request).await?.topics {
                    for found in topic.partitions {
                        check_error_code("reading offsets", found.error_code)?;
                        let span = spans
                            .entry(format!("{}-{}", *topic.name, found.partition_index))
                            .or_insert(found.offset..found.offset);
                        span.end = found.offset;
                    }
                }
            }
        }
        Ok(spans)
    }
}

/// The broker asks the leading controller, so there is no answer without a majority.
pub(super) async fn quorum(link: &mut Link) -> Result<Quorum> {
    const ACTION: &str = "asking who votes";
    let topic = quorum::TopicData::default()
        .with_topic_name(TopicName(text("__cluster_metadata")))
        .with_partitions(vec![Default::default()]);
    let answer = link.ask(&DescribeQuorumRequest::default().with_topics(vec![topic])).await?;
    explained(ACTION, answer.error_code, answer.error_message.as_deref())?;
    let found = answer
        .topics
        .into_iter()
        .flat_map(|topic| topic.partitions)
        .next()
        .ok_or_else(|| Error::internal("no quorum was described"))?;
    explained(ACTION, found.error_code, found.error_message.as_deref()).map(|()| found)
}

pub(super) async fn reassign(link: &mut Link, changes: &[(&Partition, Vec<i32>)]) -> Result<()> {
    for (partition, replicas) in changes {
        let replicas = replicas.iter().copied().map(BrokerId).collect();
        set_replicas(link, partition, Some(replicas)).await?;
    }
    Ok(())
}

/// Returns the partition to the replicas that it had before. It does nothing if the partition is
/// not being reassigned.
pub(super) async fn cancel_reassignment(link: &mut Link, partition: &Partition) -> Result<()> {
    set_replicas(link, partition, None).await
}

async fn set_replicas(
    link: &mut Link,
    partition: &Partition,
    replicas: Option<Vec<BrokerId>>,
) -> Result<()> {
    const ACTION: &str = "copying partitions to other nodes";
    const NOTHING_TO_CANCEL: i16 = 85;
    let to = ReassignablePartition::default()
        .with_partition_index(partition.index)
        .with_replicas(replicas);
    let topic = ReassignableTopic::default()
        .with_name(TopicName(text(&partition.topic)))
        .with_partitions(vec![to]);
    let request = AlterPartitionReassignmentsRequest::default()
        .with_timeout_ms(TIMEOUT_MS)
        .with_topics(vec![topic]);
    let done = link.ask(&request).await?;
    explained(ACTION, done.error_code, done.error_message.as_deref())?;
    done.responses
        .iter()
        .flat_map(|topic| &topic.partitions)
        .filter(|one| one.error_code != NOTHING_TO_CANCEL)
        .try_for_each(|one| explained(ACTION, one.error_code, one.error_message.as_deref()))
}
