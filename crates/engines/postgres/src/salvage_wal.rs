//! Copies the WAL that a failed primary left in its data directory to a replica, before the replica
//! is promoted.
//!
//! A replica without a primary polls its own `pg_wal` several times a second, and replays the
//! segments placed there. `pg_waldump` finds the end of the last complete record; WAL after a
//! damaged record is lost.

use crate::{
    Postgres,
    connect::{connect_admin, sql},
    probe::ServerStatus,
    tools::{LONG_TIMEOUT, Tool, format_lsn, parse_lsn, wal_position, waldump_range},
    wal_names::segment_start_lsn,
};
use mainstay_drivers::{
    Result,
    engine::{FailoverControl, Node, SalvagedWal},
    files::{self, unblocked},
};
use mainstay_engine_support::{chown_to_node_user, remove_dir, sibling, stderr_summary};
use mainstay_model::{Error, ErrorCode};
use std::{
    io::{self, Read},
    os::unix::fs::FileExt,
    path::{Path, PathBuf},
    time::Duration,
};

/// The size of a WAL page.
const PAGE_BYTES: u64 = 8192;
/// Where the header of a page has `xlp_pageaddr`, the page's own LSN.
const PAGE_ADDRESS_BYTES: std::ops::Range<usize> = 8..16;
/// Segments are read in blocks of this size. The kernel does not read ahead backwards, so each
/// single page would wait for the disk.
const READ_BYTES: u64 = 4 << 20;
/// The lowest replay speed that the timeout allows for.
const MIN_REPLAY_BYTES_PER_SECOND: u64 = 4 << 20;

struct Segment {
    name: String,
    path: PathBuf,
    /// The LSN of the segment's first byte. `end` is the LSN after its last byte.
    begin: u64,
    end: u64,
}

/// Has the replica `node` replay the WAL in `primary_data`. Returns `None` if its position is
/// unknown, or the primary was on a later timeline.
pub(super) async fn salvage(node: &Node, primary_data: &Path) -> Result<Option<SalvagedWal>> {
    let session = connect_admin(node).await?;
    let read_status =
        async || ServerStatus::read(&session).await.map_err(sql("reading the WAL position"));
    let status = read_status().await?;
    let (Some(timeline), Some(received), Some(replayed)) =
        (status.timeline, status.end_lsn, status.replay_lsn)
    else {
        return Ok(None);
    };
    let dir = primary_data.join("pg_wal");
    let system = status.system.parse().map_err(Error::internal)?;
    let wal_dir = dir.clone();
    let found =
        tokio::task::spawn_blocking(move || find_segments(&wal_dir, system, timeline, replayed))
            .await
            .map_err(Error::internal)??;
    let Some((segments, written)) = found else { return Ok(None) };
    let end = match segments.last() {
        Some(last) => {
            end_of_valid_wal(node, &dir, timeline, last.end - last.begin, replayed, last.end)
                .await?
        }
        None => replayed,
    };
    if end > received {
        install_segments(node, segments, replayed, end).await?;
        let timeout = Duration::from_secs(30 + (end - replayed) / MIN_REPLAY_BYTES_PER_SECOND);
        match Postgres::PLAIN
            .wait_for_position(node, &wal_position(&status.system, timeline, end), timeout)
            .await
        {
            // WAL that the replica does not replay in time counts as lost.
            Err(e) if e.code != ErrorCode::ReplicaBehind => return Err(e),
            _ => {}
        }
    }
    let reached = read_status().await?.end_lsn.unwrap_or(received);
    // The WAL that the failed primary wrote after the replica's new position is lost.
    Ok(Some(SalvagedWal { unreadable: written.max(end).saturating_sub(reached) }))
}

/// Returns the LSN of the last written page of this timeline in `data`, or `from` if that is later.
/// Returns `u64::MAX` if `data` has WAL of a later timeline.
pub(super) async fn last_written_lsn(data: &Path, timeline: u32, from: u64) -> Result<u64> {
    let dir = data.join("pg_wal");
    // The system identifier only selects segments, which are not needed here.
    let found = tokio::task::spawn_blocking(move || find_segments(&dir, 0, timeline, from))
        .await
        .map_err(Error::internal)??;
    Ok(found.map_or(u64::MAX, |(_, written)| written))
}

/// Returns the unbroken sequence of this timeline's segments from `from` on, and the LSN of the
/// last written page. Returns `None` if `dir` has WAL of a later timeline. Only segments with the
/// system identifier `system` are returned, but the LSN counts all, also those after a gap.
fn find_segments(
    dir: &Path,
    system: u64,
    timeline: u32,
    from: u64,
) -> io::Result<Option<(Vec<Segment>, u64)>> {
    let mut segments = vec![];
    let mut written = from;
    for entry in files::read_dir(dir)? {
        let entry = entry?;
        let path = entry.path();
        let size = entry.metadata()?.len();
        let Ok(name) = entry.file_name().into_string() else { continue };
        let Some(begin) = segment_start_lsn(&name, size).filter(|begin| begin + size > from) else {
            continue;
        };
        let Some(last) = last_written_page(&path, begin, size)? else { continue };
        match u32::from_str_radix(&name[..8], 16) {
            Ok(newer) if newer > timeline => return Ok(None),
            Ok(same) if same == timeline => {}
            _ => continue,
        }
        written = written.max(last);
        if read_system_id(&path)? == Some(system) {
            segments.push(Segment { name, path, begin, end: begin + size });
        }
    }
    segments.sort_by_key(|s| s.begin);
    // The first segment must begin at or before `from`, and no other after the end of the previous.
    let mut covered_until = from;
    let mut contiguous = 0;
    for segment in &segments {
        if segment.begin > covered_until {
            break;
        }
        covered_until = segment.end;
        contiguous += 1;
    }
    segments.truncate(contiguous);
    Ok(Some((segments, written)))
}

/// Returns the LSN of the last page whose header has its own address. The pages of a recycled
/// segment have older addresses.
fn last_written_page(path: &Path, begin: u64, size: u64) -> io::Result<Option<u64>> {
    let file = files::open(path)?;
    let mut block = vec![];
    for start in (0..size.div_ceil(READ_BYTES)).rev().map(|number| number * READ_BYTES) {
        block.resize(READ_BYTES.min(size - start) as usize, 0);
        file.read_exact_at(&mut block, start)?;
        for (number, page) in block.chunks_exact(PAGE_BYTES as usize).enumerate().rev() {
            let address = begin + start + number as u64 * PAGE_BYTES;
            if page[PAGE_ADDRESS_BYTES] == address.to_ne_bytes() {
                return Ok(Some(address));
            }
        }
    }
    Ok(None)
}

/// Reads the system identifier from the long header of a segment's first page.
fn read_system_id(path: &Path) -> io::Result<Option<u64>> {
    const LONG_HEADER: u16 = 2;
    const FLAGS_OFFSET: usize = 2;
    const SYSTEM_ID_OFFSET: usize = 24;
    let mut header = [0; 32];
    files::open(path)?.read_exact(&mut header)?;
    let is_long =
        u16::from_ne_bytes([header[FLAGS_OFFSET], header[FLAGS_OFFSET + 1]]) & LONG_HEADER != 0;
    Ok(is_long.then(|| u64::from_ne_bytes(std::array::from_fn(|i| header[SYSTEM_ID_OFFSET + i]))))
}

/// Returns the LSN at which the last complete record after `from` ends.
pub(super) async fn end_of_valid_wal(
    node: &Node,
    dir: &Path,
    timeline: u32,
    segment_bytes: u64,
    from: u64,
    to: u64,
) -> Result<u64> {
    let mut args = vec!["--stats".to_string()];
    args.extend(waldump_range(dir, timeline, segment_bytes, from..to));
    // The tool always ends with an error at the end of the WAL. It prints no statistics if there is
    // no record.
    let out = Tool { name: "pg_waldump", args, env: vec![], stdin: vec![], timeout: LONG_TIMEOUT }
        .run(node)
        .await?;
    let end = parse_end_lsn(&String::from_utf8_lossy(&out.stdout));
    if end.is_none() {
        tracing::info!(
            node = node.plan.name,
            "there is no WAL after {}: {}",
            format_lsn(from),
            stderr_summary(&out)
        );
    }
    Ok(end.unwrap_or(from))
}

/// Parses the end LSN from `WAL statistics between 0/3018018 and 0/4894758:`.
fn parse_end_lsn(text: &str) -> Option<u64> {
    let line = text.lines().find(|line| line.starts_with("WAL statistics between"))?;
    parse_lsn(line.trim_end_matches(':').rsplit(' ').next()?)
}

/// Replaces the replica's segments up to `end` with the salvaged ones. They are complete and belong
/// to the server's user before they are renamed into `pg_wal`.
async fn install_segments(
    node: &Node,
    segments: Vec<Segment>,
    replayed: u64,
    end: u64,
) -> Result<()> {
    let staging = sibling(&node.paths.data, ".log");
    let pg_wal = node.paths.data.join("pg_wal");
    remove_dir(&staging).await?;
    node.put_dir(&staging).await?;
    let segments: Vec<Segment> =
        segments.into_iter().filter(|segment| segment.begin < end).collect();
    let names: Vec<String> = segments.iter().map(|segment| segment.name.clone()).collect();
    let target_dir = staging.clone();
    let replica_wal = pg_wal.clone();
    let copying = move || {
        segments.iter().try_for_each(|segment| {
            copy_segment(
                segment,
                &replica_wal.join(&segment.name),
                replayed,
                &target_dir.join(&segment.name),
            )
        })
    };
    tokio::task::spawn_blocking(copying).await.map_err(Error::internal)??;
    chown_to_node_user(node, &staging).await?;
    for name in names {
        unblocked::rename(staging.join(&name), pg_wal.join(&name)).await?;
    }
    files::open(&pg_wal)?.sync_all()?;
    remove_dir(&staging).await
}

/// Copies a segment, but takes the part that is already replayed from the replica's own file. The
/// replica needs that part for its next start, and the failed primary's copy of it may be damaged.
fn copy_segment(
    segment: &Segment,
    replica_file: &Path,
    replayed: u64,
    to: &Path,
) -> io::Result<()> {
    let mut file = files::create(to)?;
    io::copy(&mut files::open(&segment.path)?, &mut file)?;
    if segment.begin < replayed {
        let mut replayed_part = vec![0; (replayed - segment.begin) as usize];
        files::open(replica_file)?.read_exact(&mut replayed_part)?;
        file.write_all_at(&replayed_part, 0)?;
    }
    file.sync_all()
}

#[cfg(test)]
#[allow(clippy::disallowed_methods, reason = "tests own their files")]
mod tests {
    use super::*;
    use std::fs::File;

    const SIZE: u64 = 1 << 20;
    const SYSTEM: u64 = 7;

    /// Creates a segment whose first `pages` have the addresses from `begin` on.
    fn segment(dir: &Path, name: &str, begin: u64, pages: u64, system: u64) {
        let file = File::create(dir.join(name)).unwrap();
        file.set_len(SIZE).unwrap();
        for at in (0..pages).map(|n| n * PAGE_BYTES) {
            file.write_all_at(&(begin + at).to_ne_bytes(), at + 8).unwrap();
        }
        file.write_all_at(&2u16.to_ne_bytes(), 2).unwrap();
        file.write_all_at(&system.to_ne_bytes(), 24).unwrap();
    }

    #[test]
    fn only_log_of_the_same_history_and_without_a_gap_is_taken() {
        let dir = tempfile::tempdir().unwrap();
        let names = |from| {
            let found = find_segments(dir.path(), SYSTEM, 1, from).unwrap();
            found.map(|(all, written)| {
                (all.iter().map(|s| s.begin / SIZE).collect::<Vec<_>>(), written)
            })
        };
        for (number, pages) in [(2, 128), (3, 128), (4, 5)] {
            segment(
                dir.path(),
                &format!("00000001000000000000000{number}"),
                number * SIZE,
                pages,
                SYSTEM,
            );
        }
        // This segment is recycled.
        segment(dir.path(), "000000010000000000000005", SIZE, 128, SYSTEM);
        assert_eq!(names(3 * SIZE + 9), Some((vec![3, 4], 4 * SIZE + 4 * PAGE_BYTES)));
        assert_eq!(names(4 * SIZE), Some((vec![4], 4 * SIZE + 4 * PAGE_BYTES)));
        segment(dir.path(), "000000010000000000000003", 3 * SIZE, 128, SYSTEM + 1);
        assert_eq!(
            names(2 * SIZE),
            Some((vec![2], 4 * SIZE + 4 * PAGE_BYTES)),
            "what follows a foreign segment is not read, but counted"
        );
        assert_eq!(names(3 * SIZE), Some((vec![], 4 * SIZE + 4 * PAGE_BYTES)));
        segment(dir.path(), "000000020000000000000004", 4 * SIZE, 1, SYSTEM);
        assert_eq!(names(2 * SIZE), None, "it went on to a timeline that the replica never saw");
    }

    #[test]
    fn the_last_page_is_found_in_each_block_of_a_segment() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("segment");
        let size = 4 * READ_BYTES;
        let begin = 3 * size;
        let file = File::create(&path).unwrap();
        file.set_len(size).unwrap();
        assert_eq!(last_written_page(&path, begin, size).unwrap(), None);
        for at in
            [0, READ_BYTES - PAGE_BYTES, READ_BYTES, 2 * READ_BYTES + PAGE_BYTES, size - PAGE_BYTES]
        {
            file.write_all_at(&(begin + at).to_ne_bytes(), at + 8).unwrap();
            assert_eq!(last_written_page(&path, begin, size).unwrap(), Some(begin + at));
        }
    }

    #[test]
    fn the_end_is_read_from_the_statistics() {
        let text = "first record is after 0/3018000, at 0/3018018, skipping over 24 bytes\nWAL statistics between 0/3018018 and 0/4894758:\nType";
        assert_eq!(parse_end_lsn(text), Some(0x489_4758));
        assert_eq!(parse_end_lsn(""), None);
    }

    #[test]
    fn what_was_replayed_stays_the_replicas_own() {
        let dir = tempfile::tempdir().unwrap();
        let at = |name: &str| dir.path().join(name);
        std::fs::write(at("theirs"), "bad!new").unwrap();
        std::fs::write(at("own"), "good000").unwrap();
        let segment = Segment { name: "x".into(), path: at("theirs"), begin: 100, end: 107 };
        copy_segment(&segment, &at("own"), 104, &at("to")).unwrap();
        assert_eq!(std::fs::read_to_string(at("to")).unwrap(), "goodnew");
        copy_segment(&segment, &at("none"), 100, &at("to")).unwrap();
        assert_eq!(std::fs::read_to_string(at("to")).unwrap(), "bad!new");
    }
}
