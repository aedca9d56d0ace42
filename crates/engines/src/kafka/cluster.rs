//! Reads cluster metadata from a broker: brokers, partitions, offsets and the controller quorum.
//! Also reassigns partitions.

use super::wire::{Connection, TIMEOUT_MS, check_error, check_error_code, str_bytes};
use kafka_protocol::messages::{
    AlterPartitionReassignmentsRequest, BrokerId, DescribeQuorumRequest, ListOffsetsRequest,
    MetadataRequest, TopicName,
    alter_partition_reassignments_request::{ReassignablePartition, ReassignableTopic},
    describe_quorum_request,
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
    /// Names the topic by its ID, which a recreated topic of the same name does not share.
    pub fetch_topic: FetchTopic,
    pub is_internal: bool,
    /// The leader's broker ID, which is negative if there is no leader.
    pub leader: i32,
    pub replicas: Vec<i32>,
    pub in_sync: Vec<i32>,
}

impl Partition {
    /// Returns `TOPIC-INDEX`, as Kafka names the partition's directory.
    pub fn name(&self) -> String {
        format!("{}-{}", self.topic, self.index)
    }

    pub fn has_leader(&self) -> bool {
        self.leader >= 0
    }

    /// Whether the broker has a replica of the partition that is not in sync.
    pub fn is_out_of_sync_on(&self, broker: i32) -> bool {
        self.replicas.contains(&broker) && !self.in_sync.contains(&broker)
    }
}

/// The cluster's metadata, as one broker reports it.
pub(super) struct Cluster {
    pub id: String,
    /// The addresses of the running brokers, by their IDs.
    pub brokers: BTreeMap<i32, IpAddr>,
    pub partitions: Vec<Partition>,
}

impl Cluster {
    pub async fn read(node: &Node) -> Result<Cluster> {
        Cluster::read_from(&mut Connection::open_local(node).await?).await
    }

    pub async fn read_from(connection: &mut Connection) -> Result<Cluster> {
        let metadata = connection
            .send(
                &MetadataRequest::default().with_topics(None).with_allow_auto_topic_creation(false),
            )
            .await?;
        let ids = |brokers: &[BrokerId]| brokers.iter().map(|broker| broker.0).collect();
        let mut partitions = vec![];
        for topic in &metadata.topics {
            check_error_code("listing the topics", topic.error_code)?;
            partitions.extend(topic.partitions.iter().map(|partition| Partition {
                topic: topic.name.as_ref().map(|name| name.to_string()).unwrap_or_default(),
                index: partition.partition_index,
                fetch_topic: FetchTopic::default().with_topic_id(topic.topic_id),
                is_internal: topic.is_internal,
                leader: partition.leader_id.0,
                replicas: ids(&partition.replica_nodes),
                in_sync: ids(&partition.isr_nodes),
            }));
        }
        partitions.sort_by_key(Partition::name);
        let brokers = metadata
            .brokers
            .iter()
            .filter_map(|broker| Some((broker.node_id.0, broker.host.parse().ok()?)))
            .collect();
        Ok(Cluster {
            id: metadata.cluster_id.map(|id| id.to_string()).unwrap_or_default(),
            brokers,
            partitions,
        })
    }

    /// Iterates over the partitions of all topics except Kafka's internal ones.
    pub fn user_partitions(&self) -> impl Iterator<Item = &Partition> {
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

    /// Returns the range of offsets that consumers can read, by the name of the partition.
    pub async fn offset_ranges(
        &self,
        node: &Node,
        partitions: Vec<&Partition>,
    ) -> Result<BTreeMap<String, Range<i64>>> {
        const EARLIEST: i64 = -2;
        const LATEST: i64 = -1;
        let mut by_leader = BTreeMap::<_, Vec<_>>::new();
        let mut ranges = BTreeMap::<_, Range<i64>>::new();
        for partition in partitions {
            by_leader.entry(self.leader_of(partition)?).or_default().push(partition);
        }
        // All starts are read first, so that the ends are read as close together as possible.
        for timestamp in [EARLIEST, LATEST] {
            for (leader, led_partitions) in &by_leader {
                let topic_request = |partition: &&Partition| {
                    let partition_request = ListOffsetsPartition::default()
                        .with_partition_index(partition.index)
                        .with_timestamp(timestamp);
                    ListOffsetsTopic::default()
                        .with_name(TopicName(str_bytes(&partition.topic)))
                        .with_partitions(vec![partition_request])
                };
                let request = ListOffsetsRequest::default()
                    .with_replica_id(BrokerId(-1))
                    .with_topics(led_partitions.iter().map(topic_request).collect());
                for topic in Connection::open(node, *leader).await?.send(&request).await?.topics {
                    for listed in topic.partitions {
                        check_error_code("reading offsets", listed.error_code)?;
                        // The first round inserts the start, and the second sets the end.
                        let range = ranges
                            .entry(format!("{}-{}", *topic.name, listed.partition_index))
                            .or_insert(listed.offset..listed.offset);
                        range.end = listed.offset;
                    }
                }
            }
        }
        Ok(ranges)
    }
}

/// Describes the controller quorum. The broker forwards this to the active controller, so there is
/// no response without a majority.
pub(super) async fn describe_quorum(connection: &mut Connection) -> Result<Quorum> {
    const ACTION: &str = "asking who votes";
    let topic = describe_quorum_request::TopicData::default()
        .with_topic_name(TopicName(str_bytes("__cluster_metadata")))
        .with_partitions(vec![Default::default()]);
    let response =
        connection.send(&DescribeQuorumRequest::default().with_topics(vec![topic])).await?;
    check_error(ACTION, response.error_code, response.error_message.as_deref())?;
    let quorum = response
        .topics
        .into_iter()
        .flat_map(|topic| topic.partitions)
        .next()
        .ok_or_else(|| Error::internal("no quorum was described"))?;
    check_error(ACTION, quorum.error_code, quorum.error_message.as_deref()).map(|()| quorum)
}

/// Asks Kafka to move each partition to its new list of brokers. It does not wait for the copies.
pub(super) async fn reassign(
    connection: &mut Connection,
    changes: &[(&Partition, Vec<i32>)],
) -> Result<()> {
    for (partition, replicas) in changes {
        let replicas = replicas.iter().copied().map(BrokerId).collect();
        set_replicas(connection, partition, Some(replicas)).await?;
    }
    Ok(())
}

/// Gives the partition back its previous replicas. It does nothing if the partition is not being
/// reassigned.
pub(super) async fn cancel_reassignment(
    connection: &mut Connection,
    partition: &Partition,
) -> Result<()> {
    set_replicas(connection, partition, None).await
}

/// Starts a reassignment to `replicas`. `None` cancels the running one.
async fn set_replicas(
    connection: &mut Connection,
    partition: &Partition,
    replicas: Option<Vec<BrokerId>>,
) -> Result<()> {
    const ACTION: &str = "copying partitions to other nodes";
    const NO_REASSIGNMENT_IN_PROGRESS: i16 = 85;
    let assignment = ReassignablePartition::default()
        .with_partition_index(partition.index)
        .with_replicas(replicas);
    let topic = ReassignableTopic::default()
        .with_name(TopicName(str_bytes(&partition.topic)))
        .with_partitions(vec![assignment]);
    let request = AlterPartitionReassignmentsRequest::default()
        .with_timeout_ms(TIMEOUT_MS)
        .with_topics(vec![topic]);
    let response = connection.send(&request).await?;
    check_error(ACTION, response.error_code, response.error_message.as_deref())?;
    response
        .responses
        .iter()
        .flat_map(|topic| &topic.partitions)
        .filter(|result| result.error_code != NO_REASSIGNMENT_IN_PROGRESS)
        .try_for_each(|result| {
            check_error(ACTION, result.error_code, result.error_message.as_deref())
        })
}
