//! Finds the transactions that only the former primary has committed, by reading its WAL.
//!
//! `old` is the former primary. The *fork* is the point at which the new primary's timeline left
//! that of `old`.

use super::source::Fork;
use crate::tools::{LONG_TIMEOUT, Tool, parse_lsn, waldump_range};
use mainstay_drivers::{Result, engine::Node, files, runtime::ToolStreams};
use mainstay_engine_support::stderr_summary;
use mainstay_model::{Error, ErrorCode};
use std::{
    collections::BTreeSet,
    io::{BufRead, BufReader, Seek},
    ops::Range,
    path::PathBuf,
};

/// Returns the oldest transaction that was committed or prepared between the fork and `end`.
pub(super) async fn oldest_transaction(old: &Node, fork: Fork, end: u64) -> Result<Option<u32>> {
    if end == fork.lsn {
        return Ok(None);
    }
    let committed: Vec<u32> =
        read_records(old, fork, Some("Transaction"), fork.lsn..end, committed_transaction).await?;
    Ok(committed
        .into_iter()
        .reduce(|oldest, other| if precedes(other, oldest) { other } else { oldest }))
}

/// Returns the first files of the relations that have changed between the start of `transaction`
/// and `end`. `None` if the WAL does not tell.
pub(super) async fn changed_relations(
    old: &Node,
    fork: Fork,
    transaction: u32,
    end: u64,
) -> Option<BTreeSet<PathBuf>> {
    let since = position_before(old, fork, transaction).await?;
    read_records(old, fork, None, since..end, named_relations).await.ok()
}

/// Returns an LSN before the first write of `transaction`, which may be long before the fork.
/// The search goes backwards, segment by segment, for a `RUNNING_XACTS` record at which that ID was
/// not assigned yet. Returns `None` if the WAL does not reach back that far.
async fn position_before(old: &Node, fork: Fork, transaction: u32) -> Option<u64> {
    let mut end = fork.lsn;
    while end > 0 && files::is_file(old.paths.data.join("pg_wal").join(fork.segment(end - 1))) {
        let begin = (end - 1) / fork.segment_bytes * fork.segment_bytes;
        // The tool fails for a segment in which no record begins. The search then continues, as an
        // earlier LSN is always correct.
        let snapshots: Vec<(u64, u32)> =
            read_records(old, fork, Some("Standby"), begin..end, next_transaction)
                .await
                .unwrap_or_default();
        if let Some((position, _)) =
            snapshots.into_iter().rfind(|(_, next)| !precedes(transaction, *next))
        {
            return Some(position);
        }
        end = begin;
    }
    None
}

/// Whether the transaction ID `xid` is older than `other`. IDs wrap around.
fn precedes(xid: u32, other: u32) -> bool {
    xid.wrapping_sub(other).cast_signed() < 0
}

/// Collects what `parse` finds in the lines of `pg_waldump`, for one resource manager or for all.
/// The lines pass through a file, as they may be many.
async fn read_records<I, C>(
    old: &Node,
    fork: Fork,
    manager: Option<&str>,
    range: Range<u64>,
    parse: fn(&str) -> I,
) -> Result<C>
where
    I: IntoIterator + 'static,
    C: Default + Extend<I::Item> + Send + 'static,
{
    let path = old.paths.run.join("rewind.records");
    let mut listing = files::create(&path)?;
    // The open file stays usable without its name, and nothing is left to clean up.
    files::remove_file(&path)?;
    let dir = old.paths.data.join("pg_wal");
    let mut args = Vec::from_iter(manager.map(|name| format!("--rmgr={name}")));
    args.extend(waldump_range(&dir, fork.timeline, fork.segment_bytes, range));
    let tool = Tool { name: "pg_waldump", args, env: vec![], stdin: vec![], timeout: LONG_TIMEOUT };
    let out = tool
        .run_with_streams(old, ToolStreams { input: None, output: Some(listing.try_clone()?) })
        .await?;
    if out.status != 0 {
        return Err(Error::failed(
            ErrorCode::ToolFailed,
            format!("its WAL cannot be read: {}", stderr_summary(&out)),
        ));
    }
    let reading = move || -> Result<C> {
        listing.rewind()?;
        let mut found = C::default();
        for line in BufReader::new(listing).split(b'\n') {
            found.extend(parse(&String::from_utf8_lossy(&line?)));
        }
        Ok(found)
    };
    tokio::task::spawn_blocking(reading).await.map_err(Error::internal)?
}

fn word_after<'a>(line: &'a str, key: &str) -> Option<&'a str> {
    line.split_once(key)?.1.trim_start().split([' ', ',', ':']).next()
}

/// Returns the ID of the transaction that this line of `pg_waldump` commits or prepares.
fn committed_transaction(line: &str) -> Option<u32> {
    match word_after(line, "desc:")? {
        "COMMIT" | "PREPARE" => word_after(line, "tx:")?.parse().ok(),
        "COMMIT_PREPARED" => word_after(line, "COMMIT_PREPARED")?.parse().ok(),
        _ => None,
    }
}

/// Returns the first files of the relations in the default tablespace (OID 1663) whose blocks the
/// record changes.
fn named_relations(line: &str) -> Vec<PathBuf> {
    let file = |rest: &str| Some(PathBuf::from("base").join(rest.split(' ').next()?));
    line.split(": rel 1663/").skip(1).filter_map(file).collect()
}

/// Parses a `RUNNING_XACTS` record into its LSN and the next unused transaction ID.
fn next_transaction(line: &str) -> Option<(u64, u32)> {
    Some((
        parse_lsn(word_after(line, "lsn:")?)?,
        word_after(line, "RUNNING_XACTS nextXid")?.parse().ok()?,
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn records_are_read_from_their_descriptions() {
        let line = |description: &str| {
            format!(
                "rmgr: Transaction len (rec/tot):  34/  34, tx:    741, lsn: 0/03000148, prev 0/03000108, desc: {description}"
            )
        };
        for (description, expected) in [
            ("COMMIT 2026-01-01 10:00:00.0 UTC", Some(741)),
            ("PREPARE gid desc: ABORT: 2026-01-01", Some(741)),
            ("COMMIT_PREPARED 700: 2026-01-01 10:00:00.0 UTC", Some(700)),
            ("ABORT 2026-01-01 10:00:00.0 UTC", None),
        ] {
            assert_eq!(committed_transaction(&line(description)), expected, "{description}");
        }
        assert_eq!(
            next_transaction(&line("RUNNING_XACTS nextXid 9 latestCompletedXid 8")),
            Some((0x300_0148, 9))
        );
        let blocks = "VISIBLE cutoff xid 7, blkref #0: rel 1663/5/16384 fork vm blk 0 FPW, \
                      blkref #1: rel 1664/0/1260 blk 3, blkref #2: rel 1663/5/16390 blk 3";
        assert_eq!(
            named_relations(&line(blocks)),
            ["base/5/16384", "base/5/16390"].map(PathBuf::from)
        );
        assert!(precedes(u32::MAX, 3));
        assert!(!precedes(3, 3));
    }
}
