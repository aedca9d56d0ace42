//! Copies the WAL that a failed primary left in its data directory to a replica, before the replica
//! is promoted.
//!
//! A replica without a primary polls its own `pg_wal` several times a second, and replays the
//! segments placed there. `pg_waldump` finds the end of the last complete record; WAL after a
//! damaged record is lost.

use crate::{
    Postgres,
    connect::{admin, sql},
    probe::ServerStatus,
    tools::{LONG, Tool, lsn, parse_lsn, position, waldump_range},
    wal_names::begin_of,
};
use mainstay_drivers::{
    Result,
    engine::{FailoverControl, Node, SalvagedWal},
    files::{self, unblocked},
};
use mainstay_engine_support::{give_to, last_words, remove_dir, sibling};
use mainstay_model::{Error, ErrorCode};
use std::{
    io::{self, Read},
    os::unix::fs::FileExt,
    path::{Path, PathBuf},
    time::Duration,
};

/// The unit in which the log is written.
const PAGE: u64 = 8192;
/// The kernel does not read ahead backwards, so each single page would wait for the disk.
const READ_BYTES: u64 = 4 << 20;
/// What a replica replays in a second at the very least.
const SLOWEST: u64 = 4 << 20;

struct Segment {
    name: String,
    path: PathBuf,
    /// Its first byte in the log, and the one after its last.
    begin: u64,
    end: u64,
}

pub(super) async fn take(node: &Node, lost: &Path) -> Result<Option<SalvagedWal>> {
    let session = admin(node).await?;
    let look = async || ServerStatus::look(&session).await.map_err(sql("reading the WAL position"));
    let standing = look().await?;
    let (Some(timeline), Some(held), Some(replayed)) =
        (standing.timeline, standing.held, standing.replayed)
    else {
        return Ok(None);
    };
    let dir = lost.join("pg_wal");
    let system = standing.system.parse().map_err(Error::internal)?;
    let from = dir.clone();
    let found = tokio::task::spawn_blocking(move || left(&from, system, timeline, replayed))
        .await
        .map_err(Error::internal)??;
    let Some((segments, written)) = found else { return Ok(None) };
    let end = match segments.last() {
        Some(last) => {
            readable(node, &dir, timeline, last.end - last.begin, replayed, last.end).await?
        }
        None => replayed,
    };
    if end > held {
        lay(node, segments, replayed, end).await?;
        let within = Duration::from_secs(30 + (end - replayed) / SLOWEST);
        match Postgres::PLAIN
            .wait_for_position(node, &position(&standing.system, timeline, end), within)
            .await
        {
            // What it does not replay is lost as well.
            Err(e) if e.code != ErrorCode::ReplicaBehind => return Err(e),
            _ => {}
        }
    }
    let reached = look().await?.held.unwrap_or(held);
    Ok(Some(SalvagedWal { unreadable: written.max(end).saturating_sub(reached) }))
}

/// Where the last page of this timeline begins that was written in `data`, or `from` if that is
/// later.
pub(super) async fn last_written(data: &Path, timeline: u32, from: u64) -> Result<u64> {
    let dir = data.join("pg_wal");
    // The system identifier only selects segments, which are not needed here.
    let found = tokio::task::spawn_blocking(move || left(&dir, 0, timeline, from))
        .await
        .map_err(Error::internal)??;
    Ok(found.map_or(u64::MAX, |(_, written)| written))
}

/// The segments of this history from a position on, without a gap, and where the last page begins
/// that was written. `None` where the primary had gone on to another history.
fn left(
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
        let Some(begin) = begin_of(&name, size).filter(|begin| begin + size > from) else {
            continue;
        };
        let Some(last) = last_page(&path, begin, size)? else { continue };
        match u32::from_str_radix(&name[..8], 16) {
            Ok(newer) if newer > timeline => return Ok(None),
            Ok(same) if same == timeline => {}
            _ => continue,
        }
        written = written.max(last);
        if system_of(&path)? == Some(system) {
            segments.push(Segment { name, path, begin, end: begin + size });
        }
    }
    segments.sort_by_key(|s| s.begin);
    let mut next = segments.first().map_or(0, |s| s.begin).min(from);
    let whole =
        segments.iter().take_while(|s| s.begin <= std::mem::replace(&mut next, s.end)).count();
    segments.truncate(whole);
    Ok(Some((segments, written)))
}

/// The last page that was written for its place in the log. A segment that waits to be used again
/// is full of pages of earlier places.
fn last_page(path: &Path, begin: u64, size: u64) -> io::Result<Option<u64>> {
    let file = files::open(path)?;
    let mut block = vec![];
    for start in (0..size.div_ceil(READ_BYTES)).rev().map(|number| number * READ_BYTES) {
        block.resize(READ_BYTES.min(size - start) as usize, 0);
        file.read_exact_at(&mut block, start)?;
        for (number, page) in block.chunks_exact(PAGE as usize).enumerate().rev() {
            let address = begin + start + number as u64 * PAGE;
            if page[8..16] == address.to_ne_bytes() {
                return Ok(Some(address));
            }
        }
    }
    Ok(None)
}

/// The system identifier in the long header of a segment's first page.
fn system_of(path: &Path) -> io::Result<Option<u64>> {
    const LONG_HEADER: u16 = 2;
    let mut header = [0; 32];
    files::open(path)?.read_exact(&mut header)?;
    let is_long = u16::from_ne_bytes([header[2], header[3]]) & LONG_HEADER != 0;
    Ok(is_long.then(|| u64::from_ne_bytes(std::array::from_fn(|i| header[24 + i]))))
}

/// The end of the last whole record after `from`.
pub(super) async fn readable(
    node: &Node,
    dir: &Path,
    timeline: u32,
    segment_bytes: u64,
    from: u64,
    to: u64,
) -> Result<u64> {
    let mut args = vec!["--stats".to_string()];
    args.extend(waldump_range(dir, timeline, segment_bytes, from..to));
    // It ends with an error where the log ends, and without numbers where nothing follows.
    let out = Tool { name: "pg_waldump", args, env: vec![], stdin: vec![], timeout: LONG }
        .run(node)
        .await?;
    let end = end_in(&String::from_utf8_lossy(&out.stdout));
    if end.is_none() {
        tracing::info!(
            node = node.plan.name,
            "there is no WAL after {}: {}",
            lsn(from),
            last_words(&out)
        );
    }
    Ok(end.unwrap_or(from))
}

/// `WAL statistics between 0/3018018 and 0/4894758:`
fn end_in(text: &str) -> Option<u64> {
    let line = text.lines().find(|line| line.starts_with("WAL statistics between"))?;
    parse_lsn(line.trim_end_matches(':').rsplit(' ').next()?)
}

/// Puts the segments up to `end` in place of the replica's own. They are complete, and the
/// engine's, before it sees them.
async fn lay(node: &Node, segments: Vec<Segment>, replayed: u64, end: u64) -> Result<()> {
    let fresh = sibling(&node.paths.data, ".log");
    let own = node.paths.data.join("pg_wal");
    remove_dir(&fresh).await?;
    node.put_dir(&fresh).await?;
    let segments: Vec<Segment> = segments.into_iter().filter(|s| s.begin < end).collect();
    let names: Vec<String> = segments.iter().map(|s| s.name.clone()).collect();
    let to = fresh.clone();
    let before = own.clone();
    let copying = move || {
        segments
            .iter()
            .try_for_each(|s| copy(s, &before.join(&s.name), replayed, &to.join(&s.name)))
    };
    tokio::task::spawn_blocking(copying).await.map_err(Error::internal)??;
    give_to(node, &fresh).await?;
    for name in names {
        unblocked::rename(fresh.join(&name), own.join(&name)).await?;
    }
    files::open(&own)?.sync_all()?;
    remove_dir(&fresh).await
}

/// What was replayed already is the replica's own: it needs it whole for its next start, and the
/// lost primary's may be damaged there.
fn copy(segment: &Segment, own: &Path, replayed: u64, to: &Path) -> io::Result<()> {
    let mut file = files::create(to)?;
    io::copy(&mut files::open(&segment.path)?, &mut file)?;
    if segment.begin < replayed {
        let mut mine = vec![0; (replayed - segment.begin) as usize];
        files::open(own)?.read_exact(&mut mine)?;
        file.write_all_at(&mine, 0)?;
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

    /// A segment whose first `pages` were written for the place `begin`.
    fn segment(dir: &Path, name: &str, begin: u64, pages: u64, system: u64) {
        let file = File::create(dir.join(name)).unwrap();
        file.set_len(SIZE).unwrap();
        for at in (0..pages).map(|n| n * PAGE) {
            file.write_all_at(&(begin + at).to_ne_bytes(), at + 8).unwrap();
        }
        file.write_all_at(&2u16.to_ne_bytes(), 2).unwrap();
        file.write_all_at(&system.to_ne_bytes(), 24).unwrap();
    }

    #[test]
    fn only_log_of_the_same_history_and_without_a_gap_is_taken() {
        let dir = tempfile::tempdir().unwrap();
        let names = |from| {
            let left = left(dir.path(), SYSTEM, 1, from).unwrap();
            left.map(|(all, written)| {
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
        // Kept to be used again.
        segment(dir.path(), "000000010000000000000005", SIZE, 128, SYSTEM);
        assert_eq!(names(3 * SIZE + 9), Some((vec![3, 4], 4 * SIZE + 4 * PAGE)));
        assert_eq!(names(4 * SIZE), Some((vec![4], 4 * SIZE + 4 * PAGE)));
        segment(dir.path(), "000000010000000000000003", 3 * SIZE, 128, SYSTEM + 1);
        assert_eq!(
            names(2 * SIZE),
            Some((vec![2], 4 * SIZE + 4 * PAGE)),
            "what follows a foreign segment is not read, but counted"
        );
        assert_eq!(names(3 * SIZE), Some((vec![], 4 * SIZE + 4 * PAGE)));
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
        assert_eq!(last_page(&path, begin, size).unwrap(), None);
        for at in [0, READ_BYTES - PAGE, READ_BYTES, 2 * READ_BYTES + PAGE, size - PAGE] {
            file.write_all_at(&(begin + at).to_ne_bytes(), at + 8).unwrap();
            assert_eq!(last_page(&path, begin, size).unwrap(), Some(begin + at));
        }
    }

    #[test]
    fn the_end_is_read_from_the_statistics() {
        let text = "first record is after 0/3018000, at 0/3018018, skipping over 24 bytes\nWAL statistics between 0/3018018 and 0/4894758:\nType";
        assert_eq!(end_in(text), Some(0x489_4758));
        assert_eq!(end_in(""), None);
    }

    #[test]
    fn what_was_replayed_stays_the_replicas_own() {
        let dir = tempfile::tempdir().unwrap();
        let at = |name: &str| dir.path().join(name);
        std::fs::write(at("theirs"), "bad!new").unwrap();
        std::fs::write(at("own"), "good000").unwrap();
        let segment = Segment { name: "x".into(), path: at("theirs"), begin: 100, end: 107 };
        copy(&segment, &at("own"), 104, &at("to")).unwrap();
        assert_eq!(std::fs::read_to_string(at("to")).unwrap(), "goodnew");
        copy(&segment, &at("none"), 100, &at("to")).unwrap();
        assert_eq!(std::fs::read_to_string(at("to")).unwrap(), "bad!new");
    }
}
