//! Multipart uploads, for objects too large for one request. A failed upload is aborted and then
//! checked to be gone, because its parts are billed although no object listing shows them.

use super::{
    multipart_journal::MultipartJournal,
    prefix::S3,
    request::{BucketRequest, CONFLICT_CODE, Reply},
    xml,
};
use crate::{backends::PutOutcome, cancellation::unless_cancelled};
use bytes::Bytes;
use futures::{StreamExt, TryStreamExt, stream};
use jiff::Timestamp;
use mainstay_model::{Error, ErrorCode, Result};
use reqwest::Method;
use std::{fmt::Write, time::Duration};

/// The most parts that are uploaded concurrently.
const CONCURRENCY: usize = 3;
const ABORT_ATTEMPTS: usize = 3;

/// How a multipart upload ended.
struct UploadEnd {
    outcome: Result<PutOutcome>,
    /// Whether no unfinished upload is left on the server.
    is_cleaned_up: bool,
}

impl S3 {
    /// Writes an object as a multipart upload. The journal keeps its entry until nothing unfinished
    /// is left on the server.
    pub(super) async fn put_in_parts(&self, key: &str, content: &[Bytes]) -> Result<PutOutcome> {
        let entry = self.client.journal.as_ref().map(|journal| journal.record(key)).transpose()?;
        let UploadEnd { outcome, is_cleaned_up } = self.run_upload(key, content).await;
        match entry {
            Some(entry) if is_cleaned_up => entry.remove(),
            Some(entry) => entry.mark_interrupted(),
            None => {}
        }
        outcome
    }

    /// Creates the upload, sends its parts and completes it.
    async fn run_upload(&self, key: &str, content: &[Bytes]) -> UploadEnd {
        let created = match self
            .client
            .send_ok(
                "starting to write",
                &BucketRequest::new(Method::POST, key).query("uploads", ""),
            )
            .await
        {
            Ok(created) => created,
            // The upload may have been created although the reply was lost.
            Err(e) => return UploadEnd { outcome: Err(e), is_cleaned_up: false },
        };
        match self.continue_upload(key, content, &created).await {
            Ok(end) => end,
            Err(e) => UploadEnd { outcome: Err(e), is_cleaned_up: false },
        }
    }

    /// Uploads the parts for the reply to `CreateMultipartUpload`, and aborts the upload unless it
    /// completes.
    async fn continue_upload(
        &self,
        key: &str,
        content: &[Bytes],
        created: &Reply,
    ) -> Result<UploadEnd> {
        let upload_id = xml::parse(&created.body, |root| xml::text(root, "UploadId"))?;
        if upload_id.is_empty() {
            return Err(Error::failed(
                ErrorCode::StorageProtocol,
                format!("storage {} started an upload without an id", self.client.name),
            ));
        }
        let outcome = unless_cancelled(self.upload_and_complete(key, &upload_id, content)).await;
        let mut is_cleaned_up =
            matches!(outcome, Ok(PutOutcome::Written)) || self.abort_upload(key, &upload_id).await;
        if created.attempts > 1 {
            // An earlier attempt may have created an upload whose ID was lost with the reply.
            is_cleaned_up &= self.abort_uploads_of_key(key).await;
        }
        Ok(UploadEnd { outcome, is_cleaned_up })
    }

    /// Aborts the interrupted uploads in the journal, such as those of a killed process.
    pub(super) async fn abort_interrupted_uploads(&self) {
        for (entry, key) in
            self.client.journal.as_ref().map(MultipartJournal::interrupted).unwrap_or_default()
        {
            match self.abort_uploads_of_key(&key).await {
                true => {
                    tracing::info!(
                        "storage {}: aborting an interrupted upload of {key}",
                        self.client.name
                    );
                    entry.remove();
                }
                false => tracing::warn!(
                    "storage {}: an interrupted upload of {key} still exists",
                    self.client.name
                ),
            }
        }
    }

    /// Uploads all parts, and asks the server to join them. An error with the code
    /// `StorageUnfinished` means that the caller may start the upload over.
    async fn upload_and_complete(
        &self,
        key: &str,
        upload_id: &str,
        content: &[Bytes],
    ) -> Result<PutOutcome> {
        let parts = split_into_parts(content, self.client.limits.part_bytes);
        let uploads = stream::iter(parts.iter().enumerate())
            .map(|(index, part)| self.upload_part(key, upload_id, index + 1, part));
        let etags: Vec<String> = uploads.buffered(CONCURRENCY).try_collect().await?;
        let mut body = String::from("<CompleteMultipartUpload>");
        for (index, etag) in etags.iter().enumerate() {
            let _ = write!(
                body,
                "<Part><PartNumber>{}</PartNumber><ETag>{etag}</ETag></Part>",
                index + 1
            );
        }
        body.push_str("</CompleteMultipartUpload>");
        let request = self
            .with_if_none_match(BucketRequest::new(Method::POST, key).query("uploadId", upload_id))
            .body(&[body.into()]);
        let reply = self.client.send(&request).await?;
        match (reply.status, reply.code().as_str()) {
            // A 200 may have an error in its body, because the server starts the reply before the
            // upload is complete.
            (200, "") if is_completion_result(&reply) => Ok(PutOutcome::Written),
            // The body has neither a result nor an error, as from a proxy. The caller compares the
            // existing object with what was sent.
            (200, "") if self.head(key).await?.is_some() => Ok(PutOutcome::AlreadyExists),
            (200, "") => Err(self.unfinished_error("the answer has no result")),
            (409, CONFLICT_CODE) => {
                Err(self.unfinished_error("another client was writing the same object; retrying"))
            }
            (412, _) => Ok(PutOutcome::AlreadyExists),
            // An earlier attempt may have completed the upload, and its reply was lost. Servers
            // report that with many different codes. The caller compares the existing object with
            // what was sent.
            (400..=499, _) if reply.attempts > 1 && self.head(key).await?.is_some() => {
                Ok(PutOutcome::AlreadyExists)
            }
            _ if self.detect_unsupported_condition(&request, &reply) => Err(self.unfinished_error(
                "the server does not support If-None-Match; retrying without it",
            )),
            (200, code) => Err(self.unfinished_error(code)),
            _ => Err(self.client.response_error("finishing", key, &reply)),
        }
    }

    fn unfinished_error(&self, reason: &str) -> Error {
        Error::unavailable(
            ErrorCode::StorageUnfinished,
            format!("storage {} did not finish an upload: {reason}", self.client.name),
        )
    }

    /// Uploads one part, and returns its ETag, escaped for XML.
    pub(super) async fn upload_part(
        &self,
        key: &str,
        upload_id: &str,
        number: usize,
        part: &[Bytes],
    ) -> Result<String> {
        let request = BucketRequest::new(Method::PUT, key)
            .query("partNumber", number.to_string())
            .query("uploadId", upload_id)
            .body(part);
        let reply: Reply = self.client.send_ok("writing a part of", &request).await?;
        let etag = reply.header("etag").map(|t| t.replace('&', "&amp;").replace('<', "&lt;"));
        etag.ok_or_else(|| {
            Error::failed(
                ErrorCode::StorageProtocol,
                format!("storage {} accepted a part without an ETag", self.client.name),
            )
        })
    }

    /// Aborts an upload, with retries. Returns whether the upload was confirmed to be gone.
    pub(super) async fn abort_upload(&self, key: &str, upload_id: &str) -> bool {
        for _ in 0..ABORT_ATTEMPTS {
            let new_request = |method| BucketRequest::new(method, key).query("uploadId", upload_id);
            let aborted = self.client.send(&new_request(Method::DELETE)).await;
            if aborted.is_err() {
                break;
            }
            if self
                .client
                .send(&new_request(Method::GET))
                .await
                .is_ok_and(|reply| is_upload_gone(&reply))
            {
                return true;
            }
        }
        tracing::debug!(
            "storage {}: the next cleanup checks whether the upload of {key} is gone",
            self.client.name
        );
        false
    }

    /// Aborts all uploads of `key`. Returns whether all were confirmed to be gone.
    async fn abort_uploads_of_key(&self, key: &str) -> bool {
        let uploads = match self.list_uploads(key).await {
            Ok(uploads) => uploads,
            Err(e) => {
                tracing::warn!("unfinished uploads of {key} stay until the next cleanup: {e}");
                return false;
            }
        };
        let mut are_all_gone = true;
        for upload in uploads.iter().filter(|upload| upload.key == key) {
            are_all_gone &= self.abort_upload(key, &upload.id).await;
        }
        are_all_gone
    }

    /// Aborts uploads below `prefix` that are too old to be still running.
    pub(super) async fn abort_uploads_older_than(&self, prefix: &str, age: Duration) -> Result<()> {
        for upload in self.list_uploads(prefix).await? {
            let is_old = Timestamp::now().duration_since(upload.started).unsigned_abs() > age;
            if is_old && upload.started < Timestamp::now() {
                tracing::info!("aborting an upload of {} that was interrupted", upload.key);
                self.abort_upload(&upload.key, &upload.id).await;
            }
        }
        Ok(())
    }

    /// Lists the unfinished uploads below `prefix`, page by page.
    pub(super) async fn list_uploads(&self, prefix: &str) -> Result<Vec<Upload>> {
        let mut uploads = Vec::new();
        let mut markers = (String::new(), String::new());
        loop {
            let mut request =
                BucketRequest::new(Method::GET, "").query("uploads", "").query("prefix", prefix);
            let (key_marker, upload_id_marker) = &markers;
            if !key_marker.is_empty() {
                request = request
                    .query("key-marker", key_marker.clone())
                    .query("upload-id-marker", upload_id_marker.clone());
            }
            let reply = self.client.send_ok("listing unfinished uploads in", &request).await?;
            let (is_truncated, next_markers) = xml::parse(&reply.body, |root| {
                let nodes = root.children().filter(|n| n.tag_name().name() == "Upload");
                uploads.extend(nodes.map(|node| Upload {
                    key: xml::text(node, "Key"),
                    id: xml::text(node, "UploadId"),
                    started:
                        xml::text(node, "Initiated").parse().unwrap_or_else(|_| Timestamp::now()),
                }));
                (
                    xml::text(root, "IsTruncated") == "true",
                    (xml::text(root, "NextKeyMarker"), xml::text(root, "NextUploadIdMarker")),
                )
            })?;
            if !is_truncated || next_markers == markers {
                return Ok(uploads);
            }
            markers = next_markers;
        }
    }
}

fn is_completion_result(reply: &Reply) -> bool {
    xml::parse(&reply.body, |root| root.tag_name().name() == "CompleteMultipartUploadResult")
        .unwrap_or(false)
}

/// Whether a reply to `ListParts` shows that the upload is gone. Most servers answer 404; some list
/// no parts.
pub(super) fn is_upload_gone(parts: &Reply) -> bool {
    let has_no_parts = || {
        xml::parse(&parts.body, |root| root.children().all(|n| n.tag_name().name() != "Part"))
            .unwrap_or(false)
    };
    parts.status == 404 || parts.is_success() && has_no_parts()
}

pub(super) struct Upload {
    pub key: String,
    pub id: String,
    pub started: Timestamp,
}

/// Splits `content` into parts of `size` bytes without copying. Only the last part may be smaller.
fn split_into_parts(content: &[Bytes], size: usize) -> Vec<Vec<Bytes>> {
    let mut parts: Vec<Vec<Bytes>> = Vec::new();
    let mut space_left = 0;
    for piece in content {
        let mut rest = piece.clone();
        while !rest.is_empty() {
            if space_left == 0 {
                parts.push(Vec::new());
                space_left = size;
            }
            let slice = rest.split_to(rest.len().min(space_left));
            space_left -= slice.len();
            if let Some(part) = parts.last_mut() {
                part.push(slice);
            }
        }
    }
    parts
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parts_are_of_one_size_and_lose_nothing() {
        let content = [Bytes::from_static(b"abcde"), Bytes::new(), Bytes::from_static(b"fghijkl")];
        let parts: Vec<Vec<u8>> =
            split_into_parts(&content, 4).iter().map(|part| part.concat()).collect();
        assert_eq!(parts, [b"abcd", b"efgh", b"ijkl"]);
        assert_eq!(split_into_parts(&content, 100).len(), 1);
    }
}
