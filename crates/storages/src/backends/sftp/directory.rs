//! One directory on an SFTP server: writing, reading, listing and removing its files by path.

use super::{
    link::{Link, Outcome, Session, SftpStatus, said},
    requests::{AT_ONCE, entries, make_dir, make_dirs, read, stage},
};
use crate::backends::{LOCKS, Object, Put, check::usable, path_of};
use bytes::Bytes;
use futures::{StreamExt, TryStreamExt, stream};
use mainstay_model::{Error, ErrorCode, ErrorKind, Result};
use russh_sftp::{
    client::error::Error as Fault,
    extensions::STATVFS,
    protocol::{File, FileAttributes},
};
use rustic_core::{FileType, Id};
use std::{
    sync::Arc,
    time::{Duration, SystemTime},
};

const TMP: &str = "tmp";
/// With less room than this a write that fails for no reason failed for that.
const FULL: u64 = 1 << 20;

pub struct Sftp {
    pub link: Arc<Link>,
    pub root: String,
}

impl Sftp {
    pub fn new(link: Arc<Link>, below: &str) -> Self {
        let root = format!("{}/{below}", link.place.path.trim_end_matches('/'));
        Sftp { link, root: root.trim_end_matches('/').to_owned() }
    }

    pub fn path(&self, kind: FileType, id: &Id) -> String {
        format!("{}/{}", self.root, path_of(kind, id))
    }

    pub fn shown(&self, path: &str) -> String {
        let p = &self.link.place;
        let host = if p.host.contains(':') { format!("[{}]", p.host) } else { p.host.clone() };
        format!("sftp://{}@{host}:{}/{path}", p.user, p.port)
    }

    /// What a refusal means and what to do about it.
    pub fn refusal(&self, doing: &str, path: &str, fault: &Fault) -> Error {
        let head = format!("{doing} {} in storage {}", self.shown(path), self.link.name);
        match said(fault) {
            Some(SftpStatus::NoSuchFile) => Error::integrity(format!(
                "{head}: not found; if a disk is not mounted there, mount it; otherwise backups that need this file are damaged"
            )),
            Some(SftpStatus::Denied) => Error::forbidden(format!(
                "{head}: the user {} has no permission for this; give it write access there",
                self.link.place.user
            )),
            // SFTP has no word for a full disk; servers put it into the text, or say only
            // "Failure".
            _ if fault.to_string().contains("No space") => Error::new(
                ErrorKind::NoSpace,
                ErrorCode::NoSpace,
                format!("{head}: no space left; free some space, or use a larger disk"),
            ),
            _ => Error::failed(
                ErrorCode::StorageRefused,
                format!("{head}: the server answered \"{fault}\"; check whether its disk is full"),
            ),
        }
    }

    /// Of a write. Most servers say only "Failure" of a full disk, so its room is looked at.
    pub async fn refusal_to_write(&self, path: &str, fault: &Fault) -> Error {
        let e = self.refusal("writing", path, fault);
        let full =
            async || room(self).await.is_ok_and(|room| room.is_some_and(|(free, _)| free < FULL));
        if e.code != ErrorCode::StorageRefused || !full().await {
            return e;
        }
        let head = format!("writing {} in storage {}", self.shown(path), self.link.name);
        Error::new(
            ErrorKind::NoSpace,
            ErrorCode::NoSpace,
            format!("{head}: no space left; free some space, or use a larger disk"),
        )
        .with_internal_detail(fault)
    }

    pub async fn must<T>(
        &self,
        doing: &str,
        path: &str,
        work: impl AsyncFn(&Session) -> Outcome<T>,
    ) -> Result<T> {
        self.link.with(work).await?.map_err(|fault| self.refusal(doing, path, &fault))
    }

    /// The same, where what is not there is no error.
    pub async fn maybe<T>(
        &self,
        doing: &str,
        path: &str,
        work: impl AsyncFn(&Session) -> Outcome<T>,
    ) -> Result<Option<T>> {
        match self.link.with(work).await? {
            Ok(done) => Ok(Some(done)),
            Err(fault) if said(&fault) == Some(SftpStatus::NoSuchFile) => Ok(None),
            Err(fault) => Err(self.refusal(doing, path, &fault)),
        }
    }

    pub async fn stat(&self, path: &str) -> Result<Option<FileAttributes>> {
        Ok(self.maybe("reading", path, async |s| s.sftp.lstat(path).await).await?.map(|a| a.attrs))
    }

    pub async fn entries(&self, dir: &str) -> Result<Option<Vec<File>>> {
        self.maybe("listing", dir, async |s| entries(s, dir).await).await
    }

    pub async fn make_dirs(&self, path: &str) -> Result<()> {
        match self.link.with(async |s| make_dirs(s, path).await).await? {
            Ok(()) => Ok(()),
            Err(fault) => Err(self.refusal_to_write(path, &fault).await),
        }
    }

    pub async fn remove_file(&self, path: &str) -> Result<()> {
        self.maybe("removing", path, async |s| s.sftp.remove(path).await).await.map(drop)
    }

    pub async fn put(&self, path: &str, content: &[Bytes]) -> Result<Put> {
        let staged = format!("{}/{TMP}/{:032x}", self.root, rand::random::<u128>());
        let written = self.link.with(async |s| stage(s, &staged, content).await).await;
        let done = match written {
            Ok(Ok(())) => self.publish(&staged, path).await,
            Ok(Err(fault)) => Err(self.refusal_to_write(&staged, &fault).await),
            Err(e) => Err(e),
        };
        if !matches!(done, Ok(Put::Written)) && !matches!(&done, Err(e) if e.is_transient()) {
            let _ = self.remove_file(&staged).await;
        }
        done
    }

    /// A rename fails where the name is taken, and with the same word for any other reason.
    pub async fn publish(&self, staged: &str, path: &str) -> Result<Put> {
        let rename = async || self.link.with(async |s| s.sftp.rename(staged, path).await).await;
        let mut renamed = rename().await?;
        if renamed.as_ref().is_err_and(|f| said(f) == Some(SftpStatus::NoSuchFile))
            && self.stat(staged).await?.is_some()
        {
            self.make_dirs(path.rsplit_once('/').map_or("/", |(dir, _)| dir)).await?;
            renamed = rename().await?;
        }
        match renamed {
            Ok(_) => Ok(Put::Written),
            // Also where the reply to a rename was lost: then it is the same, which is looked at.
            Err(_) if self.stat(path).await?.is_some() => Ok(Put::Taken),
            Err(fault) => Err(self.refusal("naming", path, &fault)),
        }
    }

    pub async fn read_whole(&self, path: &str) -> Result<Bytes> {
        self.must("reading", path, async |s| {
            let size = s.sftp.stat(path).await?.attrs.size.unwrap_or(0);
            read(s, path, 0, size as usize).await
        })
        .await
    }

    pub async fn same(&self, path: &str, content: &[Bytes]) -> Result<()> {
        match self.read_whole(path).await? == content.concat() {
            true => Ok(()),
            false => Err(Error::integrity(format!(
                "{} already exists with different content; move it away and try again",
                self.shown(path)
            ))),
        }
    }

    pub async fn range(
        &self,
        path: &str,
        offset: u64,
        length: usize,
        exact: bool,
    ) -> Result<Bytes> {
        let bytes =
            self.must("reading", path, async |s| read(s, path, offset, length).await).await?;
        match bytes.len() == length || !exact {
            true => Ok(bytes),
            false => Err(Error::integrity(format!(
                "{} is incomplete: {length} bytes at {offset} are missing",
                self.shown(path)
            ))),
        }
    }

    pub async fn scan(&self, dir: &str) -> Result<Vec<Object>> {
        let files = self.must("listing", dir, async |s| entries(s, dir).await).await?;
        Ok(files.into_iter().filter_map(object).collect())
    }

    pub async fn packs(&self) -> Result<Vec<Object>> {
        let data = format!("{}/data", self.root);
        let dirs = self.must("listing", &data, async |s| entries(s, &data).await).await?;
        let dirs: Vec<_> = dirs
            .into_iter()
            .filter(|d| d.attrs.is_dir())
            .map(|d| format!("{data}/{}", d.filename))
            .collect();
        let lists: Vec<Vec<Object>> = stream::iter(&dirs)
            .map(|dir| self.scan(dir))
            .buffered(AT_ONCE / 4)
            .try_collect()
            .await?;
        Ok(lists.concat())
    }

    pub async fn lay_out(&self) -> Result<()> {
        for dir in ["keys", "snapshots", "index", "data", LOCKS, TMP] {
            self.make_dirs(&format!("{}/{dir}", self.root)).await?;
        }
        let dirs: Vec<String> =
            (0..=255u8).map(|n| format!("{}/data/{n:02x}", self.root)).collect();
        stream::iter(&dirs)
            .map(|dir| self.must("creating", dir, async |s| make_dir(s, dir).await))
            .buffered(AT_ONCE / 2)
            .try_collect()
            .await
    }

    /// Depth first; what is a link is removed and not followed.
    pub async fn remove_tree(&self, top: &str) -> Result<()> {
        let mut open = vec![top.to_owned()];
        let mut dirs = Vec::new();
        while let Some(dir) = open.pop() {
            for entry in self.entries(&dir).await?.unwrap_or_default() {
                let path = format!("{dir}/{}", entry.filename);
                match entry.attrs.is_dir() && !entry.attrs.is_symlink() {
                    true => open.push(path),
                    false => self.remove_file(&path).await?,
                }
            }
            dirs.push(dir);
        }
        for dir in dirs.iter().rev() {
            self.maybe("removing", dir, async |s| s.sftp.rmdir(dir).await).await?;
        }
        Ok(())
    }

    pub async fn destroy_all(&self) -> Result<()> {
        let Some((project, name)) = self.root.rsplit_once('/') else { return Ok(()) };
        let prefix = format!(".removed-{name}-");
        match self.stat(&self.root).await? {
            Some(attrs) if attrs.is_dir() => {
                let aside = format!("{project}/{prefix}{:016x}", rand::random::<u64>());
                self.must("removing", &self.root, async |s| {
                    s.sftp.rename(&self.root, &aside).await
                })
                .await?;
            }
            Some(_) => {
                return Err(Error::forbidden(format!(
                    "{} is not a directory; move it away",
                    self.shown(&self.root)
                )));
            }
            None => {}
        }
        for left in self.entries(project).await?.unwrap_or_default() {
            if left.filename.starts_with(&prefix) {
                self.remove_tree(&format!("{project}/{}", left.filename)).await?;
            }
        }
        // The project's directory goes with its last repository.
        let _ = self.link.with(async |s| s.sftp.rmdir(project).await).await?;
        Ok(())
    }

    pub async fn sweep_tmp(&self, age: Duration) -> Result<()> {
        let dir = format!("{}/{TMP}", self.root);
        for entry in self.entries(&dir).await?.unwrap_or_default() {
            let old =
                entry.attrs.modified().is_ok_and(|t| t.elapsed().is_ok_and(|past| past > age));
            if old {
                self.remove_file(&format!("{dir}/{}", entry.filename)).await?;
            }
        }
        Ok(())
    }
}

pub fn object(file: File) -> Option<Object> {
    let modified = file.attrs.modified().unwrap_or(SystemTime::UNIX_EPOCH);
    Some(Object { id: file.filename.parse().ok()?, size: file.attrs.size.unwrap_or(0), modified })
}

/// Bytes that are free and that there are, where the server says so.
pub async fn room(sftp: &Sftp) -> Result<Option<(u64, u64)>> {
    if !sftp.must("asking", &sftp.root, async |s| Ok(s.has(STATVFS))).await? {
        return Ok(None);
    }
    let fs = sftp
        .must("reading the free space of", &sftp.root, async |s| s.sftp.statvfs(&sftp.root).await)
        .await?;
    let bytes = |blocks: u64| blocks.saturating_mul(fs.fragment_size);
    Ok(Some((bytes(fs.blocks_avail), bytes(usable(fs.blocks, fs.blocks_free, fs.blocks_avail)))))
}
