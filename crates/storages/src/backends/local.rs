//! A directory on this host, laid out as restic lays out a local repository.
//!
//! Every object is written to `tmp/`, synced, and renamed without replacing an existing file. Then
//! its directory is synced. After a power cut, an object is therefore either complete or absent.

use super::{
    LOCKS_DIR, MIN_FREE_FOR_RESERVE, Object, Objects, RESERVE_NAME, SideFiles, reserve_content,
};
use crate::{
    cancellation,
    rate_limiter::{PIECE_BYTES, RateLimiter},
};
use bytes::Bytes;
use mainstay_drivers::storage::{RepositoryId, parse_directory};
use mainstay_model::{Error, ErrorCode, ErrorKind, ProjectId, Result};
use rustic_core::{FileType, Id};
use rustix::fs::{Advice, CWD, RenameFlags, fadvise, renameat_with};
use std::{
    fs::{self, DirBuilder, File, OpenOptions},
    io::{self, Write},
    os::unix::fs::{DirBuilderExt, FileExt, OpenOptionsExt},
    path::{Path, PathBuf},
    sync::Arc,
    time::{Duration, SystemTime},
};

/// The objects of one repository in a local directory.
pub struct LocalObjects {
    root: PathBuf,
    limiter: Arc<RateLimiter>,
}

const TMP_DIR: &str = "tmp";

impl LocalObjects {
    pub fn new(root: PathBuf, limiter: Arc<RateLimiter>) -> Self {
        LocalObjects { root, limiter }
    }

    fn path(&self, kind: FileType, id: &Id) -> PathBuf {
        let hex = id.to_hex();
        match kind {
            FileType::Config => self.root.join("config"),
            FileType::Pack => self.root.join("data").join(&hex[..2]).join(&*hex),
            other => self.root.join(other.dirname()).join(&*hex),
        }
    }

    /// Appends the files in `dir` whose names are IDs to `objects`.
    fn list_objects_in(dir: &Path, objects: &mut Vec<Object>) -> Result<()> {
        for entry in fs::read_dir(dir).map_err(|e| io_error("listing", dir, e))? {
            let entry = entry.map_err(|e| io_error("listing", dir, e))?;
            let Some(id) = entry.file_name().to_str().and_then(|name| name.parse().ok()) else {
                continue;
            };
            let meta = match entry.metadata() {
                Ok(meta) => meta,
                Err(e) if e.kind() == io::ErrorKind::NotFound => continue,
                Err(e) => return Err(io_error("reading", &entry.path(), e)),
            };
            objects.push(Object {
                id,
                size: meta.len(),
                modified: meta.modified().unwrap_or(SystemTime::UNIX_EPOCH),
            });
        }
        Ok(())
    }

    /// Writes and syncs `content` under a temporary name, and returns that path.
    fn stage(&self, content: &[Bytes]) -> Result<PathBuf> {
        let path = self.root.join(TMP_DIR).join(format!("{:032x}", rand::random::<u128>()));
        let write = || -> io::Result<()> {
            let mut file =
                OpenOptions::new().write(true).create_new(true).mode(0o600).open(&path)?;
            for piece in content.iter().flat_map(|c| c.chunks(PIECE_BYTES)) {
                self.limiter.acquire_blocking(piece.len());
                cancellation::require_not_cancelled().map_err(io::Error::other)?;
                file.write_all(piece)?;
                self.limiter.meter.count_sent(piece.len());
            }
            file.sync_all()
        };
        write().map_err(|e| {
            let _ = fs::remove_file(&path);
            io_error("writing", &path, e)
        })?;
        Ok(path)
    }

    /// Renames a staged file to `path`, and syncs the directory. An existing file must have the
    /// same content.
    fn publish(&self, staged: &Path, path: &Path, content: &[Bytes]) -> Result<()> {
        let parent = path.parent().unwrap_or(&self.root);
        match rename_no_replace(staged, path) {
            Err(e) if e.kind() == io::ErrorKind::NotFound && !parent.exists() => {
                make_dir(parent)?;
                parent.parent().map_or(Ok(()), sync_dir)?;
                rename_no_replace(staged, path).map_err(|e| io_error("naming", path, e))?;
            }
            Err(e) if e.kind() == io::ErrorKind::AlreadyExists => {
                let _ = fs::remove_file(staged);
                require_same_content(path, content)?;
            }
            other => other.map_err(|e| io_error("naming", path, e))?,
        }
        sync_dir(parent)
    }
}

impl LocalObjects {
    fn side_path(&self, dir: &str, id: &Id) -> PathBuf {
        self.root.join(dir).join(&*id.to_hex())
    }

    fn put(&self, path: &Path, content: &[Bytes]) -> Result<()> {
        let staged = self.stage(content)?;
        self.publish(&staged, path, content).inspect_err(|_| {
            let _ = fs::remove_file(&staged);
        })
    }
}

/// Deletes a file durably. Returns whether it existed.
fn remove_file(path: &Path) -> Result<bool> {
    match fs::remove_file(path) {
        Ok(()) => path.parent().map_or(Ok(()), sync_dir).map(|()| true),
        Err(e) if e.kind() == io::ErrorKind::NotFound => Ok(false),
        Err(e) => Err(io_error("removing", path, e)),
    }
}

impl SideFiles for LocalObjects {
    fn list_in(&self, dir: &str) -> Result<Vec<Object>> {
        let dir = self.root.join(dir);
        let mut objects = Vec::new();
        if dir.exists() {
            Self::list_objects_in(&dir, &mut objects)?;
        }
        Ok(objects)
    }

    fn read_in(&self, dir: &str, id: &Id) -> Result<Bytes> {
        let path = self.side_path(dir, id);
        fs::read(&path).map(Bytes::from).map_err(|e| io_error("reading", &path, e))
    }

    fn write_in(&self, dir: &str, id: &Id, content: Bytes) -> Result<()> {
        self.put(&self.side_path(dir, id), &[content])
    }

    fn remove_in(&self, dir: &str, id: &Id) -> Result<()> {
        remove_file(&self.side_path(dir, id)).map(drop)
    }
}

impl Objects for LocalObjects {
    fn location(&self) -> String {
        self.root.display().to_string()
    }

    fn name(&self, kind: FileType, id: &Id) -> String {
        self.path(kind, id).display().to_string()
    }

    fn create(&self) -> Result<()> {
        make_dir(&self.root)?;
        for dir in ["keys", "snapshots", "index", "data", LOCKS_DIR, TMP_DIR] {
            make_dir(&self.root.join(dir))?;
        }
        for byte in 0..=255u8 {
            make_dir(&self.root.join("data").join(format!("{byte:02x}")))?;
        }
        sync_dir(&self.root.join("data"))?;
        sync_dir(&self.root)?;
        self.root.parent().map_or(Ok(()), sync_dir)
    }

    fn list(&self, kind: FileType) -> Result<Vec<Object>> {
        let mut objects = Vec::new();
        match kind {
            FileType::Config => match fs::metadata(self.root.join("config")) {
                Ok(meta) => objects.push(Object {
                    id: Id::default(),
                    size: meta.len(),
                    modified: meta.modified().unwrap_or(SystemTime::UNIX_EPOCH),
                }),
                Err(e) if e.kind() == io::ErrorKind::NotFound => {}
                Err(e) => return Err(io_error("reading", &self.root.join("config"), e)),
            },
            FileType::Pack => {
                let data = self.root.join("data");
                for entry in fs::read_dir(&data).map_err(|e| io_error("listing", &data, e))? {
                    let entry = entry.map_err(|e| io_error("listing", &data, e))?;
                    if entry.file_type().is_ok_and(|t| t.is_dir()) {
                        Self::list_objects_in(&entry.path(), &mut objects)?;
                    }
                }
            }
            other => Self::list_objects_in(&self.root.join(other.dirname()), &mut objects)?,
        }
        Ok(objects)
    }

    fn read(&self, kind: FileType, id: &Id) -> Result<Bytes> {
        let path = self.path(kind, id);
        let bytes = fs::read(&path).map(Bytes::from).map_err(|e| io_error("reading", &path, e))?;
        self.limiter.acquire_blocking(bytes.len());
        self.limiter.meter.count_received(bytes.len());
        Ok(bytes)
    }

    fn read_at(&self, kind: FileType, id: &Id, offset: u64, length: usize) -> Result<Bytes> {
        let path = self.path(kind, id);
        let file = File::open(&path).map_err(|e| io_error("reading", &path, e))?;
        let mut buffer = vec![0; length];
        self.limiter.acquire_blocking(length);
        cancellation::require_not_cancelled()?;
        self.limiter.meter.count_received(length);
        file.read_exact_at(&mut buffer, offset).map_err(|e| match e.kind() {
            io::ErrorKind::UnexpectedEof => Error::integrity(format!(
                "{} is incomplete: {length} bytes at {offset} are missing",
                path.display()
            )),
            _ => io_error("reading", &path, e),
        })?;
        Ok(buffer.into())
    }

    fn write(&self, kind: FileType, id: &Id, content: &[Bytes]) -> Result<()> {
        self.put(&self.path(kind, id), content)
    }

    fn remove(&self, kind: FileType, id: &Id) -> Result<()> {
        remove_file(&self.path(kind, id)).map(drop)
    }

    fn free_bytes(&self) -> Result<Option<u64>> {
        free_bytes(&self.root).map(Some)
    }

    fn create_reserve(&self) -> Result<()> {
        let path = self.root.join(RESERVE_NAME);
        match path.exists() || free_bytes(&self.root)? < MIN_FREE_FOR_RESERVE {
            true => Ok(()),
            false => self.put(&path, &[reserve_content()]),
        }
    }

    fn release_reserve(&self) -> Result<bool> {
        remove_file(&self.root.join(RESERVE_NAME))
    }

    fn drop_cached(&self, kind: FileType, id: &Id) {
        if let Ok(file) = File::open(self.path(kind, id)) {
            let _ = fadvise(file, 0, None, Advice::DontNeed);
        }
    }

    fn transferred_bytes(&self) -> u64 {
        self.limiter.transferred_bytes()
    }

    fn sweep(&self, age: Duration) -> Result<()> {
        let dir = self.root.join(TMP_DIR);
        make_dir(&dir)?;
        for entry in fs::read_dir(&dir).map_err(|e| io_error("listing", &dir, e))?.flatten() {
            let modified = entry.metadata().and_then(|meta| meta.modified());
            let is_old = modified.is_ok_and(|t| t.elapsed().is_ok_and(|elapsed| elapsed > age));
            if is_old {
                tracing::info!("deleting {}, left by an interrupted write", entry.path().display());
                let _ = fs::remove_file(entry.path());
            }
        }
        Ok(())
    }

    /// Renames the directory first, so that an interrupted deletion leaves nothing that looks like
    /// a repository.
    fn destroy(&self) -> Result<()> {
        let (Some(project), Some(name)) = (self.root.parent(), self.root.file_name()) else {
            return Ok(());
        };
        let prefix = format!(".removed-{}-", name.to_string_lossy());
        if self.root.exists() {
            let renamed = project.join(format!("{prefix}{:016x}", rand::random::<u64>()));
            fs::rename(&self.root, &renamed).map_err(|e| io_error("removing", &self.root, e))?;
            sync_dir(project)?;
        }
        let leftovers = match fs::read_dir(project) {
            Ok(entries) => {
                entries.flatten().filter(|e| e.file_name().to_string_lossy().starts_with(&prefix))
            }
            Err(e) if e.kind() == io::ErrorKind::NotFound => return Ok(()),
            Err(e) => return Err(io_error("listing", project, e)),
        };
        for renamed in leftovers {
            fs::remove_dir_all(renamed.path())
                .map_err(|e| io_error("removing", &renamed.path(), e))?;
        }
        // This succeeds only if the project has no other repository.
        let _ = fs::remove_dir(project);
        Ok(())
    }
}

/// Lists the repositories below `root`, sorted by path. Directories whose names are not IDs do not
/// belong to Mainstay.
pub fn repositories(root: &Path) -> Result<Vec<RepositoryId>> {
    let mut repositories = Vec::new();
    for project in subdirectory_names(root)?.iter().filter_map(|name| ProjectId::parse(name)) {
        let clusters = subdirectory_names(&root.join(project.as_str()))?;
        repositories.extend(
            clusters
                .iter()
                .filter_map(|name| parse_directory(name))
                .map(|(cluster, repository_number)| (project.clone(), cluster, repository_number)),
        );
    }
    repositories.sort();
    Ok(repositories)
}

/// Lists the names of the directories in `dir`, without following links.
fn subdirectory_names(dir: &Path) -> Result<Vec<String>> {
    let entries = fs::read_dir(dir).map_err(|e| io_error("listing", dir, e))?;
    let directory_name = |entry: fs::DirEntry| {
        entry
            .file_type()
            .is_ok_and(|t| t.is_dir())
            .then(|| entry.file_name().into_string().ok())
            .flatten()
    };
    Ok(entries.flatten().filter_map(directory_name).collect())
}

/// Returns the space that users other than root can still use on the file system of `path`.
pub fn free_bytes(path: &Path) -> Result<u64> {
    let space = rustix::fs::statvfs(path)
        .map_err(|e| io_error("reading the free space of", path, e.into()))?;
    Ok(space.f_bavail.saturating_mul(space.f_frsize))
}

/// Renames `from` to `to`, and fails if `to` exists. Uses a hard link if the file system has no
/// such rename.
fn rename_no_replace(from: &Path, to: &Path) -> io::Result<()> {
    use rustix::io::Errno;
    match renameat_with(CWD, from, CWD, to, RenameFlags::NOREPLACE) {
        Err(Errno::INVAL | Errno::NOSYS | Errno::NOTSUP) => {
            fs::hard_link(from, to)?;
            fs::remove_file(from)
        }
        other => Ok(other?),
    }
}

fn require_same_content(path: &Path, content: &[Bytes]) -> Result<()> {
    let existing = fs::read(path).map_err(|e| io_error("reading", path, e))?;
    if existing == content.concat() {
        return Ok(());
    }
    Err(Error::integrity(format!(
        "{} already exists with different content; move it away and try again",
        path.display()
    )))
}

/// Creates a directory and its missing parents, with mode 0700.
pub fn make_dir(path: &Path) -> Result<()> {
    DirBuilder::new()
        .recursive(true)
        .mode(0o700)
        .create(path)
        .map_err(|e| io_error("creating", path, e))
}

pub fn sync_dir(path: &Path) -> Result<()> {
    File::open(path).and_then(|d| d.sync_all()).map_err(|e| io_error("syncing", path, e))
}

/// Converts an I/O error on `path` into an error with advice. `action` is a word such as "reading".
pub fn io_error(action: &str, path: &Path, e: io::Error) -> Error {
    let path = path.display();
    match e.kind() {
        io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => Error::new(
            ErrorKind::NoSpace,
            ErrorCode::NoSpace,
            format!("{action} {path}: no space left; free some space, or use a storage on a larger disk"),
        ),
        io::ErrorKind::PermissionDenied | io::ErrorKind::ReadOnlyFilesystem => {
            Error::forbidden(format!("{action} {path}: {e}; give the user of Mainstay write access"))
        }
        io::ErrorKind::NotFound => Error::integrity(format!(
            "{action} {path}: not found; if the disk is not mounted, mount it; otherwise backups that need this file are damaged"
        )),
        _ => Error::failed(ErrorCode::StorageIo, format!("{action} {path}: {e}")),
    }
    .with_internal_detail(e)
}
