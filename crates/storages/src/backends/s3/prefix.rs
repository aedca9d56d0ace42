//! The objects below one prefix of a bucket: writing, reading and listing them by key.

use super::{
    client::Client,
    listing::{ListedObject, continuation_token, directory_names, is_config, parse_page},
    request::{BucketRequest, Reply, http_date},
    xml,
};
use crate::{
    backends::{PutOutcome, object_path},
    cancellation::unless_cancelled,
};
use bytes::Bytes;
use jiff::{SignedDuration, Timestamp};
use mainstay_model::{Error, ErrorCode, Result};
use parking_lot::Mutex;
use reqwest::Method;
use rustic_core::{FileType, Id};
use std::{sync::Arc, time::SystemTime};

/// The objects below one prefix of a bucket, usually those of one repository.
pub struct S3 {
    pub client: Arc<Client>,
    /// Ends with a slash, unless it is empty.
    pub prefix: String,
    /// The bucket's object lock configuration, as `object_lock_time` last read it.
    pub lock_config: Mutex<Option<LockConfig>>,
}

/// A bucket's object lock configuration, and the server's time when it was read.
#[derive(Debug, Clone)]
pub struct LockConfig {
    pub now: Timestamp,
    pub mode: String,
    /// The default retention of new objects.
    pub default: SignedDuration,
}

impl S3 {
    /// Returns the objects below `<the storage's prefix>/<path>/`.
    pub fn new(client: Arc<Client>, path: &str) -> Self {
        let parts = [client.location.prefix.as_str(), path];
        let prefix = parts.iter().filter(|p| !p.is_empty()).map(|p| format!("{p}/")).collect();
        S3 { client, prefix, lock_config: Mutex::default() }
    }

    pub fn key(&self, kind: FileType, id: &Id) -> String {
        format!("{}{}", self.prefix, object_path(kind, id))
    }

    /// Adds `If-None-Match: *` to a write, if the server supports it.
    pub fn with_if_none_match(&self, request: BucketRequest) -> BucketRequest {
        if self.client.supports_conditional_writes() {
            request.header("if-none-match", "*")
        } else {
            request
        }
    }

    /// Whether the server rejected `If-None-Match` rather than the write. If so, later writes omit
    /// the header.
    pub fn detect_unsupported_condition(&self, request: &BucketRequest, reply: &Reply) -> bool {
        let has_condition = request.headers.iter().any(|(n, _)| *n == "if-none-match");
        let (code, message) = xml::error_details(&reply.body);
        let message = message.to_ascii_lowercase();
        // If the message names another missing header, the condition is not the cause.
        let names_other_header = ["content-md5", "checksum", "object lock"]
            .iter()
            .any(|header| message.contains(header));
        let is_refused = has_condition
            && !names_other_header
            && (reply.status == 501
                || reply.status == 400
                    && matches!(
                        code.as_str(),
                        "NotImplemented" | "InvalidArgument" | "InvalidRequest"
                    ));
        if is_refused {
            self.client.disable_conditional_writes();
        }
        is_refused
    }

    /// Writes an object unless it exists. `hash` is the content's SHA-256 in hex, if it is known.
    pub async fn put(
        &self,
        key: &str,
        content: &[Bytes],
        hash: Option<String>,
    ) -> Result<PutOutcome> {
        // Some servers accept `If-None-Match` and ignore it. So a repository's `config` file, which
        // must not be overwritten, is looked up first.
        if is_config(key) && self.head(key).await?.is_some() {
            return Ok(PutOutcome::AlreadyExists);
        }
        if content.iter().map(Bytes::len).sum::<usize>() > self.client.limits.part_bytes {
            return self.put_in_parts(key, content).await;
        }
        let unconditional =
            BucketRequest { hash, ..BucketRequest::new(Method::PUT, key).body(content) };
        let request = self.with_if_none_match(unconditional.clone());
        let reply = unless_cancelled(self.client.send(&request)).await?;
        match reply.status {
            412 => Ok(PutOutcome::AlreadyExists),
            _ if self.detect_unsupported_condition(&request, &reply) => {
                self.client.send_ok("writing", &unconditional).await.map(|_| PutOutcome::Written)
            }
            _ if reply.is_success() => Ok(PutOutcome::Written),
            _ => Err(self.client.response_error("writing", key, &reply)),
        }
    }

    /// Returns the object's size and modification time, or `None` if it does not exist.
    pub async fn head(&self, key: &str) -> Result<Option<(u64, SystemTime)>> {
        let reply = self.client.send(&BucketRequest::new(Method::HEAD, key)).await?;
        match reply.status {
            404 => Ok(None),
            _ if reply.is_success() => {
                let size = reply
                    .header("content-length")
                    .and_then(|value| value.parse().ok())
                    .unwrap_or(0);
                let modified = reply
                    .header("last-modified")
                    .and_then(http_date)
                    .map_or(SystemTime::UNIX_EPOCH, SystemTime::from);
                Ok(Some((size, modified)))
            }
            _ => Err(self.client.response_error("reading", key, &reply)),
        }
    }

    /// Fails unless the existing object has exactly this content.
    pub async fn require_same_content(&self, key: &str, content: &[Bytes]) -> Result<()> {
        let size = content.iter().map(Bytes::len).sum();
        let request =
            BucketRequest { max_response_bytes: size, ..BucketRequest::new(Method::GET, key) };
        let existing = self.client.send_ok("reading", &request).await?.body;
        if existing == content.concat() {
            return Ok(());
        }
        Err(Error::integrity(format!(
            "{} already exists with different content; move it away and try again",
            self.url(key)
        )))
    }

    /// Lists all objects below `prefix`.
    pub async fn list_objects(&self, prefix: &str) -> Result<Vec<ListedObject>> {
        if let Some(past_view) = &self.client.past_view {
            return past_view.list_objects(&self.client, prefix).await;
        }
        let mut objects = Vec::new();
        self.for_each_page(BucketRequest::new(Method::GET, "").query("prefix", prefix), |body| {
            parse_page(body, &mut objects)
        })
        .await?;
        Ok(objects)
    }

    /// Lists the names between `prefix` and the next slash.
    pub async fn directories(&self, prefix: &str) -> Result<Vec<String>> {
        if self.client.past_view.is_some() {
            return self.client.all_directories(prefix).await;
        }
        let mut names = Vec::new();
        let request =
            BucketRequest::new(Method::GET, "").query("prefix", prefix).query("delimiter", "/");
        self.for_each_page(request, |body| {
            xml::parse(body, |root| {
                names.extend(directory_names(root, prefix));
                continuation_token(root)
            })
        })
        .await?;
        Ok(names)
    }

    /// Requests a listing page by page. `parse` gets each page, and returns its continuation token.
    pub async fn for_each_page(
        &self,
        first: BucketRequest,
        mut parse: impl FnMut(&[u8]) -> Result<Option<String>>,
    ) -> Result<()> {
        let first = first.query("list-type", "2");
        let mut token = String::new();
        loop {
            let request = if token.is_empty() {
                first.clone()
            } else {
                first.clone().query("continuation-token", token.clone())
            };
            let reply = self.client.send_ok("listing", &request).await?;
            match parse(&reply.body)? {
                None => return Ok(()),
                Some(next) if next == token || next.is_empty() => {
                    let message = format!("storage {} returns an endless list", self.client.name);
                    return Err(Error::failed(ErrorCode::StorageProtocol, message));
                }
                Some(next) => token = next,
            }
        }
    }

    /// Reads exactly `length` bytes from `offset`.
    pub async fn read_range(&self, key: &str, offset: u64, length: usize) -> Result<Bytes> {
        let bytes = self.read_range_up_to(key, offset, length).await?;
        match bytes.len() == length {
            true => Ok(bytes),
            false => Err(Error::integrity(format!(
                "{} is incomplete: {length} bytes at {offset} are missing",
                self.url(key)
            ))),
        }
    }

    /// Reads up to `length` bytes from `offset`.
    pub async fn read_range_up_to(&self, key: &str, offset: u64, length: usize) -> Result<Bytes> {
        if length == 0 {
            return Ok(Bytes::new());
        }
        let last_byte = offset + length as u64 - 1;
        let range = format!("bytes={offset}-{last_byte}");
        let request = BucketRequest {
            max_response_bytes: length,
            ..BucketRequest::new(Method::GET, key).header("range", range)
        };
        let reply = self.client.send_ok("reading", &request).await?;
        let range_start = reply
            .header("content-range")
            .and_then(|header| header.strip_prefix("bytes "))
            .and_then(|header| header.split_once('-'))
            .map(|(from, _)| from);
        if reply.status != 206 || range_start != Some(offset.to_string().as_str()) {
            let message = format!(
                "storage {} cannot read parts of objects ({}); use another server",
                self.client.name, reply.status
            );
            return Err(Error::failed(ErrorCode::StorageProtocol, message));
        }
        Ok(reply.body)
    }

    /// Returns the key's URL in restic's notation.
    pub fn url(&self, key: &str) -> String {
        format!(
            "s3:{}/{}/{key}",
            self.client.location.endpoint.trim_end_matches('/'),
            self.client.location.bucket
        )
    }
}
