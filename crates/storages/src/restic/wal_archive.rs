//! Stores a part of a WAL archive, at a cost that depends on nothing but the part.
//!
//! A part is stored again every few seconds with more WAL in it. It shares chunks only with the
//! part before it, whose chunks are kept in memory, so the repository's index is never read. As
//! long as that snapshot exists, no prune of any program removes them.

use super::{
    blobs::Blobs,
    checked_read::read_object,
    crypto::BlobId,
    index::Index,
    index_format::IndexPack,
    packer::{Packer, Uploader},
    put::{self, SnapshotContents},
    repo::Repo,
    snapshots, traffic,
    trees::FileChunks,
    wal_cache::LastPart,
    wal_lock::WalLock,
};
use crate::source::{JobTracker, validate_label};
use mainstay_drivers::{
    progress::Progress,
    storage::{SnapshotLabel, SnapshotSource, StoredSnapshot},
};
use mainstay_model::{BackupId, Error, Result};
use rustic_core::{FileType, Id};
use std::{
    cmp::Reverse,
    collections::{HashMap, HashSet, VecDeque},
    sync::{Arc, atomic::AtomicBool},
};

/// How many snapshots are searched for a part whose reply was lost. Such a part is retried before
/// any other, so it is one of the newest.
const NEWEST_SNAPSHOTS: usize = 4;

/// Stores a part, unless an earlier call has published it. After a failure, the packs that no index
/// file lists are deleted.
pub fn put(
    repo: &Repo,
    label: &SnapshotLabel,
    source: Box<dyn SnapshotSource>,
    progress: &Progress,
    abandoned: Arc<AtomicBool>,
    wal_lock: &Arc<WalLock>,
) -> Result<StoredSnapshot> {
    validate_label(label)?;
    if let Some(stored) = find_published(repo, label)? {
        return Ok(stored);
    }
    let tracker = JobTracker::new(progress, abandoned);
    let lock =
        wal_lock.for_upload(repo, || put::take_shared_lock(repo, label, progress, &tracker))?;
    let uploader = Uploader::new(repo, &tracker);
    let attempt = || {
        let mut packs = reusable_packs(repo)?;
        let blobs = Arc::new(Blobs::new(repo, Index::with_packs(repo, &packs)));
        let packer = Packer::new(repo, &uploader)?.collect_index_files();
        let contents = put::store(blobs, None, packer, label, source, progress, &tracker)?;
        packs.extend(contents.index_files.iter().flat_map(|(_, file)| file.packs.clone()));
        retain_used_blobs(&mut packs, &contents, &tracker)?;
        if lock.has_lapsed() {
            return Err(put::lapsed_error(repo));
        }
        publish(repo, label, contents, packs, &uploader, &tracker)
    };
    traffic::with_progress(repo, progress, || uploader.is_busy(), attempt)
        .inspect_err(|_| uploader.delete_unindexed_packs())
}

/// Returns the part if an earlier call has published it and its reply was lost.
fn find_published(repo: &Repo, label: &SnapshotLabel) -> Result<Option<StoredSnapshot>> {
    let cached = repo.state.wal_cache.lock().published.clone();
    let published = cached.map_or_else(|| read_newest(repo), Ok)?;
    let candidates = published
        .iter()
        .filter(|(backup, _)| *backup == label.backup)
        .map(|(_, snapshot)| *snapshot)
        .collect();
    repo.state.wal_cache.lock().published.get_or_insert(published);
    put::find_published(repo, label, candidates)
}

/// Reads the newest snapshot files, and returns the backup ID and the snapshot ID of each.
fn read_newest(repo: &Repo) -> Result<VecDeque<(BackupId, Id)>> {
    let mut listed = repo.objects.list(FileType::Snapshot)?;
    listed.sort_by_key(|object| Reverse(object.modified));
    let records =
        snapshots::read_all(repo, listed.iter().take(NEWEST_SNAPSHOTS).map(|object| object.id))?;
    Ok(records
        .sound
        .into_iter()
        .filter_map(|parsed| Some((parsed.label?.backup, parsed.id)))
        .collect())
}

/// Returns the undamaged packs of the previous part, if its snapshot still exists.
fn reusable_packs(repo: &Repo) -> Result<Vec<IndexPack>> {
    let last = {
        let cache = repo.state.wal_cache.lock();
        cache.last.clone().filter(|_| !cache.is_invalid)
    };
    let Some(last) = last else { return Ok(vec![]) };
    match read_object(repo.objects.as_ref(), FileType::Snapshot, &last.snapshot) {
        Err(e) if e.is_transient() => Err(e),
        Err(_) => Ok(vec![]),
        Ok(_) => {
            let damage = repo.state.damage.lock();
            Ok(last.packs.iter().filter(|pack| !damage.is_damaged(&pack.id)).cloned().collect())
        }
    }
}

/// Drops the blobs that the new part does not use, and checks that its chunks add up to the bytes
/// read.
fn retain_used_blobs(
    packs: &mut Vec<IndexPack>,
    contents: &SnapshotContents,
    tracker: &JobTracker,
) -> Result<()> {
    let chunks = FileChunks::new(&contents.chunks, 0..contents.chunks.len())
        .collect::<Result<Vec<BlobId>>>()?;
    let sizes: HashMap<BlobId, u64> =
        packs.iter().flat_map(|pack| &pack.blobs).map(|blob| (blob.id, blob.size())).collect();
    if chunks.iter().map(|id| sizes.get(id)).sum::<Option<u64>>() != Some(tracker.bytes()) {
        return Err(Error::integrity(
            "the stored part of the WAL archive is different from its source, and was discarded",
        ));
    }
    let used: HashSet<&BlobId> = chunks.iter().collect();
    packs.iter_mut().for_each(|pack| pack.blobs.retain(|blob| used.contains(&blob.id)));
    packs.retain(|pack| !pack.blobs.is_empty());
    Ok(())
}

/// Writes the part's snapshot file, and caches its `packs` for the next upload to reuse.
fn publish(
    repo: &Repo,
    label: &SnapshotLabel,
    mut contents: SnapshotContents,
    packs: Vec<IndexPack>,
    uploader: &Uploader,
    tracker: &JobTracker,
) -> Result<StoredSnapshot> {
    let written = uploader.written().clone();
    let older_packs =
        packs.iter().filter(|pack| written.packs.iter().all(|(id, _)| *id != pack.id)).count();
    repo.state.wal_cache.lock().index_files.extend(std::mem::take(&mut contents.index_files));
    let _guard = repo.state.publishing.lock();
    if let Some(stored) = find_published(repo, label)? {
        return Ok(stored);
    }
    let check = put::read_back_check(
        &written,
        if older_packs > 0 { "; the rest was read back with earlier parts" } else { "" },
    );
    // Forget the newest snapshots for now: the snapshot file may exist even if its write fails.
    let published = repo.state.wal_cache.lock().published.take();
    let (snapshot, stored) = put::write_record(repo, contents, &written, tracker, check)?;
    let mut cache = repo.state.wal_cache.lock();
    let earlier = published.into_iter().flatten().take(NEWEST_SNAPSHOTS - 1);
    cache.published = Some([(label.backup.clone(), snapshot)].into_iter().chain(earlier).collect());
    cache.last = Some(Arc::new(LastPart { snapshot, packs }));
    // A part that reused no older pack is a clean start, so the next part may reuse its packs.
    if older_packs == 0 {
        cache.is_invalid = false;
    }
    Ok(stored)
}
