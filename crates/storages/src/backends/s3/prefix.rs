//! The objects below one prefix of a bucket: writing, reading and listing them by key.

use super::{
    client::Client,
    listing::{ListedObject, directory_names, is_config, next_page, page},
    request::{BucketRequest, Reply, http_date},
    xml,
};
use crate::backends::{Put, path_of};
use bytes::Bytes;
use jiff::{SignedDuration, Timestamp};
use mainstay_model::{Error, ErrorCode, Result};
use parking_lot::Mutex;
use reqwest::Method;
use rustic_core::{FileType, Id};
use std::{sync::Arc, time::SystemTime};

pub struct S3 {
    pub client: Arc<Client>,
    /// Ends with a slash.
    pub prefix: String,
    /// As it was when it was last asked what time it is.
    pub lock: Mutex<Option<Lock>>,
}

/// How the bucket locks, and what time it is there.
#[derive(Debug, Clone)]
pub struct Lock {
    pub now: Timestamp,
    pub mode: String,
    /// How long the bucket locks every new object by itself.
    pub default: SignedDuration,
}

impl S3 {
    /// The objects below `<the storage's prefix>/<below>/`.
    pub fn new(client: Arc<Client>, below: &str) -> Self {
        let parts = [client.place.prefix.as_str(), below];
        let prefix = parts.iter().filter(|p| !p.is_empty()).map(|p| format!("{p}/")).collect();
        S3 { client, prefix, lock: Mutex::default() }
    }

    pub fn key(&self, kind: FileType, id: &Id) -> String {
        format!("{}{}", self.prefix, path_of(kind, id))
    }

    pub fn new_only(&self, ask: BucketRequest) -> BucketRequest {
        if self.client.is_conditional() { ask.header("if-none-match", "*") } else { ask }
    }

    /// Whether the server refused the condition rather than the write; from then on it is left out.
    pub fn refuses_condition(&self, ask: &BucketRequest, reply: &Reply) -> bool {
        let conditional = ask.headers.iter().any(|(n, _)| *n == "if-none-match");
        let (code, why) = xml::fault(&reply.body);
        let why = why.to_ascii_lowercase();
        // Where the server names what it misses, it is not the condition.
        let of_another =
            ["content-md5", "checksum", "object lock"].iter().any(|header| why.contains(header));
        let refused = conditional
            && !of_another
            && (reply.status == 501
                || reply.status == 400
                    && matches!(
                        code.as_str(),
                        "NotImplemented" | "InvalidArgument" | "InvalidRequest"
                    ));
        if refused {
            self.client.forget_conditional();
        }
        refused
    }

    pub async fn put(&self, key: &str, content: &[Bytes], hash: Option<String>) -> Result<Put> {
        // Some servers accept the condition and ignore it.
        if is_config(key) && self.head(key).await?.is_some() {
            return Ok(Put::Taken);
        }
        if content.iter().map(Bytes::len).sum::<usize>() > self.client.limits.part {
            return self.put_in_parts(key, content).await;
        }
        let plain = BucketRequest { hash, ..BucketRequest::new(Method::PUT, key).body(content) };
        let ask = self.new_only(plain.clone());
        let reply = self.client.send(&ask).await?;
        match reply.status {
            412 => Ok(Put::Taken),
            _ if self.refuses_condition(&ask, &reply) => {
                self.client.must("writing", &plain).await.map(|_| Put::Written)
            }
            _ if reply.is_good() => Ok(Put::Written),
            _ => Err(self.client.refusal("writing", key, &reply)),
        }
    }

    /// Size and time of an object, `None` where there is none.
    pub async fn head(&self, key: &str) -> Result<Option<(u64, SystemTime)>> {
        let reply = self.client.send(&BucketRequest::new(Method::HEAD, key)).await?;
        match reply.status {
            404 => Ok(None),
            _ if reply.is_good() => {
                let size = reply.header("content-length").and_then(|v| v.parse().ok()).unwrap_or(0);
                let modified = reply
                    .header("last-modified")
                    .and_then(http_date)
                    .map_or(SystemTime::UNIX_EPOCH, SystemTime::from);
                Ok(Some((size, modified)))
            }
            _ => Err(self.client.refusal("reading", key, &reply)),
        }
    }

    pub async fn same(&self, key: &str, content: &[Bytes]) -> Result<()> {
        let size = content.iter().map(Bytes::len).sum();
        let ask = BucketRequest { most: size, ..BucketRequest::new(Method::GET, key) };
        let there = self.client.must("reading", &ask).await?.body;
        if there == content.concat() {
            return Ok(());
        }
        Err(Error::integrity(format!(
            "{} already exists with different content; move it away and try again",
            self.shown(key)
        )))
    }

    /// Everything below `prefix`.
    pub async fn below(&self, prefix: &str) -> Result<Vec<ListedObject>> {
        if let Some(past) = &self.client.past {
            return past.below(&self.client, prefix).await;
        }
        let mut found = Vec::new();
        self.pages(BucketRequest::new(Method::GET, "").query("prefix", prefix), |body| {
            page(body, &mut found)
        })
        .await?;
        Ok(found)
    }

    /// The names between `prefix` and the next slash.
    pub async fn directories(&self, prefix: &str) -> Result<Vec<String>> {
        if self.client.past.is_some() {
            return self.client.directories_ever(prefix).await;
        }
        let mut found = Vec::new();
        let ask =
            BucketRequest::new(Method::GET, "").query("prefix", prefix).query("delimiter", "/");
        self.pages(ask, |body| {
            xml::parse(body, |root| {
                found.extend(directory_names(root, prefix));
                next_page(root)
            })
        })
        .await?;
        Ok(found)
    }

    /// Asks for a list page by page; `take` returns the token of the next one.
    pub async fn pages(
        &self,
        first: BucketRequest,
        mut take: impl FnMut(&[u8]) -> Result<Option<String>>,
    ) -> Result<()> {
        let first = first.query("list-type", "2");
        let mut token = String::new();
        loop {
            let ask = if token.is_empty() {
                first.clone()
            } else {
                first.clone().query("continuation-token", token.clone())
            };
            let reply = self.client.must("listing", &ask).await?;
            match take(&reply.body)? {
                None => return Ok(()),
                Some(next) if next == token || next.is_empty() => {
                    let message = format!("storage {} returns an endless list", self.client.name);
                    return Err(Error::failed(ErrorCode::StorageProtocol, message));
                }
                Some(next) => token = next,
            }
        }
    }

    /// `length` bytes from `offset`, and those only.
    pub async fn range(&self, key: &str, offset: u64, length: usize) -> Result<Bytes> {
        let bytes = self.stretch(key, offset, length).await?;
        match bytes.len() == length {
            true => Ok(bytes),
            false => Err(Error::integrity(format!(
                "{} is incomplete: {length} bytes at {offset} are missing",
                self.shown(key)
            ))),
        }
    }

    /// Up to `length` bytes from `offset`.
    pub async fn stretch(&self, key: &str, offset: u64, length: usize) -> Result<Bytes> {
        let Some(last) = (offset + length as u64).checked_sub(1).filter(|_| length > 0) else {
            return Ok(Bytes::new());
        };
        let range = format!("bytes={offset}-{last}");
        let ask = BucketRequest {
            most: length,
            ..BucketRequest::new(Method::GET, key).header("range", range)
        };
        let reply = self.client.must("reading", &ask).await?;
        let begins = reply
            .header("content-range")
            .and_then(|r| r.strip_prefix("bytes "))
            .and_then(|r| r.split_once('-'))
            .map(|(from, _)| from);
        if reply.status != 206 || begins != Some(offset.to_string().as_str()) {
            let message = format!(
                "storage {} cannot read parts of objects ({}); use another server",
                self.client.name, reply.status
            );
            return Err(Error::failed(ErrorCode::StorageProtocol, message));
        }
        Ok(reply.body)
    }

    pub fn shown(&self, key: &str) -> String {
        format!(
            "s3:{}/{}/{key}",
            self.client.place.endpoint.trim_end_matches('/'),
            self.client.place.bucket
        )
    }
}
