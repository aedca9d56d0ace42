//! A directory on another machine, reached over SFTP, laid out as restic lays out its own.
//!
//! Every object is written to `tmp/`, synced if the server supports that, and renamed. SFTP refuses
//! to rename onto an existing file. The protocol cannot sync a directory, so the durability of a
//! rename depends on the server's file system. A backup is read back before it counts as stored.

mod client;
mod directory;
mod health_check;
mod host;
mod requests;
mod side_files;

pub use client::SftpClient;
pub use directory::Sftp;
pub use host::{is_fingerprint, pinned_key};

use super::{ManualAccess, Object, Objects, PutOutcome};
use bytes::Bytes;
use directory::disk_space;
use mainstay_drivers::storage::{RepositoryId, StorageReport, parse_directory};
use mainstay_model::{Error, ProjectId, Result, text::shell_word};
use russh_sftp::protocol::FileAttributes;
use rustic_core::{FileType, Id};
use sha2::{Digest, Sha256};
use std::{
    sync::Arc,
    time::{Duration, SystemTime},
};

impl Sftp {
    pub fn check(client: Arc<SftpClient>) -> Result<StorageReport> {
        let sftp = Sftp::new(client, "");
        sftp.client.block_on(health_check::check(&sftp))
    }

    /// Lists the storage's repositories that have a config.
    pub fn repositories(client: Arc<SftpClient>) -> Result<Vec<RepositoryId>> {
        let sftp = Sftp::new(client, "");
        sftp.client.block_on(async {
            let mut repositories = Vec::new();
            for project in sftp.list_dir(&sftp.root).await?.unwrap_or_default() {
                let Some(id) = ProjectId::parse(&project.filename) else { continue };
                let project_dir = format!("{}/{}", sftp.root, project.filename);
                for entry in sftp.list_dir(&project_dir).await?.unwrap_or_default() {
                    let Some((cluster, repository_number)) = parse_directory(&entry.filename)
                    else {
                        continue;
                    };
                    if sftp
                        .stat(&format!("{project_dir}/{}/config", entry.filename))
                        .await?
                        .is_some()
                    {
                        repositories.push((id.clone(), cluster, repository_number));
                    }
                }
            }
            Ok(repositories)
        })
    }
}

impl Objects for Sftp {
    fn location(&self) -> String {
        self.url(&self.root)
    }

    fn name(&self, kind: FileType, id: &Id) -> String {
        self.url(&self.path(kind, id))
    }

    fn create(&self) -> Result<()> {
        self.client.block_on(self.create_layout())
    }

    fn list(&self, kind: FileType) -> Result<Vec<Object>> {
        self.client.block_on(async {
            match kind {
                FileType::Config => {
                    let config = self.stat(&self.path(kind, &Id::default())).await?;
                    let object = |attributes: FileAttributes| Object {
                        id: Id::default(),
                        size: attributes.size.unwrap_or(0),
                        modified: attributes.modified().unwrap_or(SystemTime::UNIX_EPOCH),
                    };
                    Ok(config.map(object).into_iter().collect())
                }
                FileType::Pack => self.list_packs().await,
                other => self.list_objects(&format!("{}/{}", self.root, other.dirname())).await,
            }
        })
    }

    fn read(&self, kind: FileType, id: &Id) -> Result<Bytes> {
        let path = self.path(kind, id);
        let bytes = self.client.block_on(self.read_whole(&path))?;
        if kind != FileType::Config && Id::new(Sha256::digest(&bytes).into()) != *id {
            return Err(Error::integrity(format!(
                "{} is damaged: its content does not match its hash",
                self.url(&path)
            )));
        }
        Ok(bytes)
    }

    fn read_at(&self, kind: FileType, id: &Id, offset: u64, length: usize) -> Result<Bytes> {
        self.client.block_on(self.read_range(&self.path(kind, id), offset, length))
    }

    fn read_up_to(&self, kind: FileType, id: &Id, offset: u64, length: usize) -> Result<Bytes> {
        self.client.block_on(self.read_range_up_to(&self.path(kind, id), offset, length))
    }

    fn write(&self, kind: FileType, id: &Id, content: &[Bytes]) -> Result<()> {
        let path = self.path(kind, id);
        self.client.block_on(async {
            match self.put(&path, content).await? {
                PutOutcome::Written => Ok(()),
                PutOutcome::AlreadyExists => self.require_same_content(&path, content).await,
            }
        })
    }

    fn remove(&self, kind: FileType, id: &Id) -> Result<()> {
        self.client.block_on(self.remove_file(&self.path(kind, id)))
    }

    fn sweep(&self, age: Duration) -> Result<()> {
        self.client.block_on(self.sweep_tmp(age))
    }

    fn destroy(&self) -> Result<()> {
        self.client.block_on(self.destroy_all())
    }

    fn free_bytes(&self) -> Result<Option<u64>> {
        self.client.block_on(async { Ok(disk_space(self).await?.map(|(free, _)| free)) })
    }

    fn create_reserve(&self) -> Result<()> {
        self.client.block_on(self.put_reserve())
    }

    fn release_reserve(&self) -> Result<bool> {
        self.client.block_on(self.delete_reserve())
    }

    fn transferred_bytes(&self) -> u64 {
        self.client.limiter.transferred_bytes()
    }

    fn is_remote(&self) -> bool {
        true
    }

    /// The user supplies the key file. The option is a whole `sftp.command`, because not every
    /// version of restic takes extra arguments for `ssh`.
    fn manual_access(&self) -> ManualAccess {
        let location = &self.client.location;
        // If the login uses a password, ssh prompts for it.
        let key = if self.client.has_password() { "" } else { "-i SSH_KEY_FILE " };
        let ssh =
            format!("ssh {key}-p {} {}@{} -s sftp", location.port, location.user, location.host);
        ManualAccess { before: vec![], options: format!(" -o sftp.command={}", shell_word(&ssh)) }
    }
}
