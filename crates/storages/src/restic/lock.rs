//! Locking a snapshot where the place can: everything that is needed to read it, and the record last,
//! so that a record that is locked is one whose data is.

use super::{Repo, blobs::Blobs, snapshots, survey};
use crate::workers::Workers;
use mainstay_drivers::progress::Progress;
use mainstay_model::{Result, Time};
use rustic_core::{FileType, Id};
use std::time::Duration;

/// Requests for locks on their way at a time.
const AT_ONCE: usize = 4;

/// Until when it is locked, by the place's clock; `None` where nothing can be.
pub fn lock(repo: &Repo, snapshot: &str, keep: Duration) -> Result<Option<Time>> {
    let Some(now) = repo.objects.lock_clock()? else { return Ok(None) };
    // Times in a lock have no fractions.
    let until = now + jiff::SignedDuration::from_secs(i64::try_from(keep.as_secs()).unwrap_or(i64::MAX / 4));
    let found = snapshots::get(repo, snapshot)?;
    let survey = survey::take(&Blobs::open(repo)?, &found.file.tree, &Progress::default())?;
    let packs = survey.packs.keys().map(|id| (FileType::Pack, *id));
    let mut work: Vec<(FileType, Id)> = packs.collect();
    for kind in [FileType::Index, FileType::Key, FileType::Config] {
        work.extend(repo.objects.list(kind)?.into_iter().map(|o| (kind, o.id)));
    }
    let objects = repo.objects.clone();
    Workers::new(AT_ONCE, AT_ONCE, move |(kind, id): &(FileType, Id)| objects.lock(*kind, id, until))?.for_each(work, Ok)?;
    repo.objects.lock(FileType::Snapshot, &found.id, until)?;
    Ok(Some(until.into()))
}
