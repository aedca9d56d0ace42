//! Frees the space that no snapshot needs, and moves what is still good out of damaged packs.
//!
//! A pack is first marked in the index, and deleted by a prune a day later, as a reader or another
//! program may still use it. Where the disk is nearly full, it is deleted at once. New packs and
//! index files are read back before anything that they replace is removed.
//!
//! No backup of this process runs meanwhile, but WAL archiving continues. The packs that it writes
//! or reuses are kept.
//!
//! A pack is one stored object with many blobs, which are chunks of files and directory listings.
//! Packs are referred to by their number in `Index::packs`.

use super::{
    blobs::Blobs,
    index::{Index, Pack, PackHealth, Scope},
    index_files::{IndexWriter, SMALL_INDEX_BYTES},
    index_format::IndexPack,
    maintenance::remove_unlocked,
    needed_blobs::NeededBlobs,
    packer::{Packer, Uploader},
    put,
    repo::{PACK_BYTES, Repo},
    repository_lock::Lock,
    snapshots,
};
use crate::source::JobTracker;
use mainstay_drivers::progress::Progress;
use mainstay_model::{Error, ErrorKind, Result};
use rustic_core::{FileType, Id, repofile::BlobType};
use std::{
    collections::HashSet,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
};

/// With less free space than this, unused packs are deleted at once instead of a day later.
const MIN_FREE_BYTES: u64 = 1 << 30;
/// Packs are rewritten once the unused data exceeds the needed data divided by this.
const NEEDED_PER_UNUSED_BYTE: u64 = 20;
/// Small packs are merged when there are more than this.
const MAX_SMALL_PACKS: usize = 20;

pub struct PruneReport {
    pub freed: u64,
    /// Why all data was kept, if it is unknown what some snapshot needs.
    pub unreadable_snapshot_error: Option<Error>,
}

/// When unused packs are deleted.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Deletion {
    /// They are marked now, and deleted by a later prune.
    MarkFirst,
    /// They are deleted now, because the disk is nearly full.
    Immediate,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum PackAction {
    /// Index the pack as in use.
    IndexAsUsed,
    /// Leave the pack's index entry unchanged, if it has one.
    LeaveUnchanged,
    /// Mark the pack for deletion by a later prune.
    MarkForDeletion,
    Delete,
    /// Remove the index entry of a pack that is missing.
    DropFromIndex,
}

struct Prune<'a> {
    repo: &'a Repo,
    lock: Lock,
    blobs: Blobs,
    needed: NeededBlobs,
    /// The packs of the WAL archive's current part, and the objects that were written during this
    /// prune.
    pinned: HashSet<Id>,
    /// The packs whose needed blobs were copied to new ones.
    repacked: HashSet<usize>,
    progress: &'a Progress,
}

/// Finds the needed blobs, copies them out of damaged and wasteful packs, and then marks or deletes
/// the unused packs. It fails at once if another process has a lock.
pub fn prune(repo: &Repo, progress: &Progress, abandoned: Arc<AtomicBool>) -> Result<PruneReport> {
    let _guard = repo.state.index_lock.lock();
    let lock = Lock::try_exclusive(repo)?;
    let tracker = JobTracker::new(progress, abandoned);
    // The order matters: a WAL part that is published in between has its packs in one of the two
    // sets.
    let uploads = repo.state.uploads.watch();
    let mut pinned = repo.state.wal_cache.lock().packs();
    progress.start_phase("finding the data that is still needed");
    let records = snapshots::read_all_listed(repo)?;
    let blobs = Blobs::new(repo, Index::read(repo, Scope::Everything)?);
    let pack_ids = blobs.index.packs.iter().map(|pack| pack.id);
    let index_file_ids = blobs.index.files.keys().copied();
    pinned.extend(pack_ids.chain(index_file_ids).filter(|id| uploads.contains(id)));
    let needed = NeededBlobs::find(&blobs, &records, progress, &tracker)?;
    let mut prune = Prune { repo, lock, blobs, needed, pinned, repacked: HashSet::new(), progress };
    let free_bytes = repo.objects.free_bytes().ok().flatten();
    let repack_result = prune.repack(free_bytes, &tracker);
    let is_full = repack_result.as_ref().is_err_and(|e| e.kind == ErrorKind::NoSpace);
    let added = if is_full { 0 } else { repack_result? };
    let is_low_on_space =
        is_full || free_bytes.is_some_and(|free_bytes| free_bytes < MIN_FREE_BYTES);
    let deletion = if is_low_on_space { Deletion::Immediate } else { Deletion::MarkFirst };
    let deleted = match prune.delete_unused(deletion) {
        Err(e) if e.kind == ErrorKind::NoSpace => prune.delete_unused(Deletion::Immediate)?,
        deleted => deleted?,
    };
    repo.create_reserve();
    *repo.state.pruned_at.lock() = Some(repo.now());
    Ok(PruneReport {
        freed: deleted.saturating_sub(added),
        unreadable_snapshot_error: prune.needed.unreadable_snapshot_error,
    })
}

impl Prune<'_> {
    fn is_damaged(&self, pack: &Pack) -> bool {
        self.repo.state.damage.lock().is_damaged(&pack.id)
    }

    /// Selects the packs to rewrite, by number: the damaged ones, the small ones, and those with
    /// the most unused data.
    fn select_packs_to_rewrite(&self, free_bytes: Option<u64>) -> Vec<usize> {
        let packs = &self.blobs.index.packs;
        let needed = &self.needed.bytes;
        let mut used: Vec<usize> = (0..packs.len()).filter(|number| needed[*number] > 0).collect();
        let unused = |number: &usize| packs[*number].size.saturating_sub(needed[*number]);
        let allowed_unused =
            used.iter().map(|number| needed[*number]).sum::<u64>() / NEEDED_PER_UNUSED_BYTE;
        // The unused bytes that rewriting still has to free.
        let mut excess = used.iter().map(unused).sum::<u64>().saturating_sub(allowed_unused);
        let is_small = |number: &usize| packs[*number].size < PACK_BYTES as u64 / 16;
        let has_many_small =
            used.iter().filter(|number| is_small(number)).count() > MAX_SMALL_PACKS;
        // New packs may take a quarter of the free space.
        let mut space_left = free_bytes.map_or(u64::MAX, |free_bytes| free_bytes / 4);
        // Damaged packs come first, and then those with the smallest share of needed data.
        used.sort_by_key(|number| {
            (!self.is_damaged(&packs[*number]), needed[*number] * 1000 / packs[*number].size.max(1))
        });
        used.retain(|number| {
            let pack = &packs[*number];
            let has_unused = pack.rows.clone().any(|row| !self.needed.contains_row(row));
            let is_wasteful = excess > 0 && has_unused || has_many_small && is_small(number);
            let is_chosen = (self.is_damaged(pack)
                || is_wasteful && !self.pinned.contains(&pack.id))
                && needed[*number] <= space_left;
            if is_chosen {
                excess = excess.saturating_sub(unused(number));
                space_left -= needed[*number];
            }
            is_chosen
        });
        // Blobs that were written together are read together.
        used.sort_by_key(|number| (packs[*number].time, *number));
        used
    }

    /// Copies the needed blobs of the selected packs into new packs. Returns the bytes written.
    fn repack(&mut self, free_bytes: Option<u64>, tracker: &Arc<JobTracker>) -> Result<u64> {
        let candidates = self.select_packs_to_rewrite(free_bytes);
        self.progress.start_phase("rewriting packs");
        self.progress.set_total(candidates.iter().map(|number| self.needed.bytes[*number]).sum());
        let uploader = Uploader::new(self.repo, tracker);
        let copy_all = || {
            let mut packer = Packer::new(self.repo, &uploader)?;
            let mut repacked = HashSet::new();
            // A pack has blobs of one kind, so the packs of trees come last.
            let mut ordered = Vec::new();
            for number in candidates {
                let first =
                    self.blobs.index.table.row(self.blobs.index.packs[number].rows.start)?;
                ordered.push((first.blob.kind == BlobType::Tree, number));
            }
            ordered.sort_by_key(|(is_tree, _)| *is_tree);
            for (_, number) in ordered {
                tracker.require_running()?;
                let pack = &self.blobs.index.packs[number];
                // While a backup waits for this prune, only damaged packs are still rewritten.
                let can_wait = self.repo.state.is_backup_waiting.load(Ordering::Relaxed)
                    && !self.is_damaged(pack);
                if !can_wait && self.copy_needed_blobs(pack, &mut packer)? {
                    repacked.insert(number);
                }
            }
            packer.finish().map(|_| repacked)
        };
        self.repacked = copy_all().inspect_err(|_| uploader.delete_unindexed_packs())?;
        let written = uploader.written().bytes();
        Ok(written)
    }

    /// Copies the pack's needed blobs that are good. Returns `false` if one is damaged.
    fn copy_needed_blobs(&self, pack: &Pack, packer: &mut Packer) -> Result<bool> {
        let mut is_complete = true;
        for number in pack.rows.clone().filter(|row| self.needed.contains_row(*row)) {
            let blob = self.blobs.index.table.row(number)?.blob;
            let mut plain = vec![0; blob.size() as usize];
            let sealed = self.blobs.read_sealed(&pack.id, &blob);
            match sealed.and_then(|sealed| {
                self.repo.open_blob(&pack.id, &blob, &sealed, &mut plain).map(|()| sealed)
            }) {
                Ok(sealed) if blob.uncompressed_length.is_some() => {
                    packer.add(blob.kind, blob.id, sealed, plain.len() as u32)?
                }
                Ok(_) => packer.add(
                    blob.kind,
                    blob.id,
                    self.repo.cipher.seal_blob(&plain)?,
                    plain.len() as u32,
                )?,
                Err(e) if e.is_transient() => return Err(e),
                Err(_) => is_complete = false,
            }
            self.progress.add(blob.length.into());
        }
        Ok(is_complete)
    }

    /// Decides what happens to a pack. If `is_urgent`, an unused pack is deleted without being
    /// marked first.
    fn action_for(&self, number: usize, is_urgent: bool) -> PackAction {
        let pack = &self.blobs.index.packs[number];
        let is_needed = self.needed.bytes[number] > 0 && !self.repacked.contains(&number);
        let age = pack.time.map(|marked| self.repo.now().duration_since(marked));
        let is_due = age
            .is_some_and(|age| !age.is_negative() && age.unsigned_abs() >= self.repo.keep_delete);
        // A pack without rows has unknown content, which may be what a snapshot is missing.
        let may_hold_lost_blobs = pack.rows.is_empty()
            && (self.needed.has_lost_blobs || self.needed.unreadable_snapshot_error.is_some());
        let is_pinned_and_usable =
            || self.pinned.contains(&pack.id) && !pack.rows.is_empty() && !self.is_damaged(pack);
        // The order matters: every reason to keep a pack comes before its deletion.
        match pack.health {
            PackHealth::Missing => PackAction::DropFromIndex,
            _ if is_needed || is_pinned_and_usable() => PackAction::IndexAsUsed,
            _ if may_hold_lost_blobs => PackAction::LeaveUnchanged,
            _ if is_urgent || pack.is_marked && is_due => PackAction::Delete,
            _ if pack.is_marked && age.is_some() => PackAction::LeaveUnchanged,
            _ => PackAction::MarkForDeletion,
        }
    }

    /// Rewrites the index and deletes packs, and returns their size.
    fn delete_unused(&self, deletion: Deletion) -> Result<u64> {
        let is_urgent = deletion == Deletion::Immediate;
        self.progress.start_phase("deleting unused data");
        let index = &self.blobs.index;
        let actions: Vec<PackAction> =
            (0..index.packs.len()).map(|number| self.action_for(number, is_urgent)).collect();
        let packs_with = |wanted: PackAction| {
            index
                .packs
                .iter()
                .zip(&actions)
                .filter(move |(_, action)| **action == wanted)
                .map(|(pack, _)| pack)
        };
        let to_delete: Vec<Id> = packs_with(PackAction::Delete).map(|pack| pack.id).collect();
        // The packs that object lock has kept; `None` until the deletion has run.
        let mut locked = None;
        match self.rewrite_index(&actions) {
            // Without space for an index file, the packs must be deleted first. Until the index is
            // rewritten, `restic check` reports them as missing.
            Err(e) if e.kind == ErrorKind::NoSpace && is_urgent => {
                locked = Some(self.remove(FileType::Pack, &to_delete)?);
                match self.rewrite_index(&actions) {
                    Err(e) if e.kind == ErrorKind::NoSpace => tracing::warn!(
                        "the index can only be reduced when there is free space: {e}"
                    ),
                    result => result?,
                }
            }
            result => result?,
        }
        let locked: HashSet<Id> = locked
            .map_or_else(|| self.remove(FileType::Pack, &to_delete), Ok)?
            .into_iter()
            .collect();
        let deleted = || packs_with(PackAction::Delete).filter(|pack| !locked.contains(&pack.id));
        let removed: HashSet<Id> =
            deleted().chain(packs_with(PackAction::DropFromIndex)).map(|pack| pack.id).collect();
        // Forget what was known about the packs that are gone.
        let damaged = self.repo.load_damage()?;
        damaged.intersection(&removed).for_each(|pack| self.repo.clear_damage(pack));
        self.repo.state.damage.lock().retain(|pack| !removed.contains(pack));
        if packs_with(PackAction::DropFromIndex).any(|pack| self.pinned.contains(&pack.id)) {
            self.repo.state.wal_cache.lock().invalidate();
        }
        Ok(deleted().map(|pack| pack.size).sum())
    }

    /// Replaces the index files that are small, damaged or out of date.
    fn rewrite_index(&self, actions: &[PackAction]) -> Result<()> {
        let index = &self.blobs.index;
        let is_unchanged = |pack: &Pack, action: PackAction| {
            action == PackAction::LeaveUnchanged
                || action == PackAction::IndexAsUsed && pack.file.is_some() && !pack.is_marked
        };
        let changed: Vec<&Pack> = index
            .packs
            .iter()
            .zip(actions)
            .filter(|(pack, action)| !is_unchanged(pack, **action))
            .map(|(pack, _)| pack)
            .collect();
        let mut old_files: HashSet<Id> = index
            .files
            .iter()
            .filter(|(id, size)| **size < SMALL_INDEX_BYTES && !self.pinned.contains(id))
            .map(|(id, _)| *id)
            .collect();
        if changed.is_empty()
            && old_files.len() <= 1
            && index.redundant_files.is_empty()
            && index.damaged_files.is_empty()
        {
            return Ok(());
        }
        old_files.extend(changed.iter().filter_map(|pack| pack.file));
        old_files.extend(index.redundant_files.iter().chain(&index.damaged_files));
        let mut writer = IndexWriter::new(self.repo);
        for (pack, action) in index
            .packs
            .iter()
            .zip(actions)
            .filter(|(pack, _)| pack.file.is_none_or(|file| old_files.contains(&file)))
        {
            match action {
                PackAction::IndexAsUsed => writer.add_in_use(index.index_entry(pack)?)?,
                PackAction::LeaveUnchanged if pack.file.is_some() => {
                    writer.add(index.index_entry(pack)?, pack.is_marked)?
                }
                PackAction::MarkForDeletion => writer.add_marked_for_deletion(IndexPack {
                    time: Some(self.repo.now()),
                    ..index.index_entry(pack)?
                })?,
                PackAction::LeaveUnchanged | PackAction::Delete | PackAction::DropFromIndex => {}
            }
        }
        writer.flush()?;
        self.remove(FileType::Index, &Vec::from_iter(old_files)).map(drop)
    }

    /// Deletes objects, and returns those under object lock. Fails if the repository's lock has
    /// lapsed, as another program may then have reused the objects.
    fn remove(&self, kind: FileType, ids: &[Id]) -> Result<Vec<Id>> {
        let mut locked = Vec::new();
        for batch in ids.chunks(1000) {
            if self.lock.is_lost()? {
                return Err(put::lapsed_error(self.repo));
            }
            locked.extend(remove_unlocked(self.repo, kind, batch)?);
            self.progress.add(batch.len() as u64);
        }
        Ok(locked)
    }
}
