//! Stores files as reflink clones, which share their disk blocks with the originals.

use super::directory::Staging;
use crate::{
    backends::local::io_error,
    source::{JobTracker, validate_path},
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
    tracker: Arc<JobTracker>,
    /// The clones whose entries have not arrived yet. `None` after `close`.
    awaiting_entry: Mutex<Option<HashSet<PathBuf>>>,
}

impl Clones {
    pub fn new(staging: &Staging, tracker: &Arc<JobTracker>) -> Arc<Self> {
        Arc::new(Clones {
            files_dir: staging.files_dir(),
            tracker: tracker.clone(),
            awaiting_entry: Mutex::new(Some(HashSet::new())),
        })
    }

    /// Returns whether the file was cloned, and notes that its entry has arrived.
    pub fn take_cloned(&self, path: &Path) -> bool {
        self.awaiting_entry
            .lock()
            .as_mut()
            .is_some_and(|awaiting_entry| awaiting_entry.remove(path))
    }

    /// Waits for a running clone and refuses further ones, so that the directory can be deleted.
    /// Fails if a clone's entry never arrived, as that file would be missing in the list of files.
    pub fn close(&self) -> Result<()> {
        match self.awaiting_entry.lock().take().unwrap_or_default().into_iter().next() {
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
    /// Clones `file` into the snapshot, and returns the clone for the source to read. If the job
    /// has ended or the clone fails, it returns `file` itself; a failure also stops the job.
    fn reflink(&self, path: &Path, file: File, size: u64) -> File {
        let mut awaiting_entry = self.awaiting_entry.lock();
        let Some(paths) = awaiting_entry.as_mut().filter(|_| !self.tracker.is_stopped()) else {
            return file;
        };
        match self.clone_file(path, &file, size) {
            Ok(copy) => {
                paths.insert(path.to_owned());
                copy
            }
            Err(e) => {
                self.tracker.fail(e);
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
