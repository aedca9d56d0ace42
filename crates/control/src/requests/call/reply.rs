//! The answer to a call that has succeeded.

use mainstay_api_types as dto;
use mainstay_model::{Error, OperationId, Result};
use serde::Serialize;
use sha2::{Digest, Sha256};

/// An answer with more than data. A function that has only data returns that.
#[derive(Debug)]
pub struct Reply {
    pub content: Content,
    pub etag: Option<String>,
    /// The command line and the dashboard show these.
    pub warnings: Vec<String>,
    /// Whether this is the result of a test or check that has failed. The audit log records that.
    pub is_failed_check: bool,
}

#[derive(Debug)]
pub enum Content {
    Json(Vec<u8>),
    /// An operation that was started, and the object that it creates.
    Operation(OperationId, Option<dto::ObjectRef>),
}

impl Reply {
    fn new(content: Content) -> Reply {
        Reply { content, etag: None, warnings: vec![], is_failed_check: false }
    }

    pub fn data(data: impl Serialize) -> Result<Reply> {
        Ok(Reply::new(Content::Json(serde_json::to_vec(&data).map_err(Error::internal)?)))
    }

    /// Data with the ETag that a later request can send as `If-Match`.
    pub fn tagged(etag: String, data: impl Serialize) -> Result<Reply> {
        Ok(Reply { etag: Some(etag), ..Reply::data(data)? })
    }

    /// The result of a test or check.
    pub fn checked(is_ok: bool, data: impl Serialize) -> Result<Reply> {
        Ok(Reply { is_failed_check: !is_ok, ..Reply::data(data)? })
    }

    pub fn started(operation: OperationId) -> Reply {
        Reply::new(Content::Operation(operation, None))
    }

    /// An operation that creates the object of this kind and ID.
    pub fn creating(operation: OperationId, kind: &str, id: &str) -> Reply {
        let object = dto::ObjectRef { kind: kind.into(), id: id.into() };
        Reply::new(Content::Operation(operation, Some(object)))
    }

    pub fn warn(mut self, warnings: impl IntoIterator<Item = impl AsRef<str>>) -> Reply {
        self.warnings.extend(warnings.into_iter().map(|warning| warning.as_ref().to_string()));
        self
    }
}

/// A [`Reply`], or plain data. `()` is the data of a route without content.
pub trait IntoReply {
    fn into_reply(self) -> Result<Reply>;
}

impl IntoReply for Reply {
    fn into_reply(self) -> Result<Reply> {
        Ok(self)
    }
}

impl<T: Serialize> IntoReply for T {
    fn into_reply(self) -> Result<Reply> {
        Reply::data(self)
    }
}

/// ETag: a short hash of everything that matters for a decision about an object.
pub fn etag(value: &impl Serialize) -> String {
    let text = serde_json::to_vec(value).unwrap_or_default();
    hex::encode(&Sha256::digest(&text)[..12])
}
