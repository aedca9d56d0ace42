//! Lists the files of an earlier snapshot that a new one can reuse.

use super::{
    blobs::Blobs, chunk_finder::ChunkFinder, nodes, read_cache::ReadCache, repo::Repo, snapshots,
    stopwatch::Stopwatch, trees::FileChunks,
};
use mainstay_drivers::storage::{BaseFile, BaseSnapshot, SnapshotEntryKind};
use mainstay_model::{ErrorCode, Result};
use std::{collections::HashMap, path::Path};

/// The error code for data of the base that has disappeared. The backup is then repeated in full.
pub const BASE_LOST: ErrorCode = ErrorCode::BaseLost;

/// Lists the snapshot's files whose chunks all exist. Other files are left out, so that the backup
/// reads them.
pub fn load(
    repo: &Repo,
    cache: &ReadCache,
    snapshot: &str,
    manifest_paths: &[String],
) -> Result<BaseSnapshot> {
    let mut stopwatch = Stopwatch::start();
    let found = snapshots::get(repo, snapshot)?;
    let blobs = Blobs::open(repo)?;
    stopwatch.lap("read the index for the base");
    let record = snapshots::read_record(&blobs, &found)?;
    let mut base =
        BaseSnapshot { facts: record.facts, files: HashMap::new(), manifests: HashMap::new() };
    let largest = blobs.walk(&found.file.tree, |path, node, content| {
        let Some(entry) = nodes::entry(path, node) else { return Ok(()) };
        let SnapshotEntryKind::File { size } = entry.kind else { return Ok(()) };
        if manifest_paths.iter().any(|manifest| Path::new(manifest) == entry.path) {
            base.manifests.insert(entry.path.clone(), blobs.read_file(content.clone())?);
        }
        if let Some(chunk_size) = reusable_chunk_size(&blobs, content, size) {
            base.files.insert(entry.path, BaseFile { size, mtime: entry.mtime, chunk_size });
        }
        Ok(())
    })?;
    stopwatch.lap("list the files of the base");
    cache.store_base_index(blobs.index);
    if let Some((id, tree)) = largest {
        cache.store_base_tree(id, tree);
    }
    Ok(base)
}

/// Returns `None` if a chunk of the file is missing. Otherwise it returns the size of its chunks,
/// if there are several and all but the last have one size.
fn reusable_chunk_size(blobs: &Blobs, content: FileChunks, size: u64) -> Option<Option<u64>> {
    let mut finder = ChunkFinder::new(&blobs.index);
    let mut total = 0;
    let mut count = 0;
    let mut first = None;
    let mut are_alike = true;
    for id in content {
        let (_, blob) = finder.find(&id.ok()?).ok()??;
        let length = blob.size();
        let first = *first.get_or_insert(length);
        are_alike &= total == count * first && length <= first;
        total += length;
        count += 1;
    }
    (total == size).then_some(first.filter(|_| are_alike && count > 1))
}
