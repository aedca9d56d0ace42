//! Readers of files that note in the ledger what they have read.

use super::{
    ledger::LedgerTicket,
    pages::{PageCheckedFile, Pages, Pages as Judge},
    pieces::{ManifestEntry, PieceChecksums, PieceHasher, SHA256, Sum},
};
use sha2::{Digest, Sha256};
use std::{
    fs::File,
    io::{self, Read},
    ops::Range,
    path::Path,
};

/// Reads exactly `size` bytes of a file that others write. What it gained since it was measured is
/// not needed, what it lost is filled with zeros: the log has both.
pub(super) struct FullFileReader {
    file: PageCheckedFile,
    left: u64,
    crc32c: u32,
    line: ManifestEntry,
    fill: bool,
    ticket: LedgerTicket,
    /// What its checksum must be.
    wanted: Option<Sum>,
    /// Only if that is one of these.
    sha256: Option<Sha256>,
    pieces: Option<PieceHasher>,
}

impl FullFileReader {
    /// `fill` says whether the file may have become shorter.
    pub fn new(
        file: File,
        path: &Path,
        size: u64,
        modified: i64,
        fill: bool,
        ticket: LedgerTicket,
    ) -> FullFileReader {
        let line = ManifestEntry {
            path: path.to_string_lossy().into_owned(),
            size,
            modified,
            sum: Sum::default(),
            pieces: None,
        };
        let mut reader = FullFileReader {
            file: PageCheckedFile::new(file),
            left: size,
            crc32c: 0,
            line,
            fill,
            ticket,
            wanted: None,
            sha256: None,
            pieces: None,
        };
        reader.finish_if_read();
        reader
    }

    pub fn wanting(self, sum: Option<Sum>) -> FullFileReader {
        FullFileReader {
            sha256: sum.as_ref().filter(|sum| sum.algorithm == SHA256).map(|_| Sha256::new()),
            wanted: sum,
            ..self
        }
    }

    /// Looks at the checksums of its pages too.
    pub fn judging(self, pages: Option<Pages>) -> FullFileReader {
        FullFileReader { file: self.file.judging(pages), ..self }
    }

    /// Sums up its pieces too.
    pub fn in_pieces(self, piece: Option<u64>) -> FullFileReader {
        FullFileReader { pieces: piece.map(PieceHasher::new), ..self }
    }

    pub(super) fn finish_if_read(&mut self) {
        if self.left == 0 && !self.ticket.done {
            self.line.sum = Sum::crc32c(self.crc32c);
            let found = self.sha256.take().map_or_else(|| self.line.sum.clone(), Sum::sha256);
            if self.wanted.as_ref().is_some_and(|wanted| *wanted != found) {
                self.ticket.ledger.differs(&self.line.path);
            }
            self.line.pieces = self
                .pieces
                .take()
                .map(|summing| PieceChecksums { size: self.line.size, sums: summing.finish() });
            self.ticket.complete(Some(self.line.clone()));
        }
    }
}

impl Read for FullFileReader {
    fn read(&mut self, buf: &mut [u8]) -> io::Result<usize> {
        let room = usize::try_from(self.left).unwrap_or(usize::MAX).min(buf.len());
        if room == 0 {
            return Ok(0);
        }
        let mut n = self.file.read_at(&mut buf[..room], self.line.size - self.left)?;
        if n == 0 && !self.fill {
            return Err(io::Error::new(
                io::ErrorKind::UnexpectedEof,
                format!("{} was truncated while it was read", self.line.path),
            ));
        }
        if n == 0 {
            buf[..room].fill(0);
            n = room;
        }
        self.crc32c = crc32c::crc32c_append(self.crc32c, &buf[..n]);
        self.sha256.iter_mut().for_each(|hash| hash.update(&buf[..n]));
        self.pieces.iter_mut().for_each(|summing| summing.update(&buf[..n]));
        self.left -= n as u64;
        self.finish_if_read();
        Ok(n)
    }
}

/// Reads the pieces of a file that changed. Its checksum is that of the new pieces and of the old
/// ones together.
pub(super) struct ChangedFileReader {
    changed: RangeReader,
    numbers: std::vec::IntoIter<u64>,
    piece: u64,
    summing: PieceHasher,
    left: u64,
    line: ManifestEntry,
    pieces: PieceChecksums,
    ticket: LedgerTicket,
}

impl ChangedFileReader {
    /// `line` has the file's old pieces, as many as it has pieces now; those named by `numbers` are
    /// read.
    pub fn new(
        file: File,
        line: ManifestEntry,
        mut pieces: PieceChecksums,
        piece: u64,
        numbers: Vec<u64>,
        ticket: LedgerTicket,
    ) -> ChangedFileReader {
        let stretches = stretches(numbers.iter().copied(), piece, line.size);
        let left = stretches.iter().map(|r| r.end - r.start).sum();
        pieces.size = line.size;
        pieces.sums.resize(usize::try_from(line.size.div_ceil(piece)).unwrap_or_default(), 0);
        let changed = RangeReader::new(file, stretches);
        let numbers = numbers.into_iter();
        let mut reader = ChangedFileReader {
            changed,
            numbers,
            piece,
            summing: PieceHasher::new(piece),
            left,
            line,
            pieces,
            ticket,
        };
        reader.finish_if_read();
        reader
    }

    /// Looks at the checksums of the pages that are read.
    pub fn judging(self, pages: Option<Pages>) -> ChangedFileReader {
        ChangedFileReader { changed: self.changed.judging(pages), ..self }
    }

    pub(super) fn finish_if_read(&mut self) {
        if self.left > 0 || self.ticket.done {
            return;
        }
        let summing = std::mem::replace(&mut self.summing, PieceHasher::new(self.piece));
        for (number, sum) in self.numbers.by_ref().zip(summing.finish()) {
            if let Some(place) = self.pieces.sums.get_mut(number as usize) {
                *place = sum;
            }
        }
        self.line.sum = self.pieces.sum(self.piece);
        self.line.pieces = Some(std::mem::take(&mut self.pieces));
        self.ticket.complete(Some(self.line.clone()));
    }
}

impl Read for ChangedFileReader {
    fn read(&mut self, buf: &mut [u8]) -> io::Result<usize> {
        let n = self.changed.read(buf)?;
        self.summing.update(&buf[..n]);
        self.left -= n as u64;
        if n > 0 {
            self.finish_if_read();
        }
        Ok(n)
    }
}

/// One log segment: its bytes up to `valid`, then zeros, so that recovery ends exactly where the
/// backup does and not at whatever the server wrote there next.
pub(super) struct Segment {
    log: io::Take<File>,
    zeros: u64,
    ticket: LedgerTicket,
}

impl Segment {
    pub fn new(file: File, valid: u64, size: u64, ticket: LedgerTicket) -> Segment {
        Segment { log: file.take(valid), zeros: size - valid, ticket }
    }
}

impl Read for Segment {
    fn read(&mut self, buf: &mut [u8]) -> io::Result<usize> {
        let n = self.log.read(buf)?;
        if n > 0 || buf.is_empty() {
            return Ok(n);
        }
        if self.log.limit() > 0 {
            return Err(io::Error::new(
                io::ErrorKind::UnexpectedEof,
                format!("{} is too short", self.ticket.what),
            ));
        }
        let n = usize::try_from(self.zeros).unwrap_or(usize::MAX).min(buf.len());
        buf[..n].fill(0);
        self.zeros -= n as u64;
        if self.zeros == 0 {
            self.ticket.complete(None);
        }
        Ok(n)
    }
}

/// Reads stretches of a file, one after the other; what the file has lost since is zeros.
pub(super) struct RangeReader {
    file: PageCheckedFile,
    left: std::vec::IntoIter<Range<u64>>,
    now: Range<u64>,
}

impl RangeReader {
    pub fn new(file: File, stretches: Vec<Range<u64>>) -> RangeReader {
        RangeReader { file: PageCheckedFile::new(file), left: stretches.into_iter(), now: 0..0 }
    }

    pub fn judging(self, judge: Option<Judge>) -> RangeReader {
        RangeReader { file: self.file.judging(judge), ..self }
    }
}

impl Read for RangeReader {
    fn read(&mut self, buf: &mut [u8]) -> io::Result<usize> {
        while self.now.is_empty() {
            match self.left.next() {
                Some(next) => self.now = next,
                None => return Ok(0),
            }
        }
        let room =
            usize::try_from(self.now.end - self.now.start).unwrap_or(usize::MAX).min(buf.len());
        let mut n = self.file.read_at(&mut buf[..room], self.now.start)?;
        if n == 0 {
            buf[..room].fill(0);
            n = room;
        }
        self.now.start += n as u64;
        Ok(n)
    }
}

/// Numbers of pieces as stretches of bytes that lie apart from each other.
pub(super) fn stretches(
    pieces: impl IntoIterator<Item = u64>,
    piece: u64,
    size: u64,
) -> Vec<Range<u64>> {
    let mut out: Vec<Range<u64>> = vec![];
    for number in pieces {
        let range = number * piece..size.min((number + 1) * piece);
        match out.last_mut() {
            Some(last) if last.end == range.start => last.end = range.end,
            _ => out.push(range),
        }
    }
    out
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::capture::ledger::Ledger;
    use std::{io::Write, sync::Arc, time::Duration};

    fn file(content: &[u8]) -> File {
        let mut f = tempfile::tempfile().unwrap();
        f.write_all(content).unwrap();
        io::Seek::rewind(&mut f).unwrap();
        f
    }

    #[test]
    fn a_file_is_as_long_as_it_was_measured() {
        let ledger = Arc::new(Ledger::default());
        for (content, fill, wanted) in
            [(&b"abcdef"[..], true, &b"abcd"[..]), (b"ab", true, b"ab\0\0")]
        {
            let mut out = vec![];
            FullFileReader::new(file(content), Path::new("f"), 4, 0, fill, ledger.ticket("f"))
                .read_to_end(&mut out)
                .unwrap();
            assert_eq!(out, wanted);
        }
        assert!(ledger.idle_within(Duration::ZERO));
        assert!(ledger.failure().is_none());
        assert_eq!(ledger.take_lines()[0].sum, Sum::crc32c(crc32c::crc32c(b"abcd")));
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
        assert!(!ledger.idle_within(Duration::ZERO));
        drop(reader);
        assert!(ledger.idle_within(Duration::ZERO));
        assert_eq!(ledger.failure().as_deref(), Some("base/1/2 was not read completely"));
    }

    #[test]
    fn a_file_that_should_be_the_same_and_is_not_is_told_of() {
        let ledger = Arc::new(Ledger::default());
        let read = |wanted: &[u8]| {
            let sum = Sum { algorithm: "SHA256".into(), hex: hex::encode(Sha256::digest(wanted)) };
            let reader = FullFileReader::new(
                file(b"abcd"),
                Path::new("base/1/2"),
                4,
                0,
                true,
                ledger.ticket("base/1/2"),
            );
            reader.wanting(Some(sum)).read_to_end(&mut vec![]).unwrap();
        };
        read(b"abcd");
        assert!(ledger.failure().is_none());
        read(b"abcX");
        assert!(ledger.is_of_the_earlier());
        assert!(ledger.failure().unwrap().contains("base/1/2"));
    }

    #[test]
    fn a_file_read_in_part_has_the_checksum_of_the_whole() {
        let ledger = Arc::new(Ledger::default());
        let old = b"aaaabbbbccccdd".as_slice();
        let new = b"aaaaBBBBccccDDDDE".as_slice();
        let mut whole = vec![];
        FullFileReader::new(file(old), Path::new("f"), 14, 0, true, ledger.ticket("f"))
            .in_pieces(Some(4))
            .read_to_end(&mut whole)
            .unwrap();
        let earlier = ledger.take_lines().remove(0);
        let line = ManifestEntry {
            path: "f".into(),
            size: new.len() as u64,
            modified: 1,
            sum: Sum::default(),
            pieces: None,
        };
        let pieces = earlier.pieces.clone().unwrap();
        let mut fresh = vec![];
        ChangedFileReader::new(
            file(new),
            line.clone(),
            pieces.clone(),
            4,
            vec![1, 3, 4],
            ledger.ticket("f"),
        )
        .read_to_end(&mut fresh)
        .unwrap();
        assert_eq!(fresh, b"BBBBDDDDE");
        let now = ledger.take_lines().remove(0);
        assert_eq!(now.sum.hex, hex::encode(crc32c::crc32c(new).to_le_bytes()));
        // Nothing of it changed, and it is not even looked at.
        drop(ChangedFileReader::new(
            file(b""),
            ManifestEntry { size: 14, ..line },
            pieces,
            4,
            vec![],
            ledger.ticket("f"),
        ));
        assert_eq!(ledger.take_lines()[0].sum.hex, hex::encode(crc32c::crc32c(old).to_le_bytes()));
        assert!(ledger.idle_within(Duration::ZERO));
        assert!(ledger.failure().is_none());
    }

    #[test]
    fn a_segment_ends_in_zeros() {
        let ledger = Arc::new(Ledger::default());
        let mut out = vec![];
        Segment::new(file(b"logNEXT."), 3, 8, ledger.ticket("s")).read_to_end(&mut out).unwrap();
        assert_eq!(out, b"log\0\0\0\0\0");
        Segment::new(file(b"log"), 3, 3, ledger.ticket("s")).read_to_end(&mut out).unwrap();
        assert!(ledger.failure().is_none());
        assert!(Segment::new(file(b"lo"), 3, 8, ledger.ticket("s")).read_to_end(&mut out).is_err());
    }
}
