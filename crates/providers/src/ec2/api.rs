//! EC2's query protocol: signed forms are sent, and XML comes back.

use crate::{
    http::{ApiError, ErrorCause, Http, MAX_PAGES, Reply, Request, RequestKind},
    names,
};
use jiff::Timestamp;
use mainstay_drivers::wait::Wait;
use mainstay_logins::sigv4::{CanonicalRequest, Signer};
use mainstay_model::{Result, text::percent_encode};
use reqwest::{Method, Url};
use roxmltree::{Document, Node};
use sha2::{Digest, Sha256};
use std::time::Duration;

const VERSION: &str = "2016-11-15";
const UNKNOWN_GROUP: &str = "InvalidGroup.NotFound";
/// How long a new security group may stay unknown to other calls.
const GROUP_TIMEOUT: Duration = Duration::from_secs(60);
const GROUP_POLL_INTERVAL: Duration = Duration::from_secs(1);

/// The form of one request. Only the values of its parameters are percent-encoded.
#[derive(Clone)]
pub struct Query {
    action: &'static str,
    pub form: String,
    /// How many filters were added, as EC2 numbers them from 1.
    filters: usize,
}

impl Query {
    pub fn new(action: &'static str) -> Self {
        Query { action, form: format!("Action={action}&Version={VERSION}"), filters: 0 }
    }

    pub fn with(mut self, name: &str, value: &str) -> Self {
        self.form.push_str(&format!("&{name}={}", percent_encode(value)));
        self
    }

    pub fn filter(mut self, name: &str, value: &str) -> Self {
        self.filters += 1;
        let filter = format!("Filter.{}", self.filters);
        self.with(&format!("{filter}.Name"), name).with(&format!("{filter}.Value.1"), value)
    }

    /// Adds tags for the created resource of this type. `number` counts the calls on one query,
    /// from 1.
    pub fn tags(self, number: usize, resource: &str, tags: &[(&str, &str)]) -> Self {
        let prefix = format!("TagSpecification.{number}");
        tags.iter().zip(1..).fold(
            self.with(&format!("{prefix}.ResourceType"), resource),
            |query, ((key, value), n): (_, usize)| {
                query
                    .with(&format!("{prefix}.Tag.{n}.Key"), key)
                    .with(&format!("{prefix}.Tag.{n}.Value"), value)
            },
        )
    }
}

pub struct Api {
    pub http: Http,
}

impl Api {
    /// Builds a POST request with an AWS Signature Version 4.
    pub fn signed_request(
        &self,
        kind: RequestKind,
        service: &str,
        region: &str,
        url: Url,
        headers: &[(&'static str, String)],
        body: String,
    ) -> Request {
        let spec = &self.http.spec;
        let name = url.host_str().unwrap_or_default();
        let host = url.port().map_or_else(|| name.to_owned(), |port| format!("{name}:{port}"));
        let signer = Signer {
            access_key: spec.account.access_key.as_deref().unwrap_or_default(),
            secret: &spec.secret,
            region,
            service,
        };
        let payload = hex::encode(Sha256::digest(&body));
        let canonical = CanonicalRequest {
            method: "POST",
            host: &host,
            path: url.path(),
            query: "",
            headers,
            payload: &payload,
        };
        let mut all_headers = signer.headers(&canonical, Timestamp::now());
        all_headers.extend_from_slice(headers);
        Request { kind, method: Method::POST, url, headers: all_headers, body: Some(body) }
    }

    pub async fn send(&self, kind: RequestKind, region: &str, query: Query) -> Result<Reply> {
        // The region becomes a part of the host name.
        if region.is_empty()
            || !region.bytes().all(|byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-'))
        {
            return Err(names::unknown_region_error(self.http.name(), region));
        }
        let url = self.http.url(&format!("https://ec2.{region}.amazonaws.com"), "/")?;
        let headers =
            [("content-type", "application/x-www-form-urlencoded; charset=utf-8".to_owned())];
        self.http.send(&self.signed_request(kind, "ec2", region, url, &headers, query.form)).await
    }

    /// Sends a query that names a security group, and retries while EC2 does not know the group.
    /// EC2 has done nothing then, so even an order is safe to repeat.
    pub async fn send_with_group(
        &self,
        kind: RequestKind,
        region: &str,
        query: Query,
    ) -> Result<Reply> {
        let mut wait = Wait::new(GROUP_TIMEOUT, GROUP_POLL_INTERVAL);
        loop {
            let reply = self.send(kind, region, query.clone()).await?;
            let is_group_unknown =
                reply.as_ref().is_err_and(|refusal| refusal.code == UNKNOWN_GROUP);
            if !is_group_unknown || !wait.tick().await {
                return Ok(reply);
            }
        }
    }

    /// Returns the items of `set` from all pages. An item that `read` cannot parse is an error.
    pub async fn list<T>(
        &self,
        region: &str,
        query: Query,
        set: &str,
        read: fn(Node) -> Option<T>,
    ) -> Result<Vec<T>> {
        let mut all = vec![];
        let mut next = query.clone();
        for _ in 0..MAX_PAGES {
            let body =
                self.http.require_success(self.send(RequestKind::Read, region, next).await?)?;
            let (page, token) = self.page(&body, query.action, set, read)?;
            all.extend(page);
            let Some(token) = token else { return Ok(all) };
            next = query.clone().with("NextToken", &token);
        }
        Err(self.http.endless_list_error())
    }

    /// Lists the items for a query that names one ID. The list is empty if EC2 does not know the
    /// ID.
    pub async fn list_by_id<T>(
        &self,
        region: &str,
        query: Query,
        set: &str,
        read: fn(Node) -> Option<T>,
    ) -> Result<Vec<T>> {
        let action = query.action;
        match self.http.require_success_unless(
            ErrorCause::NotFound,
            self.send(RequestKind::Read, region, query).await?,
        )? {
            Some(body) => Ok(self.page(&body, action, set, read)?.0),
            None => Ok(vec![]),
        }
    }

    /// Parses one page of a listing into its items and the token of the next page, if there is one.
    fn page<T>(
        &self,
        body: &[u8],
        action: &str,
        set: &str,
        read: fn(Node) -> Option<T>,
    ) -> Result<(Vec<T>, Option<String>)> {
        let page = parse(body, |root| {
            child(root, set)?;
            Some((
                items(root, set).into_iter().map(read).collect::<Option<Vec<T>>>()?,
                text(root, "nextToken"),
            ))
        });
        page.ok_or_else(|| {
            self.http.unexpected_reply_error(format!("{action}: {set} is missing or incomplete"))
        })
    }
}

pub fn parse<T>(body: &[u8], read: impl FnOnce(Node) -> Option<T>) -> Option<T> {
    let document = Document::parse(std::str::from_utf8(body).ok()?.trim_start()).ok()?;
    read(document.root_element())
}

/// Finds the element at `path`, whose names are separated by `/`. Namespaces are ignored.
pub fn child<'a, 'input>(node: Node<'a, 'input>, path: &str) -> Option<Node<'a, 'input>> {
    path.split('/')
        .try_fold(node, |node, name| node.children().find(|child| child.tag_name().name() == name))
}

/// Returns the text at `path`, or `None` if the element is missing or empty.
pub fn text(node: Node, path: &str) -> Option<String> {
    child(node, path)?.text().map(str::trim).filter(|text| !text.is_empty()).map(str::to_owned)
}

pub fn items<'a, 'input>(node: Node<'a, 'input>, path: &str) -> Vec<Node<'a, 'input>> {
    child(node, path)
        .map(|set| set.children().filter(|item| item.is_element()).collect())
        .unwrap_or_default()
}

pub fn parse_api_error(status: u16, body: &[u8]) -> ApiError {
    let error = parse(body, |root| {
        Some((
            text(root, "Errors/Error/Code")?,
            text(root, "Errors/Error/Message").unwrap_or_default(),
        ))
    });
    let (code, message) = error.unwrap_or_else(|| {
        // The Price List API answers in JSON.
        let body: serde_json::Value = serde_json::from_slice(body).unwrap_or_default();
        let field = |name: &str| body[name].as_str().unwrap_or_default().to_owned();
        (field("__type"), field("Message"))
    });
    let cause = match code.rsplit('#').next().unwrap_or_default() {
        "AuthFailure" | "InvalidClientTokenId" | "SignatureDoesNotMatch" => {
            Some(ErrorCause::Credentials)
        }
        "UnauthorizedOperation" | "AccessDenied" => Some(ErrorCause::Permission),
        "RequestLimitExceeded" | "Throttling" | "ThrottlingException" => {
            Some(ErrorCause::RateLimit)
        }
        "InvalidInstanceID.NotFound" | "InvalidAMIID.NotFound" | "InvalidAMIID.Unavailable" => {
            Some(ErrorCause::NotFound)
        }
        "IdempotentParameterMismatch" | "InvalidGroup.Duplicate" => Some(ErrorCause::Exists),
        // A new security group is not visible everywhere at once.
        UNKNOWN_GROUP => Some(ErrorCause::Busy),
        code if code.starts_with("Insufficient") && code.ends_with("Capacity") => {
            Some(ErrorCause::SoldOut)
        }
        code if code.ends_with("LimitExceeded") => Some(ErrorCause::Quota),
        _ => None,
    };
    ApiError::new(status, cause, &code, &message)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_code_decides_before_the_status() {
        for (status, code, cause) in [
            (401, "AuthFailure", ErrorCause::Credentials),
            (403, "UnauthorizedOperation", ErrorCause::Permission),
            (503, "RequestLimitExceeded", ErrorCause::RateLimit),
            (400, "VcpuLimitExceeded", ErrorCause::Quota),
            (500, "InsufficientInstanceCapacity", ErrorCause::SoldOut),
            (400, "InvalidInstanceID.NotFound", ErrorCause::NotFound),
            (400, "InvalidInstanceID.Malformed", ErrorCause::Other),
            (500, "InternalError", ErrorCause::Server),
        ] {
            let body = format!(
                "<Response><Errors><Error><Code>{code}</Code><Message>m</Message></Error></Errors></Response>"
            );
            assert_eq!(parse_api_error(status, body.as_bytes()).cause, cause, "{code}");
        }
    }
}
