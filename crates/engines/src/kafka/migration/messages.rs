//! Reads the committed messages of one partition, as a consumer with `read_committed` does.

use super::{
    inventory::{self, BrokerSet, EARLIEST},
    records::{LogRecord, RecordBatch},
};
use crate::kafka::{
    batches,
    cluster::Partition,
    wire::{Connection, check_error_code, str_bytes},
};
use bytes::Bytes;
use kafka_protocol::messages::{FetchRequest, TopicName, fetch_request::FetchPartition};
use mainstay_drivers::{Result, wait::Wait};
use mainstay_model::{Error, ErrorCode};
use std::{
    collections::{BTreeSet, VecDeque},
    io,
    ops::Range,
    time::Duration,
};

const FETCH_BYTES: i32 = 2 << 20;
/// How long a partition may be without a leader, or a quota may hold its messages back.
const FETCH_TIMEOUT: Duration = Duration::from_secs(120);

#[derive(Debug, PartialEq)]
pub(super) struct CommittedMessage {
    pub record: LogRecord,
    /// How many offsets since the previous message have been deleted by retention or compaction.
    pub deleted_before: i64,
}

/// Turns fetched batches into messages, one batch at a time.
#[derive(Default)]
struct CommittedFilter {
    /// The offsets to read.
    span: Range<i64>,
    /// The offset after the last message or batch that was seen.
    seen_end: i64,
    /// How many offsets were deleted by retention or compaction since the last message.
    deleted_offsets: i64,
    /// The batches of the last response that are not decoded yet.
    fetched: Bytes,
    /// The first offsets and the producers of aborted transactions that have not begun yet.
    aborted: BTreeSet<(i64, i64)>,
    /// The producers that are within an aborted transaction.
    aborting_producers: BTreeSet<i64>,
    ready: VecDeque<CommittedMessage>,
}

impl CommittedFilter {
    /// Returns the next offset to read.
    fn position(&self) -> i64 {
        self.seen_end.max(self.span.start)
    }

    /// Decodes the next batch, and returns whether there was a whole one. The last batch of a
    /// response may be truncated.
    fn decode_batch(&mut self) -> io::Result<bool> {
        let size = batches::batch_size(&self.fetched).filter(|size| *size <= self.fetched.len());
        let Some(size) = size else { return Ok(false) };
        let batch = RecordBatch::parse(self.fetched.split_to(size))?;
        if batch.offsets.end <= self.position() {
            return Err(io::Error::other("is not the one that was asked for"));
        }
        // The aborted transactions that begin up to this batch hide their producers' batches, each
        // until its marker.
        let later = self.aborted.split_off(&(batch.offsets.end, i64::MIN));
        let started = std::mem::replace(&mut self.aborted, later);
        self.aborting_producers.extend(started.into_iter().map(|(_, producer)| producer));
        if batch.ends_transaction() {
            self.aborting_producers.remove(&batch.producer);
        }
        // Markers and aborted messages are skipped. Only a gap before them counts as deleted.
        if batch.ends_transaction() || self.aborting_producers.contains(&batch.producer) {
            self.deleted_offsets += (batch.offsets.start - self.seen_end).max(0);
            self.seen_end = batch.offsets.end;
            return Ok(true);
        }
        for record in batch.records()? {
            if (self.position()..self.span.end).contains(&record.offset) {
                let deleted_before =
                    std::mem::take(&mut self.deleted_offsets) + record.offset - self.seen_end;
                self.seen_end = record.offset + 1;
                self.ready.push_back(CommittedMessage { record, deleted_before });
            }
        }
        self.deleted_offsets += batch.offsets.end - self.seen_end;
        self.seen_end = batch.offsets.end;
        Ok(true)
    }
}

pub(super) struct MessageReader<'a, S> {
    side: &'a S,
    partition: Partition,
    connection: Option<Connection>,
    filter: CommittedFilter,
}

impl<'a, S: BrokerSet> MessageReader<'a, S> {
    pub fn new(side: &'a S, partition: Partition, span: Range<i64>) -> Self {
        // `alignment` accepts one extra message in the target for each offset that the source has
        // deleted. Offsets before the span were never copied, so they must not count as deleted.
        let filter = CommittedFilter { seen_end: span.start, span, ..CommittedFilter::default() };
        MessageReader { side, partition, connection: None, filter }
    }

    /// Returns the next message, or `None` at the end of the span.
    pub async fn read(&mut self) -> Result<Option<CommittedMessage>> {
        while self.filter.ready.is_empty() && self.filter.position() < self.filter.span.end {
            let has_decoded =
                self.filter.decode_batch().map_err(|reason| self.unreadable(&reason))?;
            if !has_decoded {
                self.fetch().await?;
            }
        }
        Ok(self.filter.ready.pop_front())
    }

    /// Returns how many offsets after the last message have been deleted. It is known only at the
    /// end.
    pub fn deleted_at_end(&self) -> i64 {
        self.filter.deleted_offsets + (self.filter.span.end - self.filter.seen_end).max(0)
    }

    fn unreadable(&self, reason: &io::Error) -> Error {
        let message = format!(
            "the batch at offset {} of {} at {} cannot be read: {reason}; delete the messages up to \
             there with kafka-delete-records.sh, or migrate as a user who cannot see the topic",
            self.filter.position(),
            self.partition.name(),
            S::NAME
        );
        Error::failed(ErrorCode::SourceUnreadable, message)
    }

    /// Fetches the next batches. After a transient error, it looks up the leader and tries again.
    async fn fetch(&mut self) -> Result<()> {
        let mut wait = Wait::new(FETCH_TIMEOUT, Duration::from_millis(500));
        loop {
            let error = match self.fetch_once().await {
                Err(e) if e.is_transient() => e,
                result => return result,
            };
            if !wait.tick().await {
                return Err(error);
            }
            // The next attempt reports the failure if the leader is not found.
            if let Ok(cluster) = inventory::read_cluster(self.side).await {
                let name = self.partition.name();
                let current = cluster.partitions.iter().find(|other| other.name() == name);
                self.partition.leader = current.map_or(-1, |current| current.leader);
            }
        }
    }

    /// Fetches batches into the filter. If retention has deleted the next offset, it moves the
    /// start of the span instead. The connection is kept only if batches have arrived.
    async fn fetch_once(&mut self) -> Result<()> {
        const OUT_OF_RANGE: i16 = 1;
        const READ_COMMITTED: i8 = 1;
        let action = format!("reading {} at {}", self.partition.name(), S::NAME);
        let mut connection = match self.connection.take() {
            Some(connection) => connection,
            None => self.side.connection(inventory::require_leader::<S>(&self.partition)?).await?,
        };
        let partition_request = FetchPartition::default()
            .with_partition(self.partition.index)
            .with_fetch_offset(self.filter.position())
            .with_partition_max_bytes(FETCH_BYTES);
        let name = TopicName(str_bytes(&self.partition.topic));
        let topic = self
            .partition
            .fetch_topic
            .clone()
            .with_topic(name)
            .with_partitions(vec![partition_request]);
        let request =
            FetchRequest::default().with_isolation_level(READ_COMMITTED).with_topics(vec![topic]);
        let response = connection.send(&request).await?;
        check_error_code(&action, response.error_code)?;
        let fetched = response.responses.into_iter().flat_map(|topic| topic.partitions).next();
        let fetched = fetched.unwrap_or_default();
        let no_messages = || {
            let message = format!("Kafka sent no messages while Mainstay was {action}");
            Error::unavailable(ErrorCode::EngineBusy, message)
        };
        if fetched.error_code == OUT_OF_RANGE {
            let partitions = std::slice::from_ref(&self.partition);
            let start = inventory::read_offsets(self.side, partitions, EARLIEST)
                .await?
                .into_values()
                .next();
            let start = start.filter(|start| *start > self.filter.position());
            self.filter.span.start = start.ok_or_else(no_messages)?;
            return Ok(());
        }
        check_error_code(&action, fetched.error_code)?;
        let records = fetched.records.unwrap_or_default();
        if batches::batch_size(&records).is_none_or(|size| size > records.len()) {
            return Err(no_messages());
        }
        let aborted = fetched.aborted_transactions.unwrap_or_default();
        self.filter.fetched = records;
        self.filter.aborted = aborted
            .iter()
            .map(|transaction| (transaction.first_offset, transaction.producer_id.0))
            .collect();
        self.filter.aborting_producers.clear();
        self.connection = Some(connection);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::kafka::migration::records::test_batch;

    #[test]
    fn aborted_messages_are_skipped_and_deleted_ones_are_counted() {
        const IN_TRANSACTION: u16 = 0x10;
        const MARKER: u16 = 0x30;
        // Each batch spans ten offsets, of which compaction has left the fourth.
        let batch = |base, producer, attributes| {
            test_batch(base, producer, attributes, 1, &[14, 0, 0, 6, 1, 2, b'x', 0])
        };
        let fetched = [
            batch(100, -1, 0),
            batch(110, 7, IN_TRANSACTION),
            batch(120, 8, IN_TRANSACTION),
            batch(130, 7, MARKER),
            batch(140, 7, IN_TRANSACTION),
            batch(150, -1, 0)[..30].to_vec(),
        ];
        let mut filter = CommittedFilter {
            span: 104..160,
            fetched: fetched.concat().into(),
            aborted: [(110, 7)].into(),
            ..CommittedFilter::default()
        };
        while filter.decode_batch().unwrap() {}
        let messages: Vec<(i64, i64)> = filter
            .ready
            .iter()
            .map(|message| (message.record.offset, message.deleted_before))
            .collect();
        assert_eq!(messages, [(123, 113), (143, 9)]);
        assert_eq!(filter.position(), 150);
    }
}
