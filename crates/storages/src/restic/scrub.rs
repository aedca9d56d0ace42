//! Checks a whole repository in one pass, and repairs what can be repaired from the repository
//! itself.

use super::{
    blobs::Blobs,
    index::PackHealth,
    keys, prune,
    repo::Repo,
    snapshot_stats,
    snapshots::{self, ParsedSnapshot},
    verify::{PackVerifier, check_structure, recheck_damaged_packs},
};
use crate::{source::JobTracker, workers::Workers};
use mainstay_drivers::{
    progress::Progress,
    storage::{ScrubDepth, ScrubReport, WAL_KIND},
};
use mainstay_model::{Error, ErrorKind, Result};
use rustic_core::{FileType, Id};
use std::{
    collections::HashMap,
    sync::{Arc, atomic::AtomicBool},
};

/// Checks these snapshots, and reports every damaged file that it finds.
pub fn scrub(
    repo: &Repo,
    snapshot_ids: &[String],
    depth: ScrubDepth,
    progress: &Progress,
    abandoned: Arc<AtomicBool>,
) -> Result<ScrubReport> {
    // `has_new_damage` lists the repository in `newly_damaged` until a check of the structure has
    // found the affected snapshots. So that check clears the flag, and sets it again on an error.
    let had_new_damage = depth == ScrubDepth::Structure
        && std::mem::take(&mut repo.state.damage.lock().has_new_damage);
    scrub_snapshots(repo, snapshot_ids, depth, progress, &JobTracker::new(progress, abandoned))
        .inspect_err(|_| repo.state.damage.lock().has_new_damage |= had_new_damage)
}

/// Reads the packs if `depth` asks for that, checks the structure of each snapshot, and lists the
/// damaged files.
fn scrub_snapshots(
    repo: &Repo,
    snapshot_ids: &[String],
    depth: ScrubDepth,
    progress: &Progress,
    tracker: &JobTracker,
) -> Result<ScrubReport> {
    let mut verifier = PackVerifier::default();
    let mut blobs = Blobs::open(repo)?;
    if depth != ScrubDepth::Structure {
        if recheck_damaged_packs(&blobs, depth, progress)? {
            blobs = Blobs::open(repo)?;
        }
        progress.start_phase("reading all data");
        // A pack that failed may have been pruned, so read the index again until all are good or
        // known to be damaged.
        while !verifier.read_packs(&blobs, |_| true, depth, progress, tracker)? {
            blobs = Blobs::open(repo)?;
        }
    }
    progress.start_phase("checking the structure of all backups");
    let shared = Arc::new(blobs);
    let prechecked = precheck_snapshots(&shared, snapshot_ids, progress, tracker)?;
    let mut blobs = Arc::into_inner(shared).map_or_else(|| Blobs::open(repo), Ok)?;
    let mut damaged = HashMap::new();
    for (snapshot, PrecheckedSnapshot { parsed, packs }) in snapshot_ids.iter().zip(prechecked) {
        tracker.require_running()?;
        // A WAL part that passed the precheck is skipped, unless another snapshot has since shown
        // one of its packs to be damaged.
        let is_known_good = packs.is_some_and(|packs| {
            !packs.iter().any(|pack| repo.state.damage.lock().is_damaged(pack))
        });
        if is_known_good {
            continue;
        }
        let checked = parsed.and_then(|parsed| check_structure(&mut blobs, &parsed, progress));
        match checked {
            Err(e) if matches!(e.kind, ErrorKind::Integrity | ErrorKind::NotFound) => {
                _ = damaged.insert(snapshot.clone(), e.message);
            }
            checked => drop(checked?),
        }
    }
    let is_bad =
        |id: &Id, health| health == PackHealth::Missing || repo.state.damage.lock().is_damaged(id);
    let packs = blobs
        .index
        .packs
        .iter()
        .filter(|pack| is_bad(&pack.id, pack.health))
        .map(|pack| (FileType::Pack, pack.id));
    let index_files = blobs.index.damaged_files.iter().map(|id| (FileType::Index, *id));
    let small_files = if depth == ScrubDepth::Data { damaged_small_files(repo)? } else { vec![] };
    let damaged_files = packs
        .chain(index_files)
        .chain(small_files)
        .map(|(kind, id)| repo.objects.name(kind, &id))
        .collect();
    Ok(ScrubReport { bytes: verifier.bytes, damaged: damaged.into_iter().collect(), damaged_files })
}

struct PrecheckedSnapshot {
    parsed: Result<ParsedSnapshot>,
    /// The packs of a part of the WAL archive whose structure is good. `None` if the snapshot still
    /// has to be checked.
    packs: Option<Vec<Id>>,
}

/// Reads the snapshot files concurrently, keeping their order. It also checks the WAL parts among
/// them, which are many and have small trees.
fn precheck_snapshots(
    blobs: &Arc<Blobs>,
    snapshot_ids: &[String],
    progress: &Progress,
    tracker: &JobTracker,
) -> Result<Vec<PrecheckedSnapshot>> {
    let readers = blobs.repo.readers().min(snapshot_ids.len());
    let blobs = blobs.clone();
    let progress = progress.clone();
    let read = move |snapshot: &String| {
        let parsed = propagate_transient(snapshots::get(&blobs.repo, snapshot))?;
        let packs = match &parsed {
            Ok(part) if part.label.as_ref().is_some_and(|label| label.kind == WAL_KIND) => {
                propagate_transient(check_and_list_packs(&blobs, part, &progress))?.ok()
            }
            _ => None,
        };
        Ok(PrecheckedSnapshot { parsed, packs })
    };
    let mut records = vec![];
    Workers::new(readers, 2 * readers, read)?.for_each(snapshot_ids.iter().cloned(), |record| {
        records.push(record);
        tracker.require_running()
    })?;
    Ok(records)
}

fn check_and_list_packs(
    blobs: &Blobs,
    parsed: &ParsedSnapshot,
    progress: &Progress,
) -> Result<Vec<Id>> {
    let stats = snapshot_stats::collect(blobs, &parsed.file.tree, progress)?;
    snapshots::read_record(blobs, parsed)?;
    Ok(stats.packs.into_keys().collect())
}

/// Makes a transient error end the whole scrub. Any other error concerns only one snapshot.
fn propagate_transient<T>(result: Result<T>) -> Result<Result<T>> {
    match result {
        Err(e) if e.is_transient() => Err(e),
        result => Ok(result),
    }
}

/// Returns the damaged snapshot files, key files and config.
fn damaged_small_files(repo: &Repo) -> Result<Vec<(FileType, Id)>> {
    let mut files: Vec<_> = snapshots::read_all_listed(repo)?
        .damaged
        .into_iter()
        .map(|(id, _)| (FileType::Snapshot, id))
        .collect();
    files.extend(
        keys::damaged_files(repo.objects.as_ref())?.into_iter().map(|id| (FileType::Key, id)),
    );
    let config = repo.objects.read(FileType::Config, &Id::default())?;
    files.extend(repo.cipher.open(&config).is_err().then_some((FileType::Config, Id::default())));
    Ok(files)
}

/// Deletes the snapshot files that cannot be decrypted, as restic and a prune stop at them. A prune
/// then rebuilds the index, and saves the good blobs of damaged packs.
pub fn repair(repo: &Repo, progress: &Progress, abandoned: Arc<AtomicBool>) -> Result<()> {
    let failed = snapshots::read_all_listed(repo)?.damaged.into_iter().map(|(id, _)| id);
    // Read them again, as one wrong reply from a server is no reason to delete.
    let failed_again: Vec<(Id, Error)> = snapshots::read_all(repo, failed)?.damaged;
    for (id, e) in failed_again {
        tracing::warn!("deleting a snapshot's record: {e}");
        repo.objects.remove(FileType::Snapshot, &id)?;
    }
    prune::prune(repo, progress, abandoned).map(drop)
}
