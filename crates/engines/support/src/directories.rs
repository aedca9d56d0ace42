//! Creates, publishes and deletes the files and directories of a node.

use mainstay_drivers::{
    Result,
    engine::Node,
    files::{self, unblocked},
    progress::Progress,
    runtime::FileSpec,
};
use mainstay_model::Error;
use nix::unistd::User;
use std::{
    fs::File,
    path::{Path, PathBuf},
    time::Duration,
};
use tokio::time::sleep;

pub fn private_file(path: PathBuf, content: impl Into<Vec<u8>>) -> FileSpec {
    FileSpec { path, content: content.into(), mode: 0o600 }
}

/// Makes the node's OS user the owner of everything below `dir`. Does nothing unless the agent runs
/// as root.
pub async fn chown_to_node_user(node: &Node, dir: &Path) -> Result<()> {
    let user = node.installed.user.as_deref().filter(|_| rustix::process::geteuid().is_root());
    let Some(user) = user.and_then(|name| User::from_name(name).ok()?) else { return Ok(()) };
    let dir = dir.to_owned();
    tokio::task::spawn_blocking(move || {
        Ok(files::chown_all(dir, user.uid.as_raw(), user.gid.as_raw())?)
    })
    .await
    .map_err(Error::internal)?
}

/// Lets `copy` share the blocks of `original`. It fails on file systems without reflinks.
pub fn reflink(original: &File, copy: &File) -> std::io::Result<()> {
    Ok(rustix::fs::ioctl_ficlone(copy, original)?)
}

/// Returns the path with `suffix` appended to its file name.
pub fn sibling(path: &Path, suffix: &str) -> PathBuf {
    let mut name = path.file_name().unwrap_or_default().to_os_string();
    name.push(suffix);
    path.with_file_name(name)
}

/// Flushes the whole file system of `dir` with one call. One fsync for each file would take most of
/// the time of creating a data directory.
pub async fn sync_file_system(dir: &Path) -> Result<()> {
    let dir = dir.to_owned();
    tokio::task::spawn_blocking(move || {
        Ok(rustix::fs::syncfs(files::open(dir)?).map_err(std::io::Error::from)?)
    })
    .await
    .map_err(Error::internal)?
}

/// Removes a directory if it exists.
pub async fn remove_dir(dir: &Path) -> Result<()> {
    match unblocked::remove_dir_all(dir).await {
        Err(e) if e.kind() != std::io::ErrorKind::NotFound => {
            Err(Error::from(e).context(format!("removing {}", dir.display())))
        }
        _ => Ok(()),
    }
}

/// Removes a file if it exists.
pub async fn remove_file(file: &Path) -> Result<()> {
    match unblocked::remove_file(file).await {
        Err(e) if e.kind() != std::io::ErrorKind::NotFound => {
            Err(Error::from(e).context(format!("removing {}", file.display())))
        }
        _ => Ok(()),
    }
}

/// Flushes the finished directory `fresh` to disk, and renames it to `data`, which marks it as
/// complete.
pub async fn publish(fresh: &Path, data: &Path) -> Result<()> {
    sync_file_system(fresh).await?;
    unblocked::rename(fresh, data).await.map_err(|e| {
        Error::from(e).context(format!("moving the new data directory to {}", data.display()))
    })?;
    let parent = data.parent().unwrap_or(Path::new("/")).to_owned();
    tokio::task::spawn_blocking(move || Ok(files::open(parent)?.sync_all()?))
        .await
        .map_err(Error::internal)?
}

/// Adds the bytes that are written below `dir` to `progress`. Returns when `progress` is cancelled.
pub async fn track_written_bytes(dir: &Path, progress: &Progress) {
    let mut counted = 0;
    while !progress.is_cancelled() {
        sleep(Duration::from_millis(500)).await;
        let dir = dir.to_owned();
        let size = tokio::task::spawn_blocking(move || bytes_below(&dir)).await.unwrap_or(counted);
        progress.add(size.saturating_sub(counted));
        counted = counted.max(size);
    }
}

fn bytes_below(dir: &Path) -> u64 {
    let Ok(entries) = files::read_dir(dir) else { return 0 };
    entries
        .flatten()
        .map(|entry| match entry.metadata() {
            Ok(metadata) if metadata.is_dir() => bytes_below(&entry.path()),
            Ok(metadata) => metadata.len(),
            Err(_) => 0,
        })
        .sum()
}
