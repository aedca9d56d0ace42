//! A request to a route, typed by what the server replies.

use mainstay_model::text::percent_encode;
use serde::Serialize;
use std::{marker::PhantomData, ops::Deref};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Method {
    Get,
    Post,
    Put,
    Patch,
    Delete,
}

impl Method {
    pub fn as_str(self) -> &'static str {
        match self {
            Method::Get => "GET",
            Method::Post => "POST",
            Method::Put => "PUT",
            Method::Patch => "PATCH",
            Method::Delete => "DELETE",
        }
    }
}

/// A request without its types, for code that is the same for all routes.
#[derive(Clone)]
pub struct RawRequest {
    pub method: Method,
    /// The path below `/api/v1`.
    pub path: String,
    pub query: Vec<(String, String)>,
    /// The body, which is not sent with `GET`.
    pub body: serde_json::Value,
    pub if_match: Option<String>,
    /// Whether the route accepts `?allow_data_loss=true`.
    pub is_lossy: bool,
}

/// A request with the reply `R`. If it starts an operation, `O` is the operation's result.
/// [`crate::routes`] makes requests.
pub struct Request<R, O = ()> {
    raw: RawRequest,
    types: PhantomData<fn(R) -> O>,
}

/// The reply of a route that has no body.
pub type NoContent = serde::de::IgnoredAny;

/// The reply of a route that sends a file.
pub enum Download {}

/// The reply of a route that opens a WebSocket to a console.
pub enum ConsoleSocket {}

impl<R, O> Request<R, O> {
    /// `options` are the option words in the route's row of `routes/table.rs`, such as `lossy`.
    pub(crate) fn new(method: Method, path: String, options: &[&str]) -> Self {
        Request {
            raw: RawRequest {
                method,
                path,
                query: vec![],
                body: serde_json::json!({}),
                if_match: None,
                is_lossy: options.contains(&"lossy"),
            },
            types: PhantomData,
        }
    }

    pub(crate) fn with_body<B: Serialize>(mut self, body: &B) -> Self {
        self.raw.body = serde_json::to_value(body).unwrap_or_default();
        self
    }

    pub fn with_query(mut self, pairs: &[(&str, &str)]) -> Self {
        self.raw.add_query(pairs);
        self
    }

    /// Adds the query parameters that have a value.
    pub fn with_optional_query(mut self, pairs: &[(&str, Option<impl AsRef<str>>)]) -> Self {
        for (name, value) in pairs {
            if let Some(value) = value {
                self.raw.add_query(&[(name, value.as_ref())]);
            }
        }
        self
    }

    pub fn with_if_match(mut self, hash: &str) -> Self {
        self.raw.if_match = Some(hash.into());
        self
    }
}

impl<R, O> Deref for Request<R, O> {
    type Target = RawRequest;

    fn deref(&self) -> &RawRequest {
        &self.raw
    }
}

impl RawRequest {
    pub fn add_query(&mut self, pairs: &[(&str, &str)]) {
        self.query.extend(pairs.iter().map(|(name, value)| (name.to_string(), value.to_string())));
    }
}

/// A path segment made of what a user typed: everything but unreserved characters is escaped.
pub fn segment(text: &str) -> String {
    match text {
        "." | ".." => text.replace('.', "%2E"),
        _ => percent_encode(text),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn typed_names_stay_one_segment() {
        assert_eq!(segment("pg-one"), "pg-one");
        assert_eq!(segment("a b?c#d"), "a%20b%3Fc%23d");
        assert_eq!(crate::routes::show_node("../x", "..").path, "/clusters/..%2Fx/nodes/%2E%2E");
    }
}
