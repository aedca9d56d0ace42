//! Finds the copies of blobs that a prune has to keep.
//!
//! A blob is a chunk of a file or a directory listing (a tree). It may have copies in several
//! packs, and each copy is one numbered row of the index.

use super::{
    blobs::Blobs,
    crypto::{BlobId, blob_id},
    index::PackHealth,
    snapshots::SnapshotFiles,
    table::Row,
};
use crate::source::JobTracker;
use mainstay_drivers::progress::Progress;
use mainstay_model::{Error, ErrorKind, Result};
use rustic_core::{TreeId, repofile::BlobType};
use std::{cmp::Reverse, collections::HashSet};

pub struct NeededBlobs {
    /// One bit for each row of the index, set if that copy is needed.
    rows: Vec<u64>,
    /// The bytes of each pack that are needed.
    pub bytes: Vec<u64>,
    /// One row of each needed blob that has several copies.
    duplicates: Vec<u32>,
    /// Whether a needed blob has no copy that could be good.
    pub has_lost_blobs: bool,
    /// Why it is unknown what some snapshot needs. All indexed data is then kept.
    pub unreadable_snapshot_error: Option<Error>,
}

impl NeededBlobs {
    /// Walks the trees of all snapshots in `records`, and keeps one good copy of each blob that
    /// they use. If a snapshot or a tree is unreadable, all blobs count as needed, except in packs
    /// that are marked for deletion.
    pub fn find(
        blobs: &Blobs,
        records: &SnapshotFiles,
        progress: &Progress,
        tracker: &JobTracker,
    ) -> Result<NeededBlobs> {
        let index = &blobs.index;
        let mut needed = NeededBlobs {
            rows: vec![0; index.table.len().div_ceil(64) as usize],
            bytes: vec![0; index.packs.len()],
            duplicates: vec![],
            has_lost_blobs: false,
            unreadable_snapshot_error: records.damaged.first().map(|(_, e)| e.clone()),
        };
        let mut pending_trees: Vec<TreeId> =
            records.sound.iter().map(|record| record.file.tree).collect();
        let mut visited_trees = HashSet::new();
        while let Some(id) = pending_trees.pop() {
            tracker.require_running()?;
            if visited_trees.insert(id) {
                needed.add_tree(blobs, &id, &mut pending_trees, progress)?;
            }
        }
        if needed.unreadable_snapshot_error.is_some() {
            let unmarked_packs = index.packs.iter().filter(|pack| !pack.is_marked);
            for number in unmarked_packs.flat_map(|pack| pack.rows.clone()) {
                let blob = index.table.row(number)?.blob;
                needed.add(blobs, blob.kind, &blob.id)?;
            }
        }
        needed.choose_copies(blobs, progress, tracker)?;
        Ok(needed)
    }

    /// Whether the copy in this row of the index is needed.
    pub fn contains_row(&self, row: u32) -> bool {
        self.rows[row as usize / 64] & 1 << (row % 64) != 0
    }

    /// Flips the row's bit to `is_needed`. The caller knows that it has the other value now.
    fn set_needed(&mut self, row: &Row, is_needed: bool) {
        let bytes = &mut self.bytes[row.pack as usize];
        let length = u64::from(row.blob.length);
        *bytes = if is_needed { *bytes + length } else { *bytes - length };
        self.rows[row.number as usize / 64] ^= 1 << (row.number % 64);
    }

    /// Marks a tree and the chunks of its files as needed, and queues its subtrees.
    fn add_tree(
        &mut self,
        blobs: &Blobs,
        id: &TreeId,
        pending_trees: &mut Vec<TreeId>,
        progress: &Progress,
    ) -> Result<()> {
        self.add(blobs, BlobType::Tree, &blob_id(id))?;
        let tree = match blobs.tree(id) {
            Err(e) if e.kind == ErrorKind::Integrity => {
                self.unreadable_snapshot_error.get_or_insert(e);
                return Ok(());
            }
            tree => tree?,
        };
        for (node, mut content) in tree.nodes() {
            content.try_for_each(|chunk| self.add(blobs, BlobType::Data, &chunk?))?;
            pending_trees.extend(node.subtree.filter(|_| node.is_dir()));
            progress.add(node.meta.size);
        }
        Ok(())
    }

    /// Marks all copies of the blob as needed. `choose_copies` later reduces them to one.
    fn add(&mut self, blobs: &Blobs, kind: BlobType, id: &BlobId) -> Result<()> {
        let copies = present_copies(blobs, kind, id)?;
        match copies.first() {
            None => self.has_lost_blobs = true,
            Some(first) if self.contains_row(first.number) => {}
            Some(first) => {
                self.duplicates.extend((copies.len() > 1).then_some(first.number));
                copies.iter().for_each(|row| self.set_needed(row, true));
            }
        }
        Ok(())
    }

    /// Keeps one copy of each duplicate blob, after verifying it. It prefers the pack with the
    /// least unused data. If no copy is good, all are kept.
    fn choose_copies(
        &mut self,
        blobs: &Blobs,
        progress: &Progress,
        tracker: &JobTracker,
    ) -> Result<()> {
        let index = &blobs.index;
        let packs = index.packs.iter().zip(&self.bytes);
        // Lower ranks are better: by health, then by the needed percentage, then by size.
        let ranks: Vec<_> = packs
            .map(|(pack, needed_bytes)| {
                (pack.health, Reverse(needed_bytes * 100 / pack.size.max(1)), Reverse(pack.size))
            })
            .collect();
        let mut duplicates = std::mem::take(&mut self.duplicates);
        // Sort by pack, so that adjacent blobs are read together.
        duplicates.sort_unstable();
        for number in duplicates {
            tracker.require_running()?;
            let blob = index.table.row(number)?.blob;
            let mut copies = present_copies(blobs, blob.kind, &blob.id)?;
            copies.sort_by_key(|row| (ranks[row.pack as usize], row.number));
            if let Some(good_row) = first_good_copy(blobs, &copies)? {
                copies
                    .iter()
                    .filter(|row| row.number != good_row)
                    .for_each(|row| self.set_needed(row, false));
            }
            progress.add(blob.size());
        }
        Ok(())
    }
}

fn present_copies(blobs: &Blobs, kind: BlobType, id: &BlobId) -> Result<Vec<Row>> {
    let mut copies = blobs.index.copies(kind, id)?;
    copies.retain(|row| blobs.index.packs[row.pack as usize].health != PackHealth::Missing);
    Ok(copies)
}

/// Returns the row number of the first copy that can be read and matches its hash.
fn first_good_copy(blobs: &Blobs, copies: &[Row]) -> Result<Option<u32>> {
    for row in copies {
        match blobs.read_plain(&blobs.index.packs[row.pack as usize].id, &row.blob) {
            Ok(_) => return Ok(Some(row.number)),
            Err(e) if e.is_transient() => return Err(e),
            Err(_) => {}
        }
    }
    Ok(None)
}
