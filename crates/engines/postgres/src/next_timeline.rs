//! Moves `pg_receivewal` to the next timeline by creating an empty segment file of that timeline.
//! Without it, the tool is stuck if a timeline ends exactly at the start of a segment, as after a
//! backup of an idle primary: the server sends the next timeline's ID, but no WAL.

use crate::{
    connect::{Session, sql},
    tools::parse_lsn,
    wal_names::{PARTIAL, begin_of},
};
use mainstay_drivers::{
    Result,
    engine::Node,
    files::{self, unblocked},
    runtime::FileSpec,
};
use mainstay_engine_support::remove_file;
use std::path::Path;

/// The server's timeline, unless its log is being received already.
const TIMELINE: &str = "SELECT ('x' || substr(pg_walfile_name(pg_current_wal_insert_lsn()), 1, 8))::bit(32)::int
 WHERE NOT pg_is_in_recovery() AND NOT EXISTS (SELECT FROM pg_stat_replication WHERE application_name = 'mainstay_log')";

/// Where the received log ends: its timeline, the segment that comes next, and where that begins.
struct ReceivedWalEnd {
    timeline: u32,
    segment: String,
    at: u64,
}

/// Before `pg_receivewal` connects.
pub(super) async fn lead(node: &Node, session: &Session, spool: &Path) -> Result<()> {
    let mut files = vec![];
    for entry in files::read_dir(spool)? {
        let entry = entry?;
        files.extend(
            entry.file_name().into_string().ok().zip(entry.metadata().ok().map(|meta| meta.len())),
        );
    }
    let Some(end) = end_of(&files) else { return Ok(()) };
    let current: Option<i32> =
        session.query_opt_scalar(TIMELINE, &[]).await.map_err(sql("reading the timeline"))?;
    let Some(current) = current
        .and_then(|timeline| u32::try_from(timeline).ok())
        .filter(|current| *current > end.timeline)
    else {
        return Ok(());
    };
    let Some(next) = following(&history(node, current).await, current, &end) else { return Ok(()) };
    let path = |timeline: u32| spool.join(format!("{timeline:08X}{}{PARTIAL}", end.segment));
    let empty = FileSpec { path: path(next), content: vec![], mode: 0o600 };
    node.put_files(vec![empty]).await?;
    // What the old timeline has there was never a part of this one.
    remove_file(&path(end.timeline)).await
}

/// As `pg_receivewal` looks for it.
fn end_of(files: &[(String, u64)]) -> Option<ReceivedWalEnd> {
    let segments = files.iter().filter(|(name, size)| {
        begin_of(name.strip_suffix(PARTIAL).unwrap_or(name), *size).is_some()
    });
    let (newest, size) =
        segments.max_by_key(|(name, _)| (&name[8..24], &name[..8], !name.ends_with(PARTIAL)))?;
    let begin = begin_of(&newest[..24], *size)?;
    let at = if newest.ends_with(PARTIAL) { begin } else { begin + size };
    let id = at >> 32;
    let number = (at & 0xFFFF_FFFF) / size;
    Some(ReceivedWalEnd {
        timeline: u32::from_str_radix(&newest[..8], 16).ok()?,
        segment: format!("{id:08X}{number:08X}"),
        at,
    })
}

/// Empty for the first timeline.
pub(super) async fn history(node: &Node, timeline: u32) -> String {
    unblocked::read_to_string(node.paths.data.join(format!("pg_wal/{timeline:08X}.history")))
        .await
        .unwrap_or_default()
}

/// The earlier timelines, and where each ends. Lines are `1<tab>0/5000000<tab>why`.
pub(super) fn ends(history: &str) -> Vec<(u32, u64)> {
    history
        .lines()
        .filter_map(|line| {
            let mut words = line.split_whitespace();
            Some((words.next()?.parse().ok()?, parse_lsn(words.next()?)?))
        })
        .collect()
}

/// The timeline after the one that ends just there.
fn following(history: &str, current: u32, end: &ReceivedWalEnd) -> Option<u32> {
    let lines = ends(history);
    let own =
        lines.iter().position(|(timeline, until)| *timeline == end.timeline && *until == end.at)?;
    Some(lines.get(own + 1).map_or(current, |(next, _)| *next))
}

#[cfg(test)]
mod tests {
    use super::*;

    const SIZE: u64 = 16 << 20;

    fn end(names: &[&str]) -> ReceivedWalEnd {
        end_of(&names.iter().map(|name| (name.to_string(), SIZE)).collect::<Vec<_>>()).unwrap()
    }

    #[test]
    fn a_timeline_that_ends_where_a_segment_begins_is_followed() {
        let begun = end(&[
            "000000010000000000000004",
            "000000010000000000000005.partial",
            "00000002.history",
        ]);
        assert_eq!((begun.timeline, &*begun.segment, begun.at), (1, "0000000000000005", 5 * SIZE));
        let whole = end(&["00000001000000FF000000FF"]);
        assert_eq!((&*whole.segment, whole.at), ("0000010000000000", 1 << 40));
        let later = "1\t0/5000000\tno recovery target specified\n\n2\t0/6000060\tno recovery target specified\n";
        assert_eq!(following(later, 3, &begun), Some(2));
        assert_eq!(following("1\t0/5000000\twhy\n", 2, &begun), Some(2));
        for other in ["1\t0/5000060\twhy\n", "1\t0/4000000\twhy\n", "2\t0/5000000\twhy\n", ""] {
            assert_eq!(following(other, 3, &begun), None, "{other}");
        }
        assert!(end_of(&[("archive_status".into(), SIZE)]).is_none());
    }
}
