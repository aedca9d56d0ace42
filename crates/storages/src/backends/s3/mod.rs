//! A bucket of any S3-compatible server, laid out as restic lays out its own.
//!
//! Objects are named by the hash of their content and uploaded atomically. So a partial object is
//! never listed, repeating an upload after a lost reply is harmless, and a downloaded object is
//! verified against its name. Servers that support `If-None-Match` refuse to overwrite an object.
//! Only `config` could be overwritten with other content, so only its existence is checked before a
//! write.

mod addressing;
mod as_of;
mod bucket;
mod client;
mod delete;
mod deletions;
mod errors;
mod health_check;
mod lifecycle;
mod listing;
mod login;
mod multipart;
mod multipart_journal;
mod object_lock;
mod prefix;
mod request;
mod side_files;
mod undelete;
mod version_requests;
mod versions;
mod xml;

pub use bucket::open_bucket;
pub use client::{Client, Limits};
pub use multipart_journal::MultipartJournals;
pub use prefix::S3;
pub use undelete::UndeleteOutcome;

use super::{ManualAccess, Object, Objects, PutOutcome};
use crate::cancellation::unless_cancelled;
use bytes::Bytes;
use jiff::Timestamp;
use listing::to_object;
use mainstay_drivers::storage::{
    PathStyle, RepositoryId, S3Location, StorageReport, parse_directory,
};
use mainstay_model::{Error, ErrorCode, ProjectId, Result, text::shell_word};
use request::BucketRequest;
use reqwest::Method;
use rustic_core::{FileType, Id};
use sha2::{Digest, Sha256};
use std::{sync::Arc, time::Duration};

impl S3 {
    /// Checks the whole storage, not a single repository.
    pub fn check(client: Arc<Client>) -> StorageReport {
        let s3 = S3::new(client, "");
        s3.client.block_on(async {
            s3.abort_interrupted_uploads().await;
            health_check::check(&s3).await
        })
    }

    /// Lists the storage's repositories that have a config.
    pub fn repositories(client: Arc<Client>) -> Result<Vec<RepositoryId>> {
        let s3 = S3::new(client, "");
        s3.client.block_on(async {
            let mut repositories = Vec::new();
            for project in s3.directories(&s3.prefix).await? {
                let Some(id) = ProjectId::parse(&project) else { continue };
                let project_prefix = format!("{}{project}/", s3.prefix);
                for name in s3.directories(&project_prefix).await? {
                    let Some((cluster, repository_number)) = parse_directory(&name) else {
                        continue;
                    };
                    if s3.head(&format!("{project_prefix}{name}/config")).await?.is_some() {
                        repositories.push((id.clone(), cluster, repository_number));
                    }
                }
            }
            Ok(repositories)
        })
    }
}

impl Objects for S3 {
    fn location(&self) -> String {
        self.url(self.prefix.trim_end_matches('/'))
    }

    fn name(&self, kind: FileType, id: &Id) -> String {
        self.url(&self.key(kind, id))
    }

    /// A bucket has no directories to create, so this only checks that no deleted repository is in
    /// the way.
    fn create(&self) -> Result<()> {
        self.client.block_on(self.require_not_deleted())
    }

    fn list(&self, kind: FileType) -> Result<Vec<Object>> {
        self.client.block_on(async {
            if kind == FileType::Config {
                let config = self.head(&self.key(kind, &Id::default())).await?;
                return Ok(config
                    .map(|(size, modified)| Object { id: Id::default(), size, modified })
                    .into_iter()
                    .collect());
            }
            let prefix = format!("{}{}/", self.prefix, kind.dirname());
            Ok(self.list_objects(&prefix).await?.into_iter().filter_map(to_object).collect())
        })
    }

    fn read(&self, kind: FileType, id: &Id) -> Result<Bytes> {
        let key = self.key(kind, id);
        let request = BucketRequest {
            max_response_bytes: usize::MAX,
            ..BucketRequest::new(Method::GET, key.clone())
        };
        let body = self.client.block_on(self.client.send_ok("reading", &request))?.body;
        if kind != FileType::Config && Id::new(Sha256::digest(&body).into()) != *id {
            return Err(Error::integrity(format!(
                "{} is damaged: its content does not match its hash",
                self.url(&key)
            )));
        }
        Ok(body)
    }

    fn read_at(&self, kind: FileType, id: &Id, offset: u64, length: usize) -> Result<Bytes> {
        self.client.block_on(unless_cancelled(self.read_range(&self.key(kind, id), offset, length)))
    }

    fn read_up_to(&self, kind: FileType, id: &Id, offset: u64, length: usize) -> Result<Bytes> {
        self.client.block_on(self.read_range_up_to(&self.key(kind, id), offset, length))
    }

    fn write(&self, kind: FileType, id: &Id, content: &[Bytes]) -> Result<()> {
        let key = self.key(kind, id);
        // The signature covers the hash, so the server rejects content that does not match the
        // object's name.
        let hash = (kind != FileType::Config).then(|| id.to_hex().to_string());
        self.client.block_on(async {
            let mut outcome = self.put(&key, content, hash.clone()).await;
            // A multipart upload that the server did not complete is started over once.
            if matches!(&outcome, Err(e) if e.code == ErrorCode::StorageUnfinished) {
                outcome = self.put(&key, content, hash).await;
            }
            match outcome? {
                PutOutcome::Written => Ok(()),
                PutOutcome::AlreadyExists => self.require_same_content(&key, content).await,
            }
        })
    }

    fn remove(&self, kind: FileType, id: &Id) -> Result<()> {
        self.client.block_on(self.delete(&self.key(kind, id)))
    }

    fn remove_all(&self, kind: FileType, ids: &[Id]) -> Result<()> {
        let keys: Vec<String> = ids.iter().map(|id| self.key(kind, id)).collect();
        self.client.block_on(self.delete_all(&keys))
    }

    fn sweep(&self, age: Duration) -> Result<()> {
        if self.client.past_view.is_some() {
            return Ok(());
        }
        self.client.block_on(async {
            self.abort_interrupted_uploads().await;
            self.abort_uploads_older_than(&self.prefix, age).await
        })
    }

    /// Deletes the config first, so that an interrupted deletion leaves nothing that looks like a
    /// repository.
    fn destroy(&self) -> Result<()> {
        self.client.block_on(async {
            self.delete(&self.key(FileType::Config, &Id::default())).await?;
            // The tombstone is deleted again below. In a bucket with versioning its old version
            // stays, and shows `deletions` that Mainstay itself deleted the repository. An error is
            // ignored: a full bucket refuses the write, and must still be emptied.
            let _ = self
                .client
                .send(&BucketRequest::new(
                    Method::PUT,
                    format!("{}{}", self.prefix, deletions::TOMBSTONE),
                ))
                .await;
            let keys: Vec<String> = self
                .list_objects(&self.prefix)
                .await?
                .into_iter()
                .map(|object| object.key)
                .collect();
            self.delete_all(&keys).await?;
            match self.abort_uploads_older_than(&self.prefix, Duration::ZERO).await {
                Err(e) if e.is_transient() => Err(e),
                Err(e) => {
                    tracing::warn!("could not look for unfinished uploads: {e}");
                    Ok(())
                }
                Ok(()) => Ok(()),
            }
        })
    }

    /// Also caches the bucket's object lock configuration, which `lock` needs.
    fn object_lock_time(&self) -> Result<Option<Timestamp>> {
        let config = self.client.block_on(self.read_lock_config())?;
        let now = config.as_ref().map(|config| config.now);
        *self.lock_config.lock() = config;
        Ok(now)
    }

    /// Does nothing unless `object_lock_time` has found that the bucket has object lock.
    fn lock(&self, kind: FileType, id: &Id, until: Timestamp) -> Result<()> {
        let config = self.lock_config.lock().clone();
        match config {
            None => Ok(()),
            Some(config) => {
                self.client.block_on(self.lock_object(&self.key(kind, id), &config, until))
            }
        }
    }

    fn lock_end(&self, kind: FileType, id: &Id) -> Result<Option<Timestamp>> {
        self.client.block_on(self.locked_until(&self.key(kind, id)))
    }

    fn transferred_bytes(&self) -> u64 {
        self.client.limiter.transferred_bytes()
    }

    fn is_past_view(&self) -> bool {
        self.client.location.as_of.is_some()
    }

    fn may_keep_versions(&self) -> bool {
        true
    }

    fn is_remote(&self) -> bool {
        true
    }

    fn manual_access(&self) -> ManualAccess {
        let login = self.client.logins.current();
        let S3Location { s3_region, path_style, ca, .. } = &self.client.location;
        let region = s3_region
            .as_ref()
            .map(|region| format!(" AWS_DEFAULT_REGION={}", shell_word(region)))
            .unwrap_or_default();
        let mut options = String::new();
        match path_style {
            PathStyle::Auto => {}
            PathStyle::On => options.push_str(" -o s3.bucket-lookup=path"),
            PathStyle::Off => options.push_str(" -o s3.bucket-lookup=dns"),
        }
        if ca.is_some() {
            options.push_str(" --cacert CA_FILE");
        }
        let export_key =
            format!("export AWS_ACCESS_KEY_ID={}{region}", shell_word(&login.access_key));
        let mut before = vec![
            export_key,
            "read -rs AWS_SECRET_ACCESS_KEY && export AWS_SECRET_ACCESS_KEY".into(),
        ];
        before.extend(
            login.token.map(|_| "read -rs AWS_SESSION_TOKEN && export AWS_SESSION_TOKEN".into()),
        );
        before.extend(
            self.client.past_view.as_ref().map(|_| {
                "# restic reads no old versions: run mainstay storage undelete first".into()
            }),
        );
        ManualAccess { before, options }
    }
}
