//! Frees the space that no snapshot needs, and moves what is still good out of damaged packs.
//!
//! A pack is first marked in the index, and deleted by a prune a day later, as a reader or another
//! program may still use it. Where the disk is nearly full, it is deleted at once. New packs and
//! index files are read back before anything that they replace is removed.
//!
//! No backup of this process runs meanwhile, but the archive goes on. The packs that it writes or
//! builds on are left alone.

use super::{
    blobs::Blobs,
    index::{Index, Pack, PackHealth, Scope},
    index_files::{IndexWriter, SMALL},
    index_format::IndexPack,
    needed_blobs::NeededBlobs,
    packer::{Packer, Uploader},
    put,
    repo::{PACK_BYTES, Repo},
    repository_lock::{self, Lock},
    snapshots,
    upkeep::remove_unlocked,
};
use crate::source::Tally;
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

/// With less room than this space comes back at once, and not a day later.
const LITTLE: u64 = 1 << 30;
/// One part in so many may be unused before packs are rewritten for it.
const UNUSED_SHARE: u64 = 20;
/// Small packs are joined when there are more than this.
const SMALL_PACKS: usize = 20;

pub struct PruneReport {
    pub freed: u64,
    /// Why all data was kept.
    pub doubt: Option<Error>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum PackAction {
    /// The index names it as being in use.
    Keep,
    /// Its entry stays as it is, if it has one.
    Leave,
    Mark,
    Delete,
    /// It is not there, and only its entry is removed.
    Forget,
}

struct Prune<'a> {
    repo: &'a Repo,
    lock: Lock,
    blobs: Blobs,
    needs: NeededBlobs,
    /// The packs of the archive's current part, and the index files that were written during this
    /// prune.
    pinned: HashSet<Id>,
    /// The packs whose needed blobs were copied to new ones.
    emptied: HashSet<usize>,
    progress: &'a Progress,
}

pub fn prune(repo: &Repo, progress: &Progress, abandoned: Arc<AtomicBool>) -> Result<PruneReport> {
    let _one = repo.site.index_files.lock();
    let lock = Lock::take(repo, true, |by| Err(repository_lock::locked(repo, by)))?;
    let tally = Tally::new(progress, abandoned);
    // In this order: a part that is published in between has its packs in one of the two.
    let uploads = repo.site.uploads.watch();
    let mut pinned = repo.site.archive.lock().packs();
    progress.start_phase("finding the data that is still needed");
    let records = snapshots::all(repo)?;
    let blobs = Blobs::new(repo, Index::read(repo, Scope::Everything)?);
    pinned.extend(
        blobs
            .index
            .packs
            .iter()
            .map(|pack| pack.id)
            .chain(blobs.index.files.keys().copied())
            .filter(|id| uploads.has(id)),
    );
    let needs = NeededBlobs::find(&blobs, &records, progress, &tally)?;
    let mut prune = Prune { repo, lock, blobs, needs, pinned, emptied: HashSet::new(), progress };
    let free = repo.objects.free().ok().flatten();
    let repacked = prune.repack(free, &tally);
    let is_full = repacked.as_ref().is_err_and(|e| e.kind == ErrorKind::NoSpace);
    let added = if is_full { 0 } else { repacked? };
    let deleted = match prune.apply(is_full || free.is_some_and(|free| free < LITTLE)) {
        Err(e) if e.kind == ErrorKind::NoSpace => prune.apply(true)?,
        deleted => deleted?,
    };
    repo.set_aside();
    *repo.site.pruned_at.lock() = Some(repo.now());
    Ok(PruneReport { freed: deleted.saturating_sub(added), doubt: prune.needs.doubt })
}

impl Prune<'_> {
    fn is_damaged(&self, pack: &Pack) -> bool {
        self.repo.site.damage.lock().has(&pack.id)
    }

    /// The numbers of the packs to rewrite: the damaged ones, the small ones, and those with the
    /// most unused data.
    fn candidates(&self, free: Option<u64>) -> Vec<usize> {
        let packs = &self.blobs.index.packs;
        let needed = &self.needs.bytes;
        let mut used: Vec<usize> = (0..packs.len()).filter(|n| needed[*n] > 0).collect();
        let unused = |n: &usize| packs[*n].size.saturating_sub(needed[*n]);
        let allowed = used.iter().map(|n| needed[*n]).sum::<u64>() / UNUSED_SHARE;
        let mut excess = used.iter().map(unused).sum::<u64>().saturating_sub(allowed);
        let is_small = |n: &usize| packs[*n].size < PACK_BYTES as u64 / 16;
        let has_many_small = used.iter().filter(|n| is_small(n)).count() > SMALL_PACKS;
        let mut room = free.map_or(u64::MAX, |free| free / 4);
        used.sort_by_key(|n| {
            (!self.is_damaged(&packs[*n]), needed[*n] * 1000 / packs[*n].size.max(1))
        });
        used.retain(|n| {
            let pack = &packs[*n];
            let has_unused = pack.rows.clone().any(|row| !self.needs.has(row));
            let is_wasteful = excess > 0 && has_unused || has_many_small && is_small(n);
            let is_chosen = (self.is_damaged(pack)
                || is_wasteful && !self.pinned.contains(&pack.id))
                && needed[*n] <= room;
            if is_chosen {
                excess = excess.saturating_sub(unused(n));
                room -= needed[*n];
            }
            is_chosen
        });
        // Blobs that were written together are read together.
        used.sort_by_key(|n| (packs[*n].time, *n));
        used
    }

    /// Returns the bytes that were written.
    fn repack(&mut self, free: Option<u64>, tally: &Arc<Tally>) -> Result<u64> {
        let candidates = self.candidates(free);
        self.progress.start_phase("rewriting packs");
        self.progress.set_total(candidates.iter().map(|n| self.needs.bytes[*n]).sum());
        let uploader = Uploader::new(self.repo, tally);
        let copy_all = || {
            let mut packer = Packer::new(self.repo, &uploader)?;
            let mut emptied = HashSet::new();
            // A pack has blobs of one kind, so the packs of trees come last.
            let mut ordered = Vec::new();
            for number in candidates {
                let first =
                    self.blobs.index.table.row(self.blobs.index.packs[number].rows.start)?;
                ordered.push((first.blob.kind == BlobType::Tree, number));
            }
            ordered.sort_by_key(|(is_tree, _)| *is_tree);
            for (_, number) in ordered {
                tally.verdict()?;
                let pack = &self.blobs.index.packs[number];
                let can_wait =
                    self.repo.site.is_wanted.load(Ordering::Relaxed) && !self.is_damaged(pack);
                if !can_wait && self.copy(pack, &mut packer)? {
                    emptied.insert(number);
                }
            }
            packer.finish().map(|_| emptied)
        };
        self.emptied = copy_all().inspect_err(|_| uploader.abandon())?;
        let written = uploader.written().bytes();
        Ok(written)
    }

    /// Copies the needed blobs that are good. `false` if one is not.
    fn copy(&self, pack: &Pack, packer: &mut Packer) -> Result<bool> {
        let mut is_complete = true;
        for number in pack.rows.clone().filter(|row| self.needs.has(*row)) {
            let blob = self.blobs.index.table.row(number)?.blob;
            let mut plain = vec![0; blob.size() as usize];
            let sealed = self.blobs.sealed(&pack.id, &blob);
            match sealed.and_then(|sealed| {
                self.repo.open_blob(&pack.id, &blob, &sealed, &mut plain).map(|()| sealed)
            }) {
                Ok(sealed) if blob.uncompressed_length.is_some() => {
                    packer.add(blob.kind, blob.id, sealed, plain.len() as u32)?
                }
                Ok(_) => packer.add(
                    blob.kind,
                    blob.id,
                    self.repo.seal.close_blob(&plain)?,
                    plain.len() as u32,
                )?,
                Err(e) if e.is_transient() => return Err(e),
                Err(_) => is_complete = false,
            }
            self.progress.add(blob.length.into());
        }
        Ok(is_complete)
    }

    fn fate(&self, number: usize, at_once: bool) -> PackAction {
        let pack = &self.blobs.index.packs[number];
        let is_needed = self.needs.bytes[number] > 0 && !self.emptied.contains(&number);
        let age = pack.time.map(|marked| self.repo.now().duration_since(marked));
        let is_due = age
            .is_some_and(|age| !age.is_negative() && age.unsigned_abs() >= self.repo.keep_delete);
        let may_have_lost_data =
            pack.rows.is_empty() && (self.needs.has_lost || self.needs.doubt.is_some());
        match pack.standing {
            PackHealth::Missing => PackAction::Forget,
            _ if is_needed
                || self.pinned.contains(&pack.id)
                    && !pack.rows.is_empty()
                    && !self.is_damaged(pack) =>
            {
                PackAction::Keep
            }
            _ if may_have_lost_data => PackAction::Leave,
            _ if at_once || pack.is_marked && is_due => PackAction::Delete,
            _ if pack.is_marked && age.is_some() => PackAction::Leave,
            _ => PackAction::Mark,
        }
    }

    /// Rewrites the index and deletes packs. Returns their size.
    fn apply(&self, at_once: bool) -> Result<u64> {
        self.progress.start_phase("deleting unused data");
        let index = &self.blobs.index;
        let fates: Vec<PackAction> =
            (0..index.packs.len()).map(|number| self.fate(number, at_once)).collect();
        let with_fate = |wanted: PackAction| {
            index
                .packs
                .iter()
                .zip(&fates)
                .filter(move |(_, fate)| **fate == wanted)
                .map(|(pack, _)| pack)
        };
        let doomed: Vec<Id> = with_fate(PackAction::Delete).map(|pack| pack.id).collect();
        let mut locked = None;
        match self.rewrite_index(&fates) {
            // Without room for an index file, the packs have to go first. Until the index is
            // rewritten, `restic check` misses them.
            Err(e) if e.kind == ErrorKind::NoSpace && at_once => {
                locked = Some(self.remove(FileType::Pack, &doomed)?);
                match self.rewrite_index(&fates) {
                    Err(e) if e.kind == ErrorKind::NoSpace => tracing::warn!(
                        "the index can only be reduced when there is free space: {e}"
                    ),
                    done => done?,
                }
            }
            done => done?,
        }
        let locked: HashSet<Id> =
            locked.map_or_else(|| self.remove(FileType::Pack, &doomed), Ok)?.into_iter().collect();
        let deleted = || with_fate(PackAction::Delete).filter(|pack| !locked.contains(&pack.id));
        let gone: HashSet<Id> =
            deleted().chain(with_fate(PackAction::Forget)).map(|pack| pack.id).collect();
        let known = self.repo.load_damage()?;
        known.intersection(&gone).for_each(|pack| self.repo.clear_damage(pack));
        self.repo.site.damage.lock().retain(|pack| !gone.contains(pack));
        if with_fate(PackAction::Forget).any(|pack| self.pinned.contains(&pack.id)) {
            self.repo.site.archive.lock().doubt();
        }
        Ok(deleted().map(|pack| pack.size).sum())
    }

    /// Replaces the files that are small, damaged or out of date.
    fn rewrite_index(&self, fates: &[PackAction]) -> Result<()> {
        let index = &self.blobs.index;
        let is_unchanged = |pack: &Pack, fate: PackAction| {
            fate == PackAction::Leave
                || fate == PackAction::Keep && pack.file.is_some() && !pack.is_marked
        };
        let changed: Vec<&Pack> = index
            .packs
            .iter()
            .zip(fates)
            .filter(|(pack, fate)| !is_unchanged(pack, **fate))
            .map(|(pack, _)| pack)
            .collect();
        let mut files: HashSet<Id> = index
            .files
            .iter()
            .filter(|(id, size)| **size < SMALL && !self.pinned.contains(id))
            .map(|(id, _)| *id)
            .collect();
        if changed.is_empty()
            && files.len() <= 1
            && index.redundant_files.is_empty()
            && index.damaged_files.is_empty()
        {
            return Ok(());
        }
        files.extend(changed.iter().filter_map(|pack| pack.file));
        files.extend(index.redundant_files.iter().chain(&index.damaged_files));
        let mut writer = IndexWriter::new(self.repo);
        for (pack, fate) in index
            .packs
            .iter()
            .zip(fates)
            .filter(|(pack, _)| pack.file.is_none_or(|file| files.contains(&file)))
        {
            match fate {
                PackAction::Keep => writer.add(index.entry(pack)?, false)?,
                PackAction::Leave if pack.file.is_some() => {
                    writer.add(index.entry(pack)?, pack.is_marked)?
                }
                PackAction::Mark => writer
                    .add(IndexPack { time: Some(self.repo.now()), ..index.entry(pack)? }, true)?,
                PackAction::Leave | PackAction::Delete | PackAction::Forget => {}
            }
        }
        writer.flush()?;
        self.remove(FileType::Index, &Vec::from_iter(files)).map(drop)
    }

    /// After a long pause of this process, another program may have ignored the lock and built on
    /// what is to be removed.
    fn remove(&self, kind: FileType, ids: &[Id]) -> Result<Vec<Id>> {
        let mut locked = Vec::new();
        for batch in ids.chunks(1000) {
            if self.lock.has_lapsed() {
                return Err(put::lapsed(self.repo));
            }
            locked.extend(remove_unlocked(self.repo, kind, batch)?);
            self.progress.add(batch.len() as u64);
        }
        Ok(locked)
    }
}
