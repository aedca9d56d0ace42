//! Moves `pg_receivewal` to the next timeline by creating an empty segment file of that timeline.
//! Without it, the tool is stuck if a timeline ends exactly at the start of a segment, as after a
//! backup of an idle primary: the server sends the next timeline's ID, but no WAL.
//!
//! The *spool* is the directory to which `pg_receivewal` writes.

use crate::{
    connect::{Session, sql},
    tools::parse_lsn,
    wal_names::{PARTIAL_SUFFIX, segment_start_lsn},
};
use mainstay_drivers::{
    Result,
    engine::Node,
    files::{self, unblocked},
    runtime::FileSpec,
};
use mainstay_engine_support::remove_file;
use std::path::Path;

/// Selects the primary's timeline, unless `pg_receivewal` is connected already.
const CURRENT_TIMELINE: &str = "
SELECT ('x' || substr(pg_walfile_name(pg_current_wal_insert_lsn()), 1, 8))::bit(32)::int
WHERE NOT pg_is_in_recovery()
    AND NOT EXISTS (SELECT FROM pg_stat_replication WHERE application_name = 'mainstay_log')";

/// The end of the received WAL: its timeline, and the number and first LSN of the next segment.
struct ReceivedWalEnd {
    timeline: u32,
    segment: String,
    lsn: u64,
}

/// Creates the empty segment if it is needed. This must run before `pg_receivewal` connects.
pub(super) async fn advance_spool(node: &Node, session: &Session, spool: &Path) -> Result<()> {
    let mut files = vec![];
    for entry in files::read_dir(spool)? {
        let entry = entry?;
        files.extend(
            entry.file_name().into_string().ok().zip(entry.metadata().ok().map(|meta| meta.len())),
        );
    }
    let Some(end) = received_end(&files) else { return Ok(()) };
    let current: Option<i32> = session
        .query_opt_scalar(CURRENT_TIMELINE, &[])
        .await
        .map_err(sql("reading the timeline"))?;
    let Some(current) = current
        .and_then(|timeline| u32::try_from(timeline).ok())
        .filter(|current| *current > end.timeline)
    else {
        return Ok(());
    };
    let Some(next) = timeline_after(&read_history(node, current).await, current, &end) else {
        return Ok(());
    };
    let path = |timeline: u32| spool.join(format!("{timeline:08X}{}{PARTIAL_SUFFIX}", end.segment));
    let empty = FileSpec { path: path(next), content: vec![], mode: 0o600 };
    node.put_files(vec![empty]).await?;
    // The old timeline's partial segment has no WAL that belongs to the new timeline.
    remove_file(&path(end.timeline)).await
}

/// Finds the end of the WAL from the names and sizes of the files, as `pg_receivewal` does. A
/// segment's name has 24 hexadecimal digits: 8 for the timeline, and 16 for its number.
fn received_end(files: &[(String, u64)]) -> Option<ReceivedWalEnd> {
    let segments = files.iter().filter(|(name, size)| {
        segment_start_lsn(name.strip_suffix(PARTIAL_SUFFIX).unwrap_or(name), *size).is_some()
    });
    // The highest segment number wins, then the highest timeline, and then a complete segment.
    let (newest, size) = segments
        .max_by_key(|(name, _)| (&name[8..24], &name[..8], !name.ends_with(PARTIAL_SUFFIX)))?;
    let begin = segment_start_lsn(&newest[..24], *size)?;
    // A partial segment is received again from its start.
    let lsn = if newest.ends_with(PARTIAL_SUFFIX) { begin } else { begin + size };
    let log_id = lsn >> 32;
    let number = (lsn & 0xFFFF_FFFF) / size;
    Some(ReceivedWalEnd {
        timeline: u32::from_str_radix(&newest[..8], 16).ok()?,
        segment: format!("{log_id:08X}{number:08X}"),
        lsn,
    })
}

/// Reads the history file of a timeline. Returns an empty text for the first timeline.
pub(super) async fn read_history(node: &Node, timeline: u32) -> String {
    unblocked::read_to_string(node.paths.data.join(format!("pg_wal/{timeline:08X}.history")))
        .await
        .unwrap_or_default()
}

/// Returns each earlier timeline with the LSN at which it ends. Each line is
/// `1<tab>0/5000000<tab>reason`.
pub(super) fn switch_points(history: &str) -> Vec<(u32, u64)> {
    history
        .lines()
        .filter_map(|line| {
            let mut words = line.split_whitespace();
            Some((words.next()?.parse().ok()?, parse_lsn(words.next()?)?))
        })
        .collect()
}

/// Returns the next timeline, if that of the received WAL ends exactly at `end`.
fn timeline_after(history: &str, current: u32, end: &ReceivedWalEnd) -> Option<u32> {
    let switches = switch_points(history);
    let index = switches
        .iter()
        .position(|(timeline, switch_lsn)| *timeline == end.timeline && *switch_lsn == end.lsn)?;
    Some(switches.get(index + 1).map_or(current, |(next, _)| *next))
}

#[cfg(test)]
mod tests {
    use super::*;

    const SIZE: u64 = 16 << 20;

    fn end(names: &[&str]) -> ReceivedWalEnd {
        received_end(&names.iter().map(|name| (name.to_string(), SIZE)).collect::<Vec<_>>())
            .unwrap()
    }

    #[test]
    fn a_timeline_that_ends_where_a_segment_begins_is_followed() {
        let partial = end(&[
            "000000010000000000000004",
            "000000010000000000000005.partial",
            "00000002.history",
        ]);
        assert_eq!(
            (partial.timeline, &*partial.segment, partial.lsn),
            (1, "0000000000000005", 5 * SIZE)
        );
        let whole = end(&["00000001000000FF000000FF"]);
        assert_eq!((&*whole.segment, whole.lsn), ("0000010000000000", 1 << 40));
        let later = "1\t0/5000000\tno recovery target specified\n\n2\t0/6000060\tno recovery target specified\n";
        assert_eq!(timeline_after(later, 3, &partial), Some(2));
        assert_eq!(timeline_after("1\t0/5000000\twhy\n", 2, &partial), Some(2));
        for other in ["1\t0/5000060\twhy\n", "1\t0/4000000\twhy\n", "2\t0/5000000\twhy\n", ""] {
            assert_eq!(timeline_after(other, 3, &partial), None, "{other}");
        }
        assert!(received_end(&[("archive_status".into(), SIZE)]).is_none());
    }
}
