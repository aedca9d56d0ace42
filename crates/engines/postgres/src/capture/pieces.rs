//! Checksums of each fixed-size piece of the larger relation files, stored in the snapshot beside
//! the data. They give the checksum of a whole file when only some pieces were read. CRC-32C is the
//! only algorithm of PostgreSQL's manifest that can be combined this way.

use crc32c::{crc32c_append, crc32c_combine};
use sha2::{Digest, Sha256};
use std::collections::BTreeMap;

/// The path of the checksums in the snapshot. It is outside the trees that are restored.
pub(crate) const PIECES: &str = "pieces/crc32c";
/// The checksum algorithm in the manifests of earlier versions of Mainstay.
pub(super) const SHA256: &str = "SHA256";
/// The polynomial of CRC-32C, with its bits reversed.
const POLYNOMIAL: u32 = 0x82F6_3B78;
const MAGIC: &[u8] = b"mainstay pieces 1\n";

/// The size of one file, and the checksums of its pieces in order.
#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct PieceChecksums {
    pub size: u64,
    pub sums: Vec<u32>,
}

impl PieceChecksums {
    /// Combines the checksums of the pieces into that of the whole file.
    pub fn sum(&self, piece_bytes: u64) -> FileChecksum {
        let Some((last, whole_pieces)) = self.sums.split_last() else {
            return FileChecksum::crc32c(0);
        };
        // Appending a piece transforms ("shifts") the checksum so far, and then XORs the piece's
        // own. `crc32c_combine` computes that shift anew on each call, which is slower than reading
        // the piece. The shift is linear, so `shifted[bit]` holds it for a checksum with only that
        // bit, and `append` XORs the entries of the set bits. Each entry is one CRC step from the
        // next higher one.
        let mut shifted = [crc32c_combine(1 << 31, 0, piece_bytes as usize); 32];
        for bit in (0..31).rev() {
            let higher = shifted[bit + 1];
            shifted[bit] = (higher >> 1) ^ ((higher & 1) * POLYNOMIAL);
        }
        let append = |combined: u32, sum: &u32| {
            (0..32usize)
                .filter(|bit| (combined >> bit) & 1 == 1)
                .fold(*sum, |sum, bit| sum ^ shifted[bit])
        };
        let rest = self.size - whole_pieces.len() as u64 * piece_bytes;
        let before_last = whole_pieces.iter().fold(0, append);
        FileChecksum::crc32c(crc32c_combine(before_last, *last, piece_bytes.min(rest) as usize))
    }
}

/// The piece checksums of all files, as the snapshot stores them.
#[derive(Debug, Clone, Default, PartialEq)]
pub(super) struct PieceIndex {
    pub piece_bytes: u64,
    pub files: BTreeMap<String, PieceChecksums>,
}

impl PieceIndex {
    pub fn from_entries(piece_bytes: u64, entries: &[ManifestEntry]) -> PieceIndex {
        let files = entries
            .iter()
            .filter_map(|entry| Some((entry.path.clone(), entry.pieces.clone()?)))
            .collect();
        PieceIndex { piece_bytes, files }
    }

    /// Encodes the index: [`MAGIC`], the piece size, the number of files, each file (the length of
    /// its path, the path, its size and its checksums), and a SHA-256 of all that. Numbers are
    /// little-endian.
    pub fn render(&self) -> Vec<u8> {
        let mut out = MAGIC.to_vec();
        out.extend(self.piece_bytes.to_le_bytes());
        out.extend((self.files.len() as u64).to_le_bytes());
        for (path, pieces) in &self.files {
            out.extend((path.len() as u32).to_le_bytes());
            out.extend(path.as_bytes());
            out.extend(pieces.size.to_le_bytes());
            pieces.sums.iter().for_each(|sum| out.extend(sum.to_le_bytes()));
        }
        let hash = Sha256::digest(&out);
        out.extend(hash);
        out
    }

    /// Returns `None` for anything but the output of [`PieceIndex::render`].
    pub fn parse(bytes: &[u8]) -> Option<PieceIndex> {
        let (body, hash) = bytes.split_at_checked(bytes.len().checked_sub(32)?)?;
        if Sha256::digest(body).as_slice() != hash {
            return None;
        }
        let mut rest = body.strip_prefix(MAGIC)?;
        let piece_bytes = take_u64(&mut rest)?;
        let count = take_u64(&mut rest)?;
        let mut files = BTreeMap::new();
        for _ in 0..count {
            let length = u32::from_le_bytes(take(&mut rest, 4)?.try_into().ok()?) as usize;
            let path = std::str::from_utf8(take(&mut rest, length)?).ok()?.to_string();
            let size = take_u64(&mut rest)?;
            let sums = take(
                &mut rest,
                usize::try_from(size.div_ceil(piece_bytes.max(1))).ok()?.checked_mul(4)?,
            )?;
            let sums = sums
                .chunks_exact(4)
                .map(|b| u32::from_le_bytes([b[0], b[1], b[2], b[3]]))
                .collect();
            files.insert(path, PieceChecksums { size, sums });
        }
        (piece_bytes > 0 && rest.is_empty()).then_some(PieceIndex { piece_bytes, files })
    }
}

fn take<'a>(rest: &mut &'a [u8], length: usize) -> Option<&'a [u8]> {
    let (head, tail) = rest.split_at_checked(length)?;
    *rest = tail;
    Some(head)
}

fn take_u64(rest: &mut &[u8]) -> Option<u64> {
    Some(u64::from_le_bytes(take(rest, 8)?.try_into().ok()?))
}

/// Computes the checksum of each piece of a byte stream.
pub(super) struct PieceHasher {
    pub piece_bytes: u64,
    /// The number of bytes of the current piece so far. `sum` is their checksum.
    filled: u64,
    sum: u32,
    pub sums: Vec<u32>,
}

impl PieceHasher {
    pub fn new(piece_bytes: u64) -> PieceHasher {
        PieceHasher { piece_bytes, filled: 0, sum: 0, sums: vec![] }
    }

    pub fn update(&mut self, mut bytes: &[u8]) {
        while !bytes.is_empty() {
            let length = usize::try_from(self.piece_bytes - self.filled)
                .unwrap_or(usize::MAX)
                .min(bytes.len());
            self.sum = crc32c_append(self.sum, &bytes[..length]);
            self.filled += length as u64;
            bytes = &bytes[length..];
            if self.filled == self.piece_bytes {
                self.end_piece();
            }
        }
    }

    fn end_piece(&mut self) {
        self.sums.push(std::mem::take(&mut self.sum));
        self.filled = 0;
    }

    /// Returns the checksums. The last piece may be shorter than the others.
    pub fn finish(mut self) -> Vec<u32> {
        if self.filled > 0 {
            self.end_piece();
        }
        self.sums
    }
}

/// One file of the manifest.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct ManifestEntry {
    /// Relative to the data directory.
    pub path: String,
    pub size: u64,
    /// The modification time, in seconds since 1970.
    pub modified: i64,
    pub sum: FileChecksum,
    /// The checksums of the file's pieces, if a later backup may read only some of them.
    pub pieces: Option<PieceChecksums>,
}

/// A file's checksum, as the manifest has it.
#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct FileChecksum {
    /// The algorithm, by PostgreSQL's name for it.
    pub algorithm: String,
    pub hex: String,
}

impl FileChecksum {
    pub fn sha256(hash: Sha256) -> FileChecksum {
        FileChecksum { algorithm: SHA256.into(), hex: hex::encode(hash.finalize()) }
    }

    pub fn crc32c(sum: u32) -> FileChecksum {
        FileChecksum { algorithm: "CRC32C".into(), hex: hex::encode(sum.to_le_bytes()) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::capture::readers::{RangeReader, byte_ranges};
    use std::io::Read;
    use std::io::Write;

    #[test]
    fn the_whole_is_told_from_its_pieces() {
        let bytes: Vec<u8> = (0..200_003u32).map(|length| (length * 7 % 253) as u8).collect();
        let mut hasher = PieceHasher::new(65_536);
        bytes.chunks(1000).for_each(|chunk| hasher.update(chunk));
        let pieces = PieceChecksums { size: bytes.len() as u64, sums: hasher.finish() };
        assert_eq!(pieces.sums.len(), 4);
        assert_eq!(pieces.sum(65_536).hex, hex::encode(crc32c::crc32c(&bytes).to_le_bytes()));
        let index = PieceIndex {
            piece_bytes: 65_536,
            files: [
                ("base/1/2".to_string(), pieces),
                ("global/1".to_string(), PieceChecksums::default()),
            ]
            .into(),
        };
        let stored = index.render();
        assert_eq!(PieceIndex::parse(&stored), Some(index));
        let mut bad = stored.clone();
        bad[40] ^= 1;
        for bad in [&bad[..], &stored[..stored.len() - 1], b"", &[0; 31]] {
            assert_eq!(PieceIndex::parse(bad), None);
        }
    }

    #[test]
    fn stretches_are_read_in_their_order() {
        assert_eq!(byte_ranges([0, 1, 3], 10, 35), [0..20, 30..35]);
        let mut file = tempfile::tempfile().unwrap();
        file.write_all(b"0123456789abcdef").unwrap();
        let mut out = vec![];
        RangeReader::new(file, vec![2..4, 10..12, 14..18]).read_to_end(&mut out).unwrap();
        assert_eq!(out, b"23abef\0\0");
    }
}
