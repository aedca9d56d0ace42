//! A request to an S3 server, and its reply.

use super::xml;
use base64::{Engine, prelude::BASE64_STANDARD};
use bytes::Bytes;
use jiff::Timestamp;
use mainstay_drivers::traffic::TrafficCounters;
use mainstay_logins::sigv4::EMPTY_PAYLOAD_SHA256;
use mainstay_model::{error::sanitize, text::percent_encode};
use md5::Md5;
use reqwest::{Method, header::HeaderMap};
use sha2::{Digest, Sha256};

/// A request to the bucket (empty key) or to an object in it.
#[derive(Clone, Default)]
pub struct BucketRequest {
    pub method: Method,
    pub key: String,
    pub query: Vec<(&'static str, String)>,
    pub headers: Vec<(&'static str, String)>,
    pub body: Vec<Bytes>,
    /// The body's SHA-256 in hex, if it is already known.
    pub hash: Option<String>,
    /// A longer response counts as a failed attempt.
    pub max_response_bytes: usize,
}

pub struct Reply {
    pub status: u16,
    pub headers: HeaderMap,
    pub body: Bytes,
    /// The number of attempts. If there were several, an earlier one may have succeeded and its
    /// reply been lost.
    pub attempts: u32,
}

/// The error code for a concurrent write to the same key.
pub const CONFLICT_CODE: &str = "ConditionalRequestConflict";

pub const COPY_SOURCE_HEADER: &str = "x-amz-copy-source";
pub const MD5_HEADER: &str = "content-md5";
/// The limit for responses other than objects.
const DEFAULT_MAX_RESPONSE_BYTES: usize = 32 << 20;
/// A transfer of more bytes than this counts as large. The client limits large transfers
/// separately, so that small requests do not wait for them.
pub const LARGE_TRANSFER_BYTES: usize = 1 << 20;
/// The most characters of a server's message that are passed on.
const MAX_MESSAGE_CHARS: usize = 300;

impl BucketRequest {
    pub fn new(method: Method, key: impl Into<String>) -> Self {
        BucketRequest {
            method,
            key: key.into(),
            max_response_bytes: DEFAULT_MAX_RESPONSE_BYTES,
            ..BucketRequest::default()
        }
    }
    pub fn query(mut self, name: &'static str, value: impl Into<String>) -> Self {
        self.query.push((name, value.into()));
        self
    }
    pub fn header(mut self, name: &'static str, value: impl Into<String>) -> Self {
        self.headers.push((name, value.into()));
        self
    }
    pub fn body(mut self, pieces: &[Bytes]) -> Self {
        self.body = pieces.to_vec();
        self
    }

    pub fn size(&self) -> usize {
        self.body.iter().map(Bytes::len).sum()
    }

    /// Whether the request is known to be a large transfer. The size of a whole object is known
    /// only from the response.
    pub fn is_large(&self) -> bool {
        self.size() > LARGE_TRANSFER_BYTES
            || self.max_response_bytes > LARGE_TRANSFER_BYTES
                && self.headers.iter().any(|(name, _)| *name == "range")
    }

    /// Returns the body's SHA-256 in hex, for the signature.
    pub fn payload_hash(&self) -> String {
        if let Some(hash) = &self.hash {
            return hash.clone();
        }
        if self.body.is_empty() {
            return EMPTY_PAYLOAD_SHA256.into();
        }
        let mut hash = Sha256::new();
        self.body.iter().for_each(|piece| hash.update(piece));
        hex::encode(hash.finalize())
    }

    /// Returns the request with a `Content-MD5` header, unless it is a copy. Buckets with object
    /// lock reject writes without a checksum, and every server supports this one.
    pub fn with_md5(&self) -> BucketRequest {
        let has_md5 = self.headers.iter().any(|(name, _)| *name == MD5_HEADER);
        if has_md5 || self.headers.iter().any(|(name, _)| *name == COPY_SOURCE_HEADER) {
            return self.clone();
        }
        let mut hash = Md5::new();
        self.body.iter().for_each(|piece| hash.update(piece));
        self.clone().header(MD5_HEADER, BASE64_STANDARD.encode(hash.finalize()))
    }

    /// Counts this request as a read, a write or a deletion, as providers bill it. A listing is
    /// billed as a write.
    pub fn billing_class(&self) -> TrafficCounters {
        let has = |name| self.query.iter().any(|(n, _)| *n == name);
        let is_list = self.method == Method::GET
            && ["list-type", "versions", "uploads", "uploadId"].into_iter().any(has);
        match self.method {
            _ if self.method == Method::DELETE || has("delete") => {
                TrafficCounters { deletes: 1, ..TrafficCounters::default() }
            }
            Method::GET | Method::HEAD if !is_list => {
                TrafficCounters { reads: 1, ..TrafficCounters::default() }
            }
            _ => TrafficCounters { writes: 1, ..TrafficCounters::default() },
        }
    }

    /// Returns the query string, encoded and sorted as the signature requires.
    pub fn query_text(&self) -> String {
        let mut pairs: Vec<_> = self
            .query
            .iter()
            .map(|(name, value)| (percent_encode(name), percent_encode(value)))
            .collect();
        pairs.sort();
        pairs.iter().map(|(name, value)| format!("{name}={value}")).collect::<Vec<_>>().join("&")
    }
}

impl Reply {
    pub fn missing() -> Self {
        Reply { status: 404, headers: HeaderMap::new(), body: Bytes::new(), attempts: 1 }
    }
    pub fn is_success(&self) -> bool {
        (200..300).contains(&self.status)
    }
    pub fn header(&self, name: &str) -> Option<&str> {
        self.headers.get(name).and_then(|value| value.to_str().ok())
    }
    /// Returns the S3 error code in the body, or an empty string.
    pub fn code(&self) -> String {
        xml::error_details(&self.body).0
    }
}

pub fn http_date(text: &str) -> Option<Timestamp> {
    jiff::fmt::rfc2822::parse(text).ok().map(|zoned| zoned.timestamp())
}

/// Formats the status, and the server's error code and message.
pub fn describe_reply(reply: &Reply) -> String {
    let (code, message) = xml::error_details(&reply.body);
    let message: String =
        message.chars().take(MAX_MESSAGE_CHARS).map(|c| sanitize(&c.to_string())).collect();
    let status = format!("{} {}", reply.status, sanitize(&code));
    if message.is_empty() { status.trim_end().into() } else { format!("{status}: {message}") }
}

/// Returns a reason if the reply says that the request may be retried. A multipart upload that
/// conflicts with another write is not retried, as it has to start over.
pub fn retry_reason(request: &BucketRequest, reply: &Reply) -> Option<String> {
    if request.method == Method::POST && reply.status == 409 && reply.code() == CONFLICT_CODE {
        return None;
    }
    let is_retryable = match reply.status {
        // The statuses from 520 on come from Cloudflare, in front of R2 and others.
        408 | 429 | 500 | 502 | 503 | 504 | 520..=524 => true,
        400 | 409 => matches!(
            reply.code().as_str(),
            "RequestTimeout"
                | "IncompleteBody"
                | "ClientDisconnect"
                | "SlowDown"
                | "OperationAborted"
                | CONFLICT_CODE
        ),
        // A slow operation sends its status before it is done, so its error comes in the body of a
        // 200.
        200 if matches!(request.method, Method::PUT | Method::POST) => {
            matches!(reply.code().as_str(), "InternalError" | "SlowDown")
        }
        _ => false,
    };
    is_retryable.then(|| format!("it answered {}", describe_reply(reply)))
}
