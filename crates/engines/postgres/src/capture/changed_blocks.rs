//! Finds the blocks that changed between two WAL positions, from the WAL summaries of PostgreSQL 17
//! and later. A block that no summary lists is unchanged. Changes are recorded by *piece*: the
//! fixed-size run of blocks in which a backup stores a file.
//!
//! Only main forks are considered: the free space map is not WAL-logged, and the visibility map is
//! changed by records that do not reference its blocks.

use crate::{
    cells::Cells,
    connect::{Session, sql},
    tools::{format_lsn, parse_lsn},
};
use futures::{TryStreamExt, pin_mut};
use mainstay_drivers::{Result, wait::Wait};
use std::{
    collections::{BTreeSet, HashMap, HashSet},
    path::Path,
    time::Duration,
};

/// How long to wait for the summaries. The server summarizes its WAL up to a checkpoint soon after
/// that checkpoint.
const SUMMARY_TIMEOUT: Duration = Duration::from_secs(20);
const DEFAULT_TABLESPACE: u32 = 1663;
const GLOBAL_TABLESPACE: u32 = 1664;

/// A relation's main fork, identified by its database's OID (0 for shared catalogues) and its
/// filenode.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct Relation {
    pub database: u32,
    pub filenode: u32,
}

impl Relation {
    /// Returns the relation that a file belongs to, and the number of its segment. `None` for
    /// everything but a main fork.
    pub fn from_path(path: &Path) -> Option<(Relation, u64)> {
        let text = path.to_str()?;
        let (database, file) = match text.strip_prefix("base/") {
            Some(rest) => rest
                .split_once('/')
                .and_then(|(database, file)| Some((parse_number(database)?, file)))?,
            None => (0, text.strip_prefix("global/")?),
        };
        let (relation, segment) = file.split_once('.').unwrap_or((file, "0"));
        Some((
            Relation { database, filenode: parse_number(relation)? },
            u64::from(parse_number(segment)?),
        ))
    }
}

fn parse_number(text: &str) -> Option<u32> {
    text.bytes().all(|b| b.is_ascii_digit()).then(|| text.parse().ok())?
}

/// The changes of one relation.
#[derive(Debug, Default, PartialEq)]
struct RelationChanges {
    /// The fewest blocks that the relation had at any time. All later blocks are new.
    min_blocks: Option<u64>,
    /// The numbers of the pieces with a changed block, counted from the start of the relation.
    pieces: BTreeSet<u64>,
}

/// The sizes of a block, of a relation's segment file, and of a piece. A piece is the unit in which
/// incremental backups read a file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct BlockLayout {
    pub block_bytes: u64,
    pub segment_blocks: u64,
    pub piece_blocks: u64,
}

/// The changes of all relations in a range of the WAL.
#[derive(Debug)]
pub(super) struct ChangedBlocks {
    layout: BlockLayout,
    relations: HashMap<Relation, RelationChanges>,
    /// The databases that were created or dropped.
    databases: HashSet<u32>,
}

/// A range of the WAL on one timeline.
#[derive(Debug, Clone, Copy)]
pub(super) struct LsnRange {
    pub timeline: u32,
    pub from: u64,
    pub to: u64,
}

impl ChangedBlocks {
    /// Reads the changes in `lsn_range`. Returns `None` if the server's summaries do not cover all
    /// of it.
    pub async fn between(
        session: &Session,
        lsn_range: LsnRange,
        layout: BlockLayout,
    ) -> Result<Option<ChangedBlocks>> {
        let Some(summaries) = wait_for_summaries(session, lsn_range).await? else {
            return Ok(None);
        };
        let mut changed =
            ChangedBlocks { layout, relations: HashMap::new(), databases: HashSet::new() };
        for (start, end) in summaries {
            changed.read_summary(session, lsn_range.timeline, start, end).await?;
        }
        Ok(Some(changed))
    }

    /// Records the changes in the summary from the LSN `start` to `end`. A *limit block* in a
    /// summary is the length to which a relation was truncated, or 0 if it was created.
    async fn read_summary(
        &mut self,
        session: &Session,
        timeline: u32,
        start: u64,
        end: u64,
    ) -> Result<()> {
        const CONTENTS: &str = "
            SELECT reltablespace, reldatabase, relfilenode, is_limit_block,
                   CASE WHEN is_limit_block THEN relblocknumber ELSE relblocknumber / $4 END AS place
              FROM pg_wal_summary_contents($1, $2::text::pg_lsn, $3::text::pg_lsn)
             WHERE relforknumber = 0
             GROUP BY 1, 2, 3, 4, 5";
        let action = "reading the changes since the previous backup";
        let timeline = i64::from(timeline);
        let piece_blocks = i64::try_from(self.layout.piece_blocks).unwrap_or(i64::MAX);
        let start = format_lsn(start);
        let end = format_lsn(end);
        let arguments: [&(dyn tokio_postgres::types::ToSql + Sync); 4] =
            [&timeline, &start, &end, &piece_blocks];
        let rows = session.query_raw(CONTENTS, arguments).await.map_err(sql(action))?;
        pin_mut!(rows);
        while let Some(row) = rows.try_next().await.map_err(sql(action))? {
            self.record(
                row.cell(0)?,
                Relation { database: row.cell(1)?, filenode: row.cell(2)? },
                row.cell(3)?,
                row.cell::<i64>(4)?.unsigned_abs(),
            );
        }
        Ok(())
    }

    /// Records one row of a summary. `number` is a count of blocks if `is_limit`, and else the
    /// number of a piece.
    fn record(&mut self, tablespace: u32, relation: Relation, is_limit: bool, number: u64) {
        match tablespace {
            DEFAULT_TABLESPACE | GLOBAL_TABLESPACE => {}
            _ => return,
        }
        // The filenode 0 stands for the whole database.
        if relation.filenode == 0 {
            self.databases.insert(relation.database);
            return;
        }
        if is_limit {
            self.record_truncation(relation, number);
        } else {
            self.relations.entry(relation).or_default().pieces.insert(number);
        }
    }

    /// Records that `relation` had only this many blocks at some time.
    pub fn record_truncation(&mut self, relation: Relation, blocks: u64) {
        let changes = self.relations.entry(relation).or_default();
        changes.min_blocks =
            Some(changes.min_blocks.map_or(blocks, |min_blocks| min_blocks.min(blocks)));
    }

    /// Returns the numbers of the pieces of a file that must be read, or `None` if all must. The
    /// file has `size` bytes now, and had `previous_size`.
    pub fn pieces_to_read(
        &self,
        path: &Path,
        size: u64,
        previous_size: u64,
    ) -> Option<BTreeSet<u64>> {
        let BlockLayout { block_bytes, segment_blocks, piece_blocks } = self.layout;
        let (relation, segment_number) = Relation::from_path(path)?;
        if self.databases.contains(&relation.database)
            || !size.is_multiple_of(block_bytes)
            || size > segment_blocks * block_bytes
        {
            return None;
        }
        let first_block = segment_number * segment_blocks;
        let first_piece = first_block / piece_blocks;
        let piece_bytes = piece_blocks * block_bytes;
        let count = size.div_ceil(piece_bytes);
        let whole_pieces_before = previous_size / piece_bytes;
        let mut to_read: BTreeSet<u64> = BTreeSet::new();
        if let Some(changes) = self.relations.get(&relation) {
            // Everything after the point of a truncation is new, which may be the whole file.
            if changes.min_blocks.is_some_and(|min_blocks| min_blocks <= first_block) {
                return None;
            }
            let first_new = changes
                .min_blocks
                .map_or(u64::MAX, |min_blocks| (min_blocks - first_block) / piece_blocks);
            to_read.extend(first_new.min(count)..count);
            let in_this_file = first_piece..first_piece + count;
            to_read.extend(changes.pieces.range(in_this_file).map(|changed| changed - first_piece));
        }
        // A last piece that was incomplete can be reused only if the file has exactly the same
        // size.
        let reusable = if size == previous_size { count } else { whole_pieces_before };
        to_read.extend(reusable.min(count)..count);
        // A file that has shrunk may end in the middle of a piece that was complete.
        if size < previous_size && !size.is_multiple_of(piece_bytes) {
            to_read.insert(count - 1);
        }
        Some(to_read)
    }
}

/// Waits until the summaries cover `lsn_range` without a gap, and returns their ranges. Returns
/// `None` if they never can, or do not within [`SUMMARY_TIMEOUT`].
async fn wait_for_summaries(
    session: &Session,
    lsn_range: LsnRange,
) -> Result<Option<Vec<(u64, u64)>>> {
    const SUMMARIES: &str = "
        SELECT start_lsn::text, end_lsn::text FROM pg_available_wal_summaries()
         WHERE tli = $1 AND end_lsn > $2::text::pg_lsn AND start_lsn < $3::text::pg_lsn
         ORDER BY start_lsn";
    let mut wait = Wait::new(SUMMARY_TIMEOUT, Duration::from_millis(50));
    loop {
        let timeline = i64::from(lsn_range.timeline);
        let from = format_lsn(lsn_range.from);
        let to = format_lsn(lsn_range.to);
        let rows = session
            .query(SUMMARIES, &[&timeline, &from, &to])
            .await
            .map_err(sql("looking for WAL summaries"))?;
        let mut summaries: Vec<(u64, u64)> = vec![];
        for row in rows {
            summaries.extend(parse_lsn(row.cell(0)?).zip(parse_lsn(row.cell(1)?)));
        }
        match covered_until(&summaries, lsn_range.from) {
            Some(end) if end >= lsn_range.to => return Ok(Some(summaries)),
            // A gap at the beginning will never be filled.
            None if !summaries.is_empty() => return Ok(None),
            _ => {}
        }
        if lsn_range.from >= lsn_range.to || !wait.tick().await {
            return Ok(None);
        }
    }
}

/// Returns the LSN up to which the sorted summaries cover the WAL from `from` on. `None` if no
/// summary covers `from` itself.
fn covered_until(summaries: &[(u64, u64)], from: u64) -> Option<u64> {
    let mut reached = from;
    for (start, end) in summaries {
        if *start > reached {
            break;
        }
        reached = reached.max(*end);
    }
    (reached > from).then_some(reached)
}

#[cfg(test)]
mod tests {
    use super::*;

    const LAYOUT: BlockLayout =
        BlockLayout { block_bytes: 8192, segment_blocks: 131_072, piece_blocks: 8 };
    const PIECE: u64 = 65_536;

    fn changed(notes: &[(u32, u32, bool, u64)]) -> ChangedBlocks {
        let mut changed =
            ChangedBlocks { layout: LAYOUT, relations: HashMap::new(), databases: HashSet::new() };
        for (database, filenode, is_limit, parse_number) in notes {
            changed.record(
                if *database == 0 { 1664 } else { 1663 },
                Relation { database: *database, filenode: *filenode },
                *is_limit,
                *parse_number,
            );
        }
        changed
    }

    fn pieces_to_read(
        changed: &ChangedBlocks,
        path: &str,
        size: u64,
        previous_size: u64,
    ) -> Option<Vec<u64>> {
        changed
            .pieces_to_read(Path::new(path), size, previous_size)
            .map(|p| p.into_iter().collect())
    }

    #[test]
    fn files_are_known_by_their_names() {
        let parse = |path: &str| {
            Relation::from_path(Path::new(path)).map(|(r, s)| (r.database, r.filenode, s))
        };
        assert_eq!(parse("base/5/16384"), Some((5, 16384, 0)));
        assert_eq!(parse("base/5/16384.12"), Some((5, 16384, 12)));
        assert_eq!(parse("global/1260"), Some((0, 1260, 0)));
        for other in [
            "base/5/16384_fsm",
            "base/5/16384_vm.1",
            "base/5/16384_init",
            "base/5/PG_VERSION",
            "global/pg_filenode.map",
            "pg_xact/0000",
        ] {
            assert_eq!(parse(other), None, "{other}");
        }
    }

    #[test]
    fn what_changed_what_is_new_and_what_was_cut() {
        let changed = changed(&[
            (5, 10, false, 0),
            (5, 10, false, 3),
            (5, 11, true, 20),
            (5, 12, true, 0),
            (7, 0, true, 0),
            (5, 13, false, 16_384),
        ]);
        assert_eq!(pieces_to_read(&changed, "base/5/10", 5 * PIECE, 5 * PIECE), Some(vec![0, 3]));
        assert_eq!(
            pieces_to_read(&changed, "base/5/9", 5 * PIECE, 5 * PIECE),
            Some(vec![]),
            "nothing is said of it"
        );
        assert_eq!(
            pieces_to_read(&changed, "base/5/10", 6 * PIECE + 8192, 5 * PIECE + 8192),
            Some(vec![0, 3, 5, 6]),
            "grown"
        );
        assert_eq!(
            pieces_to_read(&changed, "base/5/10", 4 * PIECE + 8192, 5 * PIECE),
            Some(vec![0, 3, 4]),
            "shorter"
        );
        assert_eq!(
            pieces_to_read(&changed, "base/5/10", 4 * PIECE, 5 * PIECE),
            Some(vec![0, 3]),
            "shorter by a piece"
        );
        assert_eq!(
            pieces_to_read(&changed, "base/5/9", 4 * PIECE + 8192, 4 * PIECE + 8192),
            Some(vec![]),
            "the tail is as it was"
        );
        assert_eq!(
            pieces_to_read(&changed, "base/5/11", 5 * PIECE, 5 * PIECE),
            Some(vec![2, 3, 4]),
            "cut within the third and filled again"
        );
        assert_eq!(pieces_to_read(&changed, "base/5/12", 5 * PIECE, 5 * PIECE), None, "made anew");
        assert_eq!(
            pieces_to_read(&changed, "base/5/12.1", 5 * PIECE, 5 * PIECE),
            None,
            "with all its segments"
        );
        assert_eq!(
            pieces_to_read(&changed, "base/7/9", 5 * PIECE, 5 * PIECE),
            None,
            "the whole database is new"
        );
        assert_eq!(
            pieces_to_read(&changed, "base/5/13", 5 * PIECE, 5 * PIECE),
            Some(vec![]),
            "another segment's"
        );
        assert_eq!(pieces_to_read(&changed, "base/5/13.1", 5 * PIECE, 5 * PIECE), Some(vec![0]));
        assert_eq!(pieces_to_read(&changed, "base/5/10", 100, 100), None, "not of blocks");
        assert_eq!(pieces_to_read(&changed, "base/5/10_vm", 8192, 8192), None);
    }

    #[test]
    fn a_gap_in_the_account_is_seen() {
        assert_eq!(covered_until(&[(5, 10), (10, 20)], 7), Some(20));
        assert_eq!(covered_until(&[(5, 10), (11, 20)], 7), Some(10));
        assert_eq!(covered_until(&[(8, 10)], 7), None);
        assert_eq!(covered_until(&[], 7), None);
    }
}
