//! Reads the pages of all tables and indexes of a rewound node while it runs, a part at a time.
//! `pg_rewind` has replaced every other file.
//!
//! A page is *doubtful* if it is empty, has a wrong checksum, or has a later LSN than expected. It
//! is then compared with the same page on a verified node.
//!
//! Before a rewind, [`has_recent_change_after`] reads a sample of the stopped node's pages.

use crate::{
    capture::pages::{is_intact, is_new, page_lsn, segment_number},
    tools::read_control_data,
};
use mainstay_drivers::{
    Result,
    direct_reader::DirectReader,
    engine::Node,
    files::{self, unblocked},
    rewind::{Doubt, DoubtfulPage, PageScan, ScanPosition, UNVERIFIED_FILE},
};
use mainstay_model::Error;
use std::{
    cmp::Reverse,
    collections::BTreeMap,
    io,
    path::{Path, PathBuf},
    time::{Duration, Instant},
};
use tokio::task::spawn_blocking;

const READ_BYTES: u64 = 4 << 20;
/// How many bytes [`has_recent_change_after`] reads before it stops.
const RECENT_BYTES: u64 = 32 << 20;
const CONTROL_FILE: &str = "global/pg_control";
/// A part ends after this time, or at `MAX_PART_DOUBTS` doubtful pages, so that its reply stays
/// small.
const MAX_PART_TIME: Duration = Duration::from_secs(3);
const MAX_PART_DOUBTS: usize = 4096;
/// A page with a wrong checksum may have been read while the server wrote it.
const REREADS: usize = 3;
const REREAD_PAUSE: Duration = Duration::from_millis(2);
/// The error number of a block that the disk cannot read.
const EIO: i32 = 5;

struct Scanner {
    data: PathBuf,
    page_bytes: usize,
    /// How many pages one file of a relation has at most.
    file_pages: u32,
    /// A page with a later LSN than this is doubtful.
    max_lsn: u64,
}

/// Scans one part of the node's pages, beginning at `from`. The result says where to continue.
pub(super) async fn scan(node: &Node, from: ScanPosition) -> Result<PageScan> {
    // The marker has the LSN at which the replay began after the rewind.
    let marker = unblocked::read_to_string(node.paths.data.join(UNVERIFIED_FILE)).await?;
    let replayed_from =
        marker.parse::<u64>().map_err(|_| unreadable_file_error(UNVERIFIED_FILE))?;
    let scanner = Scanner::new(node, replayed_from).await?;
    spawn_blocking(move || scanner.read_part(&from)).await.map_err(Error::internal)?
}

/// Whether a page of a stopped node is newer than `end`, the end of its WAL. A rewind would destroy
/// such writes. Only the ends of the files that were written last are read, so that the time does
/// not grow with the data; the scan after the rewind reads the rest.
pub(super) async fn has_recent_change_after(old: &Node, end: u64) -> Result<bool> {
    let scanner = Scanner::new(old, end).await?;
    spawn_blocking(move || scanner.has_recent_change()).await.map_err(Error::internal)?
}

fn unreadable_file_error(file: &str) -> Error {
    Error::integrity(format!("its file {file} is not readable"))
}

/// Returns one value from the output of `pg_controldata`.
pub(super) fn control_value<'a>(control: &'a str, key: &str) -> Option<&'a str> {
    control.lines().find_map(|line| line.strip_prefix(key)?.strip_prefix(':')).map(str::trim)
}

/// Maps a missing file to `None`, as the running server deletes the files of dropped relations.
pub(super) fn unless_missing<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(e) if e.kind() == io::ErrorKind::NotFound => Ok(None),
        other => other.map(Some),
    }
}

impl Scanner {
    async fn new(node: &Node, max_lsn: u64) -> Result<Scanner> {
        let control = read_control_data(node).await?;
        let number = |key: &str| control_value(&control, key)?.parse::<u32>().ok();
        let page_bytes = number("Database block size")
            .filter(|bytes| bytes.is_power_of_two() && (1024..=32_768).contains(bytes))
            .ok_or_else(|| unreadable_file_error(CONTROL_FILE))?;
        let file_pages = number("Blocks per segment of large relation")
            .ok_or_else(|| unreadable_file_error(CONTROL_FILE))?;
        let data = node.paths.data.clone();
        Ok(Scanner { data, page_bytes: page_bytes as usize, file_pages, max_lsn })
    }

    /// Whether a page is newer than `max_lsn`, in the last [`READ_BYTES`] of the files that were
    /// modified since the last checkpoint. The newest file is read first.
    fn has_recent_change(&self) -> Result<bool> {
        // The WAL reaches the last checkpoint, so a newer page was written after that.
        let checkpoint = files::metadata(self.data.join(CONTROL_FILE))?.modified()?;
        let mut recent = vec![];
        for (file, segment) in self.main_forks()? {
            let metadata = files::metadata(self.data.join(&file))?;
            let modified = metadata.modified()?;
            if modified >= checkpoint {
                recent.push((Reverse(modified), file, segment, metadata.len()));
            }
        }
        recent.sort();
        let mut doubts = vec![];
        let mut read = 0;
        for (_, file, segment, bytes) in recent {
            let mut reader = DirectReader::open(&self.data.join(&file))?;
            let offset = bytes.saturating_sub(READ_BYTES).next_multiple_of(self.page_bytes as u64);
            let location = ScanPosition { file, offset };
            let first_page = segment.wrapping_mul(self.file_pages);
            read += self.read_range(&mut reader, &location, first_page, &mut doubts)?;
            if read >= RECENT_BYTES {
                break;
            }
        }
        Ok(doubts.iter().any(|page| matches!(page.doubt, Doubt::Changed(_))))
    }

    /// Reads the files in the order of their names, from `from` until a limit of a part is reached.
    fn read_part(&self, from: &ScanPosition) -> Result<PageScan> {
        let forks = self.main_forks()?;
        let started = Instant::now();
        let mut scan = PageScan::default();
        scan.doubts.replayed_from = self.max_lsn;
        for (file, segment) in forks.into_iter().filter(|(file, _)| *file >= from.file) {
            let Some(mut reader) = unless_missing(DirectReader::open(&self.data.join(&file)))?
            else {
                continue;
            };
            let offset = if file == from.file { from.offset } else { 0 };
            let first_page = segment.wrapping_mul(self.file_pages);
            let mut location = ScanPosition { file, offset };
            loop {
                if started.elapsed() >= MAX_PART_TIME || scan.doubts.pages.len() >= MAX_PART_DOUBTS
                {
                    scan.next = Some(location);
                    return Ok(scan);
                }
                match self.read_range(&mut reader, &location, first_page, &mut scan.doubts.pages) {
                    Ok(read) if read < READ_BYTES => break,
                    Ok(read) => location.offset += read,
                    Err(e) if e.raw_os_error() == Some(EIO) => {
                        scan.damage = Some(format!("the disk cannot read {}", location.file));
                        return Ok(scan);
                    }
                    Err(e) => {
                        return Err(Error::from(e).context(format!("reading {}", location.file)));
                    }
                }
            }
        }
        Ok(scan)
    }

    /// Lists the files with the pages of tables and indexes, each with the number of its segment.
    fn main_forks(&self) -> io::Result<BTreeMap<String, u32>> {
        let mut dirs = vec![PathBuf::from("global")];
        for database in files::read_dir(self.data.join("base"))? {
            let database = database?;
            if files::is_dir(database.path()) {
                dirs.push(Path::new("base").join(database.file_name()));
            }
        }
        let mut found = BTreeMap::new();
        for dir in dirs {
            let entries = unless_missing(files::read_dir(self.data.join(&dir)))?;
            for entry in entries.into_iter().flatten() {
                let path = dir.join(entry?.file_name());
                let name = path.to_string_lossy().into_owned();
                // The other forks have a suffix, such as `_fsm` or `_vm`.
                let is_main_fork = !name.contains('_');
                if is_main_fork && let Some(segment) = segment_number(&path) {
                    found.insert(name, segment);
                }
            }
        }
        Ok(found)
    }

    /// Adds the doubtful pages of one read to `doubts`, and returns how many bytes were read.
    /// `first_page` is the block number of the file's first page, on which the checksums depend.
    fn read_range(
        &self,
        reader: &mut DirectReader,
        location: &ScanPosition,
        first_page: u32,
        doubts: &mut Vec<DoubtfulPage>,
    ) -> io::Result<u64> {
        let page_bytes = self.page_bytes as u64;
        let judge = |page: &[u8], offset: u64| {
            self.classify_page(page, first_page.wrapping_add((offset / page_bytes) as u32))
        };
        let pages = reader.read(location.offset..location.offset + READ_BYTES)?;
        let read = pages.len() as u64;
        let found: Vec<(u64, Option<Doubt>)> = pages
            .chunks_exact(self.page_bytes)
            .zip((location.offset..).step_by(self.page_bytes))
            .map(|(page, offset)| (offset, judge(page, offset)))
            .collect();
        for (offset, mut doubt) in found {
            for _ in 0..REREADS {
                if doubt != Some(Doubt::Invalid) {
                    break;
                }
                std::thread::sleep(REREAD_PAUSE);
                let page = reader.read(offset..offset + page_bytes)?;
                // A vacuum may have cut the page off.
                doubt = if page.len() < self.page_bytes { None } else { judge(page, offset) };
            }
            if let Some(doubt) = doubt {
                let location = ScanPosition { file: location.file.clone(), offset };
                doubts.push(DoubtfulPage { at: location, doubt });
            }
        }
        Ok(read)
    }

    fn classify_page(&self, page: &[u8], number: u32) -> Option<Doubt> {
        if is_new(page) {
            let is_empty = page.iter().all(|byte| *byte == 0);
            return Some(if is_empty { Doubt::Empty } else { Doubt::Invalid });
        }
        if !is_intact(page, number) {
            return Some(Doubt::Invalid);
        }
        let lsn = page_lsn(page);
        (lsn > self.max_lsn).then_some(Doubt::Changed(lsn))
    }
}

#[cfg(test)]
#[allow(clippy::disallowed_methods, reason = "tests own their files")]
mod tests {
    use super::*;
    use std::time::SystemTime;

    const PAGE: usize = 8192;

    fn page(number: u32, lsn: u32) -> Vec<u8> {
        let mut page = vec![7; PAGE];
        page[..4].fill(0);
        page[4..8].copy_from_slice(&lsn.to_le_bytes());
        let sum = mainstay_checksums::page(&page, number);
        page[8..10].copy_from_slice(&sum.to_le_bytes());
        page
    }

    #[test]
    fn wrong_empty_and_newer_pages_are_doubted_from_any_position() {
        let dir = tempfile::tempdir().unwrap();
        let write = |name: &str, pages: &[Vec<u8>]| {
            let path = dir.path().join(name);
            std::fs::create_dir_all(path.parent().unwrap()).unwrap();
            std::fs::write(path, pages.concat()).unwrap();
        };
        let mut flipped = page(1, 50);
        flipped[5000] ^= 1;
        write("base/5/7", &[page(0, 100), flipped, vec![0; PAGE]]);
        write("base/5/7.1", &[page(3, 50), page(4, 101)]);
        write("base/5/7_fsm", &[vec![0; PAGE]]);
        write("global/9", &[page(1, 50)]);
        let scanner =
            Scanner { data: dir.path().into(), page_bytes: PAGE, file_pages: 3, max_lsn: 100 };
        let doubt = |file: &str, offset, doubt| DoubtfulPage {
            at: ScanPosition { file: file.into(), offset },
            doubt,
        };
        let all = [
            doubt("base/5/7", 8192, Doubt::Invalid),
            doubt("base/5/7", 16_384, Doubt::Empty),
            doubt("base/5/7.1", 8192, Doubt::Changed(101)),
            doubt("global/9", 0, Doubt::Invalid),
        ];
        let scan = scanner.read_part(&ScanPosition::default()).unwrap();
        assert_eq!(scan.doubts.pages, all);
        assert_eq!(scan.next, None);
        assert_eq!(scanner.read_part(&all[1].at).unwrap().doubts.pages, all[1..]);

        write(CONTROL_FILE, &[]);
        let control = std::fs::File::open(dir.path().join(CONTROL_FILE)).unwrap();
        control.set_modified(SystemTime::UNIX_EPOCH).unwrap();
        assert!(scanner.has_recent_change().unwrap());
        control.set_modified(SystemTime::now() + Duration::from_secs(60)).unwrap();
        assert!(!scanner.has_recent_change().unwrap());
    }
}
