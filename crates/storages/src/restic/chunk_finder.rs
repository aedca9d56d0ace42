//! Finds the chunks of a file in the index. They were mostly stored in the order of the file, so
//! the row after the last one is tried before the index is searched.
//!
//! The index is a table with one numbered row for each stored copy of a chunk.

use super::{
    crypto::BlobId,
    index::{Index, Pack, PackHealth},
    table::{IndexBlob, Row},
};
use mainstay_model::Result;
use rustic_core::repofile::BlobType;

/// The most rows that are read at once. The rows of a large index are in a file.
const MAX_READ_AHEAD: u32 = 256;

pub struct ChunkFinder<'a> {
    index: &'a Index,
    /// The number of the row after the last one that was found.
    next_row: u32,
    /// How many of the last chunks were in adjacent rows. As many rows are read ahead.
    run_length: u32,
    /// The rows from `next_row` on that were read ahead.
    read_ahead: std::vec::IntoIter<Row>,
}

impl<'a> ChunkFinder<'a> {
    pub fn new(index: &'a Index) -> ChunkFinder<'a> {
        ChunkFinder { index, next_row: 0, run_length: 0, read_ahead: vec![].into_iter() }
    }

    /// Finds a copy of the chunk in a sound pack.
    pub fn find(&mut self, id: &BlobId) -> Result<Option<(&'a Pack, IndexBlob)>> {
        let index = self.index;
        let pack_of = |row: &Row| &index.packs[row.pack as usize];
        let is_wanted = |row: &Row| {
            row.blob.id == *id
                && row.blob.kind == BlobType::Data
                && pack_of(row).health == PackHealth::Sound
        };
        if self.read_ahead.as_slice().is_empty() {
            let end = index.table.len().min(self.next_row + self.run_length);
            self.read_ahead = index.table.rows(self.next_row..end)?.into_iter();
        }
        let mut matching_row = self.read_ahead.next().filter(is_wanted);
        if matching_row.is_none() {
            self.run_length = 0;
            self.read_ahead = vec![].into_iter();
            matching_row = index.table.find(BlobType::Data, id)?.into_iter().find(is_wanted);
        }
        let Some(row) = matching_row else { return Ok(None) };
        self.next_row = row.number + 1;
        self.run_length = MAX_READ_AHEAD.min(self.run_length + 1);
        Ok(Some((&index.packs[row.pack as usize], row.blob)))
    }
}
