//! Measures and copies directories while a storage may be writing to them.

use std::{
    collections::BTreeMap,
    fs,
    path::{Path, PathBuf},
};

/// The size of each file below `dir`.
pub fn sizes(dir: &Path) -> BTreeMap<PathBuf, u64> {
    let mut all = BTreeMap::new();
    for entry in fs::read_dir(dir).into_iter().flatten().flatten() {
        match entry.metadata() {
            Ok(meta) if meta.is_dir() => all.extend(sizes(&entry.path())),
            Ok(meta) if meta.is_file() => drop(all.insert(entry.path(), meta.len())),
            _ => {}
        }
    }
    all
}

/// Copies the files as they are at one moment.
pub fn copy(from: &Path, to: &Path) {
    mainstay_testkit::until("the repository is at rest", || {
        let _ = fs::remove_dir_all(to);
        let before = sizes(from);
        let is_copied = before.keys().all(|path| {
            let target = to.join(path.strip_prefix(from).unwrap());
            fs::create_dir_all(target.parent().unwrap()).unwrap();
            fs::copy(path, target).is_ok()
        });
        is_copied && before == sizes(from)
    });
}
