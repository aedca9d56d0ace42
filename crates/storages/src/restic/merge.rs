//! Merges small index files, and replaces damaged ones. Neither needs to know what snapshots use,
//! so both are safe while a backup runs.

use super::{
    index::{Index, PackHealth, Scope},
    index_files::{IndexWriter, SMALL_INDEX_BYTES},
    index_format::IndexFile,
    maintenance::remove_unlocked,
    object_lock,
    repo::Repo,
    repository_lock::Lock,
};
use crate::{backends::Object, workers::Workers};
use mainstay_drivers::storage::refuses_deletion;
use mainstay_model::Result;
use rustic_core::{FileType, Id};
use std::{collections::HashSet, sync::atomic::Ordering};

/// After this many WAL uploads, their index files are merged.
pub const UPLOADS_PER_MERGE: usize = 30;
/// The most files in one merge, as the repository is locked against restic meanwhile.
const MAX_FILES_PER_MERGE: usize = 1000;

/// Whether another merge should follow.
#[derive(Clone, Copy)]
pub enum MergeOutcome {
    Done,
    MoreLeft,
}

/// Merges up to [`MAX_FILES_PER_MERGE`] small index files.
pub fn merge(repo: &Repo) -> Result<MergeOutcome> {
    // Taking the cached files also restarts the count of uploads until the next merge.
    let cached = std::mem::take(&mut repo.state.wal_cache.lock().index_files);
    // A storage that refuses deletions would keep the old files beside the merged one.
    if repo.state.cannot_remove_locks.load(Ordering::Relaxed) {
        return Ok(MergeOutcome::Done);
    }
    let _guard = repo.state.index_lock.lock();
    let uploads = repo.state.uploads.watch();
    let mut listed = repo.objects.list(FileType::Index)?;
    listed.retain(|file| !uploads.contains(&file.id));
    let mut files = select_files_to_merge(listed);
    let is_last = files.len() <= MAX_FILES_PER_MERGE;
    files.truncate(MAX_FILES_PER_MERGE);
    if files.len() < UPLOADS_PER_MERGE / 2 {
        return Ok(MergeOutcome::Done);
    }
    let lock = Lock::try_exclusive(repo)?;
    let reader_repo = repo.clone();
    let readers = repo.readers();
    let read = move |id: &Id| {
        Ok((*id, cached.get(id).cloned().map_or_else(|| IndexFile::read(&reader_repo, id), Ok)))
    };
    let mut writer = IndexWriter::new(repo);
    let mut merged = Vec::new();
    let mut seen = HashSet::new();
    Workers::new(readers, 2 * readers, read)?.for_each(files.clone(), |(id, file)| {
        let file = match file {
            Err(e) if e.is_transient() => return Err(e),
            // A damaged file is left to `rebuild`.
            Err(_) => return Ok(()),
            Ok(file) => file,
        };
        merged.push(id);
        let entries = file
            .packs
            .into_iter()
            .map(|pack| (pack, false))
            .chain(file.packs_to_delete.into_iter().map(|pack| (pack, true)));
        entries
            .filter(|(pack, is_marked)| seen.insert((pack.id, *is_marked)))
            .try_for_each(|(pack, is_marked)| writer.add(pack, is_marked))
    })?;
    writer.flush()?;
    object_lock::lock_merged(repo, &merged, &writer.written)?;
    // The old files may only be deleted under the lock. Duplicate entries do no harm.
    if lock.has_lapsed() {
        return Ok(MergeOutcome::Done);
    }
    // `remove_unlocked` returns the files that object lock has kept.
    let removed = merged.len() - remove_unlocked(repo, FileType::Index, &merged)?.len();
    // If object lock keeps most of the files, another merge would only read them again.
    let is_done = is_last || removed < MAX_FILES_PER_MERGE / 2;
    Ok(if is_done { MergeOutcome::Done } else { MergeOutcome::MoreLeft })
}

/// Selects the smallest files, up to the last one that is no larger than all before it together. So
/// a file is rewritten only when its size doubles, and few files are left.
fn select_files_to_merge(mut files: Vec<Object>) -> Vec<Id> {
    files.retain(|file| file.size < SMALL_INDEX_BYTES);
    files.sort_by_key(|file| file.size);
    let mut bytes_before = 0;
    let mut count = 0;
    for (number, file) in files.iter().enumerate() {
        if file.size <= bytes_before {
            count = number + 1;
        }
        bytes_before += file.size;
    }
    files.iter().take(count).map(|file| file.id).collect()
}

/// Indexes the packs that no readable index file lists, from their headers, and then deletes the
/// damaged index files. Returns the number of those files.
pub fn rebuild(repo: &Repo) -> Result<usize> {
    let _guard = repo.state.index_lock.lock();
    let index = Index::read(repo, Scope::Everything)?;
    repo.state.wal_cache.lock().invalidate();
    let mut writer = IndexWriter::new(repo);
    let unindexed = index.packs.iter().filter(|pack| {
        pack.file.is_none() && !pack.rows.is_empty() && pack.health != PackHealth::Missing
    });
    for pack in unindexed {
        // A pack without an index entry is a sign of damage, so backups read packs before reuse.
        repo.state.damage.lock().suspect_all();
        writer.add_in_use(index.index_entry(pack)?)?;
    }
    writer.flush()?;
    match repo.objects.remove_all(FileType::Index, &index.damaged_files) {
        Err(e) if refuses_deletion(&e) => tracing::warn!(
            "a damaged index file stays, and restic cannot read the repository with it: {e}"
        ),
        result => result?,
    }
    Ok(index.damaged_files.len())
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::SystemTime;

    #[test]
    fn merging_leaves_few_files_and_rewrites_each_byte_a_few_times() {
        let file =
            |size| Object { id: Id::new(rand::random()), size, modified: SystemTime::UNIX_EPOCH };
        let mut files = vec![file(3 * SMALL_INDEX_BYTES)];
        let mut rewritten = 0;
        for _ in 0..1000 {
            files.extend((0..UPLOADS_PER_MERGE).map(|_| file(400)));
            let merged = select_files_to_merge(files.clone());
            let size =
                files.iter().filter(|file| merged.contains(&file.id)).map(|file| file.size).sum();
            files.retain(|file| !merged.contains(&file.id));
            files.push(file(size));
            rewritten += size;
            assert!(size < 3 * SMALL_INDEX_BYTES);
            assert!(files.iter().filter(|file| file.size < SMALL_INDEX_BYTES).count() <= 8);
        }
        assert!(rewritten < 8 * 400 * 1000 * UPLOADS_PER_MERGE as u64, "{rewritten}");
    }
}
