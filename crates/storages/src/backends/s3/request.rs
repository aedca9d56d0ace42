//! A request to an S3 server, and its answer.

use super::xml;
use base64::{Engine, prelude::BASE64_STANDARD};
use bytes::Bytes;
use jiff::Timestamp;
use mainstay_drivers::traffic::TrafficCounters;
use mainstay_logins::sigv4::{EMPTY, encoded};
use mainstay_model::error::sanitize;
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
    /// The body's SHA-256 in hex, where it is known already.
    pub hash: Option<String>,
    /// More than this is not taken as an answer.
    pub max_response_bytes: usize,
}

pub struct Reply {
    pub status: u16,
    pub headers: HeaderMap,
    pub body: Bytes,
    /// How often it was asked: more than once means an earlier answer may have been lost.
    pub attempts: u32,
}

/// Another process was writing under the same name.
pub const CONFLICT: &str = "ConditionalRequestConflict";

pub const COPY_SOURCE: &str = "x-amz-copy-source";
pub const MD5: &str = "content-md5";
/// Answers other than objects are small.
const DEFAULT_MAX_RESPONSE_BYTES: usize = 32 << 20;
/// Transfers of more bytes are large.
pub const LARGE_BYTES: usize = 1 << 20;
/// Characters of a server's own message that are passed on.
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

    /// The size of a whole object is known only from the answer.
    pub fn is_large(&self) -> bool {
        self.size() > LARGE_BYTES
            || self.max_response_bytes > LARGE_BYTES
                && self.headers.iter().any(|(name, _)| *name == "range")
    }

    pub fn payload_hash(&self) -> String {
        if let Some(hash) = &self.hash {
            return hash.clone();
        }
        if self.body.is_empty() {
            return EMPTY.into();
        }
        let mut hash = Sha256::new();
        self.body.iter().for_each(|piece| hash.update(piece));
        hex::encode(hash.finalize())
    }

    /// What is written carries a checksum of its own: buckets that lock what is written take
    /// nothing without, and this is the one that every server knows.
    pub fn with_md5(&self) -> BucketRequest {
        let has_md5 = self.headers.iter().any(|(name, _)| *name == MD5);
        if has_md5 || self.headers.iter().any(|(name, _)| *name == COPY_SOURCE) {
            return self.clone();
        }
        let mut hash = Md5::new();
        self.body.iter().for_each(|piece| hash.update(piece));
        self.clone().header(MD5, BASE64_STANDARD.encode(hash.finalize()))
    }

    /// This one request, in the class in which providers bill it.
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

    pub fn query_text(&self) -> String {
        let mut pairs: Vec<_> = self
            .query
            .iter()
            .map(|(name, value)| (encoded(name, false), encoded(value, false)))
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
    /// The code an S3 server gives its refusal, empty where it gave none.
    pub fn code(&self) -> String {
        xml::error_details(&self.body).0
    }
}

pub fn http_date(text: &str) -> Option<Timestamp> {
    jiff::fmt::rfc2822::parse(text).ok().map(|zoned| zoned.timestamp())
}

/// The status, and the server's own code and message.
pub fn describe_reply(reply: &Reply) -> String {
    let (code, message) = xml::error_details(&reply.body);
    let message: String =
        message.chars().take(MAX_MESSAGE_CHARS).map(|c| sanitize(&c.to_string())).collect();
    let status = format!("{} {}", reply.status, sanitize(&code));
    if message.is_empty() { status.trim_end().into() } else { format!("{status}: {message}") }
}

/// Why the same may be asked again, for answers that say so. An upload whose end met another's has
/// to begin anew.
pub fn retry_reason(request: &BucketRequest, reply: &Reply) -> Option<String> {
    if request.method == Method::POST && reply.status == 409 && reply.code() == CONFLICT {
        return None;
    }
    let is_retryable = match reply.status {
        // From 520 on they are Cloudflare's, in front of R2 and others.
        408 | 429 | 500 | 502 | 503 | 504 | 520..=524 => true,
        400 | 409 => matches!(
            reply.code().as_str(),
            "RequestTimeout" | "IncompleteBody" | "SlowDown" | "OperationAborted" | CONFLICT
        ),
        // A long answer begins before the work is done, so its error comes inside a 200.
        200 if matches!(request.method, Method::PUT | Method::POST) => {
            matches!(reply.code().as_str(), "InternalError" | "SlowDown")
        }
        _ => false,
    };
    is_retryable.then(|| format!("it answered {}", describe_reply(reply)))
}
