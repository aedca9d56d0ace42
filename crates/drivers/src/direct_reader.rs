//! Reads ranges of a file with `O_DIRECT`, as the page cache can hold good content that the disk
//! lacks. Cached reads of a reflink clone would also evict the database from the cache.

use crate::files;
use rustix::fs::OFlags;
use std::{fs::File, io, ops::Range, os::unix::fs::FileExt, path::Path};

/// Direct reads need offsets, lengths and buffers that are multiples of this.
const ALIGNMENT: usize = 4096;

/// Reads a file from the disk itself, bypassing the page cache (`O_DIRECT`) where possible.
pub struct DirectReader {
    file: File,
    buffer: Vec<u8>,
}

impl DirectReader {
    /// Opens the file with `O_DIRECT`, or for cached reads if its file system lacks that.
    pub fn open(path: &Path) -> io::Result<DirectReader> {
        let file = files::open(path)?;
        // A file system without direct reads is read through its cache.
        let _ = rustix::fs::fcntl_setfl(&file, OFlags::DIRECT);
        Ok(DirectReader { file, buffer: vec![] })
    }

    /// Reads this byte range. The result is shorter if the file ends before the range does.
    pub fn read(&mut self, range: Range<u64>) -> io::Result<&[u8]> {
        let skipped = range.start as usize % ALIGNMENT;
        let start = range.start - skipped as u64;
        let wanted = (range.end - start) as usize;
        let length = wanted.next_multiple_of(ALIGNMENT);
        if self.buffer.len() < length + ALIGNMENT {
            self.buffer = vec![0; length + ALIGNMENT];
        }
        let shift = self.buffer.as_ptr().addr().wrapping_neg() % ALIGNMENT;
        let window = &mut self.buffer[shift..shift + length];
        let mut filled = 0_usize;
        while filled < wanted && filled.is_multiple_of(ALIGNMENT) {
            match self.file.read_at(&mut window[filled..], start + filled as u64) {
                Ok(0) => break,
                Ok(read) => filled += read,
                Err(e) if e.kind() == io::ErrorKind::Interrupted => {}
                Err(e) => return Err(e),
            }
        }
        Ok(&window[skipped.min(filled)..wanted.min(filled)])
    }
}
