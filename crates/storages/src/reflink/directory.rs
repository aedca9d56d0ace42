//! One cluster's snapshot directory: published snapshots in `snapshots/`, and unfinished ones in
//! `tmp/`.
//!
//! A snapshot's record (`mainstay.json`) describes the backup. Its seal (`mainstay.published`)
//! holds the hashes of the record and of the list of files, and is written last.

use crate::{
    backends::{
        LocalObjects, Objects,
        local::{free_bytes, io_error, make_dir, sync_dir},
    },
    record::{self, ListedFile, Record},
};
use mainstay_drivers::storage::{Snapshot, StorageUsage};
use mainstay_model::{Error, ErrorKind, Result, Time, backup::Check};
use rustix::fs::{
    AtFlags, CWD, FlockOperation, Mode, OFlags, RenameFlags, ResolveFlags, flock, openat2,
    renameat_with, statat,
};
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};
use std::{
    fs::{self, DirBuilder, File, OpenOptions},
    io::{self, Write},
    os::{
        fd::OwnedFd,
        unix::fs::{DirBuilderExt, OpenOptionsExt},
    },
    path::{Component, Path, PathBuf},
    sync::Arc,
};

const PUBLISHED_DIR: &str = "snapshots";
const TMP_DIR: &str = "tmp";
pub const FILES_DIR: &str = "files";
/// The file with the hashes of the record and of the list of files. It is written last, before the
/// snapshot is published.
const SEAL_FILE: &str = "mainstay.published";

/// The directory of one cluster's snapshots.
#[derive(Clone)]
pub struct SnapshotDirectory {
    root: PathBuf,
}

/// The content of `mainstay.published`.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Seal {
    pub version: u32,
    pub record_sha256: String,
    pub list_sha256: String,
    pub added_bytes: u64,
    pub verified_at: Time,
    pub checks: Vec<Check>,
}

/// All metadata of a snapshot.
pub struct LoadedSnapshot {
    pub record: Record,
    pub seal: Seal,
    /// The entries, in path order.
    pub files: Vec<ListedFile>,
}

impl SnapshotDirectory {
    pub fn new(root: PathBuf) -> Self {
        SnapshotDirectory { root }
    }

    pub fn exists(&self) -> bool {
        self.root.join(PUBLISHED_DIR).is_dir()
    }

    /// Creates the empty layout, unless it exists.
    pub fn create(&self) -> Result<()> {
        make_dir(&self.root.join(PUBLISHED_DIR))?;
        make_dir(&self.root.join(TMP_DIR))?;
        sync_dir(&self.root)?;
        self.root.parent().map_or(Ok(()), sync_dir)
    }

    pub fn location(&self) -> String {
        self.root.display().to_string()
    }

    pub fn free_bytes(&self) -> Result<u64> {
        free_bytes(&self.root)
    }

    pub fn destroy(&self) -> Result<()> {
        LocalObjects::new(self.root.clone(), Arc::default()).destroy()
    }

    pub fn snapshot_path(&self, id: &str) -> PathBuf {
        self.root.join(PUBLISHED_DIR).join(id)
    }

    /// Returns the snapshot's directory, or `NotFound`.
    pub fn find(&self, id: &str) -> Result<PathBuf> {
        let path = self.snapshot_path(id);
        match is_id(id) && path.is_dir() {
            true => Ok(path),
            false => Err(Error::not_found("snapshot", id)),
        }
    }

    /// Reads the snapshot's record, and verifies it against the seal.
    pub fn read_record(&self, id: &str) -> Result<Record> {
        self.read_sealed_record(&self.find(id)?).map(|(record, _)| record)
    }

    fn read_sealed_record(&self, dir: &Path) -> Result<(Record, Seal)> {
        let unreadable =
            |e| Error::integrity(format!("{} is not readable: {e}", dir.join(SEAL_FILE).display()));
        let seal: Seal =
            serde_json::from_slice(&read(&dir.join(SEAL_FILE))?).map_err(unreadable)?;
        let record =
            Record::from_json(&read_verified(&dir.join(record::NAME), &seal.record_sha256)?)?;
        Ok((record, seal))
    }

    /// Reads and verifies all metadata of a snapshot.
    pub fn load(&self, id: &str) -> Result<LoadedSnapshot> {
        let dir = self.find(id)?;
        let (record, seal) = self.read_sealed_record(&dir)?;
        let files = record::from_lines(
            &read_verified(&dir.join(record::FILE_LIST), &seal.list_sha256)?,
            id,
        )?;
        match files
            .iter()
            .find(|f| f.entry.path.components().any(|c| !matches!(c, Component::Normal(_))))
        {
            Some(invalid) => Err(Error::integrity(format!(
                "snapshot {id} lists \"{}\", which is not a path in it",
                invalid.entry.path.display()
            ))),
            None => Ok(LoadedSnapshot { record, seal, files }),
        }
    }

    /// Lists the snapshots, oldest first, without the unreadable ones.
    pub fn list(&self) -> Result<Vec<Snapshot>> {
        let mut snapshots = Vec::new();
        for id in self.ids()? {
            match self.read_sealed_record(&self.snapshot_path(&id)) {
                Ok((record, _)) => snapshots.push(Snapshot {
                    id,
                    time: record.label.created_at,
                    label: record.label,
                }),
                Err(e) => tracing::warn!("{e}"),
            }
        }
        snapshots.sort_by(|a, b| {
            (a.label.created_at, &a.label.backup).cmp(&(b.label.created_at, &b.label.backup))
        });
        Ok(snapshots)
    }

    fn ids(&self) -> Result<Vec<String>> {
        let dir = self.root.join(PUBLISHED_DIR);
        let entries = fs::read_dir(&dir).map_err(|e| io_error("listing", &dir, e))?;
        Ok(entries
            .flatten()
            .filter_map(|e| e.file_name().into_string().ok())
            .filter(|name| is_id(name))
            .collect())
    }

    /// Deletes a snapshot, if it exists. It is renamed first, so that an interrupted deletion
    /// leaves nothing that looks like a snapshot.
    pub fn delete(&self, id: &str) -> Result<()> {
        let Ok(path) = self.find(id) else { return Ok(()) };
        let renamed =
            self.root.join(TMP_DIR).join(format!("removed-{:016x}", rand::random::<u64>()));
        make_dir(&self.root.join(TMP_DIR))?;
        // The lock keeps `sweep`, which runs at every upload of WAL, from also deleting the renamed
        // directory and so delaying that upload.
        let lock = File::open(&path).map_err(|e| io_error("removing", &path, e))?;
        let _ = flock(&lock, FlockOperation::NonBlockingLockExclusive);
        fs::rename(&path, &renamed).map_err(|e| io_error("removing", &path, e))?;
        sync_dir(&self.root.join(PUBLISHED_DIR))?;
        fs::remove_dir_all(&renamed).map_err(|e| io_error("removing", &renamed, e))
    }

    /// Deletes unfinished snapshots in `tmp`. A locked directory is still in use, and stays.
    pub fn sweep(&self) -> Result<()> {
        let tmp = self.root.join(TMP_DIR);
        let entries = match fs::read_dir(&tmp) {
            Err(e) if e.kind() == io::ErrorKind::NotFound => return Ok(()),
            other => other.map_err(|e| io_error("listing", &tmp, e))?,
        };
        for path in entries.flatten().map(|e| e.path()) {
            let Ok(lock) = File::open(&path) else { continue };
            if flock(&lock, FlockOperation::NonBlockingLockExclusive).is_ok() {
                fs::remove_dir_all(&path).map_err(|e| io_error("removing", &path, e))?;
            }
        }
        Ok(())
    }

    /// Sums the bytes that the snapshots wrote. Shared blocks take no space until the database
    /// changes them, and only the file system knows how many have changed.
    pub fn usage(&self) -> Result<StorageUsage> {
        let mut usage = StorageUsage::default();
        for id in self.ids()? {
            usage.snapshots += 1;
            usage.repository_bytes += self
                .read_sealed_record(&self.snapshot_path(&id))
                .map_or(0, |(_, seal)| seal.added_bytes);
        }
        Ok(usage)
    }

    /// Creates a directory for a new snapshot, and locks it so that no sweep deletes it.
    pub fn stage(&self, has_few_files: bool) -> Result<Staging> {
        make_dir(&self.root.join(TMP_DIR))?;
        let path = self.root.join(TMP_DIR).join(format!("{:032x}", rand::random::<u128>()));
        let to_error = |e| io_error("creating", &path, e);
        DirBuilder::new().mode(0o700).create(&path).map_err(to_error)?;
        let lock = File::open(&path).map_err(to_error)?;
        flock(&lock, FlockOperation::NonBlockingLockExclusive).map_err(|e| to_error(e.into()))?;
        make_dir(&path.join(FILES_DIR))?;
        Ok(Staging { path, lock, has_few_files, published: false })
    }

    /// Renames the staged snapshot to `id`. Returns `false` if that snapshot already exists.
    pub fn publish(&self, mut staging: Staging, id: &str) -> Result<bool> {
        staging.sync()?;
        let path = self.snapshot_path(id);
        match renameat_with(CWD, &staging.path, CWD, &path, RenameFlags::NOREPLACE) {
            Ok(()) => staging.published = true,
            Err(rustix::io::Errno::EXIST) => return Ok(false),
            Err(e) => return Err(io_error("naming", &path, e.into())),
        }
        sync_dir(&self.root.join(PUBLISHED_DIR)).map(|()| true)
    }
}

/// The directory of an unfinished snapshot. It is deleted on drop, unless it was published.
pub struct Staging {
    pub path: PathBuf,
    lock: File,
    /// Whether to sync the files one by one. Syncing the whole file system waits for all that
    /// databases and restores have written.
    has_few_files: bool,
    published: bool,
}

impl Staging {
    pub fn files_dir(&self) -> PathBuf {
        self.path.join(FILES_DIR)
    }

    pub fn sync(&self) -> Result<()> {
        let synced = if self.has_few_files {
            sync_tree(&self.path)
        } else {
            rustix::fs::syncfs(&self.lock).map_err(io::Error::from)
        };
        synced.map_err(|e| io_error("syncing", &self.path, e))
    }

    /// Writes the record, the list of files, and last the seal.
    pub fn write_metadata(&self, record: &[u8], list: &[u8], seal: &Seal) -> Result<()> {
        write(&self.path.join(record::NAME), record)?;
        write(&self.path.join(record::FILE_LIST), list)?;
        write(
            &self.path.join(SEAL_FILE),
            &serde_json::to_vec_pretty(seal).map_err(Error::internal)?,
        )
    }
}

impl Drop for Staging {
    fn drop(&mut self) {
        if !self.published
            && let Err(e) = fs::remove_dir_all(&self.path)
        {
            tracing::warn!(
                "data of an unfinished snapshot stays until the next prune: {}",
                io_error("removing", &self.path, e)
            );
        }
    }
}

fn sync_tree(dir: &Path) -> io::Result<()> {
    for entry in fs::read_dir(dir)? {
        let entry = entry?;
        match entry.file_type()? {
            kind if kind.is_dir() => sync_tree(&entry.path())?,
            kind if kind.is_file() => File::open(entry.path())?.sync_all()?,
            _ => {}
        }
    }
    File::open(dir)?.sync_all()
}

/// Returns the ID of a backup's snapshot, which depends only on the backup's ID.
pub fn snapshot_id(backup: &str) -> String {
    hex::encode(Sha256::digest(backup))
}

fn is_id(name: &str) -> bool {
    name.len() == 64 && name.bytes().all(|b| b.is_ascii_digit() || (b'a'..=b'f').contains(&b))
}

fn write(path: &Path, bytes: &[u8]) -> Result<()> {
    let to_error = |e| io_error("writing", path, e);
    let mut file =
        OpenOptions::new().write(true).create_new(true).mode(0o600).open(path).map_err(to_error)?;
    file.write_all(bytes).and_then(|()| file.sync_all()).map_err(to_error)
}

fn read(path: &Path) -> Result<Vec<u8>> {
    fs::read(path).map_err(|e| io_error("reading", path, e))
}

fn read_verified(path: &Path, sha256: &str) -> Result<Vec<u8>> {
    let bytes = read(path)?;
    match hex::encode(Sha256::digest(&bytes)) == sha256 {
        true => Ok(bytes),
        false => Err(Error::integrity(format!(
            "{} is damaged: it was changed after it was stored",
            path.display()
        ))),
    }
}

/// The open directory of a snapshot's files.
pub struct FileTree {
    root: OwnedFd,
    path: PathBuf,
}

impl FileTree {
    pub fn open(path: PathBuf) -> Result<Self> {
        let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
        let root = rustix::fs::open(&path, flags, Mode::empty())
            .map_err(|e| io_error("opening", &path, e.into()))?;
        Ok(FileTree { root, path })
    }

    /// Opens a file of the snapshot. Links are not followed, as an attacker with write access could
    /// redirect the read.
    pub fn open_file(&self, path: &Path) -> Result<File> {
        let resolve_flags = ResolveFlags::BENEATH | ResolveFlags::NO_SYMLINKS;
        let opened = openat2(
            &self.root,
            path,
            OFlags::RDONLY | OFlags::CLOEXEC,
            Mode::empty(),
            resolve_flags,
        );
        opened.map(File::from).map_err(|e| self.io_error("reading", path, e.into()))
    }

    pub fn size(&self, path: &Path) -> Result<u64> {
        let stat = statat(&self.root, path, AtFlags::SYMLINK_NOFOLLOW)
            .map_err(|e| self.io_error("reading", path, e.into()))?;
        Ok(stat.st_size.unsigned_abs())
    }

    pub fn io_error(&self, action: &str, path: &Path, e: io::Error) -> Error {
        io_error(action, &self.path.join(path), e)
    }

    pub fn damaged_error(&self, path: &Path, reason: &str) -> Error {
        Error::integrity(format!(
            "{} is damaged: {reason}; delete this snapshot and make a new one",
            self.path.join(path).display()
        ))
    }
}

pub fn is_not_found(e: &Error) -> bool {
    e.kind == ErrorKind::NotFound
}
