//! Applies object lock to a snapshot, if the storage supports it. Every object needed to read the
//! snapshot is locked, and its record last, so a locked record implies locked data.

use super::{
    blobs::Blobs,
    index::{Index, Scope},
    repo::Repo,
    snapshot_stats, snapshots,
};
use crate::workers::Workers;
use mainstay_drivers::{progress::Progress, storage::WAL_KIND};
use mainstay_model::{Result, Time};
use rustic_core::{FileType, Id};
use std::{collections::HashSet, time::Duration};

/// The most concurrent requests for locks.
const CONCURRENCY: usize = 4;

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
    let needed_objects = |scope| {
        let blobs = Blobs::new(repo, Index::read(repo, scope)?);
        let packs = snapshot_stats::collect(&blobs, &parsed.file.tree, &Progress::default())?.packs;
        let files: HashSet<Id> = blobs
            .index
            .packs
            .iter()
            .filter(|pack| packs.contains_key(&pack.id))
            .filter_map(|pack| pack.file)
            .collect();
        let packs = packs.into_keys().map(|id| (FileType::Pack, id));
        Ok(packs.chain(files.into_iter().map(|id| (FileType::Index, id))).collect())
    };
    // A WAL part is locked every hour, and the small index files list its packs, so try those
    // first.
    let is_wal = parsed.label.as_ref().is_some_and(|label| label.kind == WAL_KIND);
    let recent: Option<Result<Vec<(FileType, Id)>>> =
        is_wal.then(|| needed_objects(Scope::SmallFiles));
    let mut to_lock =
        recent.filter(Result::is_ok).unwrap_or_else(|| needed_objects(Scope::Indexed))?;
    for kind in [FileType::Key, FileType::Config] {
        to_lock.extend(repo.objects.list(kind)?.into_iter().map(|object| (kind, object.id)));
    }
    let objects = repo.objects.clone();
    Workers::new(CONCURRENCY, CONCURRENCY, move |(kind, id): &(FileType, Id)| {
        objects.lock(*kind, id, until)
    })?
    .for_each(to_lock, Ok)?;
    repo.objects.lock(FileType::Snapshot, &parsed.id, until)?;
    Ok(Some(until.into()))
}
