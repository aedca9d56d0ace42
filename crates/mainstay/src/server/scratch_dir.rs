//! Temporary directories below one that the user has chosen. Each has a marker, so that Mainstay
//! finds it again after a kill, and never deletes a directory of the user that has the same name.

use mainstay_model::{Error, ErrorCode, Result};
use std::{
    fs::{self, DirBuilder, File},
    io::{self, ErrorKind},
    os::unix::fs::DirBuilderExt,
    path::{Path, PathBuf},
};

/// The name of the directory that holds Mainstay's own backup until a recovery moves it into place.
pub const STAGING: &str = "recovering";

const MARKER: &str = ".mainstay-scratch";
const MAX_CANDIDATES: u32 = 20;

fn candidates(parent: &Path, name: &str) -> impl Iterator<Item = PathBuf> {
    let numbered = (2..=MAX_CANDIDATES).map(move |number| format!("{name}-{number}"));
    std::iter::once(name.to_string()).chain(numbered).map(|name| parent.join(name))
}

fn has_marker(dir: &Path) -> bool {
    !dir.is_symlink() && dir.join(MARKER).is_file()
}

/// Finds the directory that an earlier call of [`ensure`] has made.
pub fn find(parent: &Path, name: &str) -> Option<PathBuf> {
    candidates(parent, name).find(|dir| has_marker(dir))
}

/// Finds or creates the directory. It gets a number if the user has one with its name.
pub fn ensure(parent: &Path, name: &str) -> Result<PathBuf> {
    if let Some(dir) = find(parent, name) {
        return Ok(dir);
    }
    for dir in candidates(parent, name) {
        match create(&dir) {
            Ok(()) => return Ok(dir),
            Err(e) if e.kind() == ErrorKind::AlreadyExists => {}
            Err(e) => return Err(Error::from(e).context(dir.display())),
        }
    }
    let message = format!(
        "{} has {MAX_CANDIDATES} directories whose names begin with {name}; use another --data-dir",
        parent.display()
    );
    Err(Error::conflict(ErrorCode::DataDirUsed, message))
}

fn create(dir: &Path) -> io::Result<()> {
    DirBuilder::new().mode(0o700).create(dir)?;
    File::create(dir.join(MARKER)).map(drop)
}

/// Deletes the directory if [`ensure`] has made it.
pub fn remove(dir: &Path) -> Result<()> {
    if !has_marker(dir) {
        return Ok(());
    }
    remove_marker_last(dir).map_err(|e| Error::from(e).context(dir.display()))
}

/// Deletes the marker last, so that an interruption leaves a directory that is still recognised, or
/// an empty one.
fn remove_marker_last(dir: &Path) -> io::Result<()> {
    for entry in fs::read_dir(dir)? {
        let entry = entry?;
        if entry.file_type()?.is_dir() {
            fs::remove_dir_all(entry.path())?;
        } else if entry.file_name() != MARKER {
            fs::remove_file(entry.path())?;
        }
    }
    fs::remove_dir_all(dir)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_directory_of_the_user_is_neither_used_nor_deleted() {
        let parent = tempfile::tempdir().unwrap();
        let theirs = parent.path().join("rehearsal");
        fs::create_dir(&theirs).unwrap();
        fs::write(theirs.join("kit"), "key").unwrap();
        assert_eq!(find(parent.path(), "rehearsal"), None);

        let own = ensure(parent.path(), "rehearsal").unwrap();
        assert_eq!(own, parent.path().join("rehearsal-2"));
        fs::create_dir_all(own.join("data/nodes")).unwrap();
        assert_eq!(ensure(parent.path(), "rehearsal").unwrap(), own);

        remove(&own).unwrap();
        remove(&theirs).unwrap();
        assert!(!own.exists());
        assert!(theirs.join("kit").exists());
    }
}
