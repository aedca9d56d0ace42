//! The health check of a bucket. It tries the operations that backups need, and reports the
//! bucket's optional features.
//!
//! The check fails if something that backups need does not work. Protection that the bucket lacks
//! is reported as absent, and a setting that cannot be read as unknown.

use super::{
    lifecycle::Rules,
    multipart::is_upload_gone,
    prefix::S3,
    request::{BucketRequest, Reply, describe_reply, http_date},
    xml,
};
use crate::backends::check::{is_full, write_test_check, wrong_setting_check};
use bytes::Bytes;
use jiff::Timestamp;
use mainstay_drivers::storage::{S3Location, StorageReport};
use mainstay_model::{Error, ErrorCode, Result, backup::Check, error::sanitize};
use reqwest::Method;
use roxmltree::Node;
use sha2::{Digest, Sha256};

/// The check fails at this clock skew. Servers reject signatures from 15 minutes on.
const MAX_SKEW_SECONDS: i64 = 300;
/// The minimum size of every part but the last, by S3's rules.
const MIN_PART_BYTES: usize = 5 << 20;

/// Runs all checks. If the bucket cannot be listed or is a read-only view of an earlier time, only
/// the access is checked.
pub async fn check(s3: &S3) -> StorageReport {
    let mut checks = Vec::new();
    let is_reached = check_access(s3, &mut checks).await;
    if let Some(past_view) = &s3.client.past_view {
        checks.push(Check::skipped("write", past_view.read_only_message(&s3.client.name)));
    } else if is_reached {
        let probe = Probe {
            s3,
            key: format!("{}.mainstay-probe-{:016x}", s3.prefix, rand::random::<u64>()),
        };
        let is_storage_full = probe.run(&mut checks).await;
        let versioning = check_versioning(s3).await;
        let is_versioned = versioning.ok;
        checks.push(versioning);
        checks.push(check_object_lock(s3).await);
        let rules = read_lifecycle_rules(s3).await;
        checks.push(check_lifecycle(s3, &rules));
        checks.extend(is_versioned.then(|| check_old_versions(s3, &rules)));
        checks.push(match is_storage_full {
            true => Check::new(
                "space",
                false,
                "the storage is full; delete backups, free some space or raise the quota",
            ),
            false => Check::skipped(
                "space",
                "unknown: S3 servers do not report free space; monitor it on the server",
            ),
        });
    }
    StorageReport { rows: checks, free_bytes: None, total_bytes: None }
}

/// Returns a passed check with `success_detail`, or a failed one with the error.
fn outcome_check(name: &str, outcome: Result<()>, success_detail: &str) -> Check {
    match outcome {
        Ok(()) => Check::new(name, true, success_detail),
        Err(e) => Check::new(name, false, e),
    }
}

/// Checks the login, the bucket and the clock skew. Returns whether the bucket could be listed.
async fn check_access(s3: &S3, checks: &mut Vec<Check>) -> bool {
    let list = BucketRequest::new(Method::GET, "")
        .query("list-type", "2")
        .query("max-keys", "1")
        .query("prefix", s3.prefix.clone());
    let sent = s3.client.send(&list).await;
    let code = sent.as_ref().map(Reply::code).unwrap_or_default();
    let reply = sent.and_then(|reply| {
        if reply.is_success() {
            Ok(reply)
        } else {
            Err(s3.client.response_error("listing", "", &reply))
        }
    });
    let cause = reply.as_ref().err().and_then(|e| wrong_setting(s3, e, &code));
    let addressing = s3.client.addressing().await.ok();
    let style = addressing.map_or("", |addressing| {
        if addressing.is_path_style() { "path style" } else { "virtual-host style" }
    });
    let region = addressing.map_or("", |addressing| addressing.region.as_str());
    let success_detail = format!("login successful; requests use {style} and the region {region}");
    let date = reply.as_ref().ok().and_then(|reply| http_date(reply.header("date")?));
    let is_reached = reply.is_ok();
    checks.push(outcome_check("reach", reply.map(drop), &success_detail));
    checks.extend(cause);
    if is_reached {
        checks.push(check_clock(date));
    }
    is_reached
}

/// Returns a check that names the setting which caused `error`. `code` is the server's error code.
fn wrong_setting(s3: &S3, error: &Error, code: &str) -> Option<Check> {
    match error.code {
        ErrorCode::DestinationAuth => {
            let (setting, options) = s3.client.logins.current().wrong_setting(code);
            Some(wrong_setting_check(setting, &s3.client.name, options))
        }
        ErrorCode::NoBucket => {
            Some(Check::new("bucket", false, "the server does not have this bucket"))
        }
        ErrorCode::Forbidden => {
            Some(Check::new("access_key", false, "this key may not list the bucket"))
        }
        _ => None,
    }
}

fn check_clock(date: Option<Timestamp>) -> Check {
    let Some(date) = date else {
        return Check::skipped("clock", "unknown: the server does not report its time");
    };
    let skew = Timestamp::now().duration_since(date).as_secs();
    let skew_seconds = skew.unsigned_abs();
    match skew.abs() <= MAX_SKEW_SECONDS {
        true => Check::new(
            "clock",
            true,
            format!("{skew_seconds} s difference to the clock of the server"),
        ),
        false => {
            let detail = format!(
                "the clocks of this host and the server differ by {skew_seconds} s; from 900 s on, the server refuses all requests; set \
                 both with NTP"
            );
            Check::new("clock", false, detail)
        }
    }
}

/// A test object with a random key.
struct Probe<'a> {
    s3: &'a S3,
    key: String,
}

impl Probe<'_> {
    /// Tests each operation on the object. Returns whether the storage is full.
    async fn run(&self, checks: &mut Vec<Check>) -> bool {
        let content: Bytes =
            (0..256 << 10).map(|_| rand::random::<u8>()).collect::<Vec<_>>().into();
        let write_result =
            self.s3.client.send_ok("writing", &self.put_request(&content)).await.map(drop);
        let is_written = write_result.is_ok();
        let is_storage_full = is_full(&write_result);
        checks.push(write_test_check("write", write_result, "a test object was written"));
        if !is_written {
            return is_storage_full;
        }
        checks.push(outcome_check(
            "read",
            self.check_read(&content).await,
            "the test object was read back and is identical",
        ));
        checks.push(outcome_check(
            "ranged_read",
            self.check_ranged_read(&content).await,
            "a part of the test object was read back",
        ));
        checks.push(outcome_check(
            "list_after_write",
            self.check_listing(true).await,
            "the test object was in the list immediately",
        ));
        checks.push(self.check_conditional_put(&content).await);
        checks.push(self.check_checksums().await);
        checks.push(outcome_check(
            "multipart",
            self.check_multipart().await,
            "a multipart upload was started and aborted, and nothing is left of it",
        ));
        checks.push(self.check_delete().await);
        false
    }

    fn put_request(&self, content: &Bytes) -> BucketRequest {
        BucketRequest::new(Method::PUT, &self.key).body(std::slice::from_ref(content))
    }

    async fn check_read(&self, content: &Bytes) -> Result<()> {
        let read_back = self
            .s3
            .client
            .send_ok("reading", &BucketRequest::new(Method::GET, &self.key))
            .await?
            .body;
        match read_back == content {
            true => Ok(()),
            false => Err(Error::integrity(
                "the server returned different data than was written; do not use it for backups",
            )),
        }
    }

    async fn check_ranged_read(&self, content: &Bytes) -> Result<()> {
        match self.s3.read_range(&self.key, 1000, 5000).await? == content[1000..6000] {
            true => Ok(()),
            false => Err(Error::integrity(
                "the server returned a different part than requested; do not use it for backups",
            )),
        }
    }

    /// Fails unless the listing has the test object exactly if `is_expected`.
    async fn check_listing(&self, is_expected: bool) -> Result<()> {
        let is_listed =
            self.s3.list_objects(&self.key).await?.iter().any(|object| object.key == self.key);
        match is_listed == is_expected {
            true => Ok(()),
            false => Err(Error::failed(
                ErrorCode::StaleList,
                "the server's list does not show recent changes; backups need a server with up-to-date lists",
            )),
        }
    }

    /// Writes the existing test object again with `If-None-Match`, which the server should refuse.
    async fn check_conditional_put(&self, content: &Bytes) -> Check {
        const FALLBACK: &str = "objects are named by their content, and Mainstay checks before it writes the config of a repository";
        let name = "conditional_put";
        match self.s3.client.send(&self.put_request(content).header("if-none-match", "*")).await {
            Ok(reply) if reply.status == 412 => {
                Check::new(name, true, "existing objects are not overwritten")
            }
            Ok(reply) if reply.is_success() => {
                Check::skipped(name, format!("the server ignores If-None-Match; {FALLBACK}"))
            }
            Ok(reply) => Check::skipped(
                name,
                format!("the server does not support If-None-Match ({}); {FALLBACK}", reply.status),
            ),
            Err(e) => Check::new(name, false, e),
        }
    }

    /// Checks that the server rejects an upload with a wrong checksum.
    async fn check_checksums(&self) -> Check {
        let name = "checksums";
        let wrong = hex::encode(Sha256::digest(b"something else"));
        let request = BucketRequest {
            key: format!("{}-sum", self.key),
            hash: Some(wrong),
            ..self.put_request(&Bytes::from_static(b"something"))
        };
        // Servers reject this in different ways, even with 500, so check whether the object exists
        // instead.
        let _ = self.s3.client.send_once(&request).await;
        match self.s3.head(&request.key).await {
            Ok(Some(_)) => {
                let _ = self.s3.delete(&request.key).await;
                Check::skipped(
                    name,
                    "the server accepts data that does not match its signature; Mainstay verifies everything it writes",
                )
            }
            Ok(None) => Check::new(name, true, "the server rejects damaged uploads"),
            Err(e) => Check::new(name, false, e),
        }
    }

    /// Starts a multipart upload, sends one part, aborts it, and checks that it is gone.
    async fn check_multipart(&self) -> Result<()> {
        let key = format!("{}-parts", self.key);
        let content = vec![Bytes::from(vec![7; MIN_PART_BYTES]), Bytes::from_static(b"end")];
        let entry =
            self.s3.client.journal.as_ref().map(|journal| journal.record(&key)).transpose()?;
        let created = self
            .s3
            .client
            .send_ok(
                "starting to write",
                &BucketRequest::new(Method::POST, &key).query("uploads", ""),
            )
            .await?;
        let upload_id = xml::parse(&created.body, |root| xml::text(root, "UploadId"))?;
        // An error of this upload is returned only after the upload was aborted.
        let part_result = self.s3.upload_part(&key, &upload_id, 1, &content).await.map(drop);
        let is_aborted = self.s3.abort_upload(&key, &upload_id).await;
        match (entry, is_aborted) {
            (Some(entry), true) => entry.remove(),
            (Some(entry), false) => entry.mark_interrupted(),
            _ => {}
        }
        let parts = self
            .s3
            .client
            .send(&BucketRequest::new(Method::GET, &key).query("uploadId", &upload_id))
            .await?;
        part_result?;
        match is_upload_gone(&parts) {
            true => Ok(()),
            false => {
                let message = "an aborted upload still exists; give the access key the permissions s3:AbortMultipartUpload and \
                               s3:ListMultipartUploadParts";
                Err(Error::failed(ErrorCode::UploadLeft, message))
            }
        }
    }

    /// Deletes the test object. A key that may not delete is a valid append-only setup, so that is
    /// not a failure.
    async fn check_delete(&self) -> Check {
        let name = "delete";
        match self.s3.delete(&self.key).await {
            Err(e) if e.kind == mainstay_model::ErrorKind::Forbidden => Check::skipped(
                name,
                format!(
                    "append-only: this access key cannot delete objects, so expired backups use space until they are deleted in another \
                     way ({} stays there)",
                    self.key
                ),
            ),
            Err(e) => Check::new(name, false, e),
            Ok(()) => outcome_check(
                name,
                self.check_listing(false).await,
                "the test object was deleted, and is no longer in the list",
            ),
        }
    }
}

/// Reads one of the bucket's settings. Returns `None` if it is not set, and as the error the reason
/// why it is unknown.
async fn read_setting(s3: &S3, name: &'static str) -> Result<Option<Bytes>, String> {
    match s3.client.send(&BucketRequest::new(Method::GET, "").query(name, "")).await {
        Ok(reply) if reply.is_success() => Ok(Some(reply.body)),
        Ok(reply) if reply.status == 404 => Ok(None),
        Ok(reply) if reply.status == 501 || reply.code() == "NotImplemented" => {
            Err("the server does not support this request".into())
        }
        Ok(reply) if reply.status == 403 => {
            Err("the access key has no permission to read it".into())
        }
        Ok(reply) => Err(format!("the server answered {}", describe_reply(&reply))),
        Err(e) => Err(e.message),
    }
}

async fn check_versioning(s3: &S3) -> Check {
    let name = "versioning";
    match read_setting(s3, "versioning").await {
        Err(reason) => Check::skipped(
            name,
            format!("unknown: {reason}; without versioning, deleted backups cannot be recovered"),
        ),
        Ok(found) => match found
            .and_then(|body| xml::parse(&body, |root| xml::text(root, "Status")).ok())
            .as_deref()
        {
            Some("Enabled") => {
                Check::new(name, true, "the bucket keeps deleted and overwritten objects")
            }
            _ => Check::skipped(
                name,
                "versioning is off, so deleted backups cannot be recovered; to change this, turn it on in the bucket",
            ),
        },
    }
}

async fn check_object_lock(s3: &S3) -> Check {
    let name = "object_lock";
    let read = |root: Node| {
        let text_of = |name| {
            root.descendants()
                .find(|n| n.tag_name().name() == name)
                .and_then(|n| n.text())
                .map(str::to_owned)
        };
        (
            text_of("ObjectLockEnabled"),
            text_of("Mode"),
            text_of("Days")
                .map(|days| format!("{days} days"))
                .or_else(|| text_of("Years").map(|years| format!("{years} years"))),
        )
    };
    match read_setting(s3, "object-lock").await {
        Err(reason) => Check::skipped(name, format!("unknown: {reason}")),
        Ok(found) => match found.and_then(|body| xml::parse(&body, read).ok()) {
            Some((Some(enabled), mode, period)) if enabled == "Enabled" => {
                let detail = match (mode, period) {
                    (Some(mode), Some(period)) => format!(
                        "all new objects are locked by default ({}, {}); the space of expired backups is freed later",
                        sanitize(&mode),
                        sanitize(&period)
                    ),
                    _ => "object lock is available, but not on by default".into(),
                };
                Check::new(name, true, detail)
            }
            _ => Check::skipped(
                name,
                "no object lock: anyone with the access key can delete backups",
            ),
        },
    }
}

/// Reads the bucket's lifecycle rules. The error is the reason why they are unknown.
async fn read_lifecycle_rules(s3: &S3) -> Result<Rules, String> {
    match read_setting(s3, "lifecycle").await? {
        None => Ok(Rules::default()),
        Some(body) => {
            xml::parse(&body, |root| Rules::read(root, &s3.prefix)).map_err(|e| e.message)
        }
    }
}

/// Checks that no lifecycle rule deletes or archives backups.
fn check_lifecycle(s3: &S3, rules: &Result<Rules, String>) -> Check {
    let name = "lifecycle";
    let prefix = describe_prefix(&s3.client.location);
    let unknown = |reason: &str| {
        Check::skipped(
            name,
            format!(
                "unknown: {reason}; make sure that no lifecycle rule of the bucket deletes objects in {prefix}"
            ),
        )
    };
    match rules {
        Err(reason) => unknown(reason),
        Ok(Rules { harmful, .. }) if !harmful.is_empty() => {
            let rules = harmful.join(", ");
            let reason = format!(
                "lifecycle rules of the bucket would delete or archive backups: {rules}; exclude {prefix} from them, or choose another prefix"
            );
            Check::new(name, false, reason)
        }
        Ok(Rules { unknown: rules, .. }) if !rules.is_empty() => {
            unknown(&format!("unknown rules: {}", rules.join(", ")))
        }
        Ok(_) => Check::new(
            name,
            true,
            "no lifecycle rule of the bucket deletes or archives objects here",
        ),
    }
}

/// Checks that a lifecycle rule deletes noncurrent versions. Without one, a bucket with versioning
/// never frees space.
fn check_old_versions(s3: &S3, rules: &Result<Rules, String>) -> Check {
    let name = "old_versions";
    let rule = format!(
        "a lifecycle rule that deletes noncurrent versions in {}, for example after 30 days",
        describe_prefix(&s3.client.location)
    );
    match rules {
        Ok(rules) if rules.expires_versions => {
            Check::new(name, true, "a lifecycle rule deletes old versions")
        }
        Ok(_) => Check::skipped(
            name,
            format!("expired backups stay in the bucket and on the bill for ever; add {rule}"),
        ),
        Err(reason) => {
            Check::skipped(name, format!("unknown: {reason}; make sure that the bucket has {rule}"))
        }
    }
}

fn describe_prefix(location: &S3Location) -> String {
    if location.prefix.is_empty() { "the bucket".into() } else { format!("{}/", location.prefix) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clocks_that_are_apart_are_said() {
        assert!(check_clock(Some(Timestamp::now())).ok);
        assert!(!check_clock(Some("2020-01-01T00:00:00Z".parse().unwrap())).ok);
        let unknown = check_clock(None);
        assert!(!unknown.ok);
        assert!(unknown.optional);
    }
}
