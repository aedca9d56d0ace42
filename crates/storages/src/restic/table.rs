//! A table that finds blobs by their IDs. A terabyte has 15 million blobs, so the table takes 8
//! bytes of memory for each while it is filled, and almost none once it is frozen. The rest is in a
//! [`Spool`].
//!
//! Each copy of a blob is a row, stored as a record of fixed size. Rows are found through 64-bit
//! search keys, which are in one of three places: `recent` has the latest ones, `sorted` the
//! earlier ones, and `frozen` those that [`Table::freeze`] has moved to a spool, which is a buffer
//! that spills to a file.

use super::{
    crypto::{BlobId, SEAL_OVERHEAD_BYTES},
    spool::Spool,
};
use mainstay_model::Result;
use rustic_core::repofile::BlobType;
use serde::{Deserialize, Serialize};
use std::{collections::BTreeSet, ops::Range, path::Path};

/// A blob's position in its pack, as index files store it.
#[derive(Clone, Copy, Serialize, Deserialize)]
pub struct IndexBlob {
    #[serde(with = "hex::serde::no_prefix")]
    pub id: BlobId,
    #[serde(rename = "type")]
    pub kind: BlobType,
    pub offset: u32,
    pub length: u32,
    /// `None` if the blob is not compressed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub uncompressed_length: Option<u32>,
}

impl IndexBlob {
    /// Returns the size of the blob's plain content.
    pub fn size(&self) -> u64 {
        self.uncompressed_length
            .unwrap_or(self.length.saturating_sub(SEAL_OVERHEAD_BYTES as u32))
            .into()
    }

    pub fn end(&self) -> u64 {
        u64::from(self.offset) + u64::from(self.length)
    }
}

/// One copy of a blob.
#[derive(Clone, Copy)]
pub struct Row {
    /// Rows are numbered in the order in which they were added.
    pub number: u32,
    pub pack: u32,
    pub blob: IndexBlob,
}

/// The size of a record: a blob's ID, the number of its pack with [`TREE_FLAG`], its offset and its
/// two lengths.
const RECORD_BYTES: usize = 48;
const TREE_FLAG: u32 = 1 << 31;
const KEYS_IN_BLOCK: usize = 64;
/// Fills the last block. It sorts after every real key.
const PADDING_KEY: u64 = u64::MAX;
const MAX_RECENT_KEYS: usize = 1 << 20;

/// The records of blobs, and sorted keys to find them. A key's upper half is the start of the ID
/// with the blob's type, and its lower half is the number of the record.
pub struct Table {
    records: Spool,
    recent: BTreeSet<u64>,
    sorted: Vec<u64>,
    /// The sorted keys in blocks, and the first key of each block.
    frozen: Spool,
    first_keys: Vec<u64>,
}

/// Returns the upper half of a blob's search keys: the start of its ID, with the lowest bit
/// replaced by its type.
fn key_prefix(kind: BlobType, id: &BlobId) -> u64 {
    let id_start = u32::from_be_bytes([id[0], id[1], id[2], id[3]]);
    let tree_bit = u32::from(kind == BlobType::Tree);
    u64::from((id_start & !1) | tree_bit) << 32
}

fn decode_record(number: u32, record: &[u8; RECORD_BYTES]) -> Row {
    let (words, _) = record[size_of::<BlobId>()..].as_chunks::<4>();
    let [pack, offset, length, plain_length]: [u32; 4] =
        std::array::from_fn(|word| u32::from_le_bytes(words[word]));
    let kind = if pack & TREE_FLAG == 0 { BlobType::Data } else { BlobType::Tree };
    let id = std::array::from_fn(|i| record[i]);
    let uncompressed_length = (plain_length > 0).then_some(plain_length);
    Row {
        number,
        pack: pack & !TREE_FLAG,
        blob: IndexBlob { id, kind, offset, length, uncompressed_length },
    }
}

impl Table {
    pub fn new(scratch: Option<&Path>) -> Table {
        Table {
            sorted: vec![],
            recent: BTreeSet::new(),
            records: Spool::new(scratch),
            frozen: Spool::new(scratch),
            first_keys: vec![],
        }
    }

    /// Adds a blob of the pack with this number. It can be found at once.
    pub fn insert(&mut self, pack: u32, blob: &IndexBlob) {
        let key = self.append_record(pack, blob);
        self.recent.insert(key);
        if self.recent.len() == MAX_RECENT_KEYS {
            self.sorted.extend(std::mem::take(&mut self.recent));
            self.sorted.sort_unstable();
        }
    }

    /// Adds blobs faster than [`Table::insert`], but nothing may be looked up before
    /// [`Table::freeze`].
    pub fn extend(&mut self, pack: u32, blobs: &[IndexBlob]) {
        for blob in blobs {
            let key = self.append_record(pack, blob);
            self.sorted.push(key);
        }
    }

    /// Makes all keys searchable. The first call that has any keys moves them to `frozen`, which
    /// frees their memory. Keys that are added after that stay in memory.
    pub fn freeze(&mut self) {
        if !self.first_keys.is_empty() {
            self.sorted.sort_unstable();
            return;
        }
        let mut keys = std::mem::take(&mut self.sorted);
        keys.extend(std::mem::take(&mut self.recent));
        keys.sort_unstable();
        self.first_keys = keys.iter().step_by(KEYS_IN_BLOCK).copied().collect();
        keys.resize(self.first_keys.len() * KEYS_IN_BLOCK, PADDING_KEY);
        keys.iter().for_each(|key| self.frozen.push(&key.to_le_bytes()));
    }

    /// Stores the blob's record, and returns its search key.
    fn append_record(&mut self, pack: u32, blob: &IndexBlob) -> u64 {
        let key = key_prefix(blob.kind, &blob.id) | u64::from(self.len());
        let pack = if blob.kind == BlobType::Tree { pack | TREE_FLAG } else { pack };
        self.records.push(&blob.id);
        self.records.push(
            [pack, blob.offset, blob.length, blob.uncompressed_length.unwrap_or(0)]
                .map(u32::to_le_bytes)
                .as_flattened(),
        );
        key
    }

    pub fn len(&self) -> u32 {
        (self.records.len() / RECORD_BYTES as u64) as u32
    }

    pub fn row(&self, number: u32) -> Result<Row> {
        let mut record = [0; RECORD_BYTES];
        self.records.read(u64::from(number) * RECORD_BYTES as u64, &mut record)?;
        Ok(decode_record(number, &record))
    }

    /// Reads adjacent rows at once.
    pub fn rows(&self, numbers: Range<u32>) -> Result<Vec<Row>> {
        let mut records = vec![[0u8; RECORD_BYTES]; numbers.len()];
        self.records
            .read(u64::from(numbers.start) * RECORD_BYTES as u64, records.as_flattened_mut())?;
        Ok(numbers.zip(&records).map(|(number, record)| decode_record(number, record)).collect())
    }

    /// Returns all copies of the blob.
    pub fn find(&self, kind: BlobType, id: &BlobId) -> Result<Vec<Row>> {
        // All keys with the blob's prefix are in `first..=last`, which leaves out `PADDING_KEY`.
        let first = key_prefix(kind, id);
        let last = first | u64::from(u32::MAX - 1);
        let sorted = self.sorted[self.sorted.partition_point(|key| *key < first)..]
            .iter()
            .take_while(|key| **key <= last);
        let mut keys: Vec<u64> = sorted.chain(self.recent.range(first..=last)).copied().collect();
        // Matching frozen keys may begin in the last block that starts below `first`.
        let from = self.first_keys.partition_point(|key| *key < first).saturating_sub(1);
        for number in
            (from..self.first_keys.len()).take_while(|number| self.first_keys[*number] <= last)
        {
            let mut block = [[0; 8]; KEYS_IN_BLOCK];
            self.frozen.read((number * size_of_val(&block)) as u64, block.as_flattened_mut())?;
            let rest = &block[block.partition_point(|key| u64::from_le_bytes(*key) < first)..];
            keys.extend(
                rest.iter().map(|key| u64::from_le_bytes(*key)).take_while(|key| *key <= last),
            );
        }
        // A key has only the start of the ID, so each record's whole ID is compared.
        let mut rows = Vec::new();
        for key in keys {
            rows.extend(Some(self.row((key - first) as u32)?).filter(|row| row.blob.id == *id));
        }
        Ok(rows)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn blobs_whose_ids_begin_alike_are_told_apart() {
        let blob = |first: u8, last: u8, kind| {
            let id = std::array::from_fn(|i| if i == 31 { last } else { first });
            IndexBlob { id, kind, offset: last.into(), length: 40, uncompressed_length: None }
        };
        let kinds =
            [(0, BlobType::Data), (7, BlobType::Data), (7, BlobType::Tree), (0xff, BlobType::Tree)];
        let mut table = Table::new(None);
        for (pack, (first, kind)) in (0..).zip(kinds) {
            table.extend(pack, &(0..150).map(|last| blob(first, last, kind)).collect::<Vec<_>>());
            table.insert(pack, &blob(first, 150, kind));
        }
        table.freeze();
        for (pack, (first, kind)) in (0..).zip(kinds) {
            table.insert(pack, &blob(first, 151, kind));
            let find = |last| {
                table
                    .find(kind, &blob(first, last, kind).id)
                    .unwrap()
                    .first()
                    .map(|row| (row.pack, row.blob.offset, row.blob.size()))
            };
            (0..=151).for_each(|last| assert_eq!(find(last), Some((pack, last.into(), 8))));
            assert_eq!(find(152), None);
        }
        assert!(table.find(BlobType::Tree, &[0; 32]).unwrap().is_empty());

        let later = [9, 3, 5].map(|first| blob(first, 0, BlobType::Data));
        let first = table.len();
        table.extend(4, &later);
        table.freeze();
        let rows = table.rows(first..table.len()).unwrap();
        assert_eq!(rows.len(), 3);
        for (row, blob) in rows.iter().zip(later) {
            assert_eq!(row.blob.id, blob.id);
            assert_eq!(table.find(BlobType::Data, &blob.id).unwrap()[0].number, row.number);
        }
    }
}
