//! Verifies page checksums while files are read for a backup, so that corruption is found early and
//! not only during a restore.
//!
//! The rules are those of PostgreSQL's own base backup. A new, empty page has no checksum. A page
//! whose LSN is after the start of the backup may be torn, and the WAL has its full image. Any
//! other page with a wrong checksum is read again first, because it may have been read during a
//! write; the backup stores the result of that read.
//!
//! The end of the backup is not known while pages are read, so every page with a wrong checksum is
//! recorded with its LSN, and `damage::not_repaired_by_wal` later drops the torn ones. A page with
//! an LSN after the end of the backup counts as damaged: its LSN itself is corrupt.

use super::ledger::{DamagedPage, Ledger};
use mainstay_checksums::page as checksum;
use std::{fs::File, io, os::unix::fs::FileExt, path::Path, sync::Arc, time::Duration};

/// The offsets of two fields of a page's header, which have two bytes each.
const PD_CHECKSUM_OFFSET: usize = 8;
const PD_UPPER_OFFSET: usize = 14;

/// The size of one read. It is a multiple of every page size, and as much as a storage takes at
/// once.
const BUFFER_BYTES: usize = 64 << 10;
const REREADS: u32 = 3;
const REREAD_PAUSE: Duration = Duration::from_millis(2);

/// Verifies the pages of one file.
pub(super) struct PageChecker {
    pub ledger: Arc<Ledger>,
    pub path: String,
    /// The size of a page in bytes.
    pub page_bytes: usize,
    /// The block number of the file's first page in its relation.
    pub first_block: u32,
    /// The start LSN of the backup.
    pub start_lsn: u64,
}

/// A file whose pages, if it has any, are verified as they are read.
pub(super) struct PageCheckedFile {
    file: File,
    checker: Option<PageChecker>,
    /// The bytes of the last read, which began at `buffer_offset`.
    buffer: Vec<u8>,
    buffer_offset: u64,
}

impl PageCheckedFile {
    pub fn new(file: File) -> PageCheckedFile {
        PageCheckedFile { file, checker: None, buffer: vec![], buffer_offset: 0 }
    }

    pub fn with_page_checker(self, checker: Option<PageChecker>) -> PageCheckedFile {
        PageCheckedFile { checker, ..self }
    }

    /// Reads like [`FileExt::read_at`]. With a checker, parts of pages come from a buffer of
    /// verified pages.
    pub fn read_at(&mut self, buf: &mut [u8], offset: u64) -> io::Result<usize> {
        let Some(checker) = &self.checker else { return self.file.read_at(buf, offset) };
        let is_buffered = |buffer: &[u8], buffer_offset: u64| {
            (buffer_offset..buffer_offset + buffer.len() as u64).contains(&offset)
        };
        if !is_buffered(&self.buffer, self.buffer_offset) {
            // Whole pages are verified where they are, which saves a copy.
            let whole_bytes = buf.len() - buf.len() % checker.page_bytes;
            if whole_bytes > 0 && offset.is_multiple_of(checker.page_bytes as u64) {
                let length = read_fully(&self.file, &mut buf[..whole_bytes], offset)?;
                checker.check_pages(&self.file, &mut buf[..length], offset)?;
                return Ok(length);
            }
            self.buffer_offset = offset - offset % checker.page_bytes as u64;
            fill_buffer(&self.file, &mut self.buffer, self.buffer_offset)?;
            checker.check_pages(&self.file, &mut self.buffer, self.buffer_offset)?;
        }
        let start = usize::try_from(offset - self.buffer_offset)
            .unwrap_or(usize::MAX)
            .min(self.buffer.len());
        let length = buf.len().min(self.buffer.len() - start);
        buf[..length].copy_from_slice(&self.buffer[start..start + length]);
        Ok(length)
    }
}

/// Fills the buffer as far as the file goes, so that only the file's last page can be incomplete.
fn fill_buffer(file: &File, buffer: &mut Vec<u8>, offset: u64) -> io::Result<()> {
    let remaining = file.metadata()?.len().saturating_sub(offset);
    let wanted = usize::try_from(remaining).unwrap_or(BUFFER_BYTES).min(BUFFER_BYTES);
    if buffer.len() != wanted {
        // Without optimisation, `resize` takes longer than the read.
        *buffer = vec![0; wanted];
    }
    let filled = read_fully(file, buffer, offset)?;
    buffer.truncate(filled);
    Ok(())
}

/// Reads until `buffer` is full or the file ends, and returns the number of bytes.
fn read_fully(file: &File, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
    let mut filled = 0;
    while filled < buffer.len() {
        match file.read_at(&mut buffer[filled..], offset + filled as u64) {
            Ok(0) => break,
            Ok(length) => filled += length,
            Err(e) if e.kind() == io::ErrorKind::Interrupted => {}
            Err(e) => return Err(e),
        }
    }
    Ok(filled)
}

impl PageChecker {
    /// Records each page with a wrong checksum in the ledger. `buffer` begins at `offset` in the
    /// file, and a page that is read again is replaced in it.
    fn check_pages(&self, file: &File, buffer: &mut [u8], offset: u64) -> io::Result<()> {
        let first_in_file = u32::try_from(offset / self.page_bytes as u64).unwrap_or(u32::MAX);
        for (index, page) in buffer.chunks_exact_mut(self.page_bytes).enumerate() {
            let number = first_in_file.wrapping_add(index as u32);
            if self.has_valid_checksum(page, number) {
                continue;
            }
            let lsn = match page_lsn(page) {
                lsn if lsn >= self.start_lsn => Some(lsn),
                _ => self.read_again(file, page, number)?,
            };
            if let Some(lsn) = lsn {
                self.ledger.add_damaged(DamagedPage {
                    path: self.path.clone(),
                    block: self.first_block.wrapping_add(number),
                    lsn,
                });
            }
        }
        Ok(())
    }

    /// Reads a page with a wrong checksum again. Returns its LSN if the checksum stays wrong.
    /// `number` counts from the start of the file.
    fn read_again(&self, file: &File, page: &mut [u8], number: u32) -> io::Result<Option<u64>> {
        let offset = u64::from(number) * self.page_bytes as u64;
        for _ in 0..REREADS {
            std::thread::sleep(REREAD_PAUSE);
            // A page that is gone was truncated meanwhile, which the WAL has.
            if file.read_at(page, offset)? < page.len() {
                page.fill(0);
            }
            if self.has_valid_checksum(page, number) {
                return Ok(None);
            }
        }
        Ok(Some(page_lsn(page)))
    }

    fn has_valid_checksum(&self, page: &[u8], number: u32) -> bool {
        is_intact(page, self.first_block.wrapping_add(number))
    }
}

/// Whether the page is new or has the right checksum. `number` is its block number in the relation.
pub(crate) fn is_intact(page: &[u8], number: u32) -> bool {
    is_new(page)
        || checksum(page, number)
            == u16::from_le_bytes([page[PD_CHECKSUM_OFFSET], page[PD_CHECKSUM_OFFSET + 1]])
}

/// Returns the segment number of a relation's file, or `None` for a file without pages.
pub(crate) fn segment_number(path: &Path) -> Option<u32> {
    let text = path.to_str()?;
    let file = match text.strip_prefix("base/") {
        Some(rest) => rest.split_once('/')?.1,
        None => text.strip_prefix("global/")?,
    };
    let (name, segment) = file.split_once('.').unwrap_or((file, "0"));
    let number = name.split_once('_').map_or(Some(name), |(number, fork)| {
        ["fsm", "vm", "init"].contains(&fork).then_some(number)
    })?;
    let is_number = |text: &str| !text.is_empty() && text.bytes().all(|b| b.is_ascii_digit());
    (is_number(number) && is_number(segment)).then(|| segment.parse().ok())?
}

/// Returns the LSN in a page's header, which has two halves of four bytes, the higher first.
pub(crate) fn page_lsn(page: &[u8]) -> u64 {
    let half = |offset: usize| {
        u64::from(u32::from_le_bytes([
            page[offset],
            page[offset + 1],
            page[offset + 2],
            page[offset + 3],
        ]))
    };
    half(0) << 32 | half(4)
}

/// Whether the page was never initialised: its `pd_upper` is 0.
pub(crate) fn is_new(page: &[u8]) -> bool {
    page[PD_UPPER_OFFSET..PD_UPPER_OFFSET + 2] == [0, 0]
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::Write;

    const PAGE: usize = 8192;

    /// Returns a page with content and this LSN.
    fn page(number: u32, lsn: u64) -> Vec<u8> {
        let mut page: Vec<u8> = (0..PAGE).map(|n| (n * 31 % 251) as u8).collect();
        page[..4].copy_from_slice(&((lsn >> 32) as u32).to_le_bytes());
        page[4..8].copy_from_slice(&(lsn as u32).to_le_bytes());
        let sum = checksum(&page, number);
        page[8..10].copy_from_slice(&sum.to_le_bytes());
        page
    }

    /// Reads in parts of pages and in whole pages, which must find the same damage.
    fn read(content: &[u8], first_block: u32) -> Vec<DamagedPage> {
        let damaged = read_in_steps(content, first_block, 5003);
        for step in [10_007, 3 * PAGE, 32 * PAGE] {
            assert_eq!(read_in_steps(content, first_block, step), damaged, "steps of {step}");
        }
        damaged
    }

    fn read_in_steps(content: &[u8], first_block: u32, step: usize) -> Vec<DamagedPage> {
        let ledger = Arc::new(Ledger::default());
        let mut file = tempfile::tempfile().unwrap();
        file.write_all(content).unwrap();
        let checker = PageChecker {
            ledger: ledger.clone(),
            path: "base/5/7".into(),
            page_bytes: PAGE,
            first_block,
            start_lsn: 1000,
        };
        let mut checked = PageCheckedFile::new(file).with_page_checker(Some(checker));
        let mut out = vec![];
        let mut buf = vec![0; step];
        while let n @ 1.. = checked.read_at(&mut buf, out.len() as u64).unwrap() {
            out.extend_from_slice(&buf[..n]);
        }
        assert!(out == content, "what is read is what is there");
        ledger.take_damaged()
    }

    #[test]
    fn damaged_pages_are_named_by_their_number_in_the_relation() {
        let all: Vec<Vec<u8>> = (0..20).map(|n| page(100 + n, 7)).collect();
        assert_eq!(read(&all.concat(), 100), []);
        let mut bad = all.clone();
        bad[9][5000] ^= 8;
        bad[19][0] ^= 1;
        bad[3] = vec![0; PAGE];
        let found = read(&[bad.concat(), vec![1; 100]].concat(), 100);
        assert_eq!(
            found.iter().map(|d| d.block).collect::<Vec<_>>(),
            [109, 119],
            "neither one without content nor half of one"
        );
        assert_eq!(found[0].lsn, 7);
        assert_eq!(read(&all.concat(), 0).len(), 20, "a page in another's place is as wrong");
    }

    #[test]
    fn files_with_pages_are_known_by_their_names() {
        let segment_of = |path: &str| segment_number(Path::new(path));
        assert_eq!(
            [
                segment_of("base/5/16384"),
                segment_of("base/5/16384_vm.2"),
                segment_of("global/1260_fsm")
            ],
            [Some(0), Some(2), Some(0)]
        );
        for other in [
            "base/5/PG_VERSION",
            "base/5/pg_filenode.map",
            "global/pg_control",
            "pg_xact/0000",
            "base/5/1_new",
            "base/5/t3_9",
        ] {
            assert_eq!(segment_of(other), None, "{other}");
        }
    }
}
