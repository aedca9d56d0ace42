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
mod health_check;
mod lifecycle;
mod listing;
mod login;
mod multipart;
mod multipart_journal;
mod object_lock;
mod prefix;
mod refusal;
mod request;
mod side_files;
mod undelete;
mod version_requests;
mod versions;
mod xml;

pub use bucket::open_bucket;
pub use client::{Client, Limits};
pub use multipart_journal::Notes;
pub use prefix::S3;

use super::{Manual, Object, Objects, Put};
use bytes::Bytes;
use jiff::Timestamp;
use listing::object;
use mainstay_drivers::storage::{
    PathStyle, RepositoryId, S3Location, StorageReport, parse_directory,
};
use mainstay_model::{Error, ErrorCode, ProjectId, Result};
use request::BucketRequest;
use reqwest::Method;
use rustic_core::{FileType, Id};
use sha2::{Digest, Sha256};
use std::{sync::Arc, time::Duration};

impl S3 {
    /// Looks at the whole place, not at one repository.
    pub fn check(client: Arc<Client>) -> StorageReport {
        let s3 = S3::new(client, "");
        s3.client.wait(async {
            s3.take_back_left().await;
            health_check::check(&s3).await
        })
    }

    /// The repositories in the place, complete enough to have a config.
    pub fn repositories(client: Arc<Client>) -> Result<Vec<RepositoryId>> {
        let s3 = S3::new(client, "");
        s3.client.wait(async {
            let mut found = Vec::new();
            for project in s3.directories(&s3.prefix).await? {
                let Some(id) = ProjectId::parse(&project) else { continue };
                let inside = format!("{}{project}/", s3.prefix);
                for name in s3.directories(&inside).await? {
                    let Some((cluster, edition)) = parse_directory(&name) else { continue };
                    if s3.head(&format!("{inside}{name}/config")).await?.is_some() {
                        found.push((id.clone(), cluster, edition));
                    }
                }
            }
            Ok(found)
        })
    }
}

impl Objects for S3 {
    fn location(&self) -> String {
        self.shown(self.prefix.trim_end_matches('/'))
    }

    fn name(&self, kind: FileType, id: &Id) -> String {
        self.shown(&self.key(kind, id))
    }

    /// A bucket has no directories to make.
    fn create(&self) -> Result<()> {
        self.client.wait(self.refuse_deleted())
    }

    fn list(&self, kind: FileType) -> Result<Vec<Object>> {
        self.client.wait(async {
            if kind == FileType::Config {
                let there = self.head(&self.key(kind, &Id::default())).await?;
                return Ok(there
                    .map(|(size, modified)| Object { id: Id::default(), size, modified })
                    .into_iter()
                    .collect());
            }
            let prefix = format!("{}{}/", self.prefix, kind.dirname());
            Ok(self.below(&prefix).await?.into_iter().filter_map(object).collect())
        })
    }

    fn read(&self, kind: FileType, id: &Id) -> Result<Bytes> {
        let key = self.key(kind, id);
        let ask =
            BucketRequest { most: usize::MAX, ..BucketRequest::new(Method::GET, key.clone()) };
        let body = self.client.wait(self.client.must("reading", &ask))?.body;
        if kind != FileType::Config && Id::new(Sha256::digest(&body).into()) != *id {
            return Err(Error::integrity(format!(
                "{} is damaged: its content does not match its hash",
                self.shown(&key)
            )));
        }
        Ok(body)
    }

    fn read_at(&self, kind: FileType, id: &Id, offset: u64, length: usize) -> Result<Bytes> {
        self.client.wait(self.range(&self.key(kind, id), offset, length))
    }

    fn read_some(&self, kind: FileType, id: &Id, offset: u64, length: usize) -> Result<Bytes> {
        self.client.wait(self.stretch(&self.key(kind, id), offset, length))
    }

    fn write(&self, kind: FileType, id: &Id, content: &[Bytes]) -> Result<()> {
        let key = self.key(kind, id);
        // The signature covers the hash, so the server refuses other bytes than those named so.
        let hash = (kind != FileType::Config).then(|| id.to_hex().to_string());
        self.client.wait(async {
            let mut put = self.put(&key, content, hash.clone()).await;
            if matches!(&put, Err(e) if e.code == ErrorCode::StorageUnfinished) {
                put = self.put(&key, content, hash).await;
            }
            match put? {
                Put::Written => Ok(()),
                Put::Taken => self.same(&key, content).await,
            }
        })
    }

    fn remove(&self, kind: FileType, id: &Id) -> Result<()> {
        self.client.wait(self.delete(&self.key(kind, id)))
    }

    fn remove_all(&self, kind: FileType, ids: &[Id]) -> Result<()> {
        let keys: Vec<String> = ids.iter().map(|id| self.key(kind, id)).collect();
        self.client.wait(self.delete_all(&keys))
    }

    fn sweep(&self, age: Duration) -> Result<()> {
        if self.client.past.is_some() {
            return Ok(());
        }
        self.client.wait(async {
            self.take_back_left().await;
            self.abort_older(&self.prefix, age).await
        })
    }

    /// The config first: what is interrupted is no repository any more.
    fn destroy(&self) -> Result<()> {
        self.client.wait(async {
            self.delete(&self.key(FileType::Config, &Id::default())).await?;
            // A full bucket refuses it, and must be emptied all the same.
            let _ = self
                .client
                .send(&BucketRequest::new(
                    Method::PUT,
                    format!("{}{}", self.prefix, deletions::TOMBSTONE),
                ))
                .await;
            let keys: Vec<String> =
                self.below(&self.prefix).await?.into_iter().map(|object| object.key).collect();
            self.delete_all(&keys).await?;
            match self.abort_older(&self.prefix, Duration::ZERO).await {
                Err(e) if e.is_transient() => Err(e),
                Err(e) => {
                    tracing::warn!("could not look for unfinished uploads: {e}");
                    Ok(())
                }
                Ok(()) => Ok(()),
            }
        })
    }

    fn lock_clock(&self) -> Result<Option<Timestamp>> {
        let rule = self.client.wait(self.lock_rule())?;
        let now = rule.as_ref().map(|r| r.now);
        *self.lock.lock() = rule;
        Ok(now)
    }

    fn lock(&self, kind: FileType, id: &Id, until: Timestamp) -> Result<()> {
        let rule = self.lock.lock().clone();
        match rule {
            None => Ok(()),
            Some(rule) => self.client.wait(self.lock_object(&self.key(kind, id), &rule, until)),
        }
    }

    fn moved(&self) -> u64 {
        self.client.pace.moved()
    }

    fn is_past(&self) -> bool {
        self.client.place.as_of.is_some()
    }

    fn may_keep_versions(&self) -> bool {
        true
    }

    fn is_far(&self) -> bool {
        true
    }

    fn manual(&self) -> Manual {
        let login = self.client.logins.current();
        let S3Location { s3_region, path_style, ca, .. } = &self.client.place;
        let region = s3_region
            .as_ref()
            .map(|r| format!(" AWS_DEFAULT_REGION={}", super::quoted(r)))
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
        let keys = format!("export AWS_ACCESS_KEY_ID={}{region}", super::quoted(&login.access_key));
        let mut before =
            vec![keys, "read -rs AWS_SECRET_ACCESS_KEY && export AWS_SECRET_ACCESS_KEY".into()];
        before.extend(
            login.token.map(|_| "read -rs AWS_SESSION_TOKEN && export AWS_SESSION_TOKEN".into()),
        );
        before.extend(
            self.client.past.as_ref().map(|_| {
                "# restic reads no old versions: run mainstay storage undelete first".into()
            }),
        );
        Manual { before, options }
    }
}
