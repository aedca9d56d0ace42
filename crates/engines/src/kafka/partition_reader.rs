//! Fetches the batches of one partition from its leader.
//!
//! Where messages are missing, compaction or retention may have deleted them in favour of messages
//! that came after the backup began. The end then moves to where the partition ends now, so that
//! every key has its old value or a newer one.
//!
//! A cut is a set of partition offsets that divides no transaction. A partition is copied unchanged
//! up to the cut's floor, and its tail is the batches between the floor and the cut's end.

use super::{
    batches::{self, BatchRewriter},
    cluster::{Cluster, Partition},
    manifest::PartitionLog,
    transactions::Tail,
    wire::{Connection, check_error_code},
};
use bytes::Bytes;
use kafka_protocol::messages::{FetchRequest, fetch_request::FetchPartition};
use mainstay_drivers::{Result, engine::Node, progress::Progress};
use mainstay_model::{Error, ErrorCode};
use std::{collections::VecDeque, ops::Range, time::Duration};
use tokio::runtime::Handle;

const FETCH_ATTEMPTS: u32 = 300;

const FETCH_BYTES: i32 = 8 << 20;
/// How many rounds may end without the reader getting closer to the partition's end.
const MAX_FUTILE_ROUNDS: u32 = 10;

/// Detects that the end of a partition advances as fast as it is read. A round ends when the reader
/// reaches the offset that was the partition's end at the round's start.
#[derive(Default)]
struct CatchUpTracker {
    round_end: i64,
    min_distance: Option<i64>,
    futile_rounds: u32,
}

impl CatchUpTracker {
    /// Records the reader's position `next` and the partition's `end`, and returns whether too many
    /// rounds in a row have not reduced the distance between them.
    fn is_falling_behind(&mut self, next: i64, end: i64) -> bool {
        if next >= self.round_end {
            let distance = end - next;
            if self.min_distance.is_none_or(|min| distance < min) {
                self.min_distance = Some(distance);
                self.futile_rounds = 0;
            } else {
                self.futile_rounds += 1;
            }
            self.round_end = end;
        }
        self.futile_rounds >= MAX_FUTILE_ROUNDS
    }
}

pub(super) fn overtaken_error(partition: &str) -> Error {
    let message = format!(
        "Kafka writes and deletes the messages of {partition} faster than the backup reads them, \
         so keys could be missing in it; raise the bandwidth of the storage, or let the topic keep \
         messages longer (min.compaction.lag.ms, retention.ms, retention.bytes)"
    );
    Error::failed(ErrorCode::Overtaken, message)
}

fn topic_deleted_error(topic: &str) -> Error {
    let message = format!("the topic {topic} was deleted during the backup");
    Error::unavailable(ErrorCode::TopicDeleted, message)
}

/// Reads the batches of one partition for a backup's segments.
pub(super) struct PartitionReader {
    handle: Handle,
    node: Node,
    progress: Progress,
    pub partition: Partition,
    connection: Option<Connection>,
    /// The offsets to read, whose end can still move, and the segments written so far.
    pub log: PartitionLog,
    /// The offset to fetch next.
    next: i64,
    /// The offset after the last batch that was put into a segment.
    pub written_end: Option<i64>,
    rewriter: BatchRewriter,
    catch_up: CatchUpTracker,
    /// The end of the partition at the newest cut.
    tail: Tail,
    /// The batches that were fetched but are not in a segment yet, each with its offsets.
    pub ready: VecDeque<(Range<i64>, Vec<u8>)>,
    /// Whether the topic was deleted since the backup began. Nothing more is read then.
    pub is_deleted: bool,
}

impl PartitionReader {
    pub fn new(
        handle: Handle,
        node: Node,
        progress: Progress,
        partition: Partition,
        log: PartitionLog,
    ) -> PartitionReader {
        let next = log.offsets.start;
        let rewriter = BatchRewriter::default();
        let ready = VecDeque::new();
        PartitionReader {
            handle,
            node,
            progress,
            partition,
            connection: None,
            log,
            next,
            written_end: None,
            rewriter,
            catch_up: CatchUpTracker::default(),
            tail: Tail::default(),
            ready,
            is_deleted: false,
        }
    }

    /// Extends the range to read up to the floor of a cut.
    pub fn extend_to(&mut self, tail: Tail) {
        self.log.offsets.end = self.log.offsets.end.max(tail.floor);
        self.tail = tail;
    }

    /// Whether the end has moved past the cut, so that the partition may have a part of a
    /// transaction that the others lack.
    pub fn has_passed_cut(&self) -> bool {
        !self.is_deleted
            && self.log.offsets.end > self.tail.floor
            && (self.tail.has_producers || self.rewriter.has_transactions)
    }

    /// Adds the tail to a partition that was read to its end, and aborts the transactions that are
    /// then still open.
    pub fn finish(&mut self) {
        for (offsets, mut batch) in std::mem::take(&mut self.tail.batches) {
            self.rewriter.rewrite(&mut batch);
            self.log.offsets.end = offsets.end;
            self.ready.push_back((offsets, batch));
        }
        while let Some(abort) = self.rewriter.abort_next(self.log.offsets.end) {
            let offset = self.log.offsets.end;
            self.log.offsets.end += 1;
            self.ready.push_back((offset..offset + 1, abort));
        }
        self.next = self.log.offsets.end;
    }

    /// Whether the segments so far reach the end, or nothing is left to read.
    pub fn is_fully_written(&self) -> bool {
        self.is_deleted || self.written_end == Some(self.log.offsets.end)
    }

    /// Returns the offsets of the next batch, or `None` at the end. If `ready` is empty, it blocks
    /// to fetch and rewrite more batches, which can move the end.
    pub fn peek_offsets(&mut self) -> Result<Option<Range<i64>>> {
        while !self.is_deleted && self.ready.is_empty() && self.next < self.log.offsets.end {
            let (mut bytes, current_end) = match self.handle.clone().block_on(self.fetch()) {
                Err(e) if e.code == ErrorCode::TopicDeleted => {
                    self.is_deleted = true;
                    break;
                }
                fetched => fetched?,
            };
            // The last batch of a response may be truncated.
            while let Some(size) = batches::batch_size(&bytes)
                .filter(|size| *size <= bytes.len() && self.next < self.log.offsets.end)
            {
                let mut batch = bytes.split_to(size).to_vec();
                let damaged = |reason| {
                    Error::integrity(format!(
                        "the batch at offset {} of {} {reason}",
                        self.next,
                        self.partition.name()
                    ))
                };
                let offsets = batches::validated_offsets(&batch).map_err(damaged)?;
                let lacks_messages =
                    offsets.start > self.next || !batches::is_complete(&batch, &offsets);
                if lacks_messages {
                    self.move_end(current_end)?;
                }
                self.next = offsets.end;
                if offsets.start < self.log.offsets.end {
                    self.rewriter.rewrite(&mut batch);
                    self.log.offsets.end = self.log.offsets.end.max(offsets.end);
                    self.ready.push_back((offsets, batch));
                }
            }
        }
        if self.next >= self.log.offsets.end {
            // The connection is closed here, because the readers of all partitions live until the
            // backup ends.
            self.connection = None;
        }
        Ok(self.ready.front().map(|(offsets, _)| offsets.clone()))
    }

    /// Extends the range to read up to `end`. Fails if the reader cannot catch up.
    fn move_end(&mut self, end: i64) -> Result<()> {
        if end > self.log.offsets.end && self.catch_up.is_falling_behind(self.next, end) {
            return Err(overtaken_error(&self.partition.name()));
        }
        self.log.offsets.end = self.log.offsets.end.max(end);
        Ok(())
    }

    /// Reads all batches, verifies their checksums, and returns their number.
    pub fn count(mut self) -> Result<u64> {
        let mut batches = 0;
        while self.peek_offsets()?.is_some() {
            batches += self.ready.drain(..).count() as u64;
        }
        if self.is_deleted {
            return Err(topic_deleted_error(&self.partition.topic));
        }
        Ok(batches)
    }

    /// Fetches batches, and returns them with the partition's current end. Transient errors are
    /// retried, because the partition may get another leader.
    async fn fetch(&mut self) -> Result<(Bytes, i64)> {
        for tries_left in (0..FETCH_ATTEMPTS).rev() {
            match self.fetch_once().await {
                _ if self.progress.is_cancelled() => break,
                Err(e)
                    if e.is_transient() && e.code != ErrorCode::TopicDeleted && tries_left > 0 =>
                {
                    tokio::time::sleep(Duration::from_millis(200)).await
                }
                result => return result,
            }
        }
        Err(Error::conflict(ErrorCode::Cancelled, "the backup was cancelled"))
    }

    /// Sends one fetch request. It returns no batches if it has skipped deleted messages instead.
    /// The connection is kept only if batches have arrived, so a retry looks up the leader again.
    async fn fetch_once(&mut self) -> Result<(Bytes, i64)> {
        const OUT_OF_RANGE: i16 = 1;
        let action = format!("reading {}", self.partition.name());
        let mut connection = match self.connection.take() {
            Some(connection) => connection,
            None => self.connect().await?,
        };
        let partition_request = FetchPartition::default()
            .with_partition(self.partition.index)
            .with_fetch_offset(self.next)
            .with_partition_max_bytes(FETCH_BYTES);
        let response = connection
            .send(&FetchRequest::default().with_topics(vec![
                self.partition.fetch_topic.clone().with_partitions(vec![partition_request]),
            ]))
            .await?;
        check_error_code(&action, response.error_code)?;
        let fetched = response
            .responses
            .into_iter()
            .flat_map(|topic| topic.partitions)
            .next()
            .unwrap_or_default();
        let no_messages = || {
            Error::unavailable(
                ErrorCode::EngineBusy,
                format!("Kafka sent no messages while Mainstay was {action}"),
            )
        };
        if fetched.error_code == OUT_OF_RANGE {
            return self
                .skip_deleted()
                .await?
                .then(|| (Bytes::new(), self.log.offsets.end))
                .ok_or_else(no_messages);
        }
        check_error_code(&action, fetched.error_code)?;
        let records = fetched
            .records
            .filter(|bytes| batches::batch_size(bytes).is_some_and(|size| size <= bytes.len()))
            .ok_or_else(no_messages)?;
        self.connection = Some(connection);
        Ok((records, fetched.high_watermark))
    }

    async fn refresh_metadata(&self) -> Result<(Cluster, Partition)> {
        let cluster = Cluster::read(&self.node).await?;
        let partition = &self.partition;
        let current = cluster
            .partitions
            .iter()
            .find(|other| {
                other.fetch_topic == partition.fetch_topic && other.index == partition.index
            })
            .cloned();
        Ok((cluster, current.ok_or_else(|| topic_deleted_error(&partition.topic))?))
    }

    async fn connect(&self) -> Result<Connection> {
        let (cluster, partition) = self.refresh_metadata().await?;
        Connection::open(&self.node, cluster.leader_of(&partition)?).await
    }

    /// Skips messages that Kafka has deleted since the backup began, and returns whether there were
    /// any.
    async fn skip_deleted(&mut self) -> Result<bool> {
        let (cluster, partition) = self.refresh_metadata().await?;
        let range = cluster
            .offset_ranges(&self.node, vec![&partition])
            .await?
            .into_values()
            .next()
            .unwrap_or_default();
        let is_past = range.start > self.next;
        if is_past {
            self.next = range.start;
            self.log.offsets.start = range.start;
            self.move_end(range.end)?;
        }
        Ok(is_past)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_end_that_comes_no_nearer_is_given_up() {
        // The end moves by `written_end` for every 100 offsets that are read.
        let falls_behind = |written_end: i64| {
            let mut tracker = CatchUpTracker::default();
            let steps = (0..20_000).map(|step| (step * 100, 10_000 + step * written_end));
            steps
                .take_while(|(next, end)| next < end)
                .any(|(next, end)| tracker.is_falling_behind(next, end))
        };
        assert_eq!([0, 50, 95, 100, 120].map(falls_behind), [false, false, false, true, true]);
    }
}
