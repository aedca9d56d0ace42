//! Stores files as reflink clones, which share their disk blocks with the originals.

use super::directory::Staging;
use crate::{
    backends::local::io_error,
    source::{Tally, validate_path},
};
use mainstay_drivers::storage::Reflinker;
use mainstay_model::{Error, ErrorCode, ErrorKind, Result};
use parking_lot::Mutex;
use rustix::{fs::ioctl_ficlone, io::Errno};
use std::{
    collections::HashSet,
    fs::{DirBuilder, File, OpenOptions},
    io,
    os::unix::fs::{DirBuilderExt, OpenOptionsExt},
    path::{Path, PathBuf},
    sync::Arc,
};

/// Clones the files of one snapshot, and tracks each clone until the source yields its entry.
pub struct Clones {
    files_dir: PathBuf,
    tally: Arc<Tally>,
    /// The clones whose entries have not arrived yet. `None` after `close`.
    unclaimed: Mutex<Option<HashSet<PathBuf>>>,
}

impl Clones {
    pub fn new(staging: &Staging, tally: &Arc<Tally>) -> Arc<Self> {
        Arc::new(Clones {
            files_dir: staging.files_dir(),
            tally: tally.clone(),
            unclaimed: Mutex::new(Some(HashSet::new())),
        })
    }

    /// Returns whether the file was cloned, and notes that its entry has arrived.
    pub fn claim(&self, path: &Path) -> bool {
        self.unclaimed.lock().as_mut().is_some_and(|unclaimed| unclaimed.remove(path))
    }

    /// Waits for a running clone and refuses further ones, so that the directory can be deleted.
    /// Fails if a clone's entry never arrived, as that file would be missing in the list of files.
    pub fn close(&self) -> Result<()> {
        match self.unclaimed.lock().take().unwrap_or_default().into_iter().next() {
            None => Ok(()),
            Some(path) => Err(Error::integrity(format!(
                "{} was opened for the backup, but is missing in it",
                path.display()
            ))),
        }
    }

    fn clone_file(&self, path: &Path, file: &File, size: u64) -> Result<File> {
        validate_path(path).map_err(|reason| {
            Error::failed(
                ErrorCode::SourceInvalid,
                format!("the source opened an invalid entry \"{}\": {reason}", path.display()),
            )
        })?;
        let full_path = self.files_dir.join(path);
        let to_error = |e| io_error("keeping", &full_path, e);
        let copy = create_file(&self.files_dir, path).map_err(to_error)?;
        ioctl_ficlone(&copy, file).map_err(|e| clone_error(&full_path, e))?;
        copy.set_len(size).map_err(to_error)?;
        Ok(copy)
    }
}

impl Reflinker for Clones {
    fn reflink(&self, path: &Path, file: File, size: u64) -> File {
        let mut unclaimed = self.unclaimed.lock();
        let Some(paths) = unclaimed.as_mut().filter(|_| !self.tally.is_stopped()) else {
            return file;
        };
        match self.clone_file(path, &file, size) {
            Ok(copy) => {
                paths.insert(path.to_owned());
                copy
            }
            Err(e) => {
                self.tally.fail(e);
                file
            }
        }
    }
}

/// Creates a new file, and its missing parent directories.
pub fn create_file(root: &Path, path: &Path) -> io::Result<File> {
    let full_path = root.join(path);
    let open =
        || OpenOptions::new().read(true).write(true).create_new(true).mode(0o600).open(&full_path);
    match open() {
        Err(e) if e.kind() == io::ErrorKind::NotFound => {
            DirBuilder::new()
                .recursive(true)
                .mode(0o700)
                .create(full_path.parent().unwrap_or(root))?;
            open()
        }
        other => other,
    }
}

/// Returns the error for a failed clone, with advice.
fn clone_error(full_path: &Path, e: Errno) -> Error {
    let path = full_path.display();
    let reason = match e {
        Errno::NOSPC | Errno::DQUOT => {
            return Error::new(ErrorKind::NoSpace, ErrorCode::NoSpace, format!("storing {path}: no space left; free some space"));
        }
        Errno::XDEV => "the database files are on another file system; add a snapshot storage on that file system".to_owned(),
        Errno::OPNOTSUPP | Errno::NOTTY | Errno::NOSYS => {
            "the file system cannot share disk blocks between files; Btrfs, and XFS with reflink, can".to_owned()
        }
        Errno::INVAL => {
            "the file system does not share these disk blocks; on Btrfs, either both directories must be copy-on-write or neither \
             (chattr C)"
                .to_owned()
        }
        other => other.to_string(),
    };
    Error::failed(ErrorCode::NotShared, format!("storing {path}: {reason}"))
}
