//! Readers for the files of a backup, which report their checksums to the ledger.
//!
//! The *ledger* collects the entries of the backup manifest. Each reader holds a *ticket*, which
//! fails the backup if it is dropped before the file was read to its end. A *piece* is the
//! fixed-size part in which a file is stored.

use super::{
    ledger::LedgerTicket,
    pages::{PageCheckedFile, PageChecker},
    pieces::{FileChecksum, ManifestEntry, PieceChecksums, PieceHasher, SHA256},
};
use sha2::{Digest, Sha256};
use std::{
    fs::File,
    io::{self, Read},
    ops::Range,
    path::Path,
};

/// Reads exactly `size` bytes of a file that the server may be writing. Bytes that were appended
/// since are not needed, and truncated ones are read as zeros: the WAL repairs both.
pub(super) struct FullFileReader {
    file: PageCheckedFile,
    remaining: u64,
    /// The checksum so far, unless it is combined from those of the `pieces`.
    crc32c: u32,
    entry: ManifestEntry,
    may_shrink: bool,
    ticket: LedgerTicket,
    /// The checksum that the file must have.
    expected: Option<FileChecksum>,
    /// This is computed only if the expected checksum is a SHA-256.
    sha256: Option<Sha256>,
    pieces: Option<PieceHasher>,
}

impl FullFileReader {
    /// Without `may_shrink`, a file that ends before `size` bytes is an error.
    pub fn new(
        file: File,
        path: &Path,
        size: u64,
        modified: i64,
        may_shrink: bool,
        ticket: LedgerTicket,
    ) -> FullFileReader {
        let entry = ManifestEntry {
            path: path.to_string_lossy().into_owned(),
            size,
            modified,
            sum: FileChecksum::default(),
            pieces: None,
        };
        let mut reader = FullFileReader {
            file: PageCheckedFile::new(file),
            remaining: size,
            crc32c: 0,
            entry,
            may_shrink,
            ticket,
            expected: None,
            sha256: None,
            pieces: None,
        };
        reader.finish_if_read();
        reader
    }

    /// Fails the backup unless the file has this checksum.
    pub fn with_expected_checksum(self, sum: Option<FileChecksum>) -> FullFileReader {
        FullFileReader {
            sha256: sum.as_ref().filter(|sum| sum.algorithm == SHA256).map(|_| Sha256::new()),
            expected: sum,
            ..self
        }
    }

    /// Also verifies the checksums of the file's pages.
    pub fn with_page_checker(self, checker: Option<PageChecker>) -> FullFileReader {
        FullFileReader { file: self.file.with_page_checker(checker), ..self }
    }

    /// Also computes the checksum of each piece.
    pub fn with_piece_checksums(self, piece_bytes: Option<u64>) -> FullFileReader {
        FullFileReader { pieces: piece_bytes.map(PieceHasher::new), ..self }
    }

    /// Once all bytes are read, compares the checksum with the expected one and reports the file to
    /// the ledger. `new` calls this too, so that an empty file needs no read.
    pub(super) fn finish_if_read(&mut self) {
        if self.remaining == 0 && !self.ticket.is_done {
            self.entry.sum = FileChecksum::crc32c(self.crc32c);
            if let Some(hasher) = self.pieces.take() {
                let piece_bytes = hasher.piece_bytes;
                let pieces = PieceChecksums { size: self.entry.size, sums: hasher.finish() };
                self.entry.sum = pieces.sum(piece_bytes);
                self.entry.pieces = Some(pieces);
            }
            let actual =
                self.sha256.take().map_or_else(|| self.entry.sum.clone(), FileChecksum::sha256);
            if self.expected.as_ref().is_some_and(|expected| *expected != actual) {
                self.ticket.ledger.fail_as_different(&self.entry.path);
            }
            self.ticket.complete(Some(self.entry.clone()));
        }
    }
}

impl Read for FullFileReader {
    fn read(&mut self, buf: &mut [u8]) -> io::Result<usize> {
        let max_length = usize::try_from(self.remaining).unwrap_or(usize::MAX).min(buf.len());
        if max_length == 0 {
            return Ok(0);
        }
        let mut length =
            self.file.read_at(&mut buf[..max_length], self.entry.size - self.remaining)?;
        if length == 0 && !self.may_shrink {
            return Err(io::Error::new(
                io::ErrorKind::UnexpectedEof,
                format!("{} was truncated while it was read", self.entry.path),
            ));
        }
        if length == 0 {
            buf[..max_length].fill(0);
            length = max_length;
        }
        match &mut self.pieces {
            Some(hasher) => hasher.update(&buf[..length]),
            None => self.crc32c = crc32c::crc32c_append(self.crc32c, &buf[..length]),
        }
        self.sha256.iter_mut().for_each(|hash| hash.update(&buf[..length]));
        self.remaining -= length as u64;
        self.finish_if_read();
        Ok(length)
    }
}

/// Reads only the changed pieces of a file. The file's checksum is combined from the new pieces and
/// the old ones.
pub(super) struct ChangedFileReader {
    changed: RangeReader,
    /// The numbers of the changed pieces, in the order in which they are read.
    numbers: std::vec::IntoIter<u64>,
    piece_bytes: u64,
    hasher: PieceHasher,
    remaining: u64,
    entry: ManifestEntry,
    pieces: PieceChecksums,
    ticket: LedgerTicket,
}

impl ChangedFileReader {
    /// `pieces` has the checksums from the previous backup. Only the pieces in `numbers` are read.
    pub fn new(
        file: File,
        entry: ManifestEntry,
        mut pieces: PieceChecksums,
        piece_bytes: u64,
        numbers: Vec<u64>,
        ticket: LedgerTicket,
    ) -> ChangedFileReader {
        let ranges = byte_ranges(numbers.iter().copied(), piece_bytes, entry.size);
        let remaining = ranges.iter().map(|r| r.end - r.start).sum();
        pieces.size = entry.size;
        pieces
            .sums
            .resize(usize::try_from(entry.size.div_ceil(piece_bytes)).unwrap_or_default(), 0);
        let changed = RangeReader::new(file, ranges);
        let numbers = numbers.into_iter();
        let mut reader = ChangedFileReader {
            changed,
            numbers,
            piece_bytes,
            hasher: PieceHasher::new(piece_bytes),
            remaining,
            entry,
            pieces,
            ticket,
        };
        reader.finish_if_read();
        reader
    }

    /// Also verifies the checksums of the pages that are read.
    pub fn with_page_checker(self, checker: Option<PageChecker>) -> ChangedFileReader {
        ChangedFileReader { changed: self.changed.with_page_checker(checker), ..self }
    }

    /// Once all changed pieces are read, replaces their old checksums and reports the file to the
    /// ledger.
    pub(super) fn finish_if_read(&mut self) {
        if self.remaining > 0 || self.ticket.is_done {
            return;
        }
        let hasher = std::mem::replace(&mut self.hasher, PieceHasher::new(self.piece_bytes));
        for (number, sum) in self.numbers.by_ref().zip(hasher.finish()) {
            if let Some(piece_sum) = self.pieces.sums.get_mut(number as usize) {
                *piece_sum = sum;
            }
        }
        self.entry.sum = self.pieces.sum(self.piece_bytes);
        self.entry.pieces = Some(std::mem::take(&mut self.pieces));
        self.ticket.complete(Some(self.entry.clone()));
    }
}

impl Read for ChangedFileReader {
    fn read(&mut self, buf: &mut [u8]) -> io::Result<usize> {
        let length = self.changed.read(buf)?;
        self.hasher.update(&buf[..length]);
        self.remaining -= length as u64;
        if length > 0 {
            self.finish_if_read();
        }
        Ok(length)
    }
}

/// Reads a WAL segment: its first `valid_bytes` bytes, and then zeros. Recovery thus ends exactly
/// where the backup does, and not at whatever the server wrote next.
pub(super) struct WalSegmentReader {
    wal: io::Take<File>,
    /// The number of zeros that are still to come.
    zeros: u64,
    ticket: LedgerTicket,
}

impl WalSegmentReader {
    pub fn new(file: File, valid_bytes: u64, size: u64, ticket: LedgerTicket) -> WalSegmentReader {
        WalSegmentReader { wal: file.take(valid_bytes), zeros: size - valid_bytes, ticket }
    }
}

impl Read for WalSegmentReader {
    fn read(&mut self, buf: &mut [u8]) -> io::Result<usize> {
        let length = self.wal.read(buf)?;
        if length > 0 || buf.is_empty() {
            return Ok(length);
        }
        if self.wal.limit() > 0 {
            return Err(io::Error::new(
                io::ErrorKind::UnexpectedEof,
                format!("{} is too short", self.ticket.path),
            ));
        }
        let length = usize::try_from(self.zeros).unwrap_or(usize::MAX).min(buf.len());
        buf[..length].fill(0);
        self.zeros -= length as u64;
        if self.zeros == 0 {
            self.ticket.complete(None);
        }
        Ok(length)
    }
}

/// Reads ranges of a file, one after the other. Bytes that were truncated are read as zeros.
pub(super) struct RangeReader {
    file: PageCheckedFile,
    remaining: std::vec::IntoIter<Range<u64>>,
    current: Range<u64>,
}

impl RangeReader {
    pub fn new(file: File, ranges: Vec<Range<u64>>) -> RangeReader {
        RangeReader {
            file: PageCheckedFile::new(file),
            remaining: ranges.into_iter(),
            current: 0..0,
        }
    }

    pub fn with_page_checker(self, checker: Option<PageChecker>) -> RangeReader {
        RangeReader { file: self.file.with_page_checker(checker), ..self }
    }
}

impl Read for RangeReader {
    fn read(&mut self, buf: &mut [u8]) -> io::Result<usize> {
        while self.current.is_empty() {
            match self.remaining.next() {
                Some(next) => self.current = next,
                None => return Ok(0),
            }
        }
        let max_length = usize::try_from(self.current.end - self.current.start)
            .unwrap_or(usize::MAX)
            .min(buf.len());
        let mut length = self.file.read_at(&mut buf[..max_length], self.current.start)?;
        if length == 0 {
            buf[..max_length].fill(0);
            length = max_length;
        }
        self.current.start += length as u64;
        Ok(length)
    }
}

/// Converts the numbers of pieces into ranges of bytes, and joins adjacent ones.
pub(super) fn byte_ranges(
    pieces: impl IntoIterator<Item = u64>,
    piece_bytes: u64,
    size: u64,
) -> Vec<Range<u64>> {
    let mut ranges: Vec<Range<u64>> = vec![];
    for number in pieces {
        let range = number * piece_bytes..size.min((number + 1) * piece_bytes);
        match ranges.last_mut() {
            Some(last) if last.end == range.start => last.end = range.end,
            _ => ranges.push(range),
        }
    }
    ranges
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::capture::ledger::Ledger;
    use std::{io::Write, sync::Arc, time::Duration};

    fn file(content: &[u8]) -> File {
        let mut file = tempfile::tempfile().unwrap();
        file.write_all(content).unwrap();
        io::Seek::rewind(&mut file).unwrap();
        file
    }

    #[test]
    fn a_file_is_as_long_as_it_was_measured() {
        let ledger = Arc::new(Ledger::default());
        for (content, may_shrink, expected) in
            [(&b"abcdef"[..], true, &b"abcd"[..]), (b"ab", true, b"ab\0\0")]
        {
            let mut out = vec![];
            FullFileReader::new(
                file(content),
                Path::new("f"),
                4,
                0,
                may_shrink,
                ledger.ticket("f"),
            )
            .read_to_end(&mut out)
            .unwrap();
            assert_eq!(out, expected);
        }
        assert!(ledger.wait_until_idle(Duration::ZERO));
        assert!(ledger.failure().is_none());
        assert_eq!(ledger.take_entries()[0].sum, FileChecksum::crc32c(crc32c::crc32c(b"abcd")));
        assert!(
            FullFileReader::new(file(b"ab"), Path::new("f"), 4, 0, false, ledger.ticket("f"))
                .read_to_end(&mut vec![])
                .is_err()
        );
        assert!(ledger.failure().is_some());
    }

    #[test]
    fn a_file_given_up_half_way_fails_the_backup() {
        let ledger = Arc::new(Ledger::default());
        let mut reader = FullFileReader::new(
            file(b"abcd"),
            Path::new("base/1/2"),
            4,
            0,
            true,
            ledger.ticket("base/1/2"),
        );
        reader.read_exact(&mut [0; 2]).unwrap();
        assert!(!ledger.wait_until_idle(Duration::ZERO));
        drop(reader);
        assert!(ledger.wait_until_idle(Duration::ZERO));
        assert_eq!(ledger.failure().as_deref(), Some("base/1/2 was not read completely"));
    }

    #[test]
    fn a_file_that_should_be_the_same_and_is_not_is_told_of() {
        let ledger = Arc::new(Ledger::default());
        let read = |expected: &[u8]| {
            let sum = FileChecksum {
                algorithm: "SHA256".into(),
                hex: hex::encode(Sha256::digest(expected)),
            };
            let reader = FullFileReader::new(
                file(b"abcd"),
                Path::new("base/1/2"),
                4,
                0,
                true,
                ledger.ticket("base/1/2"),
            );
            reader.with_expected_checksum(Some(sum)).read_to_end(&mut vec![]).unwrap();
        };
        read(b"abcd");
        assert!(ledger.failure().is_none());
        read(b"abcX");
        assert!(ledger.differs_from_base());
        assert!(ledger.failure().unwrap().contains("base/1/2"));
    }

    #[test]
    fn a_file_read_in_part_has_the_checksum_of_the_whole() {
        let ledger = Arc::new(Ledger::default());
        let old = b"aaaabbbbccccdd".as_slice();
        let new = b"aaaaBBBBccccDDDDE".as_slice();
        let mut whole = vec![];
        FullFileReader::new(file(old), Path::new("f"), 14, 0, true, ledger.ticket("f"))
            .with_piece_checksums(Some(4))
            .read_to_end(&mut whole)
            .unwrap();
        let previous = ledger.take_entries().remove(0);
        let entry = ManifestEntry {
            path: "f".into(),
            size: new.len() as u64,
            modified: 1,
            sum: FileChecksum::default(),
            pieces: None,
        };
        let pieces = previous.pieces.clone().unwrap();
        let mut fresh = vec![];
        ChangedFileReader::new(
            file(new),
            entry.clone(),
            pieces.clone(),
            4,
            vec![1, 3, 4],
            ledger.ticket("f"),
        )
        .read_to_end(&mut fresh)
        .unwrap();
        assert_eq!(fresh, b"BBBBDDDDE");
        let current = ledger.take_entries().remove(0);
        assert_eq!(current.sum.hex, hex::encode(crc32c::crc32c(new).to_le_bytes()));
        // No piece has changed, so the file is not read at all.
        drop(ChangedFileReader::new(
            file(b""),
            ManifestEntry { size: 14, ..entry },
            pieces,
            4,
            vec![],
            ledger.ticket("f"),
        ));
        assert_eq!(
            ledger.take_entries()[0].sum.hex,
            hex::encode(crc32c::crc32c(old).to_le_bytes())
        );
        assert!(ledger.wait_until_idle(Duration::ZERO));
        assert!(ledger.failure().is_none());
    }

    #[test]
    fn a_segment_ends_in_zeros() {
        let ledger = Arc::new(Ledger::default());
        let mut out = vec![];
        WalSegmentReader::new(file(b"logNEXT."), 3, 8, ledger.ticket("s"))
            .read_to_end(&mut out)
            .unwrap();
        assert_eq!(out, b"log\0\0\0\0\0");
        WalSegmentReader::new(file(b"log"), 3, 3, ledger.ticket("s"))
            .read_to_end(&mut out)
            .unwrap();
        assert!(ledger.failure().is_none());
        assert!(
            WalSegmentReader::new(file(b"lo"), 3, 8, ledger.ticket("s"))
                .read_to_end(&mut out)
                .is_err()
        );
    }
}
