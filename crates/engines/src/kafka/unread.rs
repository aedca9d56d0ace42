//! Counts the offsets that consumers have yet to read in a partition.
//!
//! The marker that ends a transaction has an offset, and so has an aborted message, but consumers
//! get neither. Many clients commit the offset after their last message, so a plain difference of
//! offsets would never reach 0.

use super::{
    batches,
    cluster::Partition,
    wire::{Link, check_error_code},
};
use kafka_protocol::messages::{
    FetchRequest,
    fetch_request::{FetchPartition, FetchTopic},
};
use mainstay_drivers::Result;
use std::{collections::BTreeMap, ops::Range};

const ACTION: &str = "looking for the ends of transactions";
const READ_COMMITTED: i8 = 1;
/// A marker has 78 bytes. Of all larger batches that a request asks for, the broker sends only one.
const MARKER_BYTES: i32 = 128;
const SEARCH_BYTES: i32 = 16 << 10;
/// The most requests to one broker that look for aborted messages.
const MAX_SEARCHES: usize = 100;

/// A partition with the positions of the groups that read it.
pub(super) struct Unread {
    pub partition: Partition,
    /// The offsets up to the high watermark, so open transactions count as lag.
    pub span: Range<i64>,
    /// The end of `span`, without a marker that is last.
    end: i64,
    /// For each position, the first offset from there on that may be a message for consumers.
    next: BTreeMap<i64, i64>,
}

impl Unread {
    pub fn new(partition: Partition, span: Range<i64>, positions: &[i64]) -> Unread {
        let next = positions.iter().map(|position| (*position, *position)).collect();
        Unread { partition, end: span.end, span, next }
    }

    /// The lag of a group at one of the positions that `new` got.
    pub fn lag_at(&self, position: i64) -> Option<u64> {
        self.next.get(&position).map(|next| (self.end - next).max(0).unsigned_abs())
    }

    fn fetch_from(&self, offset: i64, bytes: i32) -> FetchTopic {
        let from = FetchPartition::default()
            .with_partition(self.partition.index)
            .with_fetch_offset(offset)
            .with_partition_max_bytes(bytes);
        self.partition.to_fetch.clone().with_partitions(vec![from])
    }
}

/// Takes markers and aborted messages out of the lags of partitions that one broker leads. A lag
/// that is not examined stays too high, never too low.
pub(super) async fn skip_markers(link: &mut Link, logs: &mut [Unread]) -> Result<()> {
    exclude_last_markers(link, logs).await?;
    // Only a partition that ends with a marker can have a lag without a message.
    let mut searches: Vec<(i64, usize, i64)> = vec![];
    for (index, log) in logs.iter().enumerate() {
        if log.end < log.span.end {
            searches.extend(log.next.keys().map(|at| (log.end - at, index, *at)));
        }
    }
    // The smallest lags are the most likely to have no message.
    searches.sort_unstable();
    let mut left = MAX_SEARCHES;
    for (_, index, position) in searches {
        let log = &mut logs[index];
        let mut next = position;
        let mut goes_on = true;
        while goes_on && next < log.end && left > 0 {
            left -= 1;
            (next, goes_on) = search(link, log, next).await?;
        }
        log.next.insert(position, next);
    }
    Ok(())
}

/// Reads the last batch of all partitions that have a lag, with one small request.
async fn exclude_last_markers(link: &mut Link, logs: &mut [Unread]) -> Result<()> {
    let mut request = FetchRequest::default();
    let mut asked = BTreeMap::new();
    for (index, log) in logs.iter().enumerate() {
        if log.next.keys().any(|position| *position < log.end) {
            request.topics.push(log.fetch_from(log.end - 1, MARKER_BYTES));
            asked.insert((log.partition.to_fetch.topic_id, log.partition.index), index);
        }
    }
    if asked.is_empty() {
        return Ok(());
    }
    let answer = link.ask(&request).await?;
    check_error_code(ACTION, answer.error_code)?;
    for topic in answer.responses {
        for found in topic.partitions {
            let Some(index) = asked.get(&(topic.topic_id, found.partition_index)) else { continue };
            let log = &mut logs[*index];
            let records = found.records.unwrap_or_default();
            let is_marker = whole_batches(&records).first().is_some_and(|(offsets, batch)| {
                offsets.end == log.span.end && batches::is_marker(batch)
            });
            log.end = log.span.end - i64::from(is_marker);
        }
    }
    Ok(())
}

/// Fetches from `from` on, and returns what [`skip`] finds there.
async fn search(link: &mut Link, log: &Unread, from: i64) -> Result<(i64, bool)> {
    let request = FetchRequest::default()
        .with_isolation_level(READ_COMMITTED)
        .with_topics(vec![log.fetch_from(from, SEARCH_BYTES)]);
    let answer = link.ask(&request).await?;
    check_error_code(ACTION, answer.error_code)?;
    let found = answer.responses.into_iter().flat_map(|topic| topic.partitions).next();
    let found = found.unwrap_or_default();
    let aborted = found.aborted_transactions.unwrap_or_default();
    let aborted = aborted.iter().map(|one| (one.producer_id.0, one.first_offset)).collect();
    Ok(skip(&found.records.unwrap_or_default(), aborted, from))
}

/// Returns the offset after the markers and aborted messages that `records` begins with, and
/// whether more of them may follow. `aborted` has the producer and first offset of transactions.
fn skip(records: &[u8], mut aborted: Vec<(i64, i64)>, from: i64) -> (i64, bool) {
    let mut next = from;
    for (offsets, batch) in whole_batches(records) {
        let producer = batches::transactional_producer(batch);
        let has_begun = |&(id, first): &(i64, i64)| Some(id) == producer && first <= offsets.start;
        if batches::is_marker(batch) {
            aborted.retain(|transaction| !has_begun(transaction));
        } else if !aborted.iter().any(has_begun) {
            return (next, false);
        }
        next = next.max(offsets.end);
    }
    (next, next > from)
}

/// Splits an answer into batches with their offsets. Its last batch may be cut off.
fn whole_batches(mut records: &[u8]) -> Vec<(Range<i64>, &[u8])> {
    let mut all = vec![];
    while let Some((batch, rest)) =
        batches::size(records).and_then(|size| records.split_at_checked(size))
    {
        let Ok(offsets) = batches::offsets(batch) else { break };
        all.push((offsets, batch));
        records = rest;
    }
    all
}

#[cfg(test)]
mod tests {
    use super::*;

    const PLAIN: u8 = 0;
    const MESSAGE: u8 = 0x10;
    const MARKER: u8 = 0x30;

    /// The headers of batches with one offset each, from offset 10 on.
    fn records(all: &[(i64, u8)]) -> Vec<u8> {
        let mut records = vec![];
        for (offset, (producer, flags)) in (10i64..).zip(all) {
            let mut batch = [0; 61];
            batch[..8].copy_from_slice(&offset.to_be_bytes());
            batch[11] = 49;
            batch[16] = 2;
            batch[22] = *flags;
            batch[43..51].copy_from_slice(&producer.to_be_bytes());
            let sum = crc32c::crc32c(&batch[21..]);
            batch[17..21].copy_from_slice(&sum.to_be_bytes());
            records.extend(batch);
        }
        records
    }

    #[test]
    fn markers_and_aborted_messages_are_skipped() {
        let all = records(&[(1, MARKER), (2, MESSAGE), (2, MARKER)]);
        assert_eq!(skip(&all, vec![(2, 11)], 10), (13, true));
        assert_eq!(skip(&all[..all.len() - 1], vec![(2, 11)], 10), (12, true));
        assert_eq!(skip(&[], vec![], 10), (10, false));
    }

    #[test]
    fn a_message_for_consumers_is_never_skipped() {
        let all = records(&[(1, MESSAGE), (1, MARKER), (1, MESSAGE), (1, MARKER)]);
        assert_eq!(skip(&all, vec![(1, 4)], 10), (12, false));
        assert_eq!(skip(&all, vec![(1, 12)], 10), (10, false));
        assert_eq!(skip(&all, vec![(2, 4)], 10), (10, false));
        assert_eq!(skip(&records(&[(1, PLAIN)]), vec![(1, 4)], 10), (10, false));
    }
}
