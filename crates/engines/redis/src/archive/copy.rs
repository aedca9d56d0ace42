//! Finds marks in a primary's append-only files, and copies the commands between two of them.

use super::{
    entries::{Entries, Entry, EntryCopier, number},
    mark, retained,
    segments::time_annotation,
    stop::is_deletion,
    watcher::Samples,
};
use mainstay_drivers::{files, wait::Wait};
use serde::{Deserialize, Serialize};
use std::{
    io::{self, ErrorKind, Write},
    os::unix::fs::FileExt,
    path::Path,
    time::Duration,
};

/// The server delays a write to its file by up to two seconds while the disk is busy.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(3);
const POLL_INTERVAL: Duration = Duration::from_millis(10);
/// A mark's time stands within this many bytes before its end.
const MARK_TAIL_BYTES: u64 = 128;
const SECOND: u64 = 1_000_000;
const SERVER_TIME_PREFIX: &str = "#TS:";

/// The end of a mark in the append-only files of one node.
#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct Place {
    /// The number of the file.
    pub file: u64,
    pub offset: u64,
}

/// Returns where the mark ends, which is most likely at `expected`.
pub(super) fn find_mark(data: &Path, mark: u64, expected: Place) -> io::Result<Option<Place>> {
    let mut wait = Wait::new(FLUSH_TIMEOUT, 10 * POLL_INTERVAL);
    loop {
        let links = retained::link(data)?;
        if links.get(&expected.file).is_some_and(|link| ends_at(link, mark, expected.offset)) {
            return Ok(Some(expected));
        }
        for (file, link) in links.into_iter().rev() {
            if let Some(offset) = search(&link, mark)? {
                return Ok(Some(Place { file, offset }));
            }
        }
        if !wait.tick_blocking() {
            return Ok(None);
        }
    }
}

fn ends_at(path: &Path, mark: u64, offset: u64) -> bool {
    let mut tail = vec![0; offset.min(MARK_TAIL_BYTES) as usize];
    let start = offset - tail.len() as u64;
    let is_read = files::open(path).and_then(|file| file.read_exact_at(&mut tail, start)).is_ok();
    let tail = String::from_utf8_lossy(&tail);
    is_read && tail.ends_with("\r\nEXEC\r\n") && tail.contains(&format!("\r\n{mark}\r\n"))
}

fn search(path: &Path, mark: u64) -> io::Result<Option<u64>> {
    let mut entries = Entries::of_file(&files::open(path)?, 0)?;
    let mut has_begun = false;
    while let Some(entry) = entries.read()? {
        has_begun |= mark::begins(entry, mark);
        if has_begun && entry.is("EXEC") {
            return Ok(Some(entry.range.end));
        }
    }
    Ok(None)
}

/// Whether the server has written anything to its files after this place.
pub(super) fn has_grown(data: &Path, place: Place) -> io::Result<bool> {
    let mut expected = place.file;
    for (file, link) in retained::link(data)?.range(place.file..) {
        let known = if *file == place.file { place.offset } else { 0 };
        if *file != expected || files::metadata(link)?.len() != known {
            return Ok(true);
        }
        expected += 1;
    }
    Ok(expected == place.file)
}

/// Gives each command between two marks the time by which it had run.
pub(super) struct Clock {
    samples: Samples,
    /// The start of the second that the server has last named.
    second: u64,
    time: u64,
    /// The mark at which the copy ends.
    end: u64,
    /// The time of the last deletion, or 0.
    pub deleted_at: u64,
}

impl Clock {
    pub fn new(samples: Samples, from: u64, end: u64) -> Clock {
        Clock { samples, second: from - from % SECOND, time: from, end, deleted_at: 0 }
    }

    /// Returns the entry's time, if it begins a transaction and the time has changed.
    fn advance(&mut self, file: u64, entry: &Entry) -> Option<u64> {
        if let Some(seconds) = entry.annotation(SERVER_TIME_PREFIX).and_then(number::<u64>) {
            self.second = seconds.saturating_mul(SECOND);
        }
        if !entry.is_command() || entry.is_in_transaction {
            return None;
        }
        let sampled = self.samples.range((file, entry.range.end)..).next();
        let sampled = sampled.map_or(u64::MAX, |(_, time)| *time);
        let time = sampled.clamp(self.second, self.second.saturating_add(SECOND - 1)).min(self.end);
        (time > self.time).then(|| {
            self.time = time;
            time
        })
    }
}

/// Copies the commands from `start` to the end of the clock's last mark, and returns that place.
/// `None` if the server has not written the mark in time. An error of the kind `InvalidData` means
/// that the files can never continue the archive.
pub(super) fn copy_commands(
    data: &Path,
    start: Place,
    clock: &mut Clock,
    output: &mut impl Write,
) -> io::Result<Option<Place>> {
    let lost = |reason: &str| io::Error::new(ErrorKind::InvalidData, reason);
    let mut place = start;
    let mut is_last_transaction = false;
    loop {
        let link = retained::link(data)?.remove(&place.file);
        let link = link.ok_or_else(|| lost("a part of it was rewritten before it was archived"))?;
        let file = files::open(link)?;
        let mut entries = Entries::of_file(&file, place.offset)?;
        let mut copier = EntryCopier::new(&file, output);
        let mut wait = None;
        loop {
            // The file is complete only if it is read after the next one was seen.
            let has_next = retained::link(data)?.keys().any(|number| *number > place.file);
            while let Some(entry) = entries.read()? {
                if let Some(time) = clock.advance(place.file, entry) {
                    copier.insert(&time_annotation(time))?;
                }
                if entry.is_command() {
                    copier.copy(entry)?;
                }
                if is_deletion(entry) {
                    clock.deleted_at = clock.time;
                }
                is_last_transaction |= mark::begins(entry, clock.end);
                if is_last_transaction && entry.is("EXEC") {
                    if clock.end.saturating_sub(clock.second) > 5 * SECOND {
                        return Err(lost("it does not have the times of its commands"));
                    }
                    copier.flush()?;
                    return Ok(Some(Place { offset: entry.range.end, ..place }));
                }
            }
            if has_next {
                break;
            }
            if !wait.get_or_insert_with(|| Wait::new(FLUSH_TIMEOUT, POLL_INTERVAL)).tick_blocking()
            {
                return Ok(None);
            }
            entries.rewind()?;
        }
        entries.require_complete()?;
        copier.flush()?;
        place = Place { file: place.file + 1, offset: 0 };
    }
}
