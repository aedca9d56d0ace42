//! Applies object lock to a snapshot, if the storage supports it. Every object needed to read the
//! snapshot is locked, and its record (the snapshot file) last, so a locked record implies locked
//! data. Objects that later take the place of locked ones get their locks: key files, merged index
//! files, rewritten packs.

use super::{
    blobs::Blobs,
    index::{Index, Scope},
    repo::Repo,
    snapshot_stats, snapshots,
};
use crate::workers::Workers;
use jiff::Timestamp;
use mainstay_drivers::{progress::Progress, storage::WAL_KIND};
use mainstay_model::{Error, ErrorCode, ErrorKind, Result, Time};
use rustic_core::{FileType, Id, TreeId};
use std::{
    cmp::Reverse,
    collections::{HashMap, HashSet},
    time::{Duration, SystemTime},
};

/// The most concurrent requests for locks.
const CONCURRENCY: usize = 4;
const MAX_ATTEMPTS: usize = 5;

/// Locks the snapshot for `duration`. Returns when the lock ends by the storage's clock, or `None`
/// if the storage has no object lock.
pub fn lock(repo: &Repo, snapshot: &str, duration: Duration) -> Result<Option<Time>> {
    let Some(now) = repo.objects.object_lock_time()? else { return Ok(None) };
    // Retention times have no fractions of a second.
    let until = now
        + jiff::SignedDuration::from_secs(
            i64::try_from(duration.as_secs()).unwrap_or(i64::MAX / 4),
        );
    let parsed = snapshots::get(repo, snapshot)?;
    let needed_in =
        |scope| needed_objects(&Blobs::new(repo, Index::read(repo, scope)?), &parsed.file.tree);
    // A WAL part is locked every hour, and the small index files list its packs, so try those
    // first.
    let is_wal = parsed.label.as_ref().is_some_and(|label| label.kind == WAL_KIND);
    for _ in 0..MAX_ATTEMPTS {
        let recent = is_wal.then(|| needed_in(Scope::SmallFiles)).filter(Result::is_ok);
        let mut to_lock = recent.unwrap_or_else(|| needed_in(Scope::Indexed))?;
        for kind in [FileType::Key, FileType::Config] {
            to_lock.extend(repo.objects.list(kind)?.into_iter().map(|object| (kind, object.id)));
        }
        match lock_objects(repo, to_lock.clone(), until) {
            Err(e) if e.kind == ErrorKind::Integrity && has_replaced_index(repo, &to_lock)? => {
                continue;
            }
            locked => locked?,
        }
        repo.objects.lock(FileType::Snapshot, &parsed.id, until)?;
        return Ok(Some(until.into()));
    }
    let message = format!("the index at {} keeps changing", repo.objects.location());
    Err(Error::unavailable(ErrorCode::RepositoryChanged, message))
}

/// Whether a merge or a prune has replaced one of the index files among these objects.
fn has_replaced_index(repo: &Repo, objects: &[(FileType, Id)]) -> Result<bool> {
    let listed = repo.objects.list(FileType::Index)?;
    let listed: HashSet<Id> = listed.into_iter().map(|object| object.id).collect();
    Ok(objects.iter().any(|(kind, id)| *kind == FileType::Index && !listed.contains(id)))
}

/// Returns the packs that a snapshot needs, and the index files that list them.
fn needed_objects(blobs: &Blobs, root: &TreeId) -> Result<Vec<(FileType, Id)>> {
    let packs = snapshot_stats::collect(blobs, root, &Progress::default())?.packs;
    let needed = blobs.index.packs.iter().filter(|pack| packs.contains_key(&pack.id));
    let files: HashSet<Id> = needed.filter_map(|pack| pack.file).collect();
    let packs = packs.into_keys().map(|id| (FileType::Pack, id));
    Ok(packs.chain(files.into_iter().map(|id| (FileType::Index, id))).collect())
}

fn lock_objects(repo: &Repo, to_lock: Vec<(FileType, Id)>, until: Timestamp) -> Result<()> {
    let objects = repo.objects.clone();
    let lock = move |(kind, id): &(FileType, Id)| objects.lock(*kind, id, until);
    Workers::new(CONCURRENCY, CONCURRENCY, lock)?.for_each(to_lock, Ok)
}

/// The state of a repository in which something is still locked.
struct Locked {
    /// The current time by the storage's clock.
    now: Timestamp,
    /// The end of the longest lock. The config has it, as every snapshot needs that.
    longest: Timestamp,
}

/// Returns `None` if nothing in the repository is locked.
fn find_locked(repo: &Repo) -> Result<Option<Locked>> {
    let Some(longest) = repo.objects.lock_end(FileType::Config, &Id::default())? else {
        return Ok(None);
    };
    let now = repo.objects.object_lock_time()?.filter(|now| *now < longest);
    Ok(now.map(|now| Locked { now, longest }))
}

/// Locks all key files for as long as any snapshot is locked.
pub fn lock_keys(repo: &Repo) -> Result<()> {
    let Some(locked) = find_locked(repo)? else { return Ok(()) };
    let keys = repo.objects.list(FileType::Key)?;
    lock_objects(repo, keys.iter().map(|key| (FileType::Key, key.id)).collect(), locked.longest)
}

/// Gives the `new` index files the longest lock of the `old` ones, which they replace.
pub fn lock_merged(repo: &Repo, old: &[Id], new: &[Id]) -> Result<()> {
    let Some(locked) = find_locked(repo)? else { return Ok(()) };
    let objects = repo.objects.clone();
    let read_end = move |id: &Id| objects.lock_end(FileType::Index, id);
    let mut longest: Option<Timestamp> = None;
    Workers::new(CONCURRENCY, CONCURRENCY, read_end)?.for_each(old.to_vec(), |end| {
        longest = longest.max(end);
        Ok(())
    })?;
    let Some(until) = longest.filter(|end| *end > locked.now) else { return Ok(()) };
    lock_objects(repo, new.iter().map(|id| (FileType::Index, *id)).collect(), until)
}

/// Locks the objects that a locked snapshot needs, and that were written after it, as by a prune.
/// It relies on nothing but the storage, so it makes up for an interrupted run. A snapshot that
/// fails does not stop the others.
pub fn lock_rewritten(repo: &Repo) -> Result<()> {
    let Some(locked) = find_locked(repo)? else { return Ok(()) };
    let mut records = vec![];
    for record in repo.objects.list(FileType::Snapshot)? {
        // A record that is gone by now needs no lock.
        let end = match repo.objects.lock_end(FileType::Snapshot, &record.id) {
            Err(e) if e.is_transient() => return Err(e),
            end => end.unwrap_or_default(),
        };
        records.extend(end.filter(|end| *end > locked.now).map(|end| (end, record)));
    }
    // The longest lock comes first, so that each object is locked only once.
    records.sort_by_key(|(end, _)| Reverse(*end));
    let blobs = Blobs::open(repo)?;
    let mut written_at: HashMap<Id, SystemTime> = HashMap::new();
    for kind in [FileType::Pack, FileType::Index] {
        written_at
            .extend(repo.objects.list(kind)?.iter().map(|object| (object.id, object.modified)));
    }
    let mut result = lock_keys(repo);
    for (end, record) in records {
        let mut lock_newer = || -> Result<()> {
            let parsed = snapshots::get(repo, &record.id.to_hex())?;
            let mut newer = needed_objects(&blobs, &parsed.file.tree)?;
            newer.retain(|(_, id)| written_at.get(id).is_some_and(|at| *at >= record.modified));
            lock_objects(repo, newer.clone(), end)?;
            for (_, id) in newer {
                written_at.remove(&id);
            }
            Ok(())
        };
        result = result.and(lock_newer());
    }
    result
}
