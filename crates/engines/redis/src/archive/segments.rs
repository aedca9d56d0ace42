//! The files of the archive. A segment has the commands of the append-only file after one mark, up
//! to the end of a later one. It is named by both marks, and never changes.
//!
//! Its first annotation is a [`Summary`]. Further ones stand between transactions, and have the time
//! of the commands that follow.

use super::entries::{Entries, Entry, number};
use crate::info::Info;
use mainstay_drivers::{Result, files};
use mainstay_model::Error;
use serde::{Deserialize, Serialize};
use std::{
    collections::BTreeMap,
    fs::File,
    io::{self, BufReader, BufWriter, Write},
    path::{Path, PathBuf},
};

const SUMMARY_PREFIX: &str = "#MAINSTAY:";
const TIME_PREFIX: &str = "#T:";
const UNFINISHED_FILE: &str = "unfinished";

#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Segment {
    pub from: u64,
    pub to: u64,
    pub path: PathBuf,
}

/// What the server's counters say about a segment. The names of the fields are stored.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Summary {
    /// The number of keys that have expired or were evicted. It may be too low if the server has
    /// changed or restarted.
    pub removed_by_server: u64,
    /// The number of keys in each database at the end.
    pub keys: BTreeMap<u32, u64>,
}

impl Summary {
    pub fn new(info: &Info, removed_by_server: u64) -> Summary {
        let keys = info.keyspace().into_iter().map(|(database, counts)| (database, counts.keys));
        Summary { removed_by_server, keys: keys.collect() }
    }
}

/// Identifies a write in the archive.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Address {
    /// The [`Segment::from`].
    pub segment: u64,
    /// The number of writes before it in the segment.
    pub index: u64,
}

/// Lists the segments in a directory, oldest first.
pub(crate) fn list(dir: &Path) -> io::Result<Vec<Segment>> {
    let mut segments = vec![];
    for entry in files::read_dir(dir)? {
        let entry = entry?;
        let parse = |name: &str| {
            let (from, to) = name.strip_suffix(".aof")?.split_once('-')?;
            let segment =
                Segment { from: from.parse().ok()?, to: to.parse().ok()?, path: entry.path() };
            (segment.from < segment.to).then_some(segment)
        };
        segments.extend(entry.file_name().to_str().and_then(parse));
    }
    segments.sort_by_key(|segment| segment.to);
    Ok(segments)
}

pub(crate) fn time_annotation(micros: u64) -> String {
    format!("{TIME_PREFIX}{micros}\r\n")
}

/// A segment that is being written. It gets its name when it is complete and on disk.
pub(crate) struct NewSegment {
    pub file: BufWriter<File>,
    dir: PathBuf,
}

impl NewSegment {
    pub fn create(dir: &Path, summary: &Summary) -> Result<NewSegment> {
        let mut file = BufWriter::new(files::create(dir.join(UNFINISHED_FILE))?);
        let summary = serde_json::to_string(summary).map_err(Error::internal)?;
        write!(file, "{SUMMARY_PREFIX}{summary}\r\n")?;
        Ok(NewSegment { file, dir: dir.into() })
    }

    pub fn finish(mut self, from: u64, to: u64) -> io::Result<()> {
        self.file.flush()?;
        self.file.get_ref().sync_all()?;
        let name = format!("{from:016}-{to:016}.aof");
        files::rename(self.dir.join(UNFINISHED_FILE), self.dir.join(name))?;
        files::open(&self.dir)?.sync_all()
    }
}

/// An entry of a segment.
pub(crate) struct Located<'a> {
    pub entry: &'a Entry,
    /// The address of the entry if it is a write, and otherwise of the next write.
    pub address: Address,
    /// The time in microseconds by which the command had run.
    pub time: u64,
}

pub(crate) struct SegmentReader {
    pub summary: Summary,
    entries: Entries<BufReader<File>>,
    next: Address,
    time: u64,
}

impl SegmentReader {
    /// `file` is the open file of `segment`.
    pub fn new(segment: &Segment, file: &File) -> io::Result<SegmentReader> {
        let mut entries = Entries::of_file(file, 0)?;
        let summary = entries.read()?.and_then(|first| first.annotation(SUMMARY_PREFIX));
        let summary = summary.and_then(|text| serde_json::from_slice(text).ok());
        let summary = summary.ok_or_else(|| {
            io::Error::new(io::ErrorKind::InvalidData, "its first line is not valid")
        })?;
        let next = Address { segment: segment.from, index: 0 };
        Ok(SegmentReader { summary, entries, next, time: segment.from })
    }

    pub fn read(&mut self) -> io::Result<Option<Located<'_>>> {
        let Some(entry) = self.entries.read()? else { return Ok(None) };
        self.time = entry.annotation(TIME_PREFIX).and_then(number).unwrap_or(self.time);
        let address = self.next;
        self.next.index += u64::from(entry.is_write());
        Ok(Some(Located { entry, address, time: self.time }))
    }

    /// Fails if the segment has ended within a command or a transaction.
    pub fn require_complete(&self) -> io::Result<()> {
        self.entries.require_complete()
    }
}
