//! Finds the end of the WAL in a data directory: the last complete record in an unbroken sequence
//! from the last checkpoint.

use crate::{
    salvage_wal::end_of_valid_wal,
    tools::{parse_lsn, read_control_data, wal_position},
    wal_names::{HISTORY_SUFFIX, segment_name},
};
use mainstay_drivers::{
    Result,
    disk_state::{DataOnDisk, NodeDiskState, WalEnd},
    engine::Node,
    files,
};
use mainstay_model::{Error, node::NodeRole};
use std::{os::unix::fs::FileExt, path::PathBuf};

const PAGE_BYTES: u64 = 8192;
const PAGE_HEADER_BYTES: u64 = 24;
/// The size of the header of a segment's first page.
const LONG_PAGE_HEADER_BYTES: u64 = 40;
/// The offset of `xlp_pageaddr` in a page's header.
const PAGE_ADDRESS_OFFSET: u64 = 8;
/// Where `xl_prev`, the LSN of the previous record, begins and ends in a record's header.
const PREV_LINK_OFFSET: u64 = 8;
const PREV_LINK_END: u64 = 16;

/// The newest timeline in `pg_wal`.
struct Wal {
    dir: PathBuf,
    system_id: String,
    segment_bytes: u64,
    timeline: u32,
    /// The LSN at which recovery begins, or at which it reaches this timeline.
    start_lsn: u64,
    /// False if `start_lsn` is the point of a promotion that the control file does not have yet.
    starts_at_checkpoint: bool,
}

/// Reads the node's role and the end of its WAL from its files. A primary whose WAL lacks the last
/// checkpoint cannot start, and counts as having no data.
pub(super) async fn read(node: &Node) -> Result<NodeDiskState> {
    let is_replica = files::is_file(node.paths.data.join("standby.signal"));
    let role = if is_replica { NodeRole::Replica } else { NodeRole::Primary };
    let dir = node.paths.data.join("pg_wal");
    let wal = Wal::find(dir, &read_control_data(node).await?)
        .ok_or_else(|| Error::integrity("the control file is not readable"))?;
    if !is_replica && wal.lacks_checkpoint() {
        return Ok(NodeDiskState { role, data: DataOnDisk::Nothing });
    }
    // `pg_waldump` would wait for a missing segment.
    let limit = wal.end_of_segments();
    let end = if limit > wal.start_lsn {
        end_of_valid_wal(node, &wal.dir, wal.timeline, wal.segment_bytes, wal.start_lsn, limit)
            .await?
    } else {
        wal.start_lsn
    };
    let former_histories = (1..wal.timeline)
        .map(|timeline| wal_position(&wal.system_id, timeline, 0).history)
        .collect();
    // `slack` is how far a replica may be beyond `end` without having more data: it may have
    // received the first pages of a record that was never finished.
    let slack = wal.end_of_record(end).map_or(0, |next| next - end - 1);
    Ok(NodeDiskState {
        role,
        data: DataOnDisk::Wal(WalEnd {
            position: wal_position(&wal.system_id, wal.timeline, end),
            slack,
            former_histories,
        }),
    })
}

impl Wal {
    /// Finds the newest timeline, from the output of `pg_controldata` in `control` and the history
    /// files in `dir`. `None` if a needed value is missing.
    fn find(dir: PathBuf, control: &str) -> Option<Wal> {
        let value = |key: &str| {
            control
                .lines()
                .find_map(|line| line.strip_prefix(key)?.strip_prefix(':'))
                .map(str::trim)
        };
        let mut wal = Wal {
            dir,
            system_id: value("Database system identifier")?.into(),
            segment_bytes: value("Bytes per WAL segment")?
                .parse()
                .ok()
                .filter(|bytes| *bytes >= PAGE_BYTES)?,
            timeline: value("Latest checkpoint's TimeLineID")?.parse().ok()?,
            start_lsn: parse_lsn(value("Latest checkpoint's REDO location")?)?,
            starts_at_checkpoint: true,
        };
        // After a promotion, the control file gets the new timeline only with the next checkpoint.
        let names = files::read_dir(&wal.dir)
            .into_iter()
            .flatten()
            .flatten()
            .filter_map(|entry| entry.file_name().into_string().ok());
        let newest = names
            .filter_map(|name| u32::from_str_radix(name.strip_suffix(HISTORY_SUFFIX)?, 16).ok())
            .max();
        if let Some(newest) = newest.filter(|newest| *newest > wal.timeline) {
            let history =
                files::read_to_string(wal.dir.join(format!("{newest:08X}{HISTORY_SUFFIX}")))
                    .ok()?;
            wal.start_lsn =
                history.lines().rev().find_map(|line| parse_lsn(line.split('\t').nth(1)?))?;
            wal.timeline = newest;
            wal.starts_at_checkpoint = false;
        }
        Some(wal)
    }

    /// Reads `N` bytes at an LSN. `None` if its segment is missing or too short.
    fn read_at<const N: usize>(&self, lsn: u64) -> Option<[u8; N]> {
        let name = segment_name(self.timeline, lsn / self.segment_bytes, self.segment_bytes);
        let mut bytes = [0; N];
        files::open(self.dir.join(name))
            .ok()?
            .read_exact_at(&mut bytes, lsn % self.segment_bytes)
            .ok()?;
        Some(bytes)
    }

    /// Whether the page's header has this LSN as its address. A recycled segment has older
    /// addresses.
    fn is_page_written(&self, page: u64) -> bool {
        self.read_at(page + PAGE_ADDRESS_OFFSET).map(u64::from_ne_bytes) == Some(page)
    }

    /// Whether the record at the last checkpoint's REDO location is missing. The server cannot
    /// start without it.
    fn lacks_checkpoint(&self) -> bool {
        // A record begins with its length in four bytes, which is never 0.
        self.starts_at_checkpoint
            && self.read_at(self.skip_page_header(self.start_lsn)) == Some([0; 4])
    }

    /// Returns the LSN at which the unbroken sequence of written segments ends.
    fn end_of_segments(&self) -> u64 {
        let mut segment = self.start_lsn - self.start_lsn % self.segment_bytes;
        while self.is_page_written(segment) {
            segment += self.segment_bytes;
        }
        segment
    }

    /// Returns the LSN after the page header if a page begins at `lsn`, and otherwise `lsn`.
    fn skip_page_header(&self, lsn: u64) -> u64 {
        match lsn {
            _ if lsn.is_multiple_of(self.segment_bytes) => lsn + LONG_PAGE_HEADER_BYTES,
            _ if lsn.is_multiple_of(PAGE_BYTES) => lsn + PAGE_HEADER_BYTES,
            _ => lsn,
        }
    }

    /// Returns the LSN at which the record that begins at `end` would end. A replica may have the
    /// first pages of a record that a crash left unfinished. `None` if no plausible record begins
    /// there.
    fn end_of_record(&self, end: u64) -> Option<u64> {
        let mut lsn = self.skip_page_header(end);
        let mut remaining = u64::from(u32::from_ne_bytes(self.read_at(lsn)?));
        let space_in_page = |lsn: u64| PAGE_BYTES - lsn % PAGE_BYTES;
        // A link that continues on the next page is not checked.
        let has_valid_prev_link = space_in_page(lsn) < PREV_LINK_END
            || (self.start_lsn..end)
                .contains(&u64::from_ne_bytes(self.read_at(lsn + PREV_LINK_OFFSET)?));
        if remaining == 0 || !has_valid_prev_link || !self.is_page_written(lsn - lsn % PAGE_BYTES) {
            return None;
        }
        while remaining > space_in_page(lsn) {
            remaining -= space_in_page(lsn);
            lsn = self.skip_page_header(lsn + space_in_page(lsn));
        }
        Some(lsn + remaining)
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

    /// Creates a segment whose first page has this address in its header.
    fn segment(dir: &Path, number: u64, address: u64) -> File {
        let file = File::create(dir.join(format!("00000001000000000000000{number}"))).unwrap();
        file.set_len(SEGMENT).unwrap();
        file.write_all_at(&address.to_ne_bytes(), 8).unwrap();
        file
    }

    #[test]
    fn segments_count_up_to_one_that_is_missing_or_recycled() {
        let dir = tempfile::tempdir().unwrap();
        let end = || Wal::find(dir.path().into(), CONTROL).unwrap().end_of_segments() / SEGMENT;
        assert_eq!(end(), 2);
        for (number, address) in [(2, 2), (3, 3), (4, 1), (5, 5)] {
            segment(dir.path(), number, address * SEGMENT);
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
        assert_eq!((wal.timeline, wal.start_lsn), (3, 0x30_0200));
    }

    #[test]
    fn an_unfinished_record_ends_after_the_headers_of_its_pages() {
        let dir = tempfile::tempdir().unwrap();
        let file = segment(dir.path(), 2, 2 * SEGMENT);
        let wal = Wal::find(dir.path().into(), CONTROL).unwrap();
        let end = 2 * SEGMENT + 192;
        for (length, previous, expected) in [
            (0, wal.start_lsn, None),
            (100, wal.start_lsn, Some(100)),
            (20_000, wal.start_lsn, Some(20_048)),
            (100, 0x5a5a_5a5a, None),
        ] {
            file.write_all_at(&u32::to_ne_bytes(length), 192).unwrap();
            file.write_all_at(&u64::to_ne_bytes(previous), 200).unwrap();
            assert_eq!(wal.end_of_record(end).map(|next| next - end), expected, "{length}");
        }
    }
}
