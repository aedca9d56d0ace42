//! Tells which pieces of a clone's tables must still equal the reference backup.
//!
//! The WAL summaries name the changes up to the start of the clone. They end at a checkpoint, so a
//! later change is known by the position in its page, and a later truncation from the WAL itself.

use super::{
    BackupStart, PIECE,
    changed_blocks::{ChangedBlocks, LsnRange, Relation, Shape},
    directory_identity, pages,
};
use crate::{
    connect::Session,
    tools::{LONG_TIMEOUT, Tool, waldump_range},
};
use mainstay_drivers::{Result, engine::Node};
use mainstay_model::backup::BackupMetadata;
use std::{ops::RangeInclusive, path::Path};

const WORD_BITS: u64 = u64::BITS as u64;

/// What has changed since `reference`, for a clone whose WAL ends at `stop`. `None` if the server
/// cannot tell, in which case an incremental backup would not know either.
pub(super) async fn since_backup(
    source: &Node,
    session: &Session,
    reference: &BackupMetadata,
    begun: &BackupStart,
    stop: u64,
) -> Result<Option<ChangedBlocks>> {
    let Some(from) = begun.piece.and(comparable_start(source, begun, reference)) else {
        return Ok(None);
    };
    let shape = Shape {
        block_bytes: begun.block_bytes,
        segment: begun.segment_blocks,
        piece: PIECE / begun.block_bytes,
    };
    let stretch = LsnRange { timeline: begun.timeline, from, to: begun.start };
    let Some(mut changed) = ChangedBlocks::between(session, stretch, shape).await? else {
        tracing::info!(
            "changed tables are verified by their page checksums only: the server has no WAL summaries since the last backup"
        );
        return Ok(None);
    };
    for (relation, blocks) in storage_records(source, begun, stop).await?.lines().filter_map(limit)
    {
        changed.note_limit(relation, blocks);
    }
    Ok(Some(changed))
}

/// Where `reference` began in the WAL, if it was read from this directory on this timeline.
fn comparable_start(source: &Node, begun: &BackupStart, reference: &BackupMetadata) -> Option<u64> {
    let run = reference.incremental.as_ref()?;
    let identity = directory_identity::identity(&source.paths.data, begun)?;
    let start = reference.start.as_ref()?;
    directory_identity::remembers(source, &identity, &run.token).then_some(start.bytes)
}

/// The lines of `pg_waldump` for the files that were created or truncated during the clone.
async fn storage_records(source: &Node, begun: &BackupStart, stop: u64) -> Result<String> {
    let dir = source.paths.data.join("pg_wal");
    let mut args = vec!["--rmgr=Storage".to_string()];
    args.extend(waldump_range(&dir, begun.timeline, begun.segment_size, begun.start..stop));
    let tool = Tool { name: "pg_waldump", args, env: vec![], stdin: vec![], timeout: LONG_TIMEOUT };
    let out = tool.run_checked(source).await?;
    Ok(String::from_utf8_lossy(&out.stdout).into_owned())
}

/// The relation of such a line, and how many blocks it had left.
fn limit(line: &str) -> Option<(Relation, u64)> {
    let words: Vec<&str> = line.split_once("desc: ")?.1.split_whitespace().collect();
    let (path, blocks) = match words[..] {
        ["CREATE", path] => (path, 0),
        ["TRUNCATE", path, "to", blocks, ..] => (path, blocks.parse().ok()?),
        _ => return None,
    };
    Some((Relation::of(Path::new(path))?.0, blocks))
}

/// Has a bit for each piece of a file of `size` bytes, which is set for the `changed` ones.
pub(super) fn bitmap(changed: impl IntoIterator<Item = u64>, size: u64) -> Vec<u64> {
    let mut words = vec![0; size.div_ceil(PIECE * WORD_BITS) as usize];
    for piece in changed {
        words[(piece / WORD_BITS) as usize] |= 1 << (piece % WORD_BITS);
    }
    words
}

/// Whether `bytes` are whole pages that the server has not changed. `changed` is the [`bitmap`] of
/// their file, and `replayed` is the WAL of the clone.
pub(super) fn is_unchanged(
    changed: &[u64],
    replayed: &RangeInclusive<u64>,
    page_bytes: u64,
    offset: u64,
    bytes: &[u8],
) -> bool {
    let end = offset + bytes.len() as u64;
    let is_unnamed = |piece: u64| {
        let word = changed.get((piece / WORD_BITS) as usize);
        word.is_some_and(|word| word & (1 << (piece % WORD_BITS)) == 0)
    };
    let is_written = |page: &[u8]| match pages::position(page) {
        // The server initialises an empty page without WAL, and leaves its position at 0.
        0 => !pages::is_new(page),
        position => replayed.contains(&position),
    };
    offset.is_multiple_of(page_bytes)
        && end.is_multiple_of(page_bytes)
        && (offset / PIECE..end.div_ceil(PIECE)).all(is_unnamed)
        && !bytes.chunks(page_bytes as usize).any(is_written)
}

#[cfg(test)]
mod tests {
    use super::*;

    const PAGE: usize = 8192;

    fn page(written_at: u32) -> Vec<u8> {
        let mut page = vec![7; PAGE];
        page[..4].fill(0);
        page[4..8].copy_from_slice(&written_at.to_le_bytes());
        page
    }

    #[test]
    fn a_piece_must_equal_the_backup_unless_the_server_has_written_to_it() {
        let changed = bitmap([1, 64], 66 * PIECE);
        let is_compared = |offset: u64, second: &[u8]| {
            let bytes = [page(1).as_slice(), second].concat();
            is_unchanged(&changed, &(100..=200), PAGE as u64, offset, &bytes)
        };
        for (what, piece, second, expected) in [
            ("a page of zeros in the last piece", 65, vec![0; PAGE], true),
            ("a stale page", 0, page(99), true),
            ("a piece that the summaries name", 1, page(99), false),
            ("such a piece in the next word", 64, page(99), false),
            ("a page that was written during the clone", 0, page(150), false),
            ("a page that was only initialised", 0, page(0), false),
            ("a part of a page", 0, vec![0; 10], false),
            ("a piece that the bitmap does not have", 128, page(99), false),
        ] {
            assert_eq!(is_compared(piece * PIECE, &second), expected, "{what}");
        }
        assert!(!is_compared(PIECE - PAGE as u64, &page(99)), "the second page is in piece 1");
    }

    #[test]
    fn a_truncation_is_read_from_the_wal() {
        let relation = Relation { database: 5, number: 16384 };
        for (what, expected) in [
            ("TRUNCATE base/5/16384 to 20 blocks flags 7", Some((relation, 20))),
            ("CREATE base/5/16384", Some((relation, 0))),
            ("CREATE base/5/16384_init", None),
        ] {
            let line = format!(
                "rmgr: Storage     len (rec/tot):  46/  46, tx:  741, lsn: 0/03000148, prev 0/03000108, desc: {what}"
            );
            assert_eq!(limit(&line), expected, "{what}");
        }
    }
}
