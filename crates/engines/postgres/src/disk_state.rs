//! Finds the end of the WAL in a data directory: the last complete record in an unbroken sequence
//! from the last checkpoint.

use crate::{
    salvage_wal::readable,
    tools::{control_file, parse_lsn, position},
    wal_names::{HISTORY, segment_name},
};
use mainstay_drivers::{
    Result,
    disk_state::{DataOnDisk, NodeDiskState, WalEnd},
    engine::Node,
    files,
};
use mainstay_model::{Error, node::NodeRole};
use std::{os::unix::fs::FileExt, path::PathBuf};

const PAGE: u64 = 8192;
const PAGE_HEADER: u64 = 24;
/// Of the first page of a segment.
const LONG_PAGE_HEADER: u64 = 40;

/// The newest timeline in `pg_wal`.
struct Wal {
    dir: PathBuf,
    system: String,
    segment_bytes: u64,
    timeline: u32,
    /// Where a recovery begins, or joins this timeline.
    start: u64,
    starts_at_checkpoint: bool,
}

pub(super) async fn read(node: &Node) -> Result<NodeDiskState> {
    let is_replica = files::is_file(node.paths.data.join("standby.signal"));
    let role = if is_replica { NodeRole::Replica } else { NodeRole::Primary };
    let dir = node.paths.data.join("pg_wal");
    let wal = Wal::find(dir, &control_file(node).await?)
        .ok_or_else(|| Error::integrity("the control file is not readable"))?;
    if !is_replica && wal.lacks_checkpoint() {
        return Ok(NodeDiskState { role, data: DataOnDisk::Nothing });
    }
    // `pg_waldump` would wait for a segment that is not there.
    let limit = wal.end_of_segments();
    let end = if limit > wal.start {
        readable(node, &wal.dir, wal.timeline, wal.segment_bytes, wal.start, limit).await?
    } else {
        wal.start
    };
    let former_histories =
        (1..wal.timeline).map(|timeline| position(&wal.system, timeline, 0).history).collect();
    let slack = wal.end_of_record(end).map_or(0, |next| next - end - 1);
    Ok(NodeDiskState {
        role,
        data: DataOnDisk::Wal(WalEnd {
            position: position(&wal.system, wal.timeline, end),
            slack,
            former_histories,
        }),
    })
}

impl Wal {
    fn find(dir: PathBuf, control: &str) -> Option<Wal> {
        let value = |key: &str| {
            control
                .lines()
                .find_map(|line| line.strip_prefix(key)?.strip_prefix(':'))
                .map(str::trim)
        };
        let mut wal = Wal {
            dir,
            system: value("Database system identifier")?.into(),
            segment_bytes: value("Bytes per WAL segment")?
                .parse()
                .ok()
                .filter(|bytes| *bytes >= PAGE)?,
            timeline: value("Latest checkpoint's TimeLineID")?.parse().ok()?,
            start: parse_lsn(value("Latest checkpoint's REDO location")?)?,
            starts_at_checkpoint: true,
        };
        // The control file learns of a promotion only with the next checkpoint.
        let names = files::read_dir(&wal.dir)
            .into_iter()
            .flatten()
            .flatten()
            .filter_map(|entry| entry.file_name().into_string().ok());
        let newest = names
            .filter_map(|name| u32::from_str_radix(name.strip_suffix(HISTORY)?, 16).ok())
            .max();
        if let Some(newest) = newest.filter(|newest| *newest > wal.timeline) {
            let history =
                files::read_to_string(wal.dir.join(format!("{newest:08X}{HISTORY}"))).ok()?;
            wal.start =
                history.lines().rev().find_map(|line| parse_lsn(line.split('\t').nth(1)?))?;
            wal.timeline = newest;
            wal.starts_at_checkpoint = false;
        }
        Some(wal)
    }

    fn bytes<const N: usize>(&self, at: u64) -> Option<[u8; N]> {
        let name = segment_name(self.timeline, at / self.segment_bytes, self.segment_bytes);
        let mut bytes = [0; N];
        files::open(self.dir.join(name))
            .ok()?
            .read_exact_at(&mut bytes, at % self.segment_bytes)
            .ok()?;
        Some(bytes)
    }

    /// A segment that waits to be used again has pages of earlier places.
    fn is_written(&self, page: u64) -> bool {
        self.bytes(page + 8).map(u64::from_ne_bytes) == Some(page)
    }

    /// The server does not start without the first record after its last checkpoint began.
    fn lacks_checkpoint(&self) -> bool {
        self.starts_at_checkpoint && self.bytes(self.content_from(self.start)) == Some([0; 4])
    }

    fn end_of_segments(&self) -> u64 {
        let mut segment = self.start - self.start % self.segment_bytes;
        while self.is_written(segment) {
            segment += self.segment_bytes;
        }
        segment
    }

    /// Skips the header if a page begins there.
    fn content_from(&self, at: u64) -> u64 {
        match at {
            _ if at.is_multiple_of(self.segment_bytes) => at + LONG_PAGE_HEADER,
            _ if at.is_multiple_of(PAGE) => at + PAGE_HEADER,
            _ => at,
        }
    }

    /// Where the record would end that begins after `end`. A replica may have the first pages of a
    /// record that a crash left unfinished.
    fn end_of_record(&self, end: u64) -> Option<u64> {
        let mut at = self.content_from(end);
        let mut left = u64::from(u32::from_ne_bytes(self.bytes(at)?));
        let room = |at: u64| PAGE - at % PAGE;
        let links_back =
            room(at) < 16 || (self.start..end).contains(&u64::from_ne_bytes(self.bytes(at + 8)?));
        if left == 0 || !links_back || !self.is_written(at - at % PAGE) {
            return None;
        }
        while left > room(at) {
            left -= room(at);
            at = self.content_from(at + room(at));
        }
        Some(at + left)
    }
}

#[cfg(test)]
#[allow(clippy::disallowed_methods, reason = "tests own their files")]
mod tests {
    use super::*;
    use std::{fs::File, path::Path};

    const SEGMENT: u64 = 1 << 20;
    const CONTROL: &str = "Database system identifier: 7\nLatest checkpoint's REDO location: 0/200028\n\
                           Latest checkpoint's TimeLineID: 1\nBytes per WAL segment: 1048576\n";

    /// A segment whose first page was written for that place.
    fn segment(dir: &Path, number: u64, place: u64) -> File {
        let file = File::create(dir.join(format!("00000001000000000000000{number}"))).unwrap();
        file.set_len(SEGMENT).unwrap();
        file.write_all_at(&place.to_ne_bytes(), 8).unwrap();
        file
    }

    #[test]
    fn segments_count_up_to_one_that_is_missing_or_recycled() {
        let dir = tempfile::tempdir().unwrap();
        let end = || Wal::find(dir.path().into(), CONTROL).unwrap().end_of_segments() / SEGMENT;
        assert_eq!(end(), 2);
        for (number, place) in [(2, 2), (3, 3), (4, 1), (5, 5)] {
            segment(dir.path(), number, place * SEGMENT);
        }
        assert_eq!(end(), 4);
    }

    #[test]
    fn a_promotion_without_a_checkpoint_is_found_by_its_history() {
        let dir = tempfile::tempdir().unwrap();
        std::fs::write(
            dir.path().join("00000003.history"),
            "1\t0/200100\tno target\n\n2\t0/300200\tno target\n",
        )
        .unwrap();
        let wal = Wal::find(dir.path().into(), CONTROL).unwrap();
        assert_eq!((wal.timeline, wal.start), (3, 0x30_0200));
    }

    #[test]
    fn an_unfinished_record_ends_after_the_headers_of_its_pages() {
        let dir = tempfile::tempdir().unwrap();
        let file = segment(dir.path(), 2, 2 * SEGMENT);
        let wal = Wal::find(dir.path().into(), CONTROL).unwrap();
        let end = 2 * SEGMENT + 192;
        for (length, previous, expected) in [
            (0, wal.start, None),
            (100, wal.start, Some(100)),
            (20_000, wal.start, Some(20_048)),
            (100, 0x5a5a_5a5a, None),
        ] {
            file.write_all_at(&u32::to_ne_bytes(length), 192).unwrap();
            file.write_all_at(&u64::to_ne_bytes(previous), 200).unwrap();
            assert_eq!(wal.end_of_record(end).map(|next| next - end), expected, "{length}");
        }
    }
}
