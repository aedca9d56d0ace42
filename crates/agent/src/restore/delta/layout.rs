//! Gives a directory exactly the files and subdirectories that a snapshot has. No link is followed
//! or kept.

use super::parallel::in_parallel;
use crate::{
    host::{files::error_at, owner::Owner},
    node::volumes::make_dir,
};
use mainstay_drivers::{
    files,
    progress::Progress,
    storage::{SnapshotEntry, SnapshotEntryKind},
};
use mainstay_model::{Error, ErrorCode, Result, error::sanitize};
use rustix::{fs::Mode, io::Errno};
use std::{
    collections::{BTreeMap, BTreeSet},
    fs::{File, Metadata},
    io,
    os::unix::fs::MetadataExt,
    path::{Component, Path, PathBuf},
};

pub(super) struct LayoutFile {
    /// The path relative to the root.
    pub path: PathBuf,
    pub size: u64,
}

/// The files and directories that `root` must have.
pub(super) struct Layout {
    pub root: PathBuf,
    /// The files, by their paths in the snapshot.
    pub files: BTreeMap<PathBuf, LayoutFile>,
    /// The paths of the same files relative to `root`.
    file_paths: BTreeSet<PathBuf>,
    directories: BTreeSet<PathBuf>,
}

impl Layout {
    /// Plans the layout. `map_path` maps a path in the snapshot to one below `root`, or to `None`
    /// to skip the entry.
    pub fn new(
        root: &Path,
        entries: Vec<SnapshotEntry>,
        map_path: impl Fn(&Path) -> Option<PathBuf>,
    ) -> Result<Layout> {
        let mut layout = Layout {
            root: root.into(),
            files: BTreeMap::new(),
            file_paths: BTreeSet::new(),
            directories: BTreeSet::new(),
        };
        for entry in entries {
            let Some(path) = map_path(&entry.path) else { continue };
            if !path.components().all(|name| matches!(name, Component::Normal(_))) {
                return Err(unsafe_entry(&path, "is not a path inside the directory"));
            }
            layout.directories.extend(path.ancestors().skip(1).map(Path::to_owned));
            match entry.kind {
                SnapshotEntryKind::Dir => _ = layout.directories.insert(path),
                SnapshotEntryKind::Symlink { .. } => return Err(unsafe_entry(&path, "is a link")),
                SnapshotEntryKind::File { .. } if layout.file_paths.contains(&path) => {
                    return Err(unsafe_entry(&path, "exists twice"));
                }
                SnapshotEntryKind::File { size } => {
                    layout.file_paths.insert(path.clone());
                    layout.files.insert(entry.path, LayoutFile { path, size });
                }
            }
        }
        Ok(layout)
    }

    pub fn bytes(&self) -> u64 {
        self.files.values().map(|file| file.size).sum()
    }

    pub fn file(&self, snapshot_path: &Path) -> io::Result<&LayoutFile> {
        self.files
            .get(snapshot_path)
            .ok_or_else(|| io::Error::other("the storage sent a file that was not asked for"))
    }

    /// Deletes what the snapshot lacks, and creates what it has. Files are clones of those in
    /// `basis`, as far as that works. No file is longer than in the snapshot afterwards, so all
    /// space that can be freed is free before anything is fetched.
    pub fn arrange(
        &self,
        basis: Option<&Path>,
        owner: Option<&Owner>,
        progress: &Progress,
    ) -> Result<()> {
        self.prune(Path::new("")).map_err(|e| error_at(&self.root, e))?;
        for directory in &self.directories {
            let Some((parent, name)) = directory.parent().zip(directory.file_name()) else {
                continue;
            };
            let made = files::open(self.root.join(parent))
                .and_then(|parent| make_dir(&parent.into(), name, owner));
            made.map_err(|e| error_at(&self.root.join(directory), e))?;
        }
        let ensure = |file: &LayoutFile| {
            progress.add(file.size);
            self.ensure_file(file, basis, owner)
                .map_err(|e| error_at(&self.root.join(&file.path), e))
        };
        in_parallel(self.files.values(), progress, ensure).map(drop)
    }

    /// Deletes everything below `directory` that is not in the layout, and all links.
    fn prune(&self, directory: &Path) -> io::Result<()> {
        for entry in files::read_dir(self.root.join(directory))? {
            let entry = entry?;
            let path = directory.join(entry.file_name());
            match entry.metadata()? {
                metadata if metadata.is_dir() && self.directories.contains(&path) => {
                    self.prune(&path)?
                }
                metadata if metadata.is_dir() => files::remove_dir_all(entry.path())?,
                metadata if is_unshared_file(&metadata) && self.file_paths.contains(&path) => {}
                _ => files::remove_file(entry.path())?,
            }
        }
        Ok(())
    }

    /// Creates the file if it is missing, clones its content from `basis` if possible, and cuts it
    /// to the size that it has in the snapshot.
    fn ensure_file(
        &self,
        placed: &LayoutFile,
        basis: Option<&Path>,
        owner: Option<&Owner>,
    ) -> io::Result<()> {
        let file = self.open_for_writing(placed)?;
        rustix::fs::fchmod(&file, Mode::RUSR | Mode::WUSR)?;
        if let Some((uid, gid)) = owner.map(Owner::ids) {
            rustix::fs::fchown(&file, uid, gid)?;
        }
        let original = basis.and_then(|basis| files::open(basis.join(&placed.path)).ok());
        let original = original.filter(|original| {
            original.metadata().is_ok_and(|metadata| is_unshared_file(&metadata))
        });
        // A failed clone only means that more is fetched, unless the disk is full.
        if let Some(Err(e @ (Errno::NOSPC | Errno::DQUOT))) =
            original.map(|original| rustix::fs::ioctl_ficlone(&file, original))
        {
            return Err(e.into());
        }
        if file.metadata()?.len() > placed.size { file.set_len(placed.size) } else { Ok(()) }
    }

    /// Opens or creates the file. Fails unless it is a plain file without another hard link.
    pub fn open_for_writing(&self, placed: &LayoutFile) -> io::Result<File> {
        let file = files::open_or_create(self.root.join(&placed.path))?;
        if is_unshared_file(&file.metadata()?) {
            Ok(file)
        } else {
            Err(io::Error::other("the file was replaced during the restore"))
        }
    }
}

/// Whether this is a plain file without a second hard link, which could belong to somebody else.
fn is_unshared_file(metadata: &Metadata) -> bool {
    metadata.is_file() && metadata.nlink() == 1
}

fn unsafe_entry(path: &Path, reason: &str) -> Error {
    Error::invalid(
        "snapshot",
        format!("the entry \"{}\" {reason}", sanitize(&path.to_string_lossy())),
    )
    .with_code(ErrorCode::UnsafeArchive)
}
