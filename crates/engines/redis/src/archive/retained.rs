//! Keeps the primary's append-only files through a rewrite, as hard links beside them. The files
//! with consecutive numbers have every write of the server.
//!
//! That is not so on a replica, whose full synchronization looks like a rewrite. So a replica's
//! links are deleted before its promotion.

use crate::{aof_manifest, role::AOF_DIR};
use mainstay_drivers::files;
use rustix::{
    fs::{AtFlags, linkat},
    io::Errno,
};
use std::{
    collections::BTreeMap,
    io::{self, ErrorKind},
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
};

const PREFIX: &str = "mainstay-retained.";
/// The most files that are kept after the server has deleted them, so that an archive that fails
/// cannot fill the disk.
const MAX_DELETED_FILES: usize = 4;

/// Returns the names of the files that have the commands since the last rewrite, by their numbers.
pub(super) fn live_files(data: &Path) -> BTreeMap<u64, String> {
    let parts = aof_manifest::read(data).unwrap_or_default().into_iter();
    let numbered = |name: String| Some((name.split('.').nth(2)?.parse().ok()?, name));
    parts.filter(|part| part.is_increment).filter_map(|part| numbered(part.name)).collect()
}

/// Links the server's files, and returns all links by their numbers.
pub(super) fn link(data: &Path) -> io::Result<BTreeMap<u64, PathBuf>> {
    let path = data.join(AOF_DIR);
    let dir = files::open(&path)?;
    let live = live_files(data);
    for (number, name) in &live {
        let link = format!("{PREFIX}{number}");
        let inode = |name: &str| files::metadata(path.join(name)).ok().map(|file| file.ino());
        // In a copy of the directory, the link is a file of its own that no longer grows.
        if inode(name).zip(inode(&link)).is_some_and(|(file, link)| file != link) {
            remove(&path.join(&link))?;
        }
        match linkat(&dir, name.as_str(), &dir, link.as_str(), AtFlags::empty()) {
            Ok(()) | Err(Errno::EXIST | Errno::NOENT) => {}
            Err(e) => return Err(e.into()),
        }
    }
    let mut links = list(data)?;
    while !live.is_empty() && links.len() > live.len() + MAX_DELETED_FILES {
        links.pop_first().map_or(Ok(()), |(_, oldest)| remove(&oldest))?;
    }
    Ok(links)
}

/// Deletes the links with a lower number than `first`.
pub(super) fn release_before(data: &Path, first: u64) -> io::Result<()> {
    list(data)?.range(..first).try_for_each(|(_, link)| remove(link))
}

/// Deletes all links, and makes new ones if the node's writes are archived.
pub(crate) fn restart(data: &Path, is_archived: bool) -> io::Result<()> {
    release_all(data)?;
    if is_archived { link(data).map(drop) } else { Ok(()) }
}

pub(super) fn release_all(data: &Path) -> io::Result<()> {
    release_before(data, u64::MAX)
}

fn list(data: &Path) -> io::Result<BTreeMap<u64, PathBuf>> {
    let mut links = BTreeMap::new();
    for entry in files::read_dir(data.join(AOF_DIR))? {
        let entry = entry?;
        let name = entry.file_name();
        let number = name.to_str().and_then(|name| name.strip_prefix(PREFIX)?.parse::<u64>().ok());
        links.extend(number.map(|number| (number, entry.path())));
    }
    Ok(links)
}

fn remove(link: &Path) -> io::Result<()> {
    files::remove_file(link)
        .or_else(|e| if e.kind() == ErrorKind::NotFound { Ok(()) } else { Err(e) })
}
