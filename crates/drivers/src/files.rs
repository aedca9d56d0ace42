//! File access in directories that an engine controls. The functions mirror `std::fs`, but follow
//! no link that an engine could plant.
//!
//! The directory named after a node or cluster is opened as a handle, and each component below it
//! is opened relative to its parent's handle. Only the path above that directory may contain
//! symlinks, as no engine can write there. In a path without such a directory, no symlink is
//! followed.

use cap_std::fs::Dir;
use mainstay_model::{ClusterId, NodeId};
use rustix::fs::{AtFlags, FileType, Gid, Mode, OFlags, Uid, chownat, openat, statat};
use std::{
    ffi::{OsStr, OsString},
    fs::{File, Metadata},
    io::{Error, ErrorKind, Read, Result, Write},
    path::{Component, Path, PathBuf},
};

/// The flags for a directory handle that is only used to reach the entries below it.
const ENTER: OFlags = OFlags::PATH.union(OFlags::DIRECTORY).union(OFlags::CLOEXEC);

/// Opens the directory `path`, a prefix of `whole`. Symlinks are followed only above the outermost
/// directory of `whole` that is named after a node or cluster.
fn open_dir(path: &Path, whole: &Path) -> Result<Dir> {
    let is_id = |name: &str| NodeId::parse(name).is_some() || ClusterId::parse(name).is_some();
    let owned = whole
        .ancestors()
        .filter(|dir| dir.file_name().and_then(OsStr::to_str).is_some_and(is_id))
        .last();
    let trusted = owned.and_then(Path::parent).unwrap_or(Path::new("/"));
    let invalid = || {
        Error::new(
            ErrorKind::InvalidInput,
            format!("{} is not an absolute path without \"..\"", path.display()),
        )
    };
    let mut at = rustix::fs::open(trusted, ENTER, Mode::empty())?;
    for component in path.strip_prefix(trusted).map_err(|_| invalid())?.components() {
        let Component::Normal(name) = component else { return Err(invalid()) };
        at = openat(&at, name, ENTER | OFlags::NOFOLLOW, Mode::empty())?;
    }
    Ok(at.into())
}

/// Opens the parent directory of `path`, and returns it with the file name.
fn locate(path: &Path) -> Result<(Dir, &OsStr)> {
    let (parent, name) = path.parent().zip(path.file_name()).ok_or(ErrorKind::InvalidInput)?;
    Ok((open_dir(parent, path)?, name))
}

/// Opens only regular files and directories: opening or reading a pipe could block forever.
fn open_with(path: &Path, flags: OFlags) -> Result<File> {
    let (dir, name) = locate(path)?;
    let always = OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::NOCTTY | OFlags::CLOEXEC;
    let file = File::from(openat(&dir, name, flags | always, Mode::from_raw_mode(0o644))?);
    let found = file.metadata()?;
    if !found.is_file() && !found.is_dir() {
        return Err(Error::other(format!("{} is not a regular file", path.display())));
    }
    // This clears `NONBLOCK`, which only had to keep the opening of a pipe from blocking.
    rustix::fs::fcntl_setfl(&file, OFlags::empty())?;
    Ok(file)
}

/// Opens a file or directory for reading, following no symlink that an engine could plant.
pub fn open(path: impl AsRef<Path>) -> Result<File> {
    open_with(path.as_ref(), OFlags::RDONLY)
}

/// Opens an existing file for reading and writing.
pub fn open_rw(path: impl AsRef<Path>) -> Result<File> {
    open_with(path.as_ref(), OFlags::RDWR)
}

/// Opens a file for reading and writing, and creates it if it is missing. Does not truncate.
pub fn open_or_create(path: impl AsRef<Path>) -> Result<File> {
    open_with(path.as_ref(), OFlags::RDWR | OFlags::CREATE)
}

/// Creates a new file. An existing one is unlinked, not truncated, as it may be a hard link to
/// somebody else's file.
pub fn create(path: impl AsRef<Path>) -> Result<File> {
    remove_file(&path)
        .or_else(|e| if e.kind() == ErrorKind::NotFound { Ok(()) } else { Err(e) })?;
    open_with(path.as_ref(), OFlags::RDWR | OFlags::CREATE | OFlags::EXCL)
}

/// Reads a whole file, following no symlink that an engine could plant.
pub fn read(path: impl AsRef<Path>) -> Result<Vec<u8>> {
    let mut bytes = vec![];
    open(path)?.read_to_end(&mut bytes).map(|_| bytes)
}

/// Reads a whole file as UTF-8, following no symlink that an engine could plant.
pub fn read_to_string(path: impl AsRef<Path>) -> Result<String> {
    std::io::read_to_string(open(path)?)
}

/// Writes `content` to a new file, which replaces any existing one. Neither atomic nor synced.
pub fn write(path: impl AsRef<Path>, content: impl AsRef<[u8]>) -> Result<()> {
    create(path)?.write_all(content.as_ref())
}

/// Reads the metadata of `path` itself, without following a symlink.
pub fn metadata(path: impl AsRef<Path>) -> Result<Metadata> {
    let (dir, name) = locate(path.as_ref())?;
    File::from(openat(
        &dir,
        name,
        OFlags::PATH | OFlags::NOFOLLOW | OFlags::CLOEXEC,
        Mode::empty(),
    )?)
    .metadata()
}

/// Whether `path` is a regular file. `false` for a symlink, and on any error.
pub fn is_file(path: impl AsRef<Path>) -> bool {
    metadata(path).is_ok_and(|found| found.is_file())
}

/// Whether `path` is a directory. `false` for a symlink, and on any error.
pub fn is_dir(path: impl AsRef<Path>) -> bool {
    metadata(path).is_ok_and(|found| found.is_dir())
}

/// Whether anything is at `path`, even a dangling symlink. `false` on any error.
pub fn exists(path: impl AsRef<Path>) -> bool {
    metadata(path).is_ok()
}

/// An entry that `read_dir` returns. Its `metadata` follows no symlink.
pub struct DirEntry(PathBuf);

impl DirEntry {
    /// The listed directory's path, joined with the entry's name.
    pub fn path(&self) -> PathBuf {
        self.0.clone()
    }

    /// The entry's name, without its directory.
    pub fn file_name(&self) -> OsString {
        self.0.file_name().unwrap_or_default().into()
    }

    /// Reads the metadata of the entry itself, without following a symlink.
    pub fn metadata(&self) -> Result<Metadata> {
        metadata(&self.0)
    }
}

/// Lists a directory, following no symlink that an engine could plant.
pub fn read_dir<P: AsRef<Path>>(path: P) -> Result<std::vec::IntoIter<Result<DirEntry>>> {
    let entries = open_dir(path.as_ref(), path.as_ref())?.entries()?;
    Ok(Vec::from_iter(entries.map(|entry| Ok(DirEntry(path.as_ref().join(entry?.file_name())))))
        .into_iter())
}

/// Renames `from`, replacing a file at `to`. Follows no symlink that an engine could plant.
pub fn rename(from: impl AsRef<Path>, to: impl AsRef<Path>) -> Result<()> {
    let (from_dir, from) = locate(from.as_ref())?;
    let (to_dir, to) = locate(to.as_ref())?;
    from_dir.rename(from, &to_dir, to)
}

/// Creates the symlink `link`, which points to `target`. The target is not checked.
pub fn symlink(target: impl AsRef<Path>, link: impl AsRef<Path>) -> Result<()> {
    locate(link.as_ref()).and_then(|(dir, name)| dir.symlink_contents(target, name))
}

/// Deletes a file or a symlink itself, following no symlink that an engine could plant.
pub fn remove_file(path: impl AsRef<Path>) -> Result<()> {
    locate(path.as_ref()).and_then(|(dir, name)| dir.remove_file(name))
}

/// Deletes a directory with its content, following no symlink that an engine could plant.
pub fn remove_dir_all(path: impl AsRef<Path>) -> Result<()> {
    locate(path.as_ref()).and_then(|(dir, name)| dir.remove_dir_all(name))
}

/// Changes the owner of `path` and of everything below it. A directory changes after its content.
pub fn chown_all(path: impl AsRef<Path>, uid: u32, gid: u32) -> Result<()> {
    let (dir, name) = locate(path.as_ref())?;
    chown_entry(&dir, name, uid, gid)
}

fn chown_entry(dir: &Dir, name: &OsStr, uid: u32, gid: u32) -> Result<()> {
    let found = statat(dir, name, AtFlags::SYMLINK_NOFOLLOW)?;
    if FileType::from_raw_mode(found.st_mode).is_dir() {
        let inner = Dir::from(openat(dir, name, ENTER | OFlags::NOFOLLOW, Mode::empty())?);
        inner
            .entries()?
            .try_for_each(|entry| chown_entry(&inner, &entry?.file_name(), uid, gid))?;
    }
    if (found.st_uid, found.st_gid) == (uid, gid) {
        return Ok(());
    }
    Ok(chownat(
        dir,
        name,
        Some(Uid::from_raw(uid)),
        Some(Gid::from_raw(gid)),
        AtFlags::SYMLINK_NOFOLLOW,
    )?)
}

/// Async versions of these functions, which run on Tokio's blocking pool.
pub mod unblocked {
    use std::{io::Result, path::Path};

    async fn run<T: Send + 'static>(
        work: impl FnOnce() -> Result<T> + Send + 'static,
    ) -> Result<T> {
        tokio::task::spawn_blocking(work).await?
    }

    macro_rules! unblocked {
        ($($name:ident($($path:ident),+) -> $result:ty;)*) => {$(
            pub async fn $name($($path: impl AsRef<Path>),+) -> Result<$result> {
                $(let $path = $path.as_ref().to_owned();)+
                run(move || super::$name($($path),+)).await
            }
        )*};
    }

    unblocked! {
        read(path) -> Vec<u8>;
        read_to_string(path) -> String;
        rename(from, to) -> ();
        remove_file(path) -> ();
        remove_dir_all(path) -> ();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::symlink as plant;

    #[test]
    fn no_planted_link_is_followed() {
        let top = tempfile::tempdir().unwrap();
        let outside = top.path().join("outside");
        let real = top.path().join("disk");
        let node = top.path().join("mount").join(NodeId::new().as_str());
        [&outside, &real].into_iter().for_each(|dir| std::fs::create_dir(dir).unwrap());
        plant(&real, top.path().join("mount")).unwrap();
        std::fs::create_dir(&node).unwrap();
        std::fs::write(outside.join("secret"), "secret").unwrap();
        plant("../../outside", node.join("dir")).unwrap();
        plant(outside.join("secret"), node.join("file")).unwrap();
        std::fs::hard_link(outside.join("secret"), node.join("twin")).unwrap();
        rustix::fs::mkfifoat(rustix::fs::CWD, node.join("pipe"), Mode::RWXU).unwrap();

        for name in ["dir/secret", "file", "pipe", "../../outside/secret"] {
            let path = node.join(name);
            assert!(read(&path).is_err(), "{name}");
            assert!(open_rw(&path).is_err(), "{name}");
            assert!(open_or_create(&path).is_err(), "{name}");
            assert!(!is_file(&path), "{name}");
        }
        assert!(read_dir(node.join("dir")).is_err());
        assert!(remove_file(node.join("dir/secret")).is_err());
        assert!(write(node.join("dir/secret"), "").is_err());
        assert!(rename(node.join("dir/secret"), node.join("mine")).is_err());
        for name in ["file", "twin"] {
            write(node.join(name), "own").unwrap();
            assert_eq!(
                read_to_string(node.join(name)).unwrap(),
                "own",
                "a link above the node's directory is followed"
            );
        }
        remove_dir_all(&node).unwrap();
        assert_eq!(std::fs::read_to_string(outside.join("secret")).unwrap(), "secret");
    }
}
