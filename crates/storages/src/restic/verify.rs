//! Checks that snapshots could be restored, without restoring them.
//!
//! Wrong bytes are damage. A missing pack may have been pruned meanwhile, so it counts as damage
//! only if an index that was read afterwards still lists it.

use super::{
    blobs::Blobs,
    checked_read::{MAX_READ_BYTES, check_object},
    crypto::object_id,
    index::{Index, Pack, PackHealth, Scope},
    index_format::IndexPack,
    lanes::{self, SealedBlob},
    repo::Repo,
    snapshot_stats::{self, SnapshotStats},
    snapshots::{self, ParsedSnapshot},
};
use crate::{source::JobTracker, workers::Workers};
use jiff::{SignedDuration, Timestamp};
use mainstay_drivers::{progress::Progress, storage::ScrubDepth};
use mainstay_model::{Error, ErrorKind, Result};
use rustic_core::{FileType, Id, repofile::BlobType};
use std::{
    collections::HashSet,
    sync::{Arc, atomic::AtomicBool},
};

/// How long after a full read a pack counts as recently read.
const RECENT_READ_WINDOW: SignedDuration = SignedDuration::from_hours(1);
/// The number of reading threads. Each has a whole pack in memory.
const READERS: usize = 2;
/// The size of the buffer in which blobs are opened together. Larger blobs are opened one by one.
const GROUP_BYTES: usize = 4 << 20;

/// Verifies one snapshot, and returns the number of bytes that were checked.
pub fn verify(
    repo: &Repo,
    snapshot: &str,
    depth: ScrubDepth,
    progress: &Progress,
    abandoned: Arc<AtomicBool>,
) -> Result<u64> {
    let tracker = JobTracker::new(progress, abandoned);
    let mut verifier = PackVerifier::default();
    let mut parsed = snapshots::get(repo, snapshot)?;
    let mut blobs = Blobs::open(repo)?;
    if depth != ScrubDepth::Structure && recheck_damaged_packs(&blobs, depth, progress)? {
        blobs = Blobs::open(repo)?;
    }
    // A blob in a bad pack may have another good copy, so try again. Each round knows more bad
    // packs than the one before.
    loop {
        progress.start_phase("checking the structure");
        let stats = match check_structure(&mut blobs, &parsed, progress) {
            Err(e) if e.kind == ErrorKind::Integrity => {
                // The snapshot itself may have been deleted and pruned meanwhile.
                snapshots::get(repo, snapshot)?;
                return Err(verifier.first_damage.unwrap_or(e));
            }
            stats => stats?,
        };
        if depth == ScrubDepth::Structure {
            return Ok(stats.tree_bytes);
        }
        progress.start_phase("reading all data");
        if verifier.read_packs(
            &blobs,
            |pack| stats.packs.contains_key(&pack.id),
            depth,
            progress,
            &tracker,
        )? {
            return Ok(stats.packs.values().sum());
        }
        parsed = snapshots::get(repo, snapshot)?;
        blobs = Blobs::open(repo)?;
    }
}

/// Reads the snapshot's trees and record, and fails unless all its blobs are in sound packs.
/// `blobs` is replaced if it turns out to be out of date.
pub fn check_structure(
    blobs: &mut Blobs,
    parsed: &ParsedSnapshot,
    progress: &Progress,
) -> Result<SnapshotStats> {
    let attempt = |blobs: &Blobs| {
        let stats = snapshot_stats::collect(blobs, &parsed.file.tree, progress)?;
        snapshots::read_record(blobs, parsed).map(|_| stats)
    };
    let repo = &blobs.repo.clone();
    let mut stats = attempt(blobs);
    // Reading the trees may have revealed new damage.
    while stats
        .as_ref()
        .is_ok_and(|stats| stats.packs.keys().any(|pack| repo.state.damage.lock().is_damaged(pack)))
    {
        *blobs = Blobs::open(repo)?;
        stats = attempt(blobs);
    }
    // Object lock keeps a snapshot's packs, but not the index files that were merged or pruned
    // later. A view of the bucket at an earlier time cannot be repaired, so its unindexed packs
    // count as sound.
    if repo.objects.is_past_view()
        && blobs.index.scope != Scope::Everything
        && stats.as_ref().is_err_and(|e| e.kind == ErrorKind::Integrity)
    {
        let mut index = Index::read(repo, Scope::Everything)?;
        index
            .packs
            .iter_mut()
            .filter(|pack| pack.health == PackHealth::Unindexed)
            .for_each(|pack| pack.health = PackHealth::Sound);
        *blobs = Blobs::new(repo, index);
        stats = attempt(blobs);
    }
    stats.inspect_err(|e| {
        if e.kind == ErrorKind::Integrity {
            repo.state.wal_cache.lock().invalidate();
        }
    })
}

/// Reads the damaged packs again, as they may have been restored from a copy. Returns whether one
/// is good now. At any depth other than `Data`, it reads nothing.
pub fn recheck_damaged_packs(
    blobs: &Blobs,
    depth: ScrubDepth,
    progress: &Progress,
) -> Result<bool> {
    let mut is_any_repaired = false;
    for pack in blobs
        .index
        .packs
        .iter()
        .filter(|pack| pack.health == PackHealth::Damaged && depth == ScrubDepth::Data)
    {
        progress.start_phase("reading damaged packs again");
        match check_pack(&blobs.repo, &blobs.index.index_entry(pack)?) {
            Err(e) if e.is_transient() => return Err(e),
            Err(_) => {}
            Ok(()) => {
                blobs.repo.clear_damage(&pack.id);
                is_any_repaired = true;
            }
        }
    }
    Ok(is_any_repaired)
}

/// Reads packs for one verification, and remembers the results.
#[derive(Default)]
pub struct PackVerifier {
    good: HashSet<Id>,
    failed: HashSet<Id>,
    pub first_damage: Option<Error>,
    pub bytes: u64,
}

impl PackVerifier {
    /// Reads the wanted packs in full, and returns whether all were good. It continues after
    /// damage, so that the next backup reuses no damaged pack.
    pub fn read_packs(
        &mut self,
        blobs: &Blobs,
        wants: impl Fn(&Pack) -> bool,
        depth: ScrubDepth,
        progress: &Progress,
        tracker: &JobTracker,
    ) -> Result<bool> {
        let repo: &Repo = &blobs.repo;
        let index: &Index = &blobs.index;
        let since = match depth {
            ScrubDepth::Structure | ScrubDepth::Data => None,
            ScrubDepth::DataNotRecentlyRead => Some(repo.now() - RECENT_READ_WINDOW),
            ScrubDepth::DataNotReadSince(time) => {
                Some(Timestamp::from_microsecond(time.micros()).map_err(Error::internal)?)
            }
        };
        let is_known = |id: &Id| {
            let was_read = |since| repo.state.damage.lock().was_read_in(id, since..=repo.now());
            self.good.contains(id) || since.is_some_and(was_read)
        };
        let unread: Vec<&Pack> = index
            .packs
            .iter()
            .filter(|pack| pack.health == PackHealth::Sound && wants(pack) && !is_known(&pack.id))
            .collect();
        progress.set_total(unread.iter().map(|pack| pack.size).sum());
        let reader_repo = repo.clone();
        let mut readers = Workers::new(READERS, READERS, move |pack: &IndexPack| {
            Ok(check_pack(&reader_repo, pack))
        })?;
        let mut is_good = true;
        for pack in unread {
            tracker.require_running()?;
            if let Some((pack, result)) = readers.push(index.index_entry(pack)?)? {
                is_good &= self.record_result(repo, &pack, result, progress)?;
            }
        }
        while let Some((pack, result)) = readers.pop()? {
            is_good &= self.record_result(repo, &pack, result, progress)?;
        }
        Ok(is_good)
    }

    /// Records the result of reading a pack, and returns whether the pack was good.
    fn record_result(
        &mut self,
        repo: &Repo,
        pack: &IndexPack,
        result: Result<()>,
        progress: &Progress,
    ) -> Result<bool> {
        progress.add(pack.size());
        let Err(e) = result else {
            repo.state.damage.lock().record_read(pack.id, repo.now());
            self.good.insert(pack.id);
            self.bytes += pack.size();
            return Ok(true);
        };
        if e.is_transient() {
            return Err(e);
        }
        // A pack that fails once may have been pruned. A second failure proves damage, because the
        // caller has read the index again in between, and that still had the pack.
        let has_failed_before = !self.failed.insert(pack.id);
        if has_failed_before {
            if e.kind != ErrorKind::Integrity {
                return Err(e);
            }
            repo.mark_damaged(&pack.id);
        }
        if repo.state.damage.lock().is_damaged(&pack.id) {
            self.first_damage.get_or_insert(e);
        }
        Ok(false)
    }
}

/// Verifies a pack's hash, which covers each of its bytes. Each blob is also decrypted,
/// decompressed and compared with its own hash.
fn check_pack(repo: &Repo, pack: &IndexPack) -> Result<()> {
    let id = &pack.id;
    let size = pack.size();
    let objects = repo.objects.as_ref();
    // The check of the structure has opened the trees, and those of a large database would not fit
    // into memory twice.
    if size > MAX_READ_BYTES && pack.blobs.iter().all(|blob| blob.kind == BlobType::Tree) {
        return repo.track_read(|| check_object(objects, FileType::Pack, id, size));
    }
    // Read the pack once, so that the hashed bytes are the opened ones, and it takes one request.
    objects.drop_cached(FileType::Pack, id);
    let bytes = repo.track_read(|| objects.read_at(FileType::Pack, id, 0, size as usize))?;
    if object_id(&bytes) != *id {
        return Err(repo.report_damage(id, "its content does not match its hash"));
    }
    let stored: Vec<SealedBlob> = pack
        .blobs
        .iter()
        .map(|blob| (blob, bytes.get(blob.offset as usize..blob.end() as usize)))
        .collect();
    let mut group = vec![0; GROUP_BYTES];
    let mut next = 0;
    while let Some(&(blob, sealed)) = stored.get(next) {
        if let Some(opened) = lanes::open_group(&repo.cipher, &stored[next..], &mut group) {
            next += opened.len();
            continue;
        }
        let sealed = sealed
            .ok_or_else(|| repo.report_damage(id, "the index refers to data after its end"))?;
        repo.open_blob(id, blob, sealed, &mut vec![0; blob.size() as usize])?;
        next += 1;
    }
    Ok(())
}
