//! Measures directory trees.

use mainstay_drivers::files;
use std::path::Path;

/// Returns the disk use of all files below `dir`. Symbolic links are not followed.
pub(crate) fn tree_bytes(dir: &Path) -> u64 {
    use std::os::unix::fs::MetadataExt;
    let entries = files::read_dir(dir).into_iter().flatten().flatten();
    let size = |entry: files::DirEntry| match entry.metadata() {
        Ok(metadata) if metadata.is_dir() => tree_bytes(&entry.path()),
        Ok(metadata) => metadata.blocks() * 512,
        Err(_) => 0,
    };
    entries.map(size).sum()
}

/// Whether `dir` is known to hold nothing but directories. Symbolic links are not followed.
pub(crate) fn has_no_files(dir: &Path) -> bool {
    let is_empty_tree = |entry: files::DirEntry| {
        entry.metadata().is_ok_and(|metadata| metadata.is_dir()) && has_no_files(&entry.path())
    };
    files::read_dir(dir)
        .is_ok_and(|mut entries| entries.all(|entry| entry.is_ok_and(is_empty_tree)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn empty_directories_are_no_files() {
        let dir = tempfile::tempdir().unwrap();
        let wal = dir.path().join("member/wal");
        std::fs::create_dir_all(&wal).unwrap();
        assert!(has_no_files(dir.path()));
        assert!(!has_no_files(&dir.path().join("unreadable")));
        std::fs::write(wal.join("0.wal"), "").unwrap();
        assert!(!has_no_files(dir.path()));
    }
}
