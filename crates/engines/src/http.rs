//! The HTTP client for engines that are managed through a JSON API.

use base64::{Engine as _, engine::general_purpose::STANDARD};
use mainstay_drivers::{
    Result,
    egress::{EgressPolicy, host_and_port},
};
use mainstay_engine_support::netns::in_network_of;
use mainstay_model::{Error, ErrorCode, Sensitive};
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use reqwest::{
    Certificate, Client, Identity, Method, Response, StatusCode, header::AUTHORIZATION,
    redirect::Policy,
};
use serde_json::Value;
use std::{net::SocketAddr, path::PathBuf, time::Duration};

const READ_TIMEOUT: Duration = Duration::from_secs(60);

/// Percent-encodes a name for a URL. Only letters and digits stay, as servers give signs such as
/// `-` and `_` a meaning.
pub(crate) fn encode_name(name: &str) -> String {
    utf8_percent_encode(name, NON_ALPHANUMERIC).to_string()
}

/// The address of a server, and the way to connect to it.
#[derive(Clone)]
pub(crate) enum HttpTarget {
    Tcp(SocketAddr),
    Socket(PathBuf),
    IsolatedTls(IsolatedServer),
    /// An isolated server that asks for a password. It is called from the network namespace of the
    /// process with this ID.
    Isolated(SocketAddr, u32),
    /// A URL that a user gave, and the PEM of a CA to trust in addition to the system's CAs.
    Remote(String, Option<Vec<u8>>),
    /// A server whose client is set up already, and its URL. The client's own time limits apply.
    Prepared(Client, String),
}

/// An isolated server that cannot listen on a Unix socket. It is called from the network namespace
/// of its process. If that namespace is also Mainstay's, only mutual TLS keeps other clients out.
#[derive(Clone)]
pub(crate) struct IsolatedServer {
    pub address: SocketAddr,
    pub pid: u32,
    /// The server's CA certificate, in PEM.
    pub ca: String,
    /// Mainstay's client certificate and its key, in PEM.
    pub identity: String,
}

/// A client for the HTTP API of one server.
#[derive(Clone)]
pub(crate) struct Api {
    /// The server's name in error messages.
    pub name: String,
    pub target: HttpTarget,
    /// The value of the `Authorization` header. If it is empty, no such header is sent.
    pub authorization: String,
    /// How long the server may send nothing before a request fails.
    pub timeout: Duration,
}

pub(crate) struct JsonResponse {
    pub status: StatusCode,
    /// The parsed JSON, or a string if the body is not JSON.
    pub body: Value,
}

impl Api {
    pub fn new(name: &str, target: HttpTarget, authorization: String) -> Api {
        Api { name: name.into(), target, authorization, timeout: READ_TIMEOUT }
    }

    pub fn with_timeout(&self, timeout: Duration) -> Api {
        Api { timeout, ..self.clone() }
    }

    /// Returns a client for the server, and the server's URL. A client for plain HTTP trusts no CA,
    /// so that the system's certificates need not be loaded.
    async fn client(&self) -> Result<(Client, String)> {
        let client =
            Client::builder().no_proxy().redirect(Policy::none()).read_timeout(self.timeout);
        let (client, base_url) = match &self.target {
            HttpTarget::Tcp(address) | HttpTarget::Isolated(address, _) => {
                (client.tls_certs_only([]), format!("http://{address}"))
            }
            HttpTarget::Prepared(client, url) => return Ok((client.clone(), url.clone())),
            HttpTarget::Socket(path) => {
                (client.tls_certs_only([]).unix_socket(path.clone()), "http://localhost".into())
            }
            HttpTarget::Remote(url, ca) => {
                let (host, port) = host_and_port("url", url)?;
                let client = client.resolve_to_addrs(
                    &host,
                    &EgressPolicy::default().resolve("url", &host, port).await?,
                );
                let ca = Certificate::from_pem_bundle(ca.as_deref().unwrap_or_default())
                    .map_err(|_| Error::invalid("ca", "is not in PEM"))?;
                let client = if url.starts_with("https:") {
                    client.tls_certs_merge(ca)
                } else {
                    client.tls_certs_only([])
                };
                (client, url.trim_end_matches('/').into())
            }
            HttpTarget::IsolatedTls(IsolatedServer { address, ca, identity, .. }) => {
                let ca = Certificate::from_pem(ca.as_bytes());
                let identity = Identity::from_pem(identity.as_bytes());
                let client = client
                    .tls_certs_only([ca.map_err(Error::internal)?])
                    .identity(identity.map_err(Error::internal)?);
                (client, format!("https://{address}"))
            }
        };
        Ok((client.connect_timeout(self.timeout).build().map_err(Error::internal)?, base_url))
    }

    /// Sends a request without reading the response's body. A `body` that is a string is sent
    /// verbatim, and any other as JSON. Unlike [`Api::fetch`], it does not enter the network
    /// namespace of an isolated server.
    pub async fn send(&self, method: Method, path: &str, body: Option<&Value>) -> Result<Response> {
        let (client, base_url) = self.client().await?;
        let request = client.request(method, format!("{base_url}{path}"));
        let request = if self.authorization.is_empty() {
            request
        } else {
            request.header(AUTHORIZATION, &self.authorization)
        };
        let request = match body {
            Some(Value::String(text)) => request.body(text.clone()),
            Some(body) => request.json(body),
            None => request,
        };
        request.send().await.map_err(|e| self.transport_error(&e))
    }

    /// Sends a request and reads the whole response. An error status is not a failure.
    pub async fn fetch(
        &self,
        method: Method,
        path: &str,
        body: Option<&Value>,
    ) -> Result<JsonResponse> {
        let (HttpTarget::IsolatedTls(IsolatedServer { pid, .. }) | HttpTarget::Isolated(_, pid)) =
            self.target
        else {
            return self.fetch_directly(method, path, body).await;
        };
        let api = self.clone();
        let path = path.to_string();
        let body = body.cloned();
        in_network_of(pid, move || {
            tokio::runtime::Builder::new_current_thread()
                .enable_all()
                .build()?
                .block_on(api.fetch_directly(method, &path, body.as_ref()))
        })
        .await
    }

    /// Does the same as [`Api::fetch`] in the current thread's network namespace.
    async fn fetch_directly(
        &self,
        method: Method,
        path: &str,
        body: Option<&Value>,
    ) -> Result<JsonResponse> {
        let response = self.send(method, path, body).await?;
        let status = response.status();
        let bytes = response.bytes().await.map_err(|e| self.transport_error(&e))?;
        Ok(JsonResponse {
            status,
            body: serde_json::from_slice(&bytes)
                .unwrap_or_else(|_| String::from_utf8_lossy(&bytes).trim().into()),
        })
    }

    /// Sends a request and returns the response's body. Fails on an error status. `action`
    /// completes the sentence "… refused while Mainstay was …".
    pub async fn call(
        &self,
        action: &str,
        method: Method,
        path: &str,
        body: Option<&Value>,
    ) -> Result<Value> {
        let response = self.fetch(method, path, body).await?;
        if response.status.is_success() {
            Ok(response.body)
        } else {
            Err(self.refusal_error(action, &response))
        }
    }

    /// Converts a response with an error status to an error.
    pub fn refusal_error(&self, action: &str, response: &JsonResponse) -> Error {
        let message = format!(
            "{} refused while Mainstay was {action}: {}",
            self.name,
            Sensitive(response.reason())
        );
        match response.status {
            StatusCode::SERVICE_UNAVAILABLE | StatusCode::GATEWAY_TIMEOUT => {
                Error::unavailable(ErrorCode::EngineBusy, message)
            }
            _ => Error::failed(ErrorCode::EngineRefused, message),
        }
    }

    /// Converts a failure to connect, send or receive to an error.
    pub fn transport_error(&self, e: &reqwest::Error) -> Error {
        match () {
            () if e.is_timeout() => Error::unavailable(
                ErrorCode::EngineSilent,
                format!("{} did not answer within {:?}", self.name, self.timeout),
            ),
            () if format!("{e:?}").contains("InvalidCertificate") => Error::failed(
                ErrorCode::CertificateRefused,
                format!("the certificate of {} is not trusted, or is for another name", self.name),
            ),
            () if e.is_connect() => Error::unavailable(
                ErrorCode::NoServer,
                format!("{} does not accept connections", self.name),
            ),
            () => Error::unavailable(
                ErrorCode::NoServer,
                format!("{} closed the connection before it had answered", self.name),
            ),
        }
    }
}

impl JsonResponse {
    pub fn is_not_found(&self) -> bool {
        self.status == StatusCode::NOT_FOUND
    }

    pub fn refuses_login(&self) -> bool {
        self.status == StatusCode::UNAUTHORIZED
    }

    /// Extracts the server's error message from the body.
    pub fn reason(&self) -> String {
        // The status code is more useful than an HTML error page.
        let is_plain_text = |message: &&str| !message.is_empty() && !message.starts_with('<');
        let pointers = [
            "/reason",
            "/message",
            "/error",
            "/error/root_cause/0/reason",
            "/error/reason",
            "/exception",
            "",
        ];
        let message = pointers
            .iter()
            .find_map(|pointer| self.body.pointer(pointer)?.as_str().filter(is_plain_text));
        message.map_or_else(
            || format!("HTTP status {}", self.status),
            |message| message.chars().take(400).collect(),
        )
    }
}

/// Returns the `Authorization` header for HTTP basic authentication.
pub(crate) fn basic_auth(user: &str, password: &str) -> String {
    format!("Basic {}", STANDARD.encode(format!("{user}:{password}")))
}

/// Iterates over a JSON array. Any other value has no elements.
pub(crate) fn elements(value: &Value) -> impl Iterator<Item = &Value> {
    value.as_array().into_iter().flatten()
}

/// Returns a JSON string's text, or an empty text for any other value.
pub(crate) fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}
