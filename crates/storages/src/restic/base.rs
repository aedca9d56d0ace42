//! Lists the files of an earlier snapshot that a new one can reuse.
//!
//! That snapshot is the base of an incremental backup.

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
/// reads them. The content of the files in `manifest_paths` is returned too. The index and the
/// largest tree are left in `cache` for the backup that follows.
pub fn load(
    repo: &Repo,
    cache: &ReadCache,
    snapshot: &str,
    manifest_paths: &[String],
) -> Result<BaseSnapshot> {
    let mut stopwatch = Stopwatch::start();
    let parsed = snapshots::get(repo, snapshot)?;
    let blobs = Blobs::open(repo)?;
    stopwatch.lap("read the index for the base");
    let record = snapshots::read_record(&blobs, &parsed)?;
    let mut base =
        BaseSnapshot { facts: record.facts, files: HashMap::new(), manifests: HashMap::new() };
    let largest_tree = blobs.walk(&parsed.file.tree, |path, node, content| {
        let Some(entry) = nodes::entry(path, node) else { return Ok(()) };
        let SnapshotEntryKind::File { size } = entry.kind else { return Ok(()) };
        if manifest_paths.iter().any(|manifest| Path::new(manifest) == entry.path) {
            base.manifests.insert(entry.path.clone(), blobs.read_file(content.clone())?);
        }
        if let Some(ChunkLayout { chunk_size }) = inspect_chunks(&blobs, content, size) {
            base.files.insert(entry.path, BaseFile { size, mtime: entry.mtime, chunk_size });
        }
        Ok(())
    })?;
    stopwatch.lap("list the files of the base");
    cache.store_base_index(blobs.index);
    if let Some((id, tree)) = largest_tree {
        cache.store_base_tree(id, tree);
    }
    Ok(base)
}

struct ChunkLayout {
    /// The size of the chunks, if there are several and all but the last have the same size.
    chunk_size: Option<u64>,
}

/// Returns the layout of a file's chunks, or `None` if one of them is missing.
fn inspect_chunks(blobs: &Blobs, content: FileChunks, size: u64) -> Option<ChunkLayout> {
    let mut finder = ChunkFinder::new(&blobs.index);
    let mut total = 0;
    let mut count = 0;
    let mut first_length = None;
    let mut have_same_size = true;
    for id in content {
        let (_, blob) = finder.find(&id.ok()?).ok()??;
        let length = blob.size();
        let first_length = *first_length.get_or_insert(length);
        // All earlier chunks had the first one's size, and this one is not larger.
        have_same_size &= total == count * first_length && length <= first_length;
        total += length;
        count += 1;
    }
    let chunk_size = if have_same_size && count > 1 { first_length } else { None };
    (total == size).then_some(ChunkLayout { chunk_size })
}
