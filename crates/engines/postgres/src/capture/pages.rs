//! Verifies page checksums while files are read for a backup, so that corruption is found early and
//! not only during a restore.
//!
//! The rules are those of PostgreSQL's own base backup. A new, empty page has no checksum. A page
//! whose LSN is after the start of the backup may be torn, and the WAL has its full image. Any
//! other page with a wrong checksum is read again first, because it may have been read during a
//! write; the backup stores the result of that read.
//!
//! A page with a wrong checksum and an LSN after the end of the backup counts as damaged: its LSN
//! itself is corrupt.

use super::ledger::{Damaged, Ledger};
use mainstay_checksums::page as checksum;
use std::{fs::File, io, os::unix::fs::FileExt, path::Path, sync::Arc, time::Duration};

/// Read at once: whole pages of any size, and as much as a storage takes.
const ROOM: usize = 64 << 10;
const AGAIN: u32 = 3;
const PAUSE: Duration = Duration::from_millis(2);

/// What is known of the pages of one file.
pub(super) struct Pages {
    pub ledger: Arc<Ledger>,
    pub path: String,
    /// Bytes of one page.
    pub size: usize,
    /// The number of the file's first page in its relation.
    pub first: u32,
    /// Where the backup began in the log.
    pub start: u64,
}

/// A file whose pages are judged as they are read, where it has any.
pub(super) struct PageCheckedFile {
    file: File,
    pages: Option<Pages>,
    /// What was read last, from `at` on.
    room: Vec<u8>,
    at: u64,
}

impl PageCheckedFile {
    pub fn new(file: File) -> PageCheckedFile {
        PageCheckedFile { file, pages: None, room: vec![], at: 0 }
    }

    pub fn judging(self, pages: Option<Pages>) -> PageCheckedFile {
        PageCheckedFile { pages, ..self }
    }

    pub fn read_at(&mut self, buf: &mut [u8], at: u64) -> io::Result<usize> {
        let Some(pages) = &self.pages else { return self.file.read_at(buf, at) };
        let is_here = |room: &[u8], from: u64| (from..from + room.len() as u64).contains(&at);
        if !is_here(&self.room, self.at) {
            self.at = at - at % pages.size as u64;
            read_whole(&self.file, &mut self.room, self.at)?;
            pages.judge(&self.file, &mut self.room, self.at)?;
        }
        let here = usize::try_from(at - self.at).unwrap_or(usize::MAX).min(self.room.len());
        let n = buf.len().min(self.room.len() - here);
        buf[..n].copy_from_slice(&self.room[here..here + n]);
        Ok(n)
    }
}

/// As much as there is, so that only a page at the file's end can be a part of one.
fn read_whole(file: &File, room: &mut Vec<u8>, at: u64) -> io::Result<()> {
    let left = file.metadata()?.len().saturating_sub(at);
    let wanted = usize::try_from(left).unwrap_or(ROOM).min(ROOM);
    if room.len() != wanted {
        // Without optimisation, `resize` takes longer than the read.
        *room = vec![0; wanted];
    }
    let mut filled = 0;
    while filled < room.len() {
        match file.read_at(&mut room[filled..], at + filled as u64) {
            Ok(0) => break,
            Ok(n) => filled += n,
            Err(e) if e.kind() == io::ErrorKind::Interrupted => {}
            Err(e) => return Err(e),
        }
    }
    room.truncate(filled);
    Ok(())
}

impl Pages {
    fn judge(&self, file: &File, room: &mut [u8], at: u64) -> io::Result<()> {
        let first = u32::try_from(at / self.size as u64).unwrap_or(u32::MAX);
        for (n, page) in room.chunks_exact_mut(self.size).enumerate() {
            let number = first.wrapping_add(n as u32);
            if self.fits(page, number) {
                continue;
            }
            let written_at = match position(page) {
                since if since >= self.start => Some(since),
                _ => self.read_again(file, page, number)?,
            };
            if let Some(written_at) = written_at {
                self.ledger.damaged(Damaged {
                    path: self.path.clone(),
                    page: self.first.wrapping_add(number),
                    written_at,
                });
            }
        }
        Ok(())
    }

    /// Where the page says it was written, where it stays as wrong as it was.
    fn read_again(&self, file: &File, page: &mut [u8], number: u32) -> io::Result<Option<u64>> {
        let offset = u64::from(number) * self.size as u64;
        for _ in 0..AGAIN {
            std::thread::sleep(PAUSE);
            // One that is gone was cut off meanwhile: the log has that.
            if file.read_at(page, offset)? < page.len() {
                page.fill(0);
            }
            if self.fits(page, number) {
                return Ok(None);
            }
        }
        Ok(Some(position(page)))
    }

    fn fits(&self, page: &[u8], number: u32) -> bool {
        is_intact(page, self.first.wrapping_add(number))
    }
}

/// `number` is the page's in its relation.
pub(crate) fn is_intact(page: &[u8], number: u32) -> bool {
    is_new(page) || checksum(page, number) == u16::from_le_bytes([page[8], page[9]])
}

/// The number of a relation file's segment; `None` for files without pages.
pub(crate) fn segment(path: &Path) -> Option<u32> {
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

/// Positions are two halves of four bytes each, the higher first.
pub(crate) fn position(page: &[u8]) -> u64 {
    let half = |at: usize| {
        u64::from(u32::from_le_bytes([page[at], page[at + 1], page[at + 2], page[at + 3]]))
    };
    half(0) << 32 | half(4)
}

/// Nothing was put into it yet: its free space ends at its very beginning.
pub(crate) fn is_new(page: &[u8]) -> bool {
    page[14..16] == [0, 0]
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::Write;

    const PAGE: usize = 8192;

    /// A page with content, written at `at`.
    fn page(number: u32, at: u64) -> Vec<u8> {
        let mut page: Vec<u8> = (0..PAGE).map(|n| (n * 31 % 251) as u8).collect();
        page[..4].copy_from_slice(&((at >> 32) as u32).to_le_bytes());
        page[4..8].copy_from_slice(&(at as u32).to_le_bytes());
        let sum = checksum(&page, number);
        page[8..10].copy_from_slice(&sum.to_le_bytes());
        page
    }

    fn read(content: &[u8], first: u32) -> Vec<Damaged> {
        let ledger = Arc::new(Ledger::default());
        let mut file = tempfile::tempfile().unwrap();
        file.write_all(content).unwrap();
        let pages = Pages {
            ledger: ledger.clone(),
            path: "base/5/7".into(),
            size: PAGE,
            first,
            start: 1000,
        };
        let mut judged = PageCheckedFile::new(file).judging(Some(pages));
        let mut out = vec![];
        let mut buf = vec![0; 10_007];
        while let n @ 1.. = judged.read_at(&mut buf, out.len() as u64).unwrap() {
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
            found.iter().map(|d| d.page).collect::<Vec<_>>(),
            [109, 119],
            "neither one without content nor half of one"
        );
        assert_eq!(found[0].written_at, 7);
        assert_eq!(read(&all.concat(), 0).len(), 20, "a page in another's place is as wrong");
    }

    #[test]
    fn files_with_pages_are_known_by_their_names() {
        let of = |path: &str| segment(Path::new(path));
        assert_eq!(
            [of("base/5/16384"), of("base/5/16384_vm.2"), of("global/1260_fsm")],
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
            assert_eq!(of(other), None, "{other}");
        }
    }
}
