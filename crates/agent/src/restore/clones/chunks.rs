//! Compares a file with the checksums of its chunks in a backup, in whatever pieces it is read.

use aws_lc_rs::digest::{Context, SHA256};
use mainstay_drivers::delta::ChunkChecksum;

pub(super) struct ChunkComparer<'a> {
    /// The current chunk and those after it.
    chunks: &'a [ChunkChecksum],
    /// The offset of the current chunk in the file.
    offset: u64,
    /// How many bytes of the current chunk have been read.
    read_bytes: usize,
    /// The hash of those bytes. `None` if the chunk is not compared.
    hash: Option<Context>,
}

impl<'a> ChunkComparer<'a> {
    pub fn new(chunks: &'a [ChunkChecksum]) -> Self {
        ChunkComparer { chunks, offset: 0, read_bytes: 0, hash: Some(Context::new(&SHA256)) }
    }

    /// Takes the next bytes of the file, and returns the offset of the first chunk that differs.
    /// A chunk is skipped unless `is_compared` accepts each of its parts, given with its offset.
    pub fn find_difference(
        &mut self,
        mut bytes: &[u8],
        is_compared: impl Fn(u64, &[u8]) -> bool,
    ) -> Option<u64> {
        while !bytes.is_empty() {
            let (chunk, later) = self.chunks.split_first()?;
            let (part, rest) =
                bytes.split_at(bytes.len().min(chunk.size as usize - self.read_bytes));
            if !is_compared(self.offset + self.read_bytes as u64, part) {
                self.hash = None;
            }
            if let Some(hash) = &mut self.hash {
                hash.update(part);
            }
            self.read_bytes += part.len();
            if self.read_bytes < chunk.size as usize {
                break;
            }
            let hash = self.hash.replace(Context::new(&SHA256));
            if hash.is_some_and(|hash| hash.finish().as_ref() != chunk.sha256.as_slice()) {
                return Some(self.offset);
            }
            self.chunks = later;
            self.offset += u64::from(chunk.size);
            self.read_bytes = 0;
            bytes = rest;
        }
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use aws_lc_rs::digest::digest;

    #[test]
    fn a_changed_byte_is_found_in_pieces_of_any_size() {
        let file: Vec<u8> = (0..250).collect();
        let checksum = |bytes: &[u8]| ChunkChecksum {
            size: bytes.len() as u32,
            sha256: digest(&SHA256, bytes).as_ref().try_into().unwrap(),
        };
        let chunks: Vec<ChunkChecksum> = file.chunks(100).map(checksum).collect();
        for piece in [1, 99, 100, 101, 250] {
            // The byte at `written` may differ from the backup.
            let find = |file: &[u8], written: u64| {
                let is_compared =
                    |at: u64, part: &[u8]| !(at..at + part.len() as u64).contains(&written);
                let mut comparer = ChunkComparer::new(&chunks);
                file.chunks(piece).find_map(|bytes| comparer.find_difference(bytes, is_compared))
            };
            assert_eq!(find(&file, 250), None);
            for (at, chunk) in [(0, 0), (99, 0), (100, 100), (249, 200)] {
                let mut changed = file.clone();
                changed[at] ^= 1;
                for written in [0, 99, 150, 200, 300] {
                    let expected = (written / 100 * 100 != chunk).then_some(chunk);
                    let found = find(&changed, written);
                    assert_eq!(found, expected, "bytes {at} and {written} in pieces of {piece}");
                }
            }
        }
    }
}
