//! One directory on an SFTP server: writing, reading, listing and removing its files by path.

use super::{
    client::{Session, SftpClient, SftpResult, SftpStatus, status_of},
    requests::{CONCURRENCY, list_entries, make_dir, make_dirs, read, write_and_sync},
};
use crate::{
    backends::{LOCKS_DIR, Object, PutOutcome, check::usable_blocks, object_path},
    cancellation,
};
use bytes::Bytes;
use futures::{StreamExt, TryStreamExt, stream};
use mainstay_model::{Error, ErrorCode, ErrorKind, Result};
use russh_sftp::{
    client::error::Error as SftpError,
    extensions::STATVFS,
    protocol::{File, FileAttributes},
};
use rustic_core::{FileType, Id};
use std::{
    sync::Arc,
    time::{Duration, SystemTime},
};

const TMP_DIR: &str = "tmp";
/// A write that fails without a reason is blamed on a full disk if less than this is free.
const FULL_BELOW_BYTES: u64 = 1 << 20;

/// A directory on an SFTP server, usually that of one repository.
pub struct Sftp {
    pub client: Arc<SftpClient>,
    pub root: String,
}

impl Sftp {
    pub fn new(client: Arc<SftpClient>, path: &str) -> Self {
        let root = format!("{}/{path}", client.location.path.trim_end_matches('/'));
        Sftp { client, root: root.trim_end_matches('/').to_owned() }
    }

    pub fn path(&self, kind: FileType, id: &Id) -> String {
        format!("{}/{}", self.root, object_path(kind, id))
    }

    /// Returns the path's URL in restic's notation.
    pub fn url(&self, path: &str) -> String {
        let location = &self.client.location;
        let host = if location.host.contains(':') {
            format!("[{}]", location.host)
        } else {
            location.host.clone()
        };
        format!("sftp://{}@{host}:{}/{path}", location.user, location.port)
    }

    /// Converts the server's error into an error with advice. `action` is a word such as "reading".
    pub fn request_error(&self, action: &str, path: &str, error: &SftpError) -> Error {
        let context = format!("{action} {} in storage {}", self.url(path), self.client.name);
        match status_of(error) {
            Some(SftpStatus::NoSuchFile) => Error::integrity(format!(
                "{context}: not found; if a disk is not mounted there, mount it; otherwise backups that need this file are damaged"
            )),
            Some(SftpStatus::PermissionDenied) => Error::forbidden(format!(
                "{context}: the user {} has no permission for this; give it write access there",
                self.client.location.user
            )),
            // SFTP has no status for a full disk. Servers put it into the message, or say only
            // "Failure".
            _ if error.to_string().contains("No space") => Error::new(
                ErrorKind::NoSpace,
                ErrorCode::NoSpace,
                format!("{context}: no space left; free some space, or use a larger disk"),
            ),
            _ => Error::failed(
                ErrorCode::StorageRefused,
                format!(
                    "{context}: the server answered \"{error}\"; check whether its disk is full"
                ),
            ),
        }
    }

    /// Like `request_error`, for a write. Most servers report a full disk only as "Failure", so the
    /// free space is checked.
    pub async fn write_error(&self, path: &str, error: &SftpError) -> Error {
        let e = self.request_error("writing", path, error);
        let is_full = async || {
            disk_space(self)
                .await
                .is_ok_and(|space| space.is_some_and(|(free, _)| free < FULL_BELOW_BYTES))
        };
        if e.code != ErrorCode::StorageRefused || !is_full().await {
            return e;
        }
        let context = format!("writing {} in storage {}", self.url(path), self.client.name);
        Error::new(
            ErrorKind::NoSpace,
            ErrorCode::NoSpace,
            format!("{context}: no space left; free some space, or use a larger disk"),
        )
        .with_internal_detail(error)
    }

    /// Runs `work` with retries, and converts an error status into an error.
    pub async fn run<T>(
        &self,
        action: &str,
        path: &str,
        work: impl AsyncFn(&Session) -> SftpResult<T>,
    ) -> Result<T> {
        self.client
            .with_session(work)
            .await?
            .map_err(|error| self.request_error(action, path, &error))
    }

    /// Like `run`, but returns `None` if the file does not exist.
    pub async fn run_optional<T>(
        &self,
        action: &str,
        path: &str,
        work: impl AsyncFn(&Session) -> SftpResult<T>,
    ) -> Result<Option<T>> {
        match self.client.with_session(work).await? {
            Ok(value) => Ok(Some(value)),
            Err(error) if status_of(&error) == Some(SftpStatus::NoSuchFile) => Ok(None),
            Err(error) => Err(self.request_error(action, path, &error)),
        }
    }

    pub async fn stat(&self, path: &str) -> Result<Option<FileAttributes>> {
        Ok(self
            .run_optional("reading", path, async |session| session.sftp.lstat(path).await)
            .await?
            .map(|reply| reply.attrs))
    }

    pub async fn list_dir(&self, dir: &str) -> Result<Option<Vec<File>>> {
        self.run_optional("listing", dir, async |session| list_entries(session, dir).await).await
    }

    pub async fn make_dirs(&self, path: &str) -> Result<()> {
        match self.client.with_session(async |session| make_dirs(session, path).await).await? {
            Ok(()) => Ok(()),
            Err(error) => Err(self.write_error(path, &error).await),
        }
    }

    pub async fn remove_file(&self, path: &str) -> Result<()> {
        self.run_optional("removing", path, async |session| session.sftp.remove(path).await)
            .await
            .map(drop)
    }

    /// Writes a file under a temporary name and renames it to `path`, unless that exists.
    pub async fn put(&self, path: &str, content: &[Bytes]) -> Result<PutOutcome> {
        let staged = format!("{}/{TMP_DIR}/{:032x}", self.root, rand::random::<u128>());
        let written = self
            .client
            .with_session(async |session| write_and_sync(session, &staged, content).await)
            .await;
        // After a cancellation, the staged file may be incomplete.
        let outcome = match cancellation::require_not_cancelled().and(written) {
            Ok(Ok(())) => self.publish(&staged, path).await,
            Ok(Err(error)) => Err(self.write_error(&staged, &error).await),
            Err(e) => Err(e),
        };
        let is_renamed = matches!(outcome, Ok(PutOutcome::Written));
        // If the server is unreachable, the staged file is left to `sweep_tmp`.
        let is_unreachable = matches!(&outcome, Err(e) if e.is_transient());
        if !is_renamed && !is_unreachable {
            let _ = self.remove_file(&staged).await;
        }
        outcome
    }

    /// Renames a staged file to `path`. SFTP has one status for an existing target and for other
    /// failures, so the target is checked afterwards.
    pub async fn publish(&self, staged: &str, path: &str) -> Result<PutOutcome> {
        let rename = async || {
            self.client.with_session(async |session| session.sftp.rename(staged, path).await).await
        };
        let mut renamed = rename().await?;
        // If the staged file exists, it is the target's directory that is missing.
        if renamed.as_ref().is_err_and(|error| status_of(error) == Some(SftpStatus::NoSuchFile))
            && self.stat(staged).await?.is_some()
        {
            self.make_dirs(path.rsplit_once('/').map_or("/", |(dir, _)| dir)).await?;
            renamed = rename().await?;
        }
        match renamed {
            Ok(_) => Ok(PutOutcome::Written),
            // This also covers a rename whose reply was lost. The caller compares the content.
            Err(_) if self.stat(path).await?.is_some() => Ok(PutOutcome::AlreadyExists),
            Err(error) => Err(self.request_error("naming", path, &error)),
        }
    }

    pub async fn read_whole(&self, path: &str) -> Result<Bytes> {
        self.run("reading", path, async |session| {
            let size = session.sftp.stat(path).await?.attrs.size.unwrap_or(0);
            read(session, path, 0, size as usize).await
        })
        .await
    }

    pub async fn require_same_content(&self, path: &str, content: &[Bytes]) -> Result<()> {
        match self.read_whole(path).await? == content.concat() {
            true => Ok(()),
            false => Err(Error::integrity(format!(
                "{} already exists with different content; move it away and try again",
                self.url(path)
            ))),
        }
    }

    /// Reads `length` bytes from `offset`, or fewer if the file ends earlier.
    pub async fn read_range_up_to(&self, path: &str, offset: u64, length: usize) -> Result<Bytes> {
        self.run("reading", path, async |session| read(session, path, offset, length).await).await
    }

    /// Reads exactly `length` bytes from `offset`.
    pub async fn read_range(&self, path: &str, offset: u64, length: usize) -> Result<Bytes> {
        let bytes = self.read_range_up_to(path, offset, length).await?;
        match bytes.len() == length {
            true => Ok(bytes),
            false => Err(Error::integrity(format!(
                "{} is incomplete: {length} bytes at {offset} are missing",
                self.url(path)
            ))),
        }
    }

    pub async fn list_objects(&self, dir: &str) -> Result<Vec<Object>> {
        let files =
            self.run("listing", dir, async |session| list_entries(session, dir).await).await?;
        Ok(files.into_iter().filter_map(to_object).collect())
    }

    pub async fn list_packs(&self) -> Result<Vec<Object>> {
        let data = format!("{}/data", self.root);
        let dirs =
            self.run("listing", &data, async |session| list_entries(session, &data).await).await?;
        let dirs: Vec<_> = dirs
            .into_iter()
            .filter(|dir| dir.attrs.is_dir())
            .map(|dir| format!("{data}/{}", dir.filename))
            .collect();
        let lists: Vec<Vec<Object>> = stream::iter(&dirs)
            .map(|dir| self.list_objects(dir))
            .buffered(CONCURRENCY / 4)
            .try_collect()
            .await?;
        Ok(lists.concat())
    }

    /// Creates restic's directories, including the 256 for packs, and the one for staged files.
    pub async fn create_layout(&self) -> Result<()> {
        for dir in ["keys", "snapshots", "index", "data", LOCKS_DIR, TMP_DIR] {
            self.make_dirs(&format!("{}/{dir}", self.root)).await?;
        }
        let dirs: Vec<String> =
            (0..=255u8).map(|byte| format!("{}/data/{byte:02x}", self.root)).collect();
        stream::iter(&dirs)
            .map(|dir| self.run("creating", dir, async |session| make_dir(session, dir).await))
            .buffered(CONCURRENCY / 2)
            .try_collect()
            .await
    }

    /// Deletes a directory with all its content. Links are deleted, not followed.
    pub async fn remove_tree(&self, root: &str) -> Result<()> {
        let mut pending = vec![root.to_owned()];
        let mut dirs = Vec::new();
        while let Some(dir) = pending.pop() {
            for entry in self.list_dir(&dir).await?.unwrap_or_default() {
                let path = format!("{dir}/{}", entry.filename);
                match entry.attrs.is_dir() && !entry.attrs.is_symlink() {
                    true => pending.push(path),
                    false => self.remove_file(&path).await?,
                }
            }
            dirs.push(dir);
        }
        for dir in dirs.iter().rev() {
            self.run_optional("removing", dir, async |session| session.sftp.rmdir(dir).await)
                .await?;
        }
        Ok(())
    }

    /// Deletes the repository. It is renamed first, so that an interrupted deletion leaves nothing
    /// that looks like a repository.
    pub async fn destroy_all(&self) -> Result<()> {
        let Some((project, name)) = self.root.rsplit_once('/') else { return Ok(()) };
        let prefix = format!(".removed-{name}-");
        match self.stat(&self.root).await? {
            Some(attrs) if attrs.is_dir() => {
                let renamed = format!("{project}/{prefix}{:016x}", rand::random::<u64>());
                self.run("removing", &self.root, async |session| {
                    session.sftp.rename(&self.root, &renamed).await
                })
                .await?;
            }
            Some(_) => {
                return Err(Error::forbidden(format!(
                    "{} is not a directory; move it away",
                    self.url(&self.root)
                )));
            }
            None => {}
        }
        for entry in self.list_dir(project).await?.unwrap_or_default() {
            if entry.filename.starts_with(&prefix) {
                self.remove_tree(&format!("{project}/{}", entry.filename)).await?;
            }
        }
        // This succeeds only if the project has no other repository.
        let _ = self.client.with_session(async |session| session.sftp.rmdir(project).await).await?;
        Ok(())
    }

    /// Deletes the staged files of interrupted writes that are older than `age`.
    pub async fn sweep_tmp(&self, age: Duration) -> Result<()> {
        let dir = format!("{}/{TMP_DIR}", self.root);
        for entry in self.list_dir(&dir).await?.unwrap_or_default() {
            let is_old = entry
                .attrs
                .modified()
                .is_ok_and(|t| t.elapsed().is_ok_and(|elapsed| elapsed > age));
            if is_old {
                self.remove_file(&format!("{dir}/{}", entry.filename)).await?;
            }
        }
        Ok(())
    }
}

/// Returns `None` if the file's name is not an ID.
pub fn to_object(file: File) -> Option<Object> {
    let modified = file.attrs.modified().unwrap_or(SystemTime::UNIX_EPOCH);
    Some(Object { id: file.filename.parse().ok()?, size: file.attrs.size.unwrap_or(0), modified })
}

/// Returns the free and the total bytes; `None` if the server does not report them.
pub async fn disk_space(sftp: &Sftp) -> Result<Option<(u64, u64)>> {
    if !sftp.run("asking", &sftp.root, async |session| Ok(session.has_extension(STATVFS))).await? {
        return Ok(None);
    }
    let stats = sftp
        .run("reading the free space of", &sftp.root, async |session| {
            session.sftp.statvfs(&sftp.root).await
        })
        .await?;
    let bytes = |blocks: u64| blocks.saturating_mul(stats.fragment_size);
    Ok(Some((
        bytes(stats.blocks_avail),
        bytes(usable_blocks(stats.blocks, stats.blocks_free, stats.blocks_avail)),
    )))
}
