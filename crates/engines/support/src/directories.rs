//! Creates, publishes and deletes what is in a node's directory.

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

/// Makes everything below `dir` belong to the node's user, where the agent may do that and has not
/// yet.
pub async fn give_to(node: &Node, dir: &Path) -> Result<()> {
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

pub fn sibling(path: &Path, suffix: &str) -> PathBuf {
    let mut name = path.file_name().unwrap_or_default().to_os_string();
    name.push(suffix);
    path.with_file_name(name)
}

/// Makes everything written to this file system durable with one call, instead of one fsync a
/// file, which is most of what creating a database directory takes.
pub async fn sync_file_system(dir: &Path) -> Result<()> {
    let dir = dir.to_owned();
    tokio::task::spawn_blocking(move || {
        Ok(rustix::fs::syncfs(files::open(dir)?).map_err(std::io::Error::from)?)
    })
    .await
    .map_err(Error::internal)?
}

/// Removes a directory if it is there.
pub async fn remove_dir(dir: &Path) -> Result<()> {
    match unblocked::remove_dir_all(dir).await {
        Err(e) if e.kind() != std::io::ErrorKind::NotFound => {
            Err(Error::from(e).context(format!("removing {}", dir.display())))
        }
        _ => Ok(()),
    }
}

/// Removes a file if it is there.
pub async fn remove_file(file: &Path) -> Result<()> {
    match unblocked::remove_file(file).await {
        Err(e) if e.kind() != std::io::ErrorKind::NotFound => {
            Err(Error::from(e).context(format!("removing {}", file.display())))
        }
        _ => Ok(()),
    }
}

/// Makes a finished directory durable, then gives it the name that means "complete".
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

/// Counts what has arrived; ends when the work is to be given up.
pub async fn watch(fresh: &Path, progress: &Progress) {
    let mut seen = 0;
    while !progress.is_cancelled() {
        sleep(Duration::from_millis(500)).await;
        let dir = fresh.to_owned();
        let now = tokio::task::spawn_blocking(move || bytes_below(&dir)).await.unwrap_or(seen);
        progress.add(now.saturating_sub(seen));
        seen = seen.max(now);
    }
}

fn bytes_below(dir: &Path) -> u64 {
    let Ok(entries) = files::read_dir(dir) else { return 0 };
    entries
        .flatten()
        .map(|e| match e.metadata() {
            Ok(m) if m.is_dir() => bytes_below(&e.path()),
            Ok(m) => m.len(),
            Err(_) => 0,
        })
        .sum()
}
