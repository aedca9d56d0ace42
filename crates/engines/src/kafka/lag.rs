//! Computes the lag of consumer groups in a partition.
//!
//! A transaction marker has an offset, and so has an aborted message, but consumers get neither.
//! Many clients commit the offset after their last message, so a plain difference of offsets would
//! never reach 0.

use super::{
    batches,
    cluster::Partition,
    wire::{Connection, check_error_code},
};
use kafka_protocol::messages::{
    FetchRequest,
    fetch_request::{FetchPartition, FetchTopic},
};
use mainstay_drivers::Result;
use std::{collections::BTreeMap, ops::Range};

const ACTION: &str = "looking for the ends of transactions";
const READ_COMMITTED: i8 = 1;
/// A marker has 78 bytes. The broker sends at most one larger batch in the whole response.
const MARKER_BYTES: i32 = 128;
const SEARCH_BYTES: i32 = 16 << 10;
/// The most requests to one broker that look for aborted messages.
const MAX_SEARCHES: usize = 100;

/// A partition with the positions of the groups that read it.
pub(super) struct PartitionLag {
    pub partition: Partition,
    /// The offsets up to the high watermark, so open transactions count as lag.
    pub span: Range<i64>,
    /// The end of `span`, before a trailing marker.
    end: i64,
    /// Maps each position to the first offset from there on that may be a message for consumers.
    next_visible: BTreeMap<i64, i64>,
}

impl PartitionLag {
    pub fn new(partition: Partition, span: Range<i64>, positions: &[i64]) -> PartitionLag {
        let next_visible = positions.iter().map(|position| (*position, *position)).collect();
        PartitionLag { partition, end: span.end, span, next_visible }
    }

    /// Returns the lag of a group at one of the positions that were passed to `new`.
    pub fn lag_at(&self, position: i64) -> Option<u64> {
        self.next_visible
            .get(&position)
            .map(|next_visible| (self.end - next_visible).max(0).unsigned_abs())
    }

    fn fetch_from(&self, offset: i64, bytes: i32) -> FetchTopic {
        let partition_request = FetchPartition::default()
            .with_partition(self.partition.index)
            .with_fetch_offset(offset)
            .with_partition_max_bytes(bytes);
        self.partition.fetch_topic.clone().with_partitions(vec![partition_request])
    }
}

/// Subtracts markers and aborted messages from the lags of partitions that one broker leads. A lag
/// that is not examined stays too high, never too low.
pub(super) async fn skip_markers(
    connection: &mut Connection,
    lags: &mut [PartitionLag],
) -> Result<()> {
    exclude_last_markers(connection, lags).await?;
    // Only a partition that ends with a marker can have a lag without a message. Each search
    // is a lag, the index of its partition, and the group's position.
    let mut searches: Vec<(i64, usize, i64)> = vec![];
    for (index, lag) in lags.iter().enumerate() {
        if lag.end < lag.span.end {
            searches.extend(
                lag.next_visible.keys().map(|position| (lag.end - position, index, *position)),
            );
        }
    }
    // The smallest lags are the most likely to have no message.
    searches.sort_unstable();
    let mut searches_left = MAX_SEARCHES;
    for (_, index, position) in searches {
        let lag = &mut lags[index];
        let mut next_visible = position;
        let mut may_skip_more = true;
        while may_skip_more && next_visible < lag.end && searches_left > 0 {
            searches_left -= 1;
            (next_visible, may_skip_more) = fetch_and_skip(connection, lag, next_visible).await?;
        }
        lag.next_visible.insert(position, next_visible);
    }
    Ok(())
}

/// Lowers `end` by one in each partition that has a lag and ends with a marker. One small request
/// reads the last batch of all of them.
async fn exclude_last_markers(
    connection: &mut Connection,
    lags: &mut [PartitionLag],
) -> Result<()> {
    let mut request = FetchRequest::default();
    let mut requested = BTreeMap::new();
    for (index, lag) in lags.iter().enumerate() {
        if lag.next_visible.keys().any(|position| *position < lag.end) {
            request.topics.push(lag.fetch_from(lag.end - 1, MARKER_BYTES));
            requested.insert((lag.partition.fetch_topic.topic_id, lag.partition.index), index);
        }
    }
    if requested.is_empty() {
        return Ok(());
    }
    let response = connection.send(&request).await?;
    check_error_code(ACTION, response.error_code)?;
    for topic in response.responses {
        for fetched in topic.partitions {
            let Some(index) = requested.get(&(topic.topic_id, fetched.partition_index)) else {
                continue;
            };
            let lag = &mut lags[*index];
            let records = fetched.records.unwrap_or_default();
            let is_marker = whole_batches(&records).first().is_some_and(|(offsets, batch)| {
                offsets.end == lag.span.end && batches::is_marker(batch)
            });
            lag.end = lag.span.end - i64::from(is_marker);
        }
    }
    Ok(())
}

/// Fetches from `from` on, and returns what [`skip_invisible`] finds there.
async fn fetch_and_skip(
    connection: &mut Connection,
    lag: &PartitionLag,
    from: i64,
) -> Result<(i64, bool)> {
    let request = FetchRequest::default()
        .with_isolation_level(READ_COMMITTED)
        .with_topics(vec![lag.fetch_from(from, SEARCH_BYTES)]);
    let response = connection.send(&request).await?;
    check_error_code(ACTION, response.error_code)?;
    let fetched = response.responses.into_iter().flat_map(|topic| topic.partitions).next();
    let fetched = fetched.unwrap_or_default();
    let aborted = fetched.aborted_transactions.unwrap_or_default();
    let aborted = aborted
        .iter()
        .map(|transaction| (transaction.producer_id.0, transaction.first_offset))
        .collect();
    Ok(skip_invisible(&fetched.records.unwrap_or_default(), aborted, from))
}

/// Returns the offset after the markers and aborted messages at the start of `records`, and whether
/// more of them may follow. `aborted` has the producer and the first offset of each aborted
/// transaction.
fn skip_invisible(records: &[u8], mut aborted: Vec<(i64, i64)>, from: i64) -> (i64, bool) {
    let mut next_visible = from;
    for (offsets, batch) in whole_batches(records) {
        let producer = batches::transactional_producer(batch);
        let has_begun = |&(id, first): &(i64, i64)| Some(id) == producer && first <= offsets.start;
        if batches::is_marker(batch) {
            aborted.retain(|transaction| !has_begun(transaction));
        } else if !aborted.iter().any(has_begun) {
            return (next_visible, false);
        }
        next_visible = next_visible.max(offsets.end);
    }
    (next_visible, next_visible > from)
}

/// Splits fetched records into batches with their offsets. A truncated last batch is dropped.
fn whole_batches(mut records: &[u8]) -> Vec<(Range<i64>, &[u8])> {
    let mut whole = vec![];
    while let Some((batch, rest)) =
        batches::batch_size(records).and_then(|size| records.split_at_checked(size))
    {
        let Ok(offsets) = batches::validated_offsets(batch) else { break };
        whole.push((offsets, batch));
        records = rest;
    }
    whole
}

#[cfg(test)]
mod tests {
    use super::*;

    const PLAIN: u8 = 0;
    const MESSAGE: u8 = 0x10;
    const MARKER: u8 = 0x30;

    /// Returns the headers of batches with one offset each, from offset 10 on.
    fn records(headers: &[(i64, u8)]) -> Vec<u8> {
        let mut records = vec![];
        for (offset, (producer, flags)) in (10i64..).zip(headers) {
            let mut batch = [0; 61];
            batch[..8].copy_from_slice(&offset.to_be_bytes());
            batch[11] = 49;
            batch[16] = 2;
            batch[22] = *flags;
            batch[43..51].copy_from_slice(&producer.to_be_bytes());
            let crc = crc32c::crc32c(&batch[21..]);
            batch[17..21].copy_from_slice(&crc.to_be_bytes());
            records.extend(batch);
        }
        records
    }

    #[test]
    fn markers_and_aborted_messages_are_skipped() {
        let fetched = records(&[(1, MARKER), (2, MESSAGE), (2, MARKER)]);
        assert_eq!(skip_invisible(&fetched, vec![(2, 11)], 10), (13, true));
        assert_eq!(skip_invisible(&fetched[..fetched.len() - 1], vec![(2, 11)], 10), (12, true));
        assert_eq!(skip_invisible(&[], vec![], 10), (10, false));
    }

    #[test]
    fn a_message_for_consumers_is_never_skipped() {
        let fetched = records(&[(1, MESSAGE), (1, MARKER), (1, MESSAGE), (1, MARKER)]);
        assert_eq!(skip_invisible(&fetched, vec![(1, 4)], 10), (12, false));
        assert_eq!(skip_invisible(&fetched, vec![(1, 12)], 10), (10, false));
        assert_eq!(skip_invisible(&fetched, vec![(2, 4)], 10), (10, false));
        assert_eq!(skip_invisible(&records(&[(1, PLAIN)]), vec![(1, 4)], 10), (10, false));
    }
}
