//! Stores files as reflink clones, which share their disk blocks with the originals.

use super::directory::Staging;
use crate::{
    backends::local::trouble,
    source::{Tally, plain},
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

/// The files of one snapshot that were kept and did not come as entries yet.
pub struct Clones {
    files: PathBuf,
    tally: Arc<Tally>,
    /// `None` when the snapshot takes no more.
    kept: Mutex<Option<HashSet<PathBuf>>>,
}

impl Clones {
    pub fn new(staging: &Staging, tally: &Arc<Tally>) -> Arc<Self> {
        Arc::new(Clones {
            files: staging.files(),
            tally: tally.clone(),
            kept: Mutex::new(Some(HashSet::new())),
        })
    }

    /// Whether this file is there already.
    pub fn take(&self, path: &Path) -> bool {
        self.kept.lock().as_mut().is_some_and(|kept| kept.remove(path))
    }

    /// Returns when nothing can be kept any more: the directory may go. What was kept and never
    /// came as an entry is in no list and must not be in the snapshot.
    pub fn close(&self) -> Result<()> {
        match self.kept.lock().take().unwrap_or_default().into_iter().next() {
            None => Ok(()),
            Some(path) => Err(Error::integrity(format!(
                "{} was opened for the backup, but is missing in it",
                path.display()
            ))),
        }
    }

    fn share(&self, path: &Path, file: &File, size: u64) -> Result<File> {
        plain(path).map_err(|why| {
            Error::failed(
                ErrorCode::SourceInvalid,
                format!("the source opened an invalid entry \"{}\": {why}", path.display()),
            )
        })?;
        let at = self.files.join(path);
        let named = |e| trouble("keeping", &at, e);
        let copy = new_file(&self.files, path).map_err(named)?;
        ioctl_ficlone(&copy, file).map_err(|e| unshared(&at, e))?;
        copy.set_len(size).map_err(named)?;
        Ok(copy)
    }
}

impl Reflinker for Clones {
    fn reflink(&self, path: &Path, file: File, size: u64) -> File {
        let mut kept = self.kept.lock();
        let Some(open) = kept.as_mut().filter(|_| !self.tally.is_over()) else { return file };
        match self.share(path, &file, size) {
            Ok(copy) => {
                open.insert(path.to_owned());
                copy
            }
            Err(e) => {
                self.tally.fail(e);
                file
            }
        }
    }
}

/// A file that was not there, with the directories on its way.
pub fn new_file(root: &Path, path: &Path) -> io::Result<File> {
    let at = root.join(path);
    let open = || OpenOptions::new().read(true).write(true).create_new(true).mode(0o600).open(&at);
    match open() {
        Err(e) if e.kind() == io::ErrorKind::NotFound => {
            DirBuilder::new().recursive(true).mode(0o700).create(at.parent().unwrap_or(root))?;
            open()
        }
        other => other,
    }
}

/// Why blocks are not shared, and what to do about it.
fn unshared(at: &Path, e: Errno) -> Error {
    let shown = at.display();
    let why = match e {
        Errno::NOSPC | Errno::DQUOT => {
            return Error::new(ErrorKind::NoSpace, ErrorCode::NoSpace, format!("storing {shown}: no space left; free some space"));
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
    Error::failed(ErrorCode::NotShared, format!("storing {shown}: {why}"))
}
