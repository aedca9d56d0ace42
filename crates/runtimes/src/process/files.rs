//! Writes files atomically, in directories that other users may write to as well.
//!
//! A node's directory belongs to its engine's user, and Mainstay may run as root. So paths are
//! opened one component at a time, and a symbolic link is followed only inside a directory that
//! only root and Mainstay's user can change. A link planted by an engine's user cannot redirect a
//! write or a change of owner. All work is then relative to the opened directory, which can no
//! longer be swapped.

use super::{error_context::ErrorContext, owner::Owner};
use mainstay_model::{Error, ErrorCode, Result};
use rustix::{
    fs as rfs,
    fs::{AtFlags, FileType, Mode, OFlags, Stat},
    io::Errno,
    process::{Gid, Uid, geteuid},
};
use std::{
    ffi::{OsStr, OsString},
    fs::File,
    io::{self, Write},
    os::fd::{AsFd, BorrowedFd, OwnedFd},
    path::{Component, Path, PathBuf},
};

const WRITABLE_BY_OTHERS: u32 = 0o022;
const STICKY_BIT: u32 = 0o1000;
const TRAVERSE_FLAGS: OFlags = OFlags::PATH.union(OFlags::DIRECTORY).union(OFlags::CLOEXEC);

/// Replaces `path` atomically: writes a temporary file, syncs it and renames it. An existing link
/// is replaced, never followed.
pub(crate) fn write(path: &Path, content: &[u8], mode: u32, owner: Option<&Owner>) -> Result<()> {
    let (dir, name) = open_parent(path)?;
    let temporary = temporary_name(name);
    let written = write_new(&dir, &temporary, content, mode, owner)
        .and_then(|()| rfs::renameat(&dir, &temporary, &dir, name).map_err(io::Error::from));
    if written.is_err() {
        let _ = rfs::unlinkat(&dir, &temporary, AtFlags::empty()); // Report the first error.
    }
    written
        .and_then(|()| Ok(rfs::fsync(&dir)?))
        .with_context(|| format!("could not write {}", path.display()))
}

fn write_new(
    dir: &OwnedFd,
    name: &OsStr,
    content: &[u8],
    mode: u32,
    owner: Option<&Owner>,
) -> io::Result<()> {
    let mut file = create(dir, name)?;
    file.write_all(content)?;
    set_owner_and_mode(file.as_fd(), mode, owner)?;
    file.sync_all()
}

/// Creates a new file with mode 0600.
pub(crate) fn create(dir: &OwnedFd, name: &OsStr) -> io::Result<File> {
    let flags = OFlags::WRONLY | OFlags::CREATE | OFlags::EXCL | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    Ok(rfs::openat(dir, name, flags, Mode::from_raw_mode(0o600))?.into())
}

/// Returns a random temporary name for a file that will become `name`.
pub(crate) fn temporary_name(name: &OsStr) -> OsString {
    let mut temporary = OsString::from(".");
    temporary.push(name);
    temporary.push(format!(".{:016x}", rand::random::<u64>()));
    temporary
}

pub(crate) fn set_owner_and_mode(
    fd: BorrowedFd<'_>,
    mode: u32,
    owner: Option<&Owner>,
) -> io::Result<()> {
    if let Some(owner) = owner {
        rfs::fchown(fd, Some(Uid::from_raw(owner.uid)), Some(Gid::from_raw(owner.gid)))?;
    }
    Ok(rfs::fchmod(fd, Mode::from_raw_mode(mode & 0o7777))?)
}

/// Removes a file. A missing file is not an error.
pub(crate) fn remove(path: &Path) -> Result<()> {
    let (dir, name) = open_parent(path)?;
    match rfs::unlinkat(&dir, name, AtFlags::empty()) {
        Ok(()) | Err(Errno::NOENT) => {
            rfs::fsync(&dir).with_context(|| format!("could not remove {}", path.display()))
        }
        Err(e) => Err(e).with_context(|| format!("could not remove {}", path.display())),
    }
}

/// Whether both paths lead to the same file or directory.
pub(crate) fn is_same(a: &Path, b: &Path) -> bool {
    let inode = |path: &Path| rfs::stat(path).ok().map(|stat| (stat.st_dev, stat.st_ino));
    inode(a).is_some_and(|a| inode(b) == Some(a))
}

/// Opens a regular file that has exactly one hard link. Returns `None` if it does not exist.
pub(crate) fn open_regular(dir: &OwnedFd, name: &OsStr, flags: OFlags) -> io::Result<Option<File>> {
    // Without NONBLOCK, a planted FIFO would block forever. The flag does not affect a regular
    // file.
    let flags = flags | OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::NOCTTY | OFlags::CLOEXEC;
    let file = match rfs::openat(dir, name, flags, Mode::from_raw_mode(0o600)) {
        Ok(file) => file,
        Err(Errno::NOENT) => return Ok(None),
        Err(e) => return Err(e.into()),
    };
    let stat = rfs::fstat(&file)?;
    let is_regular = FileType::from_raw_mode(stat.st_mode).is_file() && stat.st_nlink == 1;
    is_regular
        .then(|| Some(file.into()))
        .ok_or_else(|| io::Error::other("it is not a regular file, or it has several names"))
}

/// Opens a log file so that every write goes to its end, even after it was truncated.
pub(crate) fn append(path: &Path, owner: Option<&Owner>) -> Result<File> {
    let (dir, name) = open_parent(path)?;
    let open = || {
        let file = open_regular(&dir, name, OFlags::WRONLY | OFlags::APPEND | OFlags::CREATE)?
            .ok_or(Errno::NOENT)?;
        set_owner_and_mode(file.as_fd(), 0o600, owner)?;
        io::Result::Ok(file)
    };
    open().with_context(|| format!("could not open the log file {}", path.display()))
}

/// Opens the parent directory of `path` safely, and returns it with the file name.
pub(crate) fn open_parent(path: &Path) -> Result<(OwnedFd, &OsStr)> {
    let parts = path.parent().zip(path.file_name());
    let (parent, name) = parts
        .ok_or_else(|| Error::invalid("path", format!("{} is not a file name", path.display())))?;
    Ok((open_dir(parent)?, name))
}

fn open_dir(path: &Path) -> Result<OwnedFd> {
    let walk = || {
        let mut parent = open_root()?;
        for name in path_components(path)? {
            parent = open_subdirectory(&parent, name)?;
        }
        io::Result::Ok(rfs::openat(
            &parent,
            ".",
            OFlags::RDONLY | OFlags::DIRECTORY | OFlags::CLOEXEC,
            Mode::empty(),
        )?)
    };
    walk().with_context(|| format!("could not open the directory {}", path.display()))
}

/// Makes `path` a directory with this mode and owner. A missing parent is given to `owner` if it is
/// created in a directory of that user. Otherwise Mainstay's user keeps it with mode 0711, so that
/// the first engine does not lock out the second.
pub(crate) fn put_dir(path: &Path, mode: u32, owner: Option<&Owner>) -> Result<()> {
    let names = path_components(path)
        .with_context(|| format!("could not create the directory {}", path.display()))?;
    let mut parent = open_root().with_context(|| "could not open /")?;
    let mut current = PathBuf::from("/");
    for (i, name) in names.iter().enumerate() {
        let is_last = i + 1 == names.len();
        require_enterable(&parent, &current, owner)?;
        current.push(name);
        parent = enter_or_create(&parent, name, is_last.then_some(mode), owner)
            .with_context(|| format!("could not create the directory {}", current.display()))?;
    }
    Ok(())
}

/// Enters the directory `name`, and creates it if it is missing. `mode` is set only for the last
/// component of a path.
fn enter_or_create(
    parent: &OwnedFd,
    name: &OsStr,
    mode: Option<u32>,
    owner: Option<&Owner>,
) -> io::Result<OwnedFd> {
    let is_new = match rfs::mkdirat(parent, name, Mode::from_raw_mode(0o700)) {
        Ok(()) => true,
        Err(Errno::EXIST) => false,
        // The parent may be read-only or another user's. That is fine if the directory can be
        // entered.
        Err(e) => return open_subdirectory(parent, name).map_err(|_| e.into()),
    };
    let dir = open_subdirectory(parent, name)?;
    let new_owner =
        owner.filter(|o| mode.is_some() || rfs::fstat(parent).is_ok_and(|s| s.st_uid == o.uid));
    if mode.is_some() || is_new {
        let opened = rfs::openat(
            &dir,
            ".",
            OFlags::RDONLY | OFlags::DIRECTORY | OFlags::CLOEXEC,
            Mode::empty(),
        )?;
        set_owner_and_mode(opened.as_fd(), mode.unwrap_or(0o711), new_owner)?;
    }
    if is_new {
        rfs::fsync(rfs::openat(
            parent,
            ".",
            OFlags::RDONLY | OFlags::DIRECTORY | OFlags::CLOEXEC,
            Mode::empty(),
        )?)?;
    }
    Ok(dir)
}

/// Fails if the owner cannot enter this directory, before anything is created below it.
fn require_enterable(dir: &OwnedFd, path: &Path, owner: Option<&Owner>) -> Result<()> {
    let Some(owner) = owner else { return Ok(()) };
    let stat = rfs::fstat(dir)
        .with_context(|| format!("could not read the attributes of {}", path.display()))?;
    if may_enter(&stat, owner) {
        return Ok(());
    }
    let message = format!(
        "the user \"{}\" has no access to {1}, so it cannot use anything inside; run: chmod o+x {1}  (or choose another data directory)",
        owner.name,
        path.display()
    );
    Err(Error::failed(ErrorCode::ParentNotEnterable, message))
}

fn may_enter(stat: &Stat, owner: &Owner) -> bool {
    if owner.uid == 0 {
        return true;
    }
    let execute_bit = if stat.st_uid == owner.uid {
        0o100
    } else if stat.st_gid == owner.gid {
        0o010
    } else {
        0o001
    };
    stat.st_mode & execute_bit != 0
}

fn open_root() -> io::Result<OwnedFd> {
    Ok(rfs::open("/", TRAVERSE_FLAGS, Mode::empty())?)
}

fn path_components(path: &Path) -> io::Result<Vec<&OsStr>> {
    let mut components = path.components();
    let name = |c| match c {
        Component::Normal(name) => Ok(name),
        _ => Err(io::Error::new(io::ErrorKind::InvalidInput, "the path contains \"..\"")),
    };
    match components.next() {
        Some(Component::RootDir) => components.map(name).collect(),
        _ => Err(io::Error::new(io::ErrorKind::InvalidInput, "the path is not absolute")),
    }
}

fn open_subdirectory(parent: &OwnedFd, name: &OsStr) -> io::Result<OwnedFd> {
    match rfs::openat(parent, name, TRAVERSE_FLAGS | OFlags::NOFOLLOW, Mode::empty()) {
        Err(Errno::LOOP | Errno::NOTDIR) if is_trusted_link(parent, name)? => {
            Ok(rfs::openat(parent, name, TRAVERSE_FLAGS, Mode::empty())?)
        }
        other => Ok(other?),
    }
}

/// Whether `name` is a link that only root or Mainstay's user can have created or can replace.
fn is_trusted_link(parent: &OwnedFd, name: &OsStr) -> io::Result<bool> {
    let link = rfs::statat(parent, name, AtFlags::SYMLINK_NOFOLLOW)?;
    let dir = rfs::fstat(parent)?;
    let is_ours = |stat: &Stat| stat.st_uid == 0 || stat.st_uid == geteuid().as_raw();
    let is_protected = dir.st_mode & WRITABLE_BY_OTHERS == 0 || dir.st_mode & STICKY_BIT != 0;
    Ok(FileType::from_raw_mode(link.st_mode).is_symlink()
        && is_ours(&link)
        && is_ours(&dir)
        && is_protected)
}
