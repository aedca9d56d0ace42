//! A thin client of the REST API. It sends the requests that `mainstay_api_types::routes` makes.
//!
//! Errors come back as the [`mainstay_model::Error`] they were on the server, so that the caller's
//! exit code is decided in one place whichever side the error is from.

mod events;
mod node_certificates;
mod problem;
mod terminal;

pub use events::Events;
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
use reqwest::{Method, RequestBuilder, Response};
use serde::de::DeserializeOwned;
use std::{pin::Pin, sync::Arc, time::Duration};

/// Where the API lies below the server's address.
pub const BASE: &str = "/api/v1";

/// Without it, the server would answer as it does for the command line of 0.2.0.
const USER_AGENT: &str = concat!("Mainstay/", env!("CARGO_PKG_VERSION"));

/// A sentence that goes with an answer which is not an error.
const WARNING: &str = "x-mainstay-warning";

/// A server that says nothing for this long, not even that it is alive, is not there.
const SILENCE: Duration = Duration::from_secs(120);
/// It includes the TLS handshake, which takes many seconds on a busy machine.
const CONNECT_WITHIN: Duration = Duration::from_secs(30);

#[derive(Clone)]
pub struct Client {
    http: reqwest::Client,
    server: String,
    token: Option<String>,
    project: Option<String>,
    warnings: Arc<Mutex<Vec<String>>>,
}

pub type Download = Pin<Box<dyn Stream<Item = Result<Bytes>> + Send>>;

impl Client {
    /// `server` is `http://host:port`.
    pub fn new(server: &str, token: Option<&str>) -> Result<Self> {
        Client::trusting(server, token, None)
    }

    /// `ca` holds certificates to trust beside the system's, PEM.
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
        if token.is_some_and(|t| !t.bytes().all(|b| b.is_ascii_graphic())) {
            return Err(Error::invalid(
                "token",
                "a token must not contain spaces, line breaks or non-ASCII characters",
            ));
        }
        let mut http = reqwest::Client::builder()
            .user_agent(USER_AGENT)
            .connect_timeout(CONNECT_WITHIN)
            .read_timeout(SILENCE)
            .no_proxy();
        if url.scheme() == "http" {
            // Reading the system's certificates would be two fifths of a short command.
            http = http.tls_certs_only([]);
        } else {
            http = node_certificates::refuse(http);
        }
        if let Some(pem) = ca {
            let broken = |e| {
                Error::invalid("server_ca", "the file contains no PEM certificates")
                    .with_internal_detail(e)
            };
            http =
                http.tls_certs_merge(reqwest::Certificate::from_pem_bundle(pem).map_err(broken)?);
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

    /// Every request is about this project; without one the server chooses.
    pub fn in_project(self, project: Option<String>) -> Self {
        Client { project, ..self }
    }

    /// The same server with another token, or with none.
    pub fn with_token(&self, token: Option<&str>) -> Self {
        Client { token: token.map(Into::into), ..self.clone() }
    }

    /// What answers warned of since the last call.
    pub fn take_warnings(&self) -> Vec<String> {
        std::mem::take(&mut *self.warnings.lock())
    }

    fn note_warnings(&self, response: &Response) {
        let texts = response
            .headers()
            .get_all(WARNING)
            .iter()
            .map(|v| String::from_utf8_lossy(v.as_bytes()).into_owned());
        self.warnings.lock().extend(texts);
    }

    pub fn server(&self) -> &str {
        &self.server
    }

    pub async fn send<R: DeserializeOwned, O>(&self, request: &Request<R, O>) -> Result<R> {
        self.call(request, None).await
    }

    /// Every item of a list, page by page.
    pub async fn all<T: DeserializeOwned>(&self, request: &Request<List<T>>) -> Result<Vec<T>> {
        let mut items = Vec::new();
        let mut cursor: Option<String> = None;
        loop {
            let mut for_page = RawRequest::clone(request);
            for_page.add_query(&[("limit", "500")]);
            for_page.query.extend(cursor.take().map(|c| ("cursor".into(), c)));
            let page: List<T> = self.call(&for_page, None).await?;
            items.extend(page.items);
            match page.next {
                Some(next) => cursor = Some(next),
                None => return Ok(items),
            }
        }
    }

    /// The operation as it changes, the current state first; ends when it is over.
    pub async fn watch(&self, id: &str) -> Result<Events> {
        let request = self.request(&routes::watch_operation(id));
        let response = problem::check(
            request.header("Accept", "text/event-stream").send().await.map_err(unreachable)?,
        )
        .await?;
        Ok(Events::new(response))
    }

    /// A file as it comes, and its size where the server knows it.
    pub async fn download(
        &self,
        request: &Request<request::Download>,
    ) -> Result<(Download, Option<u64>, Option<String>)> {
        use futures::TryStreamExt;
        let response =
            problem::check(self.request(request).send().await.map_err(unreachable)?).await?;
        let size = response.content_length();
        let name = response
            .headers()
            .get("content-disposition")
            .and_then(|v| v.to_str().ok())
            .map(String::from);
        let cut = |e| {
            Error::unavailable(
                ErrorCode::DownloadCut,
                "the download was interrupted before its end",
            )
            .with_internal_detail(e)
        };
        Ok((Box::pin(response.bytes_stream().map_err(cut)), size, name))
    }

    /// Sends a request whose reply the caller knows, such as the plan of a dry run.
    pub async fn call<T: DeserializeOwned>(
        &self,
        request: &RawRequest,
        idempotency_key: Option<String>,
    ) -> Result<T> {
        parse(&self.exchange(request, idempotency_key).await?)
    }

    async fn exchange(&self, raw: &RawRequest, idempotency_key: Option<String>) -> Result<Bytes> {
        let changes = raw.method != request::Method::Get
            && !raw.query.iter().any(|(name, _)| name == "dry_run");
        let failed = |e: reqwest::Error| {
            if changes && !e.is_connect() { self.outcome_unknown(e) } else { unreachable(e) }
        };
        let mut request = self.request(raw);
        if let Some(key) = idempotency_key {
            request = request.header("Idempotency-Key", key);
        }
        let response = problem::check(request.send().await.map_err(failed)?).await?;
        self.note_warnings(&response);
        response.bytes().await.map_err(failed)
    }

    /// The server stores a change before it answers, so a missing answer does not mean that nothing
    /// happened.
    fn outcome_unknown(&self, e: reqwest::Error) -> Error {
        let why = format!(
            "no answer from {} after the request was sent, so the request may have been carried out; \
             before you repeat it, check `mainstay operation list` and `mainstay audit list`",
            self.server
        );
        Error::unavailable(ErrorCode::ServerUnreachable, why).with_internal_detail(e.without_url())
    }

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
            // Routes without authentication need it as proof that no page of another site sends the
            // request.
            request = request.header("X-Mainstay-CSRF", "1");
        }
        if let Some(hash) = &raw.if_match {
            request = request.header("If-Match", format!("\"{hash}\""));
        }
        request
    }
}

/// An answer without a body reads as `null`.
fn parse<T: DeserializeOwned>(bytes: &[u8]) -> Result<T> {
    let text: &[u8] = if bytes.is_empty() { b"null" } else { bytes };
    serde_json::from_slice(text)
        .map_err(|e| Error::internal(format!("cannot read the answer of the server: {e}")))
}

fn unreachable(e: reqwest::Error) -> Error {
    let place = e.url().map(|u| format!("{}://{}", u.scheme(), u.authority())).unwrap_or_default();
    // The cause says what a certificate lacks; the sentence of the error itself only that it
    // failed.
    let causes = std::iter::successors(std::error::Error::source(&e), |e| e.source());
    if let Some(why) = causes.map(ToString::to_string).find(|text| text.contains("certificate")) {
        let why = format!(
            "{place} is not trusted: {why}; compare the fingerprint of its CA with the one that `mainstay up` printed, then use --server-ca"
        );
        return Error::unavailable(ErrorCode::ServerNotTrusted, why);
    }
    let why = format!("no answer from {place}{}", silence(&e));
    Error::unavailable(ErrorCode::ServerUnreachable, why).with_internal_detail(e.without_url())
}

/// What kind of silence it was, and what to check.
fn silence(e: &reqwest::Error) -> String {
    if e.is_timeout() {
        let waited = if e.is_connect() { CONNECT_WITHIN } else { SILENCE };
        return format!(
            " within {} s; the server may be overloaded, its machine may be down, or a firewall may drop the packets",
            waited.as_secs()
        );
    }
    let causes = std::iter::successors(std::error::Error::source(e), |e| e.source());
    let is_refused = causes
        .filter_map(|e| e.downcast_ref::<std::io::Error>())
        .any(|e| e.kind() == std::io::ErrorKind::ConnectionRefused);
    let how = if is_refused { ": the connection was refused" } else { "" };
    format!("{how}; is `mainstay up` running there?")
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
