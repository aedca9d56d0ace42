//! Gets a [`Cut`] from the brokers, and reads the batches between its floor and its ends. Those
//! were written during the search, and are read at once, before Kafka can compact or delete them.
//!
//! A cut is a set of partition offsets that divides no transaction. Every transaction marker before
//! its floor is kept; a commit between its floor and its ends may have to become an abort.

use super::{
    batches,
    cluster::{Cluster, Partition},
    cut::{self, Cut, TransactionObserver, TransactionStatus},
    manifest::Manifest,
    offset_log,
    wire::{Connection, Request, check_error_code, str_bytes},
};
use async_trait::async_trait;
use futures::future::try_join_all;
use kafka_protocol::messages::{
    BrokerId, DescribeTransactionsRequest, FetchRequest, ListOffsetsRequest,
    ListTransactionsRequest, TopicName, TransactionalId,
    fetch_request::FetchPartition,
    list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic},
};
use mainstay_drivers::{Result, engine::Node};
use mainstay_model::{Error, ErrorCode};
use std::{collections::BTreeMap, ops::Range};

const OFFSETS_TOPIC: &str = "__consumer_offsets";
const STATE_TOPIC: &str = "__transaction_state";
/// The memory limit for the batches between the floor and the ends of all partitions together.
const MAX_TAIL_BYTES: usize = 256 << 20;
/// The protocol's isolation levels.
const READ_UNCOMMITTED: i8 = 0;
const READ_COMMITTED: i8 = 1;

/// The end of one partition in a backup.
#[derive(Default)]
pub(super) struct Tail {
    /// The partition is copied unchanged up to this offset.
    pub floor: i64,
    /// The batches that follow, in which commits after the cut have become aborts.
    pub batches: Vec<(Range<i64>, Vec<u8>)>,
    /// Whether the cluster has transactional producers.
    pub has_producers: bool,
}

/// Connections to all brokers. They stay open, so that reading the offsets takes less time than a
/// short transaction.
pub(super) struct Brokers {
    connections: BTreeMap<i32, Connection>,
    /// The partitions of user topics and of `__consumer_offsets`. A [`Cut`] and `stable_offsets`
    /// identify a partition by its index in this list.
    partitions: Vec<Partition>,
    /// The coordinator of each transactional ID.
    coordinators: BTreeMap<String, i32>,
    /// The last stable offset of each partition before the groups were read.
    stable_offsets: Vec<i64>,
    /// The bytes of [`MAX_TAIL_BYTES`] that are not used yet.
    memory_left: usize,
}

fn busy_error(message: String) -> Error {
    Error::unavailable(ErrorCode::EngineBusy, message)
}

impl Brokers {
    /// Connects to all brokers. It has to be called before the offsets of the groups are read.
    pub async fn connect(node: &Node, cluster: &Cluster) -> Result<Brokers> {
        let mut connections = BTreeMap::new();
        for (id, address) in &cluster.brokers {
            connections.insert(*id, Connection::open(node, *address).await?);
        }
        let mut partitions = cluster.partitions.clone();
        partitions.retain(|partition| !partition.is_internal || partition.topic == OFFSETS_TOPIC);
        let all_partitions: Vec<usize> = (0..partitions.len()).collect();
        let mut brokers = Brokers {
            connections,
            partitions,
            coordinators: BTreeMap::new(),
            stable_offsets: vec![],
            memory_left: MAX_TAIL_BYTES,
        };
        brokers.stable_offsets = brokers.latest_offsets(&all_partitions, READ_COMMITTED).await?;
        Ok(brokers)
    }

    /// Returns the tails by the name of the partition, and moves the groups of `manifest` to the
    /// offsets that the transactions before the cut have committed.
    pub async fn read_tails(
        mut self,
        node: &Node,
        cluster: &Cluster,
        manifest: &mut Manifest,
    ) -> Result<BTreeMap<String, Tail>> {
        let partitions = self.partitions.clone();
        let cut = cut::find_cut(&mut self, partitions.len()).await?;
        let has_producers = cut.has_producers();
        let current = Cluster::read(node).await?;
        if leader_layout(&current, &cut) != leader_layout(cluster, &cut) {
            return Err(busy_error(
                "topics or their leaders changed while the backup began".into(),
            ));
        }
        let mut tails = BTreeMap::new();
        for (index, partition) in partitions.iter().enumerate() {
            let floor = cut.floor[index];
            if !partition.is_internal {
                let batches = self.read_to_cut(&cut, index, floor).await?;
                tails.insert(partition.name(), Tail { floor, batches, has_producers });
            } else if has_producers {
                // This is a partition of `__consumer_offsets`. The groups' offsets that were read
                // earlier may lack the commits from its stable offset on.
                let stable = self.stable_offsets[index];
                let batches = self.read_to_cut(&cut, index, stable).await?;
                offset_log::replay(&offset_log::decode(batches)?, floor, &mut manifest.groups)?;
            }
        }
        Ok(tails)
    }

    /// Reads the batches of a partition from `next` to the end of the cut, and turns the markers
    /// that the cut does not keep into aborts. Fails if there is a gap.
    async fn read_to_cut(
        &mut self,
        cut: &Cut,
        index: usize,
        mut next: i64,
    ) -> Result<Vec<(Range<i64>, Vec<u8>)>> {
        const OUT_OF_RANGE: i16 = 1;
        let partition = &self.partitions[index];
        let name = partition.name();
        let action = format!("reading {name}");
        let deleted =
            || busy_error(format!("Kafka deleted new messages of {name} as the backup began"));
        let connection = self.connections.get_mut(&partition.leader);
        let connection = connection.ok_or_else(|| busy_error(format!("{name} has no leader")))?;
        let mut tail = vec![];
        while next < cut.ends[index] {
            let partition_request = FetchPartition::default()
                .with_partition(partition.index)
                .with_fetch_offset(next)
                .with_partition_max_bytes(1 << 20);
            let topic = partition.fetch_topic.clone().with_partitions(vec![partition_request]);
            let response =
                connection.send(&FetchRequest::default().with_topics(vec![topic])).await?;
            check_error_code(&action, response.error_code)?;
            let fetched = response.responses.into_iter().flat_map(|topic| topic.partitions).next();
            let fetched = fetched.unwrap_or_default();
            if fetched.error_code == OUT_OF_RANGE {
                return Err(deleted());
            }
            check_error_code(&action, fetched.error_code)?;
            let mut bytes = fetched.records.unwrap_or_default();
            let fetch_offset = next;
            while let Some(size) = batches::batch_size(&bytes)
                .filter(|size| *size <= bytes.len() && next < cut.ends[index])
            {
                let mut batch = bytes.split_to(size).to_vec();
                let offsets = batches::validated_offsets(&batch).map_err(|reason| {
                    Error::integrity(format!("the batch at offset {next} of {name} {reason}"))
                })?;
                if offsets.start != next || !batches::is_complete(&batch, &offsets) {
                    return Err(deleted());
                }
                batches::abort_unless(&mut batch, |producer| {
                    cut.keeps_marker(producer, index, next)
                });
                self.memory_left =
                    self.memory_left.checked_sub(size).ok_or_else(tail_too_large_error)?;
                next = offsets.end;
                tail.push((offsets, batch));
            }
            if next == fetch_offset {
                return Err(busy_error(format!(
                    "Kafka sent no messages while Mainstay was {action}"
                )));
            }
        }
        Ok(tail)
    }

    /// Sends each broker its own request, all at the same time.
    async fn send_to_each<R: Request>(
        &mut self,
        requests: &BTreeMap<i32, R>,
    ) -> Result<Vec<R::Response>> {
        let mut pending = vec![];
        for (id, connection) in &mut self.connections {
            if let Some(request) = requests.get(id) {
                pending.push(connection.send(request));
            }
        }
        try_join_all(pending).await
    }

    /// Returns the end offsets of these partitions, in the same order: the high watermarks for
    /// `READ_UNCOMMITTED`, and the last stable offsets for `READ_COMMITTED`.
    async fn latest_offsets(&mut self, partitions: &[usize], isolation: i8) -> Result<Vec<i64>> {
        const LATEST: i64 = -1;
        let mut requests = BTreeMap::<i32, ListOffsetsRequest>::new();
        for index in partitions {
            let partition = &self.partitions[*index];
            let partition_request = ListOffsetsPartition::default()
                .with_partition_index(partition.index)
                .with_timestamp(LATEST);
            let topic = ListOffsetsTopic::default()
                .with_name(TopicName(str_bytes(&partition.topic)))
                .with_partitions(vec![partition_request]);
            let request = requests.entry(partition.leader).or_default();
            request.replica_id = BrokerId(-1);
            request.isolation_level = isolation;
            request.topics.push(topic);
        }
        let responses = self.send_to_each(&requests).await?;
        let mut by_partition = BTreeMap::new();
        for topic in responses.iter().flat_map(|response| &response.topics) {
            for listed in &topic.partitions {
                check_error_code("reading offsets", listed.error_code)?;
                by_partition.insert((topic.name.as_str(), listed.partition_index), listed.offset);
            }
        }
        let mut offsets = vec![];
        for index in partitions {
            let partition = &self.partitions[*index];
            let offset = by_partition.get(&(partition.topic.as_str(), partition.index));
            let missing =
                || busy_error(format!("Kafka did not tell the end of {}", partition.name()));
            offsets.push(*offset.filter(|offset| **offset >= 0).ok_or_else(missing)?);
        }
        Ok(offsets)
    }
}

fn tail_too_large_error() -> Error {
    busy_error(format!(
        "more than {} MB were written while the backup looked for a moment between transactions; \
         back up when there are fewer writes, and end hanging transactions with \
         kafka-transactions.sh",
        MAX_TAIL_BYTES >> 20
    ))
}

/// Returns the partitions and leaders that must not change during the search. A coordinator that
/// moves may be listed by no broker, and a new partition may have a part of a transaction.
fn leader_layout(cluster: &Cluster, cut: &Cut) -> Vec<(String, i32)> {
    cluster
        .partitions
        .iter()
        .filter(|partition| cut.has_producers() || partition.topic == STATE_TOPIC)
        .map(|partition| (partition.name(), partition.leader))
        .collect()
}

#[async_trait]
impl TransactionObserver for Brokers {
    async fn list_producers(&mut self) -> Result<Vec<(String, i64)>> {
        let mut producers = vec![];
        for (broker, connection) in &mut self.connections {
            let listed = connection.send(&ListTransactionsRequest::default()).await?;
            check_error_code("listing the transactions", listed.error_code)?;
            for transaction in listed.transaction_states {
                let id = transaction.transactional_id.to_string();
                self.coordinators.insert(id.clone(), *broker);
                producers.push((id, transaction.producer_id.0));
            }
        }
        Ok(producers)
    }

    async fn describe_transactions(
        &mut self,
        ids: &[String],
    ) -> Result<BTreeMap<String, TransactionStatus>> {
        const TRANSACTIONAL_ID_NOT_FOUND: i16 = 105;
        let mut requests = BTreeMap::<i32, DescribeTransactionsRequest>::new();
        for id in ids {
            let request = requests.entry(self.coordinators[id]).or_default();
            request.transactional_ids.push(TransactionalId(str_bytes(id)));
        }
        let responses = self.send_to_each(&requests).await?;
        let mut statuses = BTreeMap::new();
        for transaction in responses.into_iter().flat_map(|response| response.transaction_states) {
            if transaction.error_code != TRANSACTIONAL_ID_NOT_FOUND {
                check_error_code("reading the state of transactions", transaction.error_code)?;
                let status = TransactionStatus {
                    producer: transaction.producer_id.0,
                    epoch: transaction.producer_epoch,
                    start_time_ms: transaction.transaction_start_time_ms,
                    state: transaction.transaction_state.to_string(),
                };
                statuses.insert(transaction.transactional_id.to_string(), status);
            }
        }
        Ok(statuses)
    }

    async fn high_watermarks(&mut self, partitions: &[usize]) -> Result<Vec<i64>> {
        self.latest_offsets(partitions, READ_UNCOMMITTED).await
    }
}
