//! Finds the WAL record with which a restore to a point in time ends.
//!
//! `recovery_target_time` stops only at the first commit after that time. What precedes that commit
//! is replayed, and some of it is never rolled back: `DROP DATABASE` deletes its files, and `setval`
//! changes its sequence. So the target is the LSN of the last transaction that ended in time.
//!
//! A transaction *ends* when it is committed, rolled back or prepared.

use crate::{
    capture::manifest,
    replay_stop,
    tools::{LONG_TIMEOUT, SHORT_TIMEOUT, Tool, format_lsn, parse_lsn, waldump_range},
    wal_names::{segment_name, segment_start_lsn},
};
use mainstay_drivers::{
    Result,
    changes::ReplayStop,
    engine::Node,
    files::{self, unblocked},
    runtime::{ToolOutput, ToolStreams},
    wal_archive::{ReplayTarget, replay_error},
};
use mainstay_engine_support::{arg, private_file, remove_dir, remove_file, stderr_summary};
use mainstay_model::{Error, ErrorCode, Time};
use std::{
    collections::BTreeMap,
    fs::File,
    io::{self, BufRead, BufReader, Read},
    ops::Range,
    os::fd::OwnedFd,
    path::{Path, PathBuf},
};

/// The errors with which `pg_waldump` reports the end of the WAL, before and after a first record.
const NO_RECORD: &str = "could not find a valid record after";
const NO_FURTHER_RECORD: &str = "error in WAL record at";

const TRANSACTIONS_ONLY: &str = "--rmgr=Transaction";

/// The record with which a transaction ended.
#[derive(Debug, Clone, Copy, PartialEq)]
struct TransactionEnd {
    lsn: u64,
    time: Time,
}

#[derive(Debug, PartialEq)]
struct ScanResult {
    /// The last transaction before the first one that ended too late.
    last: Option<TransactionEnd>,
    has_later: bool,
}

/// Links to the segments that recovery will read, all named as if they were of its last timeline.
/// `pg_waldump` follows no timeline switch, and would miss a record that spans two of its runs.
struct LinkedWal<'a> {
    dir: &'a Path,
    timeline: u32,
    segment_bytes: u64,
    /// The LSNs from the end of the backup to the end of the last segment.
    range: Range<u64>,
}

/// Returns the settings with which recovery stops at `goal`. `segments` are the archive's files in
/// `pg_wal`, those of `timeline` last. The directory `scratch` is created and removed.
pub(super) async fn settings(
    node: &Node,
    segments: &[String],
    timeline: u32,
    scratch: &Path,
    goal: &ReplayTarget,
) -> Result<String> {
    node.put_dir(scratch).await?;
    let wal = link_segments(node, segments, timeline, scratch).await?;
    let (target, time) = match &goal.stop {
        Some(stop) => find_stop(node, &wal, stop).await?,
        None => find_target(node, &wal, goal.until).await?,
    };
    remove_dir(scratch).await?;
    let time = time.map(|time| time.to_string()).unwrap_or_default();
    node.put_files(vec![private_file(target_time_path(node), time)]).await?;
    Ok(target)
}

/// The file that has the time of the target's transaction during the replay.
fn target_time_path(node: &Node) -> PathBuf {
    node.paths.data.join("mainstay_target_time")
}

/// Returns when the transaction ended at which the replay has stopped, if it has stopped at one.
/// The server cannot tell: it stops at a target LSN before it notes the time of that record.
pub(super) async fn take_target_time(node: &Node) -> Result<Option<Time>> {
    let text = unblocked::read_to_string(target_time_path(node)).await?;
    remove_file(&target_time_path(node)).await?;
    Ok(Time::parse(text.trim()))
}

async fn link_segments<'a>(
    node: &Node,
    segments: &[String],
    timeline: u32,
    dir: &'a Path,
) -> Result<LinkedWal<'a>> {
    let pg_wal = node.paths.data.join("pg_wal");
    let manifest = unblocked::read(node.paths.data.join("backup_manifest")).await?;
    let backup_end = manifest::stop_lsn(&manifest)
        .ok_or_else(|| Error::integrity("the backup does not say where its WAL ends"))?;
    let last = segments.last().map_or("", String::as_str);
    let segment_bytes = files::metadata(pg_wal.join(last))?.len();
    let last_begin = segment_start_lsn(last, segment_bytes).ok_or_else(|| {
        Error::integrity(format!("the segment {last} of the WAL archive has a wrong size"))
    })?;
    // Of the files with the same number, recovery reads that of the latest timeline.
    let mut by_number: BTreeMap<&str, &str> = BTreeMap::new();
    for name in segments {
        let latest = by_number.entry(&name[8..]).or_default();
        *latest = name.as_str().max(*latest);
    }
    for (number, name) in by_number {
        files::symlink(pg_wal.join(name), dir.join(format!("{timeline:08X}{number}")))?;
    }
    Ok(LinkedWal { dir, timeline, segment_bytes, range: backup_end..last_begin + segment_bytes })
}

/// Returns the recovery settings that stop after the last transaction that ended by `until`, and
/// the time of that transaction. If there is none, they stop at the end of the backup. They are
/// empty if no WAL record follows the backup.
async fn find_target(
    node: &Node,
    wal: &LinkedWal<'_>,
    until: Time,
) -> Result<(String, Option<Time>)> {
    if wal.range.is_empty() {
        return Ok((String::new(), None));
    }
    let (found, output) = scan(node, wal, until).await?;
    if !found.has_later {
        require_complete_scan(node, wal, found.last, &output).await?;
    }
    let (lsn, is_inclusive) = match found.last {
        Some(last) => (last.lsn, true),
        // Recovery fails if it does not reach its target, and no record follows the backup.
        None if output.stderr.contains(NO_RECORD) => return Ok((String::new(), None)),
        None => (wal.range.start, false),
    };
    Ok((target_settings(lsn, is_inclusive), found.last.map(|last| last.time)))
}

fn target_settings(lsn: u64, is_inclusive: bool) -> String {
    let lsn = format_lsn(lsn);
    let inclusive = if is_inclusive { "on" } else { "off" };
    format!("recovery_target_lsn = '{lsn}'\nrecovery_target_inclusive = {inclusive}\n")
}

/// Like [`find_target`], for the moment just before or after a change. The server would stop at any
/// record from the target LSN on, so this one must be the change's commit.
async fn find_stop(
    node: &Node,
    wal: &LinkedWal<'_>,
    stop: &ReplayStop,
) -> Result<(String, Option<Time>)> {
    let name = replay_stop::commit_name(stop)?;
    let lsn = if stop.is_inclusive { name.lsn } else { name.first_lsn };
    if lsn < wal.range.start {
        let message = format!("the backup contains transaction {name} already");
        return Err(Error::conflict(ErrorCode::LogMissing, message));
    }
    let mut listing = String::new();
    if name.lsn < stop.position && stop.position <= wal.range.end {
        let range = name.lsn..stop.position;
        let args = waldump_range(wal.dir, wal.timeline, wal.segment_bytes, range);
        let tool =
            Tool { name: "pg_waldump", args, env: vec![], stdin: vec![], timeout: SHORT_TIMEOUT };
        listing = String::from_utf8_lossy(&tool.run(node).await?.stdout).into();
    }
    let end = parse_transaction_end(&listing).filter(|end| end.lsn == name.lsn);
    let Some(end) = end.filter(|_| parse_committed_xid(&listing) == Some(name.xid)) else {
        let message = format!("the WAL archive lacks the commit of transaction {name}");
        return Err(Error::integrity(message).with_code(ErrorCode::LogMissing));
    };
    Ok((target_settings(lsn, stop.is_inclusive), stop.is_inclusive.then_some(end.time)))
}

/// Parses `… tx: 735, … desc: COMMIT …`, or `… desc: COMMIT_PREPARED 735: …`.
fn parse_committed_xid(line: &str) -> Option<u32> {
    let (header, description) = line.split_once("desc: ")?;
    let xid = match description.strip_prefix("COMMIT")?.strip_prefix("_PREPARED ") {
        Some(rest) => rest.split_once(':')?.0,
        None => header.split_once("tx: ")?.1.split_once(',')?.0,
    };
    xid.trim().parse().ok()
}

/// Reads the WAL up to the first transaction after `until`. The tool then ends at its closed pipe.
async fn scan(node: &Node, wal: &LinkedWal<'_>, until: Time) -> Result<(ScanResult, ToolOutput)> {
    let mut args = vec![TRANSACTIONS_ONLY.to_string()];
    args.extend(waldump_range(wal.dir, wal.timeline, wal.segment_bytes, wal.range.clone()));
    let (listing, output) = io::pipe()?;
    let reading = tokio::task::spawn_blocking(move || read_listing(listing, until));
    let streams = ToolStreams { input: None, output: Some(File::from(OwnedFd::from(output))) };
    let tool = Tool { name: "pg_waldump", args, env: vec![], stdin: vec![], timeout: LONG_TIMEOUT };
    let output = tool.run_with_streams(node, streams).await?;
    Ok((reading.await.map_err(Error::internal)??, output))
}

fn read_listing(listing: impl Read, until: Time) -> io::Result<ScanResult> {
    let mut last = None;
    for line in BufReader::new(listing).split(b'\n') {
        match parse_transaction_end(&String::from_utf8_lossy(&line?)) {
            Some(end) if end.time > until => return Ok(ScanResult { last, has_later: true }),
            Some(end) => last = Some(end),
            None => {}
        }
    }
    Ok(ScanResult { last, has_later: false })
}

/// Fails unless the scan has reached the end of the archive. The tool reports that end like a
/// damaged record, so the segments after the `last` transaction are searched one by one.
async fn require_complete_scan(
    node: &Node,
    wal: &LinkedWal<'_>,
    last: Option<TransactionEnd>,
    output: &ToolOutput,
) -> Result<()> {
    let reached = last.map_or(wal.range.start, |last| last.lsn);
    for number in reached / wal.segment_bytes + 1..wal.range.end / wal.segment_bytes {
        let file = wal.dir.join(segment_name(wal.timeline, number, wal.segment_bytes));
        let args = vec![TRANSACTIONS_ONLY.into(), arg(&file)];
        let tool =
            Tool { name: "pg_waldump", args, env: vec![], stdin: vec![], timeout: SHORT_TIMEOUT };
        let listing = tool.run(node).await?.stdout;
        let listing = String::from_utf8_lossy(&listing);
        if listing.lines().any(|line| parse_transaction_end(line).is_some()) {
            return Err(unreadable_error(last, output));
        }
    }
    let is_at_end = [NO_RECORD, NO_FURTHER_RECORD].iter().any(|end| output.stderr.contains(end));
    if output.status == 0 || is_at_end {
        return Ok(());
    }
    let message = format!(
        "pg_waldump could not read the WAL archive (exit status {}): {}",
        output.status,
        stderr_summary(output)
    );
    Err(Error::failed(ErrorCode::ToolFailed, message))
}

fn unreadable_error(last: Option<TransactionEnd>, output: &ToolOutput) -> Error {
    let reason = stderr_summary(output);
    let reason = format!("a part of the WAL archive cannot be read: {reason}");
    replay_error(reason, last.map(|last| last.time)).with_code(ErrorCode::LogMissing)
}

/// Returns when the last transaction before this LSN ended, if `pg_wal` still has it.
pub(super) async fn last_transaction_before(node: &Node, lsn: u64) -> Result<Option<Time>> {
    let mut segments = vec![];
    for entry in files::read_dir(node.paths.data.join("pg_wal"))? {
        let file = entry?.path();
        let name = file.file_name().and_then(|name| name.to_str()).unwrap_or_default();
        let begin = segment_start_lsn(name, files::metadata(&file)?.len());
        segments.extend(begin.filter(|begin| *begin < lsn).map(|begin| (begin, file.clone())));
    }
    segments.sort();
    for (_, file) in segments.into_iter().rev() {
        let args = vec![TRANSACTIONS_ONLY.into(), arg(&file)];
        let tool =
            Tool { name: "pg_waldump", args, env: vec![], stdin: vec![], timeout: SHORT_TIMEOUT };
        let listing = tool.run(node).await?.stdout;
        let listing = String::from_utf8_lossy(&listing);
        let mut ends = listing.lines().filter_map(parse_transaction_end);
        if let Some(last) = ends.rfind(|end| end.lsn < lsn) {
            return Ok(Some(last.time));
        }
    }
    Ok(None)
}

/// Parses `… lsn: 0/3000148, prev 0/3000108, desc: COMMIT 2026-11-30 09:00:00.123456 UTC`. The
/// records of a two-phase commit have more words before the time.
fn parse_transaction_end(line: &str) -> Option<TransactionEnd> {
    let (header, description) = line.split_once("desc: ")?;
    if !["COMMIT", "ABORT", "PREPARE"].iter().any(|kind| description.starts_with(kind)) {
        return None;
    }
    let lsn = parse_lsn(header.split_once("lsn: ")?.1.split_once(',')?.0)?;
    let mut words = description.split_once(" UTC")?.0.rsplit(' ');
    let clock = words.next()?;
    let date = words.next()?;
    Some(TransactionEnd { lsn, time: Time::parse(&format!("{date}T{clock}Z"))? })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn line(lsn: u64, description: &str, second: u32) -> String {
        format!(
            "rmgr: Transaction len (rec/tot): 34/34, tx: 735, lsn: 0/{lsn:08X}, prev 0/00, \
             desc: {description} 2026-11-30 09:00:{second:02}.250000 UTC; inval msgs: x\n"
        )
    }

    #[test]
    fn the_target_is_the_last_transaction_before_the_first_late_one() {
        let listing = [
            line(0x10, "COMMIT", 1),
            line(0x20, "ABORT", 2),
            line(0x30, "PREPARE gid a b:", 3),
            line(0x40, "ASSIGNMENT", 3),
            line(0x50, "COMMIT_PREPARED 735:", 5),
            line(0x60, "COMMIT", 4),
        ]
        .concat();
        for (second, lsn, has_later) in [
            (0, None, true),
            (1, Some(0x10), true),
            (2, Some(0x20), true),
            (4, Some(0x30), true),
            (5, Some(0x60), false),
        ] {
            let until = Time::parse(&format!("2026-11-30T09:00:0{second}.25Z")).unwrap();
            let found = read_listing(listing.as_bytes(), until).unwrap();
            assert_eq!((found.last.map(|last| last.lsn), found.has_later), (lsn, has_later));
        }
    }
}
