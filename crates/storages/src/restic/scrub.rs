//! Checks a whole repository in one pass, and repairs what can be repaired from the repository
//! itself.

use super::{
    blobs::Blobs,
    index::PackHealth,
    keys, prune,
    repo::Repo,
    snapshots,
    verify::{VerifyProgress, find_repaired, structure},
};
use crate::source::Tally;
use mainstay_drivers::{
    progress::Progress,
    storage::{ScrubDepth, ScrubReport},
};
use mainstay_model::{Error, ErrorKind, Result};
use rustic_core::{FileType, Id};
use std::{
    collections::HashMap,
    sync::{Arc, atomic::AtomicBool},
};

pub fn scrub(
    repo: &Repo,
    wanted: &[String],
    depth: ScrubDepth,
    progress: &Progress,
    abandoned: Arc<AtomicBool>,
) -> Result<ScrubReport> {
    let was_new =
        depth == ScrubDepth::Structure && std::mem::take(&mut repo.site.damage.lock().is_new);
    check(repo, wanted, depth, progress, &Tally::new(progress, abandoned))
        .inspect_err(|_| repo.site.damage.lock().is_new |= was_new)
}

fn check(
    repo: &Repo,
    wanted: &[String],
    depth: ScrubDepth,
    progress: &Progress,
    tally: &Tally,
) -> Result<ScrubReport> {
    let mut reading = VerifyProgress::default();
    let mut blobs = Blobs::open(repo)?;
    if depth != ScrubDepth::Structure {
        if find_repaired(&blobs, depth, progress)? {
            blobs = Blobs::open(repo)?;
        }
        progress.start_phase("reading all data");
        while !reading.read(&blobs, |_| true, depth, progress, tally)? {
            blobs = Blobs::open(repo)?;
        }
    }
    progress.start_phase("checking the structure of all backups");
    let mut damaged = HashMap::new();
    for snapshot in wanted {
        tally.verdict()?;
        let checked = snapshots::get(repo, snapshot)
            .and_then(|found| structure(&mut blobs, &found, progress));
        match checked {
            Err(e) if matches!(e.kind, ErrorKind::Integrity | ErrorKind::NotFound) => {
                _ = damaged.insert(snapshot.clone(), e.message);
            }
            checked => drop(checked?),
        }
    }
    let is_bad =
        |id: &Id, standing| standing == PackHealth::Missing || repo.site.damage.lock().has(id);
    let packs = blobs
        .index
        .packs
        .iter()
        .filter(|pack| is_bad(&pack.id, pack.standing))
        .map(|pack| (FileType::Pack, pack.id));
    let index_files = blobs.index.damaged_files.iter().map(|id| (FileType::Index, *id));
    let small_files = if depth == ScrubDepth::Data { damaged_small_files(repo)? } else { vec![] };
    let damaged_files = packs
        .chain(index_files)
        .chain(small_files)
        .map(|(kind, id)| repo.objects.name(kind, &id))
        .collect();
    Ok(ScrubReport { bytes: reading.bytes, damaged: damaged.into_iter().collect(), damaged_files })
}

/// Records, key files and the config.
fn damaged_small_files(repo: &Repo) -> Result<Vec<(FileType, Id)>> {
    let mut files: Vec<_> =
        snapshots::all(repo)?.damaged.into_iter().map(|(id, _)| (FileType::Snapshot, id)).collect();
    files.extend(keys::damaged(repo.objects.as_ref())?.into_iter().map(|id| (FileType::Key, id)));
    let config = repo.objects.read(FileType::Config, &Id::default())?;
    files.extend(repo.seal.open(&config).is_err().then_some((FileType::Config, Id::default())));
    Ok(files)
}

/// Deletes the records that cannot be decrypted, as restic and prune stop at them. A prune then
/// rebuilds the index, and saves the good blobs of damaged packs.
pub fn repair(repo: &Repo, progress: &Progress, abandoned: Arc<AtomicBool>) -> Result<()> {
    let failed = snapshots::all(repo)?.damaged.into_iter().map(|(id, _)| id);
    // One wrong answer of a server is no reason to delete.
    let failed_again: Vec<(Id, Error)> = snapshots::read_all(repo, failed)?.damaged;
    for (id, e) in failed_again {
        tracing::warn!("deleting a snapshot's record: {e}");
        repo.objects.remove(FileType::Snapshot, &id)?;
    }
    prune::prune(repo, progress, abandoned).map(drop)
}
