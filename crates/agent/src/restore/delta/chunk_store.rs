//! Keeps the chunks of a backup that a delta restore fetches before it stops the node. The store's
//! file has no name, so no crash leaves it behind. A chunk is found by its hash, and is checked
//! against it when it is read.

use super::patch::Patch;
use aws_lc_rs::digest::{SHA256, digest};
use mainstay_drivers::delta::ChunkChecksum;
use parking_lot::Mutex;
use rustix::fs::{Mode, OFlags};
use std::{
    collections::{HashMap, hash_map::Entry},
    fs::File,
    io,
    ops::Range,
    os::{fd::AsFd, unix::fs::FileExt},
    sync::Arc,
};

/// The limit of the store's size. Its index then takes about 100 MB of memory.
const MAX_BYTES: u64 = 64 << 30;

pub(super) struct ChunkStore {
    file: File,
    limit_bytes: u64,
    index: Mutex<Index>,
}

/// The offset of each chunk in the store's file, by its SHA-256, and the end of the reserved space.
#[derive(Default)]
struct Index {
    offsets: HashMap<[u8; 32], u64>,
    end: u64,
}

/// The parts of one file that are to be fetched.
pub(super) struct Reservation {
    pub ranges: Vec<Range<u64>>,
    /// The place of those parts in the store, one after the other.
    pub slot: Range<u64>,
}

impl ChunkStore {
    /// Creates a store on the disk of `directory`.
    pub fn create(directory: impl AsFd, limit_bytes: u64) -> io::Result<ChunkStore> {
        let flags = OFlags::TMPFILE | OFlags::RDWR | OFlags::CLOEXEC;
        let file = rustix::fs::openat(directory, c".", flags, Mode::RUSR | Mode::WUSR)?.into();
        Ok(ChunkStore { file, limit_bytes: limit_bytes.min(MAX_BYTES), index: Mutex::default() })
    }

    /// Makes room for the chunks in `ranges`, as far as they are new and fit.
    pub fn reserve(&self, chunks: &[ChunkChecksum], ranges: &[Range<u64>]) -> Reservation {
        let mut index = self.index.lock();
        let start = index.end;
        let mut reserved = vec![];
        for (range, chunk) in chunks_in(chunks, ranges) {
            let offset = index.end;
            let end = offset + u64::from(chunk.size);
            if end <= self.limit_bytes
                && let Entry::Vacant(entry) = index.offsets.entry(chunk.sha256)
            {
                entry.insert(offset);
                index.end = end;
                push_range(&mut reserved, range);
            }
        }
        Reservation { ranges: reserved, slot: start..index.end }
    }

    /// Returns the sink for the bytes of a reservation.
    pub fn writer(&self, slot: Range<u64>) -> io::Result<Patch> {
        Ok(Patch {
            file: self.file.try_clone()?,
            ranges: std::iter::once(slot).collect(),
            skips_equal: false,
            received: Arc::default(),
        })
    }

    /// Returns the chunk, or `None` unless the store has it intact.
    pub fn get(&self, chunk: &ChunkChecksum) -> Option<Vec<u8>> {
        let offset = *self.index.lock().offsets.get(&chunk.sha256)?;
        let mut bytes = vec![0; chunk.size as usize];
        self.file.read_exact_at(&mut bytes, offset).ok()?;
        let is_intact = digest(&SHA256, &bytes).as_ref() == chunk.sha256.as_slice();
        is_intact.then_some(bytes)
    }

    /// Writes the chunks in `ranges` to their places in `file`, and returns the ranges of those
    /// that the store lacks.
    pub fn write_into(
        &self,
        file: &File,
        chunks: &[ChunkChecksum],
        ranges: &[Range<u64>],
    ) -> io::Result<Vec<Range<u64>>> {
        let mut missing = vec![];
        for (range, chunk) in chunks_in(chunks, ranges) {
            match self.get(&chunk) {
                Some(bytes) => file.write_all_at(&bytes, range.start)?,
                None => push_range(&mut missing, range),
            }
        }
        Ok(missing)
    }
}

/// Returns those chunks of a file that lie in the sorted `ranges`, each with its range.
pub(super) fn chunks_in(
    chunks: &[ChunkChecksum],
    ranges: &[Range<u64>],
) -> Vec<(Range<u64>, ChunkChecksum)> {
    let mut found = vec![];
    let mut start = 0;
    for chunk in chunks {
        let end = start + u64::from(chunk.size);
        let next = ranges.get(ranges.partition_point(|range| range.end <= start));
        if next.is_some_and(|range| range.contains(&start)) {
            found.push((start..end, *chunk));
        }
        start = end;
    }
    found
}

/// Appends a range, and joins it with the last one if they touch.
fn push_range(ranges: &mut Vec<Range<u64>>, range: Range<u64>) {
    match ranges.last_mut() {
        Some(last) if last.end == range.start => last.end = range.end,
        _ => ranges.push(range),
    }
}

#[cfg(test)]
#[allow(clippy::disallowed_methods, reason = "tests own their files")]
mod tests {
    use super::*;
    use mainstay_drivers::storage::FileSink;
    use sha2::{Digest, Sha256};
    use std::fs;

    #[test]
    fn what_does_not_fit_or_is_damaged_is_still_missing() {
        let dir = tempfile::tempdir().unwrap();
        let store = ChunkStore::create(File::open(dir.path()).unwrap(), 6).unwrap();
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 0);
        let sum = |bytes: &[u8]| ChunkChecksum { size: 2, sha256: Sha256::digest(bytes).into() };
        let chunks: Vec<_> = b"aabbaaccddee".chunks(2).map(sum).collect();
        let differing = [0..2, 4..12];
        let Reservation { ranges, slot } = store.reserve(&chunks, &differing);
        assert_eq!(ranges, [0..2, 6..10]);
        store.writer(slot).unwrap().write(b"aacXdd").unwrap();

        let path = dir.path().join("file");
        fs::write(&path, "..bb........").unwrap();
        let file = File::options().write(true).open(&path).unwrap();
        assert_eq!(store.write_into(&file, &chunks, &differing).unwrap(), [6..8, 10..12]);
        assert_eq!(fs::read_to_string(&path).unwrap(), "aabbaa..dd..");
    }
}
