//! Finds the pieces of a clone's tables that must still equal the reference backup.
//!
//! The WAL summaries list the changes up to the start of the clone. They end at a checkpoint, so a
//! later change is recognised by the LSN of its page, and a later truncation from the WAL itself.
//!
//! A *piece* is the fixed-size part in which a backup stores a file. The *reference* is the earlier
//! backup against which the clone is verified. The *clone* is a reflink copy of a running server.

use super::{
    BackupStart, PIECE_BYTES,
    changed_blocks::{BlockLayout, ChangedBlocks, LsnRange, Relation},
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

/// Returns the changes since `reference`, for a clone whose WAL ends at `stop`. `None` if the
/// server cannot tell, in which case an incremental backup would not know either.
pub(super) async fn since_backup(
    source: &Node,
    session: &Session,
    reference: &BackupMetadata,
    backup_start: &BackupStart,
    stop: u64,
) -> Result<Option<ChangedBlocks>> {
    // `piece_bytes` is `None` if the server does not summarize its WAL.
    let Some(from) =
        backup_start.piece_bytes.and(comparable_start(source, backup_start, reference))
    else {
        return Ok(None);
    };
    let layout = BlockLayout {
        block_bytes: backup_start.block_bytes,
        segment_blocks: backup_start.segment_blocks,
        piece_blocks: PIECE_BYTES / backup_start.block_bytes,
    };
    let lsn_range = LsnRange { timeline: backup_start.timeline, from, to: backup_start.start };
    let Some(mut changed) = ChangedBlocks::between(session, lsn_range, layout).await? else {
        tracing::info!(
            "changed tables are verified by their page checksums only: the server has no WAL summaries since the last backup"
        );
        return Ok(None);
    };
    for (relation, blocks) in
        storage_records(source, backup_start, stop).await?.lines().filter_map(parse_truncation)
    {
        changed.record_truncation(relation, blocks);
    }
    Ok(Some(changed))
}

/// Returns the start LSN of `reference`, if it was read from this directory on this timeline.
fn comparable_start(
    source: &Node,
    backup_start: &BackupStart,
    reference: &BackupMetadata,
) -> Option<u64> {
    let state = reference.incremental.as_ref()?;
    let identity = directory_identity::identity(&source.paths.data, backup_start)?;
    let start = reference.start.as_ref()?;
    directory_identity::is_recorded(source, &identity, &state.token).then_some(start.bytes)
}

/// Returns the lines of `pg_waldump` for the files that were created or truncated during the clone.
async fn storage_records(source: &Node, backup_start: &BackupStart, stop: u64) -> Result<String> {
    let dir = source.paths.data.join("pg_wal");
    let mut args = vec!["--rmgr=Storage".to_string()];
    args.extend(waldump_range(
        &dir,
        backup_start.timeline,
        backup_start.segment_size,
        backup_start.start..stop,
    ));
    let tool = Tool { name: "pg_waldump", args, env: vec![], stdin: vec![], timeout: LONG_TIMEOUT };
    let out = tool.run_checked(source).await?;
    Ok(String::from_utf8_lossy(&out.stdout).into_owned())
}

/// Parses a line of [`storage_records`] into the relation and the number of blocks that it had
/// left. A new file counts as truncated to 0 blocks.
fn parse_truncation(line: &str) -> Option<(Relation, u64)> {
    let words: Vec<&str> = line.split_once("desc: ")?.1.split_whitespace().collect();
    let (path, blocks) = match words[..] {
        ["CREATE", path] => (path, 0),
        ["TRUNCATE", path, "to", blocks, ..] => (path, blocks.parse().ok()?),
        _ => return None,
    };
    Some((Relation::from_path(Path::new(path))?.0, blocks))
}

/// Returns a bitmap with a bit for each piece of a file of `size` bytes, set for the `changed`
/// ones.
pub(super) fn bitmap(changed: impl IntoIterator<Item = u64>, size: u64) -> Vec<u64> {
    let mut words = vec![0; size.div_ceil(PIECE_BYTES * WORD_BITS) as usize];
    for piece in changed {
        words[(piece / WORD_BITS) as usize] |= 1 << (piece % WORD_BITS);
    }
    words
}

/// Whether `bytes` are whole pages that the server has not changed. `changed` is the [`bitmap`] of
/// their file, and `replayed` is the WAL of the clone. `bytes` begin at `offset` in that file.
pub(super) fn is_unchanged(
    changed: &[u64],
    replayed: &RangeInclusive<u64>,
    page_bytes: u64,
    offset: u64,
    bytes: &[u8],
) -> bool {
    let end = offset + bytes.len() as u64;
    let is_unlisted = |piece: u64| {
        let word = changed.get((piece / WORD_BITS) as usize);
        word.is_some_and(|word| word & (1 << (piece % WORD_BITS)) == 0)
    };
    let is_written = |page: &[u8]| match pages::page_lsn(page) {
        // The server initialises an empty page without WAL, and leaves its LSN at 0.
        0 => !pages::is_new(page),
        lsn => replayed.contains(&lsn),
    };
    offset.is_multiple_of(page_bytes)
        && end.is_multiple_of(page_bytes)
        && (offset / PIECE_BYTES..end.div_ceil(PIECE_BYTES)).all(is_unlisted)
        && !bytes.chunks(page_bytes as usize).any(is_written)
}

#[cfg(test)]
mod tests {
    use super::*;

    const PAGE: usize = 8192;

    fn page(lsn: u32) -> Vec<u8> {
        let mut page = vec![7; PAGE];
        page[..4].fill(0);
        page[4..8].copy_from_slice(&lsn.to_le_bytes());
        page
    }

    #[test]
    fn a_piece_must_equal_the_backup_unless_the_server_has_written_to_it() {
        let changed = bitmap([1, 64], 66 * PIECE_BYTES);
        let is_compared = |offset: u64, second: &[u8]| {
            let bytes = [page(1).as_slice(), second].concat();
            is_unchanged(&changed, &(100..=200), PAGE as u64, offset, &bytes)
        };
        for (case, piece, second, expected) in [
            ("a page of zeros in the last piece", 65, vec![0; PAGE], true),
            ("a stale page", 0, page(99), true),
            ("a piece that the summaries name", 1, page(99), false),
            ("such a piece in the next word", 64, page(99), false),
            ("a page that was written during the clone", 0, page(150), false),
            ("a page that was only initialised", 0, page(0), false),
            ("a part of a page", 0, vec![0; 10], false),
            ("a piece that the bitmap does not have", 128, page(99), false),
        ] {
            assert_eq!(is_compared(piece * PIECE_BYTES, &second), expected, "{case}");
        }
        assert!(
            !is_compared(PIECE_BYTES - PAGE as u64, &page(99)),
            "the second page is in piece 1"
        );
    }

    #[test]
    fn a_truncation_is_read_from_the_wal() {
        let relation = Relation { database: 5, filenode: 16384 };
        for (description, expected) in [
            ("TRUNCATE base/5/16384 to 20 blocks flags 7", Some((relation, 20))),
            ("CREATE base/5/16384", Some((relation, 0))),
            ("CREATE base/5/16384_init", None),
        ] {
            let line = format!(
                "rmgr: Storage     len (rec/tot):  46/  46, tx:  741, lsn: 0/03000148, prev 0/03000108, desc: {description}"
            );
            assert_eq!(parse_truncation(&line), expected, "{description}");
        }
    }
}
