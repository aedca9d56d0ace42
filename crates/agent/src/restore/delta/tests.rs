//! Tests how files are laid out, compared and patched.

#![allow(clippy::disallowed_methods, reason = "tests own their files")]

use super::{compare::Comparer, layout::Layout, patch::Patch};
use mainstay_drivers::{
    delta::ChunkChecksum,
    progress::Progress,
    storage::{FileSink, SnapshotEntry, SnapshotEntryKind},
};
use mainstay_model::{ErrorCode, Result, Time};
use sha2::{Digest, Sha256};
use std::{fs, path::Path};

fn layout(root: &Path, paths: &[&str], size: usize) -> Result<Layout> {
    let kind = SnapshotEntryKind::File { size: size as u64 };
    let entry = |path: &&str| SnapshotEntry {
        path: path.into(),
        mode: 0,
        mtime: Time::default(),
        kind: kind.clone(),
    };
    Layout::new(root, paths.iter().map(entry).collect(), |path| Some(path.into()))
}

fn content(size: usize) -> Vec<u8> {
    (0..size).map(|n| (n % 251) as u8).collect()
}

#[test]
fn only_chunks_that_differ_are_written() {
    for chunk in [4096, 1000] {
        let wanted = content(40 * chunk + 7);
        let sum = |bytes: &[u8]| ChunkChecksum {
            size: bytes.len() as u32,
            sha256: Sha256::digest(bytes).into(),
        };
        let sums: Vec<_> = wanted.chunks(chunk).map(sum).collect();
        let mut damaged = wanted.clone();
        for at in [16 * chunk - 1, 16 * chunk, 40 * chunk] {
            damaged[at] ^= 1;
        }
        let shorter = content(30 * chunk + 1);
        let cases = [
            (wanted.clone(), 0),
            (content(50 * chunk), 0),
            (damaged, 2 * chunk + 7),
            (shorter, 10 * chunk + 7),
            (vec![], wanted.len()),
        ];
        for (before, differing) in cases {
            let dir = tempfile::tempdir().unwrap();
            fs::write(dir.path().join("file"), before).unwrap();
            let layout = layout(dir.path(), &["file"], wanted.len()).unwrap();
            layout.arrange(None, None, &Progress::default()).unwrap();
            let comparer = Comparer { layout, hooks: None, progress: Progress::default() };
            let placed = comparer.layout.file(Path::new("file")).unwrap();
            let ranges = comparer.differences(placed, &sums).unwrap();
            let fetched: Vec<u8> = ranges
                .iter()
                .flat_map(|range| &wanted[range.start as usize..range.end as usize])
                .copied()
                .collect();
            assert_eq!(fetched.len(), differing, "{ranges:?}");
            let file = comparer.layout.open_for_writing(placed).unwrap();
            let mut patch = Patch {
                file,
                ranges: ranges.into(),
                skips_equal: true,
                received: Default::default(),
            };
            fetched.chunks(3001).for_each(|bytes| patch.write(bytes).unwrap());
            assert!(patch.write(b"more").is_err());
            assert!(fs::read(dir.path().join("file")).unwrap() == wanted);
        }
    }
}

#[test]
fn links_and_other_files_are_removed_and_nothing_outside_changes() {
    let top = tempfile::tempdir().unwrap();
    let root = top.path().join("data");
    let outside = top.path().join("outside");
    fs::create_dir_all(root.join("was-directory/deep")).unwrap();
    fs::write(root.join("extra"), "x").unwrap();
    fs::write(&outside, "unchanged").unwrap();
    fs::hard_link(&outside, root.join("twin")).unwrap();
    std::os::unix::fs::symlink(&outside, root.join("link")).unwrap();
    std::os::unix::fs::symlink(top.path(), root.join("up")).unwrap();
    let paths = ["link", "twin", "up/outside", "was-directory"];
    layout(&root, &paths, 1).unwrap().arrange(None, None, &Progress::default()).unwrap();
    assert!(paths.iter().all(|path| fs::read(root.join(path)).unwrap().is_empty()));
    assert!(!root.join("extra").exists());
    assert_eq!(fs::read_to_string(&outside).unwrap(), "unchanged");
    for bad in ["../outside", outside.to_str().unwrap(), "twice"] {
        assert!(
            layout(&root, &["twice", bad], 1).is_err_and(|e| e.code == ErrorCode::UnsafeArchive),
            "{bad}"
        );
    }
}
