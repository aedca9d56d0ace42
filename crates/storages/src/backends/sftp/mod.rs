//! A directory on another machine, reached over SFTP, laid out as restic lays out its own.
//!
//! Every object is written to `tmp/`, synced where the server can, and renamed to its name, which
//! SFTP refuses where the name is taken. The protocol has no way to sync a directory; that a name
//! is durable is up to the server's file system, and what a backup wrote is read back before it
//! counts.

mod directory;
mod health_check;
mod host;
mod link;
mod requests;
mod side_files;

pub use directory::Sftp;
pub use host::{is_fingerprint, pinned};
pub use link::Link;

use super::{Manual, Object, Objects, Put};
use bytes::Bytes;
use directory::room;
use mainstay_drivers::storage::{RepositoryId, StorageReport, parse_directory};
use mainstay_model::{Error, ProjectId, Result};
use russh_sftp::protocol::FileAttributes;
use rustic_core::{FileType, Id};
use sha2::{Digest, Sha256};
use std::{
    sync::Arc,
    time::{Duration, SystemTime},
};

impl Sftp {
    pub fn check(link: Arc<Link>) -> Result<StorageReport> {
        let sftp = Sftp::new(link, "");
        sftp.link.wait(health_check::check(&sftp))
    }

    /// The repositories in the place, complete enough to have a config.
    pub fn repositories(link: Arc<Link>) -> Result<Vec<RepositoryId>> {
        let sftp = Sftp::new(link, "");
        sftp.link.wait(async {
            let mut found = Vec::new();
            for project in sftp.entries(&sftp.root).await?.unwrap_or_default() {
                let Some(id) = ProjectId::parse(&project.filename) else { continue };
                let inside = format!("{}/{}", sftp.root, project.filename);
                for entry in sftp.entries(&inside).await?.unwrap_or_default() {
                    let Some((cluster, edition)) = parse_directory(&entry.filename) else {
                        continue;
                    };
                    if sftp.stat(&format!("{inside}/{}/config", entry.filename)).await?.is_some() {
                        found.push((id.clone(), cluster, edition));
                    }
                }
            }
            Ok(found)
        })
    }
}

impl Objects for Sftp {
    fn location(&self) -> String {
        self.shown(&self.root)
    }

    fn name(&self, kind: FileType, id: &Id) -> String {
        self.shown(&self.path(kind, id))
    }

    fn create(&self) -> Result<()> {
        self.link.wait(self.lay_out())
    }

    fn list(&self, kind: FileType) -> Result<Vec<Object>> {
        self.link.wait(async {
            match kind {
                FileType::Config => {
                    let there = self.stat(&self.path(kind, &Id::default())).await?;
                    let object = |a: FileAttributes| Object {
                        id: Id::default(),
                        size: a.size.unwrap_or(0),
                        modified: a.modified().unwrap_or(SystemTime::UNIX_EPOCH),
                    };
                    Ok(there.map(object).into_iter().collect())
                }
                FileType::Pack => self.packs().await,
                other => self.scan(&format!("{}/{}", self.root, other.dirname())).await,
            }
        })
    }

    fn read(&self, kind: FileType, id: &Id) -> Result<Bytes> {
        let path = self.path(kind, id);
        let bytes = self.link.wait(self.read_whole(&path))?;
        if kind != FileType::Config && Id::new(Sha256::digest(&bytes).into()) != *id {
            return Err(Error::integrity(format!(
                "{} is damaged: its content does not match its hash",
                self.shown(&path)
            )));
        }
        Ok(bytes)
    }

    fn read_at(&self, kind: FileType, id: &Id, offset: u64, length: usize) -> Result<Bytes> {
        self.link.wait(self.range(&self.path(kind, id), offset, length, true))
    }

    fn read_some(&self, kind: FileType, id: &Id, offset: u64, length: usize) -> Result<Bytes> {
        self.link.wait(self.range(&self.path(kind, id), offset, length, false))
    }

    fn write(&self, kind: FileType, id: &Id, content: &[Bytes]) -> Result<()> {
        let path = self.path(kind, id);
        self.link.wait(async {
            match self.put(&path, content).await? {
                Put::Written => Ok(()),
                Put::Taken => self.same(&path, content).await,
            }
        })
    }

    fn remove(&self, kind: FileType, id: &Id) -> Result<()> {
        self.link.wait(self.remove_file(&self.path(kind, id)))
    }

    fn sweep(&self, age: Duration) -> Result<()> {
        self.link.wait(self.sweep_tmp(age))
    }

    fn destroy(&self) -> Result<()> {
        self.link.wait(self.destroy_all())
    }

    fn free(&self) -> Result<Option<u64>> {
        self.link.wait(async { Ok(room(self).await?.map(|(free, _)| free)) })
    }

    fn keep_reserve(&self) -> Result<()> {
        self.link.wait(self.put_reserve())
    }

    fn give_reserve(&self) -> Result<bool> {
        self.link.wait(self.take_reserve())
    }

    fn moved(&self) -> u64 {
        self.link.pace.moved()
    }

    fn is_far(&self) -> bool {
        true
    }

    /// The key file is the user's own. A whole command, for not every restic takes arguments for
    /// `ssh`.
    fn manual(&self) -> Manual {
        let p = &self.link.place;
        // With a password ssh asks for it.
        let key = if self.link.has_password() { "" } else { "-i SSH_KEY_FILE " };
        let ssh = format!("ssh {key}-p {} {}@{} -s sftp", p.port, p.user, p.host);
        Manual { before: vec![], options: format!(" -o sftp.command={}", super::quoted(&ssh)) }
    }
}
