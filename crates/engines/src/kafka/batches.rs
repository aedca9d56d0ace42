//! Rewrites record batches so that another cluster can use them as its segments. The messages in
//! them are not touched.
//!
//! - The leader epoch becomes 0, as in a new partition.
//! - Producers get IDs that no cluster assigns. Otherwise a new producer with the ID of an old one
//!   would have its first messages dropped as duplicates.
//! - Transactions that are open at the end are aborted. Nobody else would end them, and consumers
//!   would wait forever.

use std::collections::BTreeMap;

/// The positions of the fields in a batch's header, and the header's size.
const BASE_OFFSET_AT: usize = 0;
const LENGTH_AT: usize = 8;
const LEADER_EPOCH_AT: usize = 12;
const MAGIC_AT: usize = 16;
const CRC_AT: usize = 17;
const ATTRIBUTES_AT: usize = 21;
const FLAGS_AT: usize = ATTRIBUTES_AT + 1;
const LAST_DELTA_AT: usize = 23;
const MAX_TIME_AT: usize = 35;
const PRODUCER_AT: usize = 43;
const PRODUCER_EPOCH_AT: usize = 51;
const COUNT_AT: usize = 57;
const HEADER_BYTES: usize = 61;

/// Flags in the low byte of the attributes.
const TRANSACTIONAL: u8 = 0x10;
const CONTROL: u8 = 0x20;
/// Added to each producer ID, to move it far beyond those that a cluster assigns.
const PRODUCER_ID_SHIFT: i64 = 1 << 40;

fn read_field<const N: usize>(batch: &[u8], position: usize) -> [u8; N] {
    std::array::from_fn(|i| batch[position + i])
}

fn update_crc(batch: &mut [u8]) {
    let crc = crc32c::crc32c(&batch[ATTRIBUTES_AT..]);
    batch[CRC_AT..ATTRIBUTES_AT].copy_from_slice(&crc.to_be_bytes());
}

/// Returns the size of the batch that starts with these bytes, or `None` if there are too few
/// bytes.
pub(super) fn batch_size(bytes: &[u8]) -> Option<usize> {
    (bytes.len() >= LEADER_EPOCH_AT)
        .then(|| LEADER_EPOCH_AT + u32::from_be_bytes(read_field(bytes, LENGTH_AT)) as usize)
}

/// Validates one whole batch. Returns its offsets, or the reason why it is invalid.
pub(super) fn validated_offsets(batch: &[u8]) -> Result<std::ops::Range<i64>, &'static str> {
    if batch.len() < HEADER_BYTES || batch[MAGIC_AT] != 2 {
        return Err("is not a batch of format 2");
    }
    if crc32c::crc32c(&batch[ATTRIBUTES_AT..]).to_be_bytes() != read_field(batch, CRC_AT) {
        return Err("differs from its checksum");
    }
    let first = i64::from_be_bytes(read_field(batch, BASE_OFFSET_AT));
    let delta = i32::from_be_bytes(read_field(batch, LAST_DELTA_AT));
    first
        .checked_add(i64::from(delta) + 1)
        .filter(|end| *end > first)
        .map(|end| first..end)
        .ok_or("has impossible offsets")
}

/// Whether compaction has left all messages of a batch that has these [`validated_offsets`].
pub(super) fn is_complete(batch: &[u8], offsets: &std::ops::Range<i64>) -> bool {
    i64::from(i32::from_be_bytes(read_field(batch, COUNT_AT))) == offsets.end - offsets.start
}

/// Whether the batch ends a transaction. `batch` has passed [`validated_offsets`].
pub(super) fn is_marker(batch: &[u8]) -> bool {
    batch[FLAGS_AT] & CONTROL != 0
}

/// Returns the producer of a batch that belongs to a transaction. `batch` has passed
/// [`validated_offsets`].
pub(super) fn transactional_producer(batch: &[u8]) -> Option<i64> {
    (batch[FLAGS_AT] & TRANSACTIONAL != 0)
        .then(|| i64::from_be_bytes(read_field(batch, PRODUCER_AT)))
}

/// Replaces a transaction marker with an abort marker, unless `keeps` returns true for its
/// producer. Other batches stay as they are. `batch` has passed [`validated_offsets`].
pub(super) fn abort_unless(batch: &mut Vec<u8>, keeps: impl FnOnce(i64) -> bool) {
    let producer = i64::from_be_bytes(read_field(batch, PRODUCER_AT));
    if batch[FLAGS_AT] & CONTROL != 0 && !keeps(producer) {
        let offset = i64::from_be_bytes(read_field(batch, BASE_OFFSET_AT));
        *batch = abort_marker(
            offset,
            producer,
            read_field(batch, PRODUCER_EPOCH_AT),
            read_field(batch, MAX_TIME_AT),
        );
    }
}

/// Rewrites the batches of one partition in their order, and tracks its open transactions.
#[derive(Default)]
pub(super) struct BatchRewriter {
    /// The open transactions by producer: its epoch, and the time of its last batch.
    open: BTreeMap<i64, ([u8; 2], [u8; 8])>,
    pub has_transactions: bool,
}

impl BatchRewriter {
    /// Rewrites the leader epoch and the producer ID. `batch` has passed [`validated_offsets`].
    pub fn rewrite(&mut self, batch: &mut [u8]) {
        batch[LEADER_EPOCH_AT..MAGIC_AT].fill(0);
        let producer = i64::from_be_bytes(read_field(batch, PRODUCER_AT));
        let flags = batch[FLAGS_AT];
        // A producer that is neither idempotent nor transactional has the ID -1.
        if producer < 0 {
            return;
        }
        let producer = producer.saturating_add(PRODUCER_ID_SHIFT);
        batch[PRODUCER_AT..PRODUCER_EPOCH_AT].copy_from_slice(&producer.to_be_bytes());
        update_crc(batch);
        self.has_transactions |= flags & TRANSACTIONAL != 0;
        // Compaction leaves empty control batches, which end no transaction that has messages.
        if flags & CONTROL != 0 && read_field(batch, COUNT_AT) != [0; 4] {
            self.open.remove(&producer);
        } else if flags & TRANSACTIONAL != 0 && flags & CONTROL == 0 {
            self.open.insert(
                producer,
                (read_field(batch, PRODUCER_EPOCH_AT), read_field(batch, MAX_TIME_AT)),
            );
        }
    }

    /// Returns a marker at `offset` that aborts one of the transactions that are still open.
    pub fn abort_next(&mut self, offset: i64) -> Option<Vec<u8>> {
        let (producer, (epoch, time)) = self.open.pop_first()?;
        Some(abort_marker(offset, producer, epoch, time))
    }
}

fn abort_marker(offset: i64, producer: i64, epoch: [u8; 2], time: [u8; 8]) -> Vec<u8> {
    // The record's length, attributes, time and offset; a key of version 0 that means "abort"; a
    // value of version 0 and epoch 0; no headers.
    const RECORD: [u8; 17] = [32, 0, 0, 0, 8, 0, 0, 0, 0, 12, 0, 0, 0, 0, 0, 0, 0];
    let length = (HEADER_BYTES + RECORD.len() - LEADER_EPOCH_AT) as u32;
    // The base offset, length, leader epoch, magic, checksum, attributes and last offset delta.
    let head = [
        &offset.to_be_bytes()[..],
        &length.to_be_bytes(),
        &[0; 4],
        &[2],
        &[0; 4],
        &[0, TRANSACTIONAL | CONTROL],
        &[0; 4],
    ]
    .concat();
    // The first and last time, producer, its epoch, base sequence and record count follow.
    let mut batch = [
        &head[..],
        &time,
        &time,
        &producer.to_be_bytes(),
        &epoch,
        &(-1i32).to_be_bytes(),
        &1u32.to_be_bytes(),
        &RECORD,
    ]
    .concat();
    update_crc(&mut batch);
    batch
}

#[cfg(test)]
mod tests {
    use super::*;
    use rand::{RngExt, SeedableRng, rngs::StdRng};

    fn batch(offset: i64, producer: i64, flags: u8) -> Vec<u8> {
        let mut bytes = abort_marker(offset, producer, [0, 3], [0; 8]);
        bytes[ATTRIBUTES_AT + 1] = flags;
        bytes[MAGIC_AT - 1] = 9;
        update_crc(&mut bytes);
        bytes
    }

    #[test]
    fn only_open_transactions_are_aborted() {
        let mut adapter = BatchRewriter::default();
        let inputs =
            [(1, TRANSACTIONAL), (2, TRANSACTIONAL), (3, 0), (-1, 0), (1, TRANSACTIONAL | CONTROL)];
        for (offset, (producer, flags)) in (0..).zip(inputs) {
            let mut bytes = batch(offset, producer, flags);
            adapter.rewrite(&mut bytes);
            assert_eq!(
                (
                    validated_offsets(&bytes),
                    batch_size(&bytes),
                    read_field(&bytes, LEADER_EPOCH_AT)
                ),
                (Ok(offset..offset + 1), Some(bytes.len()), [0; 4])
            );
            assert_eq!(
                i64::from_be_bytes(read_field(&bytes, PRODUCER_AT)),
                if producer < 0 { -1 } else { producer + PRODUCER_ID_SHIFT }
            );
        }
        let abort = adapter.abort_next(5).unwrap();
        assert_eq!(
            (
                validated_offsets(&abort),
                i64::from_be_bytes(read_field(&abort, PRODUCER_AT)),
                read_field(&abort, PRODUCER_EPOCH_AT)
            ),
            (Ok(5..6), 2 + PRODUCER_ID_SHIFT, [0, 3])
        );
        assert_eq!(adapter.abort_next(6), None);
    }

    #[test]
    fn only_markers_that_are_not_kept_become_aborts() {
        const TYPE: usize = HEADER_BYTES + 8;
        let mut commit = batch(5, 7, TRANSACTIONAL | CONTROL);
        commit[TYPE] = 1;
        update_crc(&mut commit);
        let after = |mut batch: Vec<u8>, kept: i64| {
            abort_unless(&mut batch, |producer| producer == kept);
            batch
        };
        assert_eq!(after(commit.clone(), 7), commit);
        assert_eq!(after(commit, 8), abort_marker(5, 7, [0, 3], [0; 8]));
        assert_eq!(after(batch(5, 7, TRANSACTIONAL), 8), batch(5, 7, TRANSACTIONAL));
    }

    #[test]
    fn damaged_batches_are_refused_without_a_panic() {
        let mut random = StdRng::seed_from_u64(14);
        for _ in 0..20_000 {
            let mut bytes =
                batch(i64::from(random.random::<u32>()), random.random(), random.random());
            let position = random.random_range(0..bytes.len());
            bytes[position] ^= random.random_range(1..=255);
            bytes.truncate(random.random_range(position + 1..=bytes.len() + 200));
            assert!(position < MAGIC_AT || validated_offsets(&bytes).is_err(), "byte {position}");
            if validated_offsets(&bytes).is_ok() {
                BatchRewriter::default().rewrite(&mut bytes);
            }
        }
    }
}
