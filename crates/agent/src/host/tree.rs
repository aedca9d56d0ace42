//! The size of a directory tree.

use mainstay_drivers::files;
use std::path::Path;

/// Disk use of all files below `dir`. Symbolic links are not followed.
pub(crate) fn tree_bytes(dir: &Path) -> u64 {
    use std::os::unix::fs::MetadataExt;
    let entries = files::read_dir(dir).into_iter().flatten().flatten();
    let size = |entry: files::DirEntry| match entry.metadata() {
        Ok(found) if found.is_dir() => tree_bytes(&entry.path()),
        Ok(found) => found.blocks() * 512,
        Err(_) => 0,
    };
    entries.map(size).sum()
}
