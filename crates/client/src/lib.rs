//! A thin client of the REST API. It sends the requests that `mainstay_api_types::routes` makes.
//!
//! An error is returned as the same [`mainstay_model::Error`] as on the server, so that one place
//! decides the exit code for errors from either side.

mod events;
mod leader;
mod node_certificates;
mod problem;
mod terminal;

pub use events::Events;
pub use leader::LeaderRoute;
pub use terminal::Terminal;

use bytes::Bytes;
use futures::Stream;
use mainstay_api_types::{
    List,
    request::{self, RawRequest, Request},
    routes,
};
use mainstay_model::{Error, ErrorCode, Result, error::sanitize};
use parking_lot::Mutex;
use reqwest::{ClientBuilder, Method, RequestBuilder, Response};
use serde::de::DeserializeOwned;
use std::{pin::Pin, sync::Arc, time::Duration};

/// The path of the API on the server.
pub const BASE: &str = "/api/v1";

/// Without this header, a server of 0.4.0 assumes that the client is the command line of 0.2.0.
const USER_AGENT: &str = concat!("Mainstay/", env!("CARGO_PKG_VERSION"));

/// The header that carries a warning with a successful response.
const WARNING_HEADER: &str = "x-mainstay-warning";

/// A server that sends nothing for this long, not even a keep-alive, counts as unreachable.
const READ_TIMEOUT: Duration = Duration::from_secs(120);
/// This includes the TLS handshake, which takes many seconds on a busy machine.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(30);

#[derive(Clone)]
pub struct Client {
    http: reqwest::Client,
    server: String,
    token: Option<String>,
    project: Option<String>,
    /// The warnings of responses, until `take_warnings` is called. All clones share them.
    warnings: Arc<Mutex<Vec<String>>>,
}

pub type Download = Pin<Box<dyn Stream<Item = Result<Bytes>> + Send>>;

impl Client {
    /// `server` is `http://host:port`.
    pub fn new(server: &str, token: Option<&str>) -> Result<Self> {
        Client::trusting(server, token, None)
    }

    /// Creates a client that trusts the PEM certificates in `ca` in addition to the system's.
    pub fn trusting(server: &str, token: Option<&str>, ca: Option<&[u8]>) -> Result<Self> {
        let url = reqwest::Url::parse(server)
            .ok()
            .filter(|u| matches!(u.scheme(), "http" | "https") && u.has_host());
        let Some(url) = url.filter(|u| u.query().is_none() && u.fragment().is_none()) else {
            return Err(Error::invalid(
                "server",
                format!("\"{}\" is not an address such as http://127.0.0.1:8420", sanitize(server)),
            ));
        };
        let mut http = builder();
        if url.scheme() == "http" {
            // Reading the system's certificates would take two fifths of a short command's time.
            http = http.tls_certs_only([]);
        } else {
            http = node_certificates::refuse(http);
        }
        if let Some(pem) = ca {
            let invalid_pem = |e| {
                Error::invalid("server_ca", "the file contains no PEM certificates")
                    .with_internal_detail(e)
            };
            http = http
                .tls_certs_merge(reqwest::Certificate::from_pem_bundle(pem).map_err(invalid_pem)?);
        }
        Client::build(http, server, token)
    }

    fn build(http: ClientBuilder, server: &str, token: Option<&str>) -> Result<Self> {
        if token.is_some_and(|t| !t.bytes().all(|b| b.is_ascii_graphic())) {
            return Err(Error::invalid(
                "token",
                "a token must not contain spaces, line breaks or non-ASCII characters",
            ));
        }
        let http = http.build().map_err(Error::internal)?;
        Ok(Client {
            http,
            server: server.trim_end_matches('/').into(),
            token: token.map(Into::into),
            project: None,
            warnings: Arc::default(),
        })
    }

    /// Sets the project of every request. With `None`, the server chooses.
    pub fn in_project(self, project: Option<String>) -> Self {
        Client { project, ..self }
    }

    /// The same server with another token, or with none.
    pub fn with_token(&self, token: Option<&str>) -> Self {
        Client { token: token.map(Into::into), ..self.clone() }
    }

    /// Returns the warnings of the responses since the last call.
    pub fn take_warnings(&self) -> Vec<String> {
        std::mem::take(&mut *self.warnings.lock())
    }

    fn note_warnings(&self, response: &Response) {
        let texts = response
            .headers()
            .get_all(WARNING_HEADER)
            .iter()
            .map(|v| String::from_utf8_lossy(v.as_bytes()).into_owned());
        self.warnings.lock().extend(texts);
    }

    /// The server's URL, or for [`Client::of_leader`] the words by which messages name it.
    pub fn server(&self) -> &str {
        if self.is_of_leader() { "the leading host" } else { &self.server }
    }

    /// Sends a request without an idempotency key, and returns its reply.
    pub async fn send<R: DeserializeOwned, O>(&self, request: &Request<R, O>) -> Result<R> {
        self.call(request, None).await
    }

    /// Fetches all pages of a list.
    pub async fn all<T: DeserializeOwned>(&self, request: &Request<List<T>>) -> Result<Vec<T>> {
        let mut items = Vec::new();
        let mut cursor: Option<String> = None;
        loop {
            let mut page_request = RawRequest::clone(request);
            page_request.add_query(&[("limit", "500")]);
            page_request.query.extend(cursor.take().map(|c| ("cursor".into(), c)));
            let page: List<T> = self.call(&page_request, None).await?;
            items.extend(page.items);
            match page.next {
                Some(next) => cursor = Some(next),
                None => return Ok(items),
            }
        }
    }

    /// Streams the states of an operation, from the current one until it ends.
    pub async fn watch(&self, id: &str) -> Result<Events> {
        let request = self.request(&routes::watch_operation(id));
        let response = problem::check(
            request.header("Accept", "text/event-stream").send().await.map_err(unreachable)?,
        )
        .await?;
        Ok(Events::new(response))
    }

    /// Returns a file's stream, its size if the server knows it, and its `Content-Disposition`.
    pub async fn download(
        &self,
        request: &Request<request::Download>,
    ) -> Result<(Download, Option<u64>, Option<String>)> {
        use futures::TryStreamExt;
        let response =
            problem::check(self.request(request).send().await.map_err(unreachable)?).await?;
        let size = response.content_length();
        let disposition = response
            .headers()
            .get("content-disposition")
            .and_then(|v| v.to_str().ok())
            .map(String::from);
        let interrupted = |e| {
            Error::unavailable(
                ErrorCode::DownloadCut,
                "the download was interrupted before its end",
            )
            .with_internal_detail(e)
        };
        Ok((Box::pin(response.bytes_stream().map_err(interrupted)), size, disposition))
    }

    /// Sends a request, and parses its reply as the type that the caller chooses, such as the plan
    /// of a dry run.
    pub async fn call<T: DeserializeOwned>(
        &self,
        request: &RawRequest,
        idempotency_key: Option<String>,
    ) -> Result<T> {
        parse(&self.exchange(request, idempotency_key).await?)
    }

    /// Sends a request, collects its warnings, and returns the body of the response.
    async fn exchange(&self, raw: &RawRequest, idempotency_key: Option<String>) -> Result<Bytes> {
        let is_change = raw.method != request::Method::Get
            && !raw.query.iter().any(|(name, _)| name == "dry_run");
        let to_error = |e: reqwest::Error| {
            if is_change && !e.is_connect() { self.outcome_unknown(e) } else { unreachable(e) }
        };
        let mut request = self.request(raw);
        if let Some(key) = idempotency_key {
            request = request.header("Idempotency-Key", key);
        }
        let response = problem::check(request.send().await.map_err(to_error)?).await?;
        self.note_warnings(&response);
        response.bytes().await.map_err(to_error)
    }

    /// Builds the error for a change that got no answer. The server stores a change before it
    /// answers, so a missing answer does not mean that nothing happened.
    fn outcome_unknown(&self, e: reqwest::Error) -> Error {
        let message = format!(
            "no answer from {} after the request was sent, so the request may have been carried out; \
             before you repeat it, check `mainstay operation list` and `mainstay audit list`",
            self.server()
        );
        Error::unavailable(ErrorCode::ServerUnreachable, message)
            .with_internal_detail(e.without_url())
    }

    /// Builds the HTTP request, with the client's project and token.
    fn request(&self, raw: &RawRequest) -> RequestBuilder {
        let method = match raw.method {
            request::Method::Get => Method::GET,
            request::Method::Post => Method::POST,
            request::Method::Put => Method::PUT,
            request::Method::Patch => Method::PATCH,
            request::Method::Delete => Method::DELETE,
        };
        let mut request = self
            .http
            .request(method, format!("{}{BASE}{}", self.server, raw.path))
            .query(&raw.query);
        if raw.method != request::Method::Get {
            request = request.json(&raw.body);
        }
        if let Some(project) = &self.project {
            request = request.query(&[("project", project)]);
        }
        if let Some(token) = &self.token {
            request = request.bearer_auth(token);
        } else {
            // Routes without authentication need this header as proof that the request is not from
            // another site's page.
            request = request.header("X-Mainstay-CSRF", "1");
        }
        if let Some(hash) = &raw.if_match {
            request = request.header("If-Match", format!("\"{hash}\""));
        }
        request
    }
}

fn builder() -> ClientBuilder {
    reqwest::Client::builder()
        .user_agent(USER_AGENT)
        .connect_timeout(CONNECT_TIMEOUT)
        .read_timeout(READ_TIMEOUT)
        .no_proxy()
}

/// Parses a JSON body. An empty one reads as `null`.
fn parse<T: DeserializeOwned>(bytes: &[u8]) -> Result<T> {
    let text: &[u8] = if bytes.is_empty() { b"null" } else { bytes };
    serde_json::from_slice(text)
        .map_err(|e| Error::internal(format!("cannot read the answer of the server: {e}")))
}

/// Converts a failed connection to an error that says whether the server is not trusted or does not
/// answer.
fn unreachable(e: reqwest::Error) -> Error {
    if let Some(error) = leader::unreachable(&e) {
        return error.with_internal_detail(e.without_url());
    }
    let origin = e.url().map(|u| format!("{}://{}", u.scheme(), u.authority())).unwrap_or_default();
    // Only the cause says what is wrong with a certificate; the error itself says just that the
    // request failed.
    let causes = std::iter::successors(std::error::Error::source(&e), |e| e.source());
    if let Some(cause) = causes.map(ToString::to_string).find(|text| text.contains("certificate")) {
        let message = format!(
            "{origin} is not trusted: {cause}; compare the fingerprint of its CA with the one that `mainstay up` printed, then use --server-ca"
        );
        return Error::unavailable(ErrorCode::ServerNotTrusted, message);
    }
    let message = format!("no answer from {origin}{}", explain_no_answer(&e));
    Error::unavailable(ErrorCode::ServerUnreachable, message).with_internal_detail(e.without_url())
}

/// Returns the end of the message for a server that did not answer: how it failed, and what to
/// check.
fn explain_no_answer(e: &reqwest::Error) -> String {
    if e.is_timeout() {
        let waited = if e.is_connect() { CONNECT_TIMEOUT } else { READ_TIMEOUT };
        return format!(
            " within {} s; the server may be overloaded, its machine may be down, or a firewall may drop the packets",
            waited.as_secs()
        );
    }
    let causes = std::iter::successors(std::error::Error::source(e), |e| e.source());
    let is_refused = causes
        .filter_map(|e| e.downcast_ref::<std::io::Error>())
        .any(|e| e.kind() == std::io::ErrorKind::ConnectionRefused);
    let detail = if is_refused { ": the connection was refused" } else { "" };
    format!("{detail}; is `mainstay up` running there?")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_server_needs_a_scheme() {
        for bad in ["127.0.0.1:8420", "http://", "ftp://a", "http://[", "http://a/?b", ""] {
            assert!(Client::new(bad, None).is_err(), "{bad}");
        }
        assert!(Client::new("http://127.0.0.1:8420", Some("a\nb")).is_err());
        assert!(
            Client::new("http://127.0.0.1:8420/", None)
                .is_ok_and(|c| c.server() == "http://127.0.0.1:8420")
        );
    }

    #[tokio::test]
    async fn nobody_there_is_unreachable() {
        let client = Client::new("http://127.0.0.1:9", None).unwrap();
        let e = client.send(&routes::list_engines()).await.unwrap_err();
        assert_eq!(e.code, "server_unreachable");
        assert!(e.message.contains("127.0.0.1:9: the connection was refused"), "{e}");
    }

    #[tokio::test]
    async fn a_slow_server_is_not_said_to_be_stopped() {
        let silent = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let client =
            Client::new(&format!("http://{}", silent.local_addr().unwrap()), None).unwrap();
        let request = client.request(&routes::list_engines()).timeout(Duration::from_millis(50));
        let e = unreachable(request.send().await.unwrap_err());
        assert!(e.message.contains("overloaded"), "{e}");
        assert!(!e.message.contains("mainstay up"), "{e}");
    }
}
