//! The files in the spool and the archive of a cluster with shards.
//!
//! A *round* has the new segments of all shards, and counts as one segment of the cluster. Each of
//! its files is named `FROM-TO.SHARD.NAME`: the round's positions, the shard's number, and the
//! engine's name of the segment.

use mainstay_drivers::{files, wal_archive::WalSegment};
use mainstay_model::Result;
use std::path::Path;

/// The parts of a file's name.
pub(crate) struct RoundFileName<'a> {
    pub range: (u64, u64),
    pub shard: u32,
    pub segment: &'a str,
}

impl<'a> RoundFileName<'a> {
    pub fn parse(name: &'a str) -> Option<RoundFileName<'a>> {
        let (range, rest) = name.split_once('.')?;
        let (from, to) = range.split_once('-')?;
        let (shard, segment) = rest.split_once('.')?;
        let range = (from.parse().ok()?, to.parse().ok()?);
        Some(RoundFileName { range, shard: shard.parse().ok()?, segment })
    }

    pub fn of_path(path: &'a Path) -> Option<RoundFileName<'a>> {
        RoundFileName::parse(path.file_name()?.to_str()?)
    }

    pub fn text(&self) -> String {
        let RoundFileName { range: (from, to), shard, segment } = self;
        format!("{from:016}-{to:016}.{shard:02}.{segment}")
    }
}

/// Lists the files of the rounds that end after `from` and up to `to`, oldest first.
pub(crate) fn list(dir: &Path, from: u64, to: u64) -> Result<Vec<WalSegment>> {
    let mut segments = vec![];
    for entry in files::read_dir(dir)? {
        let entry = entry?;
        let name = entry.file_name().to_string_lossy().into_owned();
        let range = RoundFileName::parse(&name).map(|file| file.range);
        if range.is_some_and(|(_, end)| end > from && end <= to) {
            let size = entry.metadata()?.len();
            let path = entry.path();
            segments.push(WalSegment {
                name,
                path,
                completed: None,
                range,
                valid_bytes: size,
                size,
            });
        }
    }
    segments.sort_by(|a, b| a.name.cmp(&b.name));
    Ok(segments)
}
