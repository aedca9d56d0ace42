//! Writes fetched ranges into an existing file.

use mainstay_drivers::storage::FileSink;
use std::{
    collections::VecDeque,
    fs::File,
    io,
    ops::Range,
    os::unix::fs::FileExt,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
};

const BLOCK_BYTES: u64 = 64 << 10;

pub(super) struct Patch {
    pub file: File,
    /// The places of the bytes that are still to come.
    pub ranges: VecDeque<Range<u64>>,
    /// Whether a block is read first, and not written if it is equal.
    pub skips_equal: bool,
    /// The bytes that the patches of all files have received.
    pub received: Arc<AtomicU64>,
}

impl FileSink for Patch {
    fn write(&mut self, mut bytes: &[u8]) -> io::Result<()> {
        self.received.fetch_add(bytes.len() as u64, Ordering::Relaxed);
        while !bytes.is_empty() {
            let range = self
                .ranges
                .front_mut()
                .ok_or_else(|| io::Error::other("the storage sent more than was asked for"))?;
            let (block, rest) =
                bytes.split_at(bytes.len().min(BLOCK_BYTES.min(range.end - range.start) as usize));
            if !(self.skips_equal && has_block(&self.file, block, range.start)) {
                self.file.write_all_at(block, range.start)?;
            }
            range.start += block.len() as u64;
            if range.start == range.end {
                self.ranges.pop_front();
            }
            bytes = rest;
        }
        Ok(())
    }

    fn finish(self: Box<Self>) -> io::Result<()> {
        Ok(())
    }
}

fn has_block(file: &File, block: &[u8], offset: u64) -> bool {
    let mut existing = vec![0; block.len()];
    file.read_exact_at(&mut existing, offset).is_ok() && existing == block
}
