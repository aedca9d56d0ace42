//! Writes a restored snapshot to a directory, and nowhere else.
//!
//! A snapshot may come from an attacker who had the key. So paths must be plain names below the
//! directory, symbolic links are not followed and may not lead outside, no name may occur twice,
//! and file modes are reduced to what an engine needs.

use crate::{host::owner::Owner, node::volumes};
use mainstay_drivers::{
    engine::RestoreHooks,
    storage::{FileSink, SnapshotEntry, SnapshotSink},
};
use parking_lot::Mutex;
use rustix::{
    fs::{Advice, Mode, OFlags},
    io::Errno,
};
use std::{
    ffi::OsStr,
    fs::File,
    io::{self, Write},
    num::NonZeroU64,
    ops::Range,
    os::{fd::OwnedFd, unix::fs::FileExt},
    path::{Component, Path, PathBuf},
    sync::Arc,
};

const OPEN_DIRECTORY: OFlags =
    OFlags::RDONLY.union(OFlags::DIRECTORY).union(OFlags::NOFOLLOW).union(OFlags::CLOEXEC);
const NEW_FILE: OFlags = OFlags::RDWR
    .union(OFlags::CREATE)
    .union(OFlags::EXCL)
    .union(OFlags::NOFOLLOW)
    .union(OFlags::CLOEXEC);
/// Each time that this many bytes of a file were written, Linux is asked to send them to the disk.
const FLUSH_BYTES: u64 = 8 << 20;

/// Maps a path in the snapshot to its path on disk, or to `None` to skip the file.
type PathMapper = Box<dyn Fn(&Path) -> Option<PathBuf> + Send + Sync>;

/// Writes below an opened directory. Call [`DirectorySink::sync`] at the end to make all files
/// durable.
pub(crate) struct DirectorySink {
    root: OwnedFd,
    owner: Option<Owner>,
    map_path: PathMapper,
    hooks: Option<Arc<dyn RestoreHooks>>,
    is_temporary: bool,
    /// The message about the last entry that was refused as unsafe.
    refused: Mutex<Option<String>>,
}

impl DirectorySink {
    pub fn new(
        root: OwnedFd,
        owner: Option<Owner>,
        map_path: impl Fn(&Path) -> Option<PathBuf> + Send + Sync + 'static,
    ) -> Self {
        DirectorySink {
            root,
            owner,
            map_path: Box::new(map_path),
            hooks: None,
            is_temporary: false,
            refused: Mutex::default(),
        }
    }

    /// Lets the engine see the files while they are written.
    pub fn with_hooks(self, hooks: Option<Arc<dyn RestoreHooks>>) -> Self {
        DirectorySink { hooks, ..self }
    }

    /// Temporary files get holes for their zeros, and are not hurried to the disk.
    pub fn temporary(self, is_temporary: bool) -> Self {
        DirectorySink { is_temporary, ..self }
    }

    /// Returns which entry was refused, and why. The storage's own error does not say that.
    pub fn refusal(&self) -> Option<String> {
        self.refused.lock().clone()
    }

    /// Calls `create` with the entry's path on disk, and remembers a refusal. A refusal is an error
    /// of the kind `InvalidData`, as `unsafe_entry` makes it.
    fn with_path<T>(
        &self,
        entry: &SnapshotEntry,
        create: impl FnOnce(&Path) -> io::Result<T>,
    ) -> io::Result<T> {
        let path = (self.map_path)(&entry.path)
            .ok_or_else(|| io::Error::other("an entry was found that should have been skipped"))?;
        let result = create(&path);
        if let Err(e) = result.as_ref().map(drop)
            && e.kind() == io::ErrorKind::InvalidData
        {
            *self.refused.lock() = Some(e.to_string());
        }
        result
    }

    pub fn sync(&self) -> io::Result<()> {
        Ok(rustix::fs::syncfs(&self.root)?)
    }

    /// Opens the parent directory of an entry, and returns it with the entry's name.
    fn open_parent<'p>(&self, path: &'p Path) -> io::Result<(OwnedFd, &'p OsStr)> {
        let names = plain_names(path)?;
        let (name, parents) =
            names.split_last().ok_or_else(|| unsafe_entry(path, "has no name"))?;
        let mut dir = rustix::fs::openat(&self.root, c".", OPEN_DIRECTORY, Mode::empty())?;
        for parent in parents {
            dir = match rustix::fs::openat(&dir, *parent, OPEN_DIRECTORY, Mode::empty()) {
                // Snapshots contain a directory before its files, but the copy of a single file may
                // not.
                Err(Errno::NOENT) => self.make_dir(&dir, parent)?,
                Err(Errno::LOOP | Errno::NOTDIR) => {
                    return Err(unsafe_entry(path, "is behind a link"));
                }
                other => other?,
            };
        }
        Ok((dir, name))
    }

    fn make_dir(&self, parent: &OwnedFd, name: &OsStr) -> io::Result<OwnedFd> {
        volumes::make_dir(parent, name, self.owner.as_ref())
    }

    fn set_owner(&self, fd: &OwnedFd) -> io::Result<()> {
        let Some(owner) = &self.owner else { return Ok(()) };
        let (uid, gid) = owner.ids();
        Ok(rustix::fs::fchown(fd, uid, gid)?)
    }
}

/// Returns the components of a relative path. Fails for `..` and the like.
fn plain_names(path: &Path) -> io::Result<Vec<&OsStr>> {
    let name = |c| match c {
        Component::Normal(name) => Ok(name),
        _ => Err(unsafe_entry(path, "is not a path inside the directory")),
    };
    path.components().filter(|c| *c != Component::CurDir).map(name).collect()
}

fn unsafe_entry(path: &Path, reason: &str) -> io::Error {
    let name = mainstay_model::error::sanitize(&path.to_string_lossy());
    io::Error::new(io::ErrorKind::InvalidData, format!("the entry \"{name}\" {reason}"))
}

impl DirectorySink {
    fn put_dir(&self, path: &Path) -> io::Result<()> {
        if plain_names(path)?.is_empty() {
            return Ok(());
        }
        let (parent, name) = self.open_parent(path)?;
        match self.make_dir(&parent, name) {
            Err(e) if matches!(Errno::from_io_error(&e), Some(Errno::LOOP | Errno::NOTDIR)) => {
                Err(unsafe_entry(path, "exists twice"))
            }
            other => other.map(drop),
        }
    }

    fn put_link(&self, path: &Path, target: &Path) -> io::Result<()> {
        if target.components().any(|c| !matches!(c, Component::Normal(_))) {
            return Err(unsafe_entry(path, "is a link to a place outside the directory"));
        }
        let (parent, name) = self.open_parent(path)?;
        rustix::fs::symlinkat(target, &parent, name).map_err(|e| creation_error(path, e))?;
        if let Some(owner) = &self.owner {
            let (uid, gid) = owner.ids();
            rustix::fs::chownat(&parent, name, uid, gid, rustix::fs::AtFlags::SYMLINK_NOFOLLOW)?;
        }
        Ok(())
    }

    fn put_file(&self, path: &Path) -> io::Result<Box<dyn FileSink>> {
        let (parent, name) = self.open_parent(path)?;
        let fd = rustix::fs::openat(&parent, name, NEW_FILE, Mode::RUSR | Mode::WUSR)
            .map_err(|e| creation_error(path, e))?;
        self.set_owner(&fd)?;
        let file: Box<dyn FileSink> = match self.is_temporary {
            true => Box::new(SparseFileSink { file: File::from(fd), size: 0 }),
            false => Box::new(PlainFileSink { file: File::from(fd), unflushed: 0..0 }),
        };
        match &self.hooks {
            Some(hooks) => hooks.wrap_file(path, file),
            None => Ok(file),
        }
    }
}

impl SnapshotSink for DirectorySink {
    fn wants(&self, entry: &SnapshotEntry) -> bool {
        (self.map_path)(&entry.path).is_some()
    }
    fn create_dir(&self, entry: &SnapshotEntry) -> io::Result<()> {
        self.with_path(entry, |path| self.put_dir(path))
    }
    fn create_symlink(&self, entry: &SnapshotEntry, target: &Path) -> io::Result<()> {
        self.with_path(entry, |path| self.put_link(path, target))
    }
    fn create_file(&self, entry: &SnapshotEntry) -> io::Result<Box<dyn FileSink>> {
        self.with_path(entry, |path| self.put_file(path))
    }
}

fn creation_error(path: &Path, e: Errno) -> io::Error {
    if e == Errno::EXIST { unsafe_entry(path, "exists twice") } else { e.into() }
}

struct SparseFileSink {
    file: File,
    size: u64,
}

impl FileSink for SparseFileSink {
    fn write(&mut self, bytes: &[u8]) -> io::Result<()> {
        static HOLE: [u8; 256 << 10] = [0; 256 << 10];
        for block in bytes.chunks(HOLE.len()) {
            if !HOLE.starts_with(block) {
                self.file.write_all_at(block, self.size)?;
            }
            self.size += block.len() as u64;
        }
        Ok(())
    }

    fn finish(self: Box<Self>) -> io::Result<()> {
        self.file.set_len(self.size)
    }
}

struct PlainFileSink {
    file: File,
    /// The bytes that were written, and are not yet on their way to the disk.
    unflushed: Range<u64>,
}

impl FileSink for PlainFileSink {
    fn write(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.file.write_all(bytes)?;
        self.unflushed.end += bytes.len() as u64;
        let length = self.unflushed.end - self.unflushed.start;
        if length >= FLUSH_BYTES {
            // Linux starts to write dirty pages on this advice, so the disk works meanwhile and the
            // sync at the end is short.
            let _ = rustix::fs::fadvise(
                &self.file,
                self.unflushed.start,
                NonZeroU64::new(length),
                Advice::DontNeed,
            );
            self.unflushed.start = self.unflushed.end;
        }
        Ok(())
    }
    /// If the file system cannot share blocks, the bytes are copied.
    fn reflink_from(&mut self, file: &File) -> io::Result<Option<File>> {
        match rustix::fs::ioctl_ficlone(&self.file, file) {
            Ok(()) => self.file.try_clone().map(Some),
            Err(Errno::NOSPC | Errno::DQUOT) => Err(Errno::NOSPC.into()),
            Err(_) => Ok(None),
        }
    }
    /// Does not sync the file, as [`DirectorySink::sync`] syncs all files at once.
    fn finish(self: Box<Self>) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use mainstay_drivers::storage::SnapshotEntryKind;
    use mainstay_model::Time;
    use std::os::unix::fs::PermissionsExt;

    fn sink_for(dir: &Path) -> DirectorySink {
        DirectorySink::new(
            rustix::fs::open(dir, OPEN_DIRECTORY, Mode::empty()).unwrap(),
            None,
            |p| Some(p.into()),
        )
    }

    fn entry(path: &str, kind: SnapshotEntryKind) -> SnapshotEntry {
        SnapshotEntry { path: path.into(), mode: 0o7777, mtime: Time::default(), kind }
    }

    fn write_file(sink: &DirectorySink, path: &str) -> io::Result<()> {
        let mut file = sink.create_file(&entry(path, SnapshotEntryKind::File { size: 1 }))?;
        file.write(b"x")?;
        file.finish()
    }

    fn link(sink: &DirectorySink, path: &str, target: &str) -> io::Result<()> {
        sink.create_symlink(
            &entry(path, SnapshotEntryKind::Symlink { target: target.into() }),
            Path::new(target),
        )
    }

    #[test]
    fn hostile_entries_leave_nothing_outside() {
        let top = tempfile::tempdir().unwrap();
        let inside = top.path().join("in");
        let outside = top.path().join("out");
        std::fs::create_dir(&inside).unwrap();
        std::fs::create_dir(&outside).unwrap();
        let sink = sink_for(&inside);
        for bad in ["../out/a", "/etc/a", "a/../../out/b", "..", "", "."] {
            let e = write_file(&sink, bad).expect_err(bad);
            assert_eq!(e.kind(), io::ErrorKind::InvalidData, "{bad}: {e}");
        }
        assert!(sink.refusal().is_some_and(|reason| reason.contains("has no name")));
        for target in ["/etc", "../out", "a/../../out", "."] {
            assert!(link(&sink, "l", target).is_err(), "{target}");
        }
        std::os::unix::fs::symlink(&outside, inside.join("trap")).unwrap();
        assert!(write_file(&sink, "trap/c").is_err());
        assert!(write_file(&sink, "trap").is_err());
        assert!(sink.create_dir(&entry("trap", SnapshotEntryKind::Dir)).is_err());
        assert!(sink.create_dir(&entry("trap/d", SnapshotEntryKind::Dir)).is_err());
        assert_eq!(std::fs::read_dir(&outside).unwrap().count(), 0);
    }

    #[test]
    fn files_are_private_and_come_once() {
        let top = tempfile::tempdir().unwrap();
        let sink = sink_for(top.path());
        sink.create_dir(&entry("base", SnapshotEntryKind::Dir)).unwrap();
        write_file(&sink, "base/1").unwrap();
        write_file(&sink, "late/deep/2").unwrap();
        link(&sink, "near", "base").unwrap();
        assert!(write_file(&sink, "base/1").unwrap_err().to_string().contains("exists twice"));
        assert!(
            write_file(&sink, "near/3").is_err(),
            "a link of the snapshot itself is no way either"
        );
        let mode = |p: &str| top.path().join(p).metadata().unwrap().permissions().mode() & 0o7777;
        assert_eq!((mode("base"), mode("base/1"), mode("late/deep/2")), (0o700, 0o600, 0o600));
        sink.sync().unwrap();
    }
}
