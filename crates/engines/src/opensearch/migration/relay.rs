//! Relays the requests of one reindex to the source, and adds TLS and the source's login.
//!
//! The relay asks for a random password, and only reads one index. It passes on no header in either
//! direction, so a source cannot redirect the server to another address.

use super::inventory::Index;
use crate::http::{Api, JsonResponse, basic_auth};
use aws_lc_rs::constant_time::verify_slices_are_equal;
use mainstay_drivers::Result;
use mainstay_model::{Error, ErrorCode, error::sanitize};
use reqwest::Method;
use serde_json::{Value, json};
use std::{net::SocketAddr, time::Duration};
use tokio::{
    io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader},
    net::{TcpListener, TcpStream},
    time::timeout,
};

const USER: &str = "mainstay";
/// A request's body has little more than a scroll ID.
const MAX_REQUEST_BYTES: u64 = 1 << 20;
const READ_TIMEOUT: Duration = Duration::from_secs(5);
const WRITE_TIMEOUT: Duration = Duration::from_secs(120);

/// An HTTP listener that relays to the source until it is dropped.
pub(super) struct Relay {
    listener: TcpListener,
    password: String,
}

struct Request {
    method: String,
    target: String,
    authorization: String,
    body: Option<Value>,
}

impl Relay {
    pub async fn bind(address: SocketAddr) -> Result<Relay> {
        let listener = TcpListener::bind(address).await.map_err(|e| {
            let message = format!(
                "Mainstay cannot listen on {address} for the migration: {e}; stop the program \
                 that uses this port"
            );
            Error::failed(ErrorCode::AddressInUse, message)
        })?;
        Ok(Relay { listener, password: hex::encode(rand::random::<[u8; 16]>()) })
    }

    /// Returns the `remote` field of a reindex request.
    pub fn remote(&self) -> Result<Value> {
        Ok(json!({
            "host": format!("http://{}", self.listener.local_addr()?),
            "username": USER,
            "password": self.password,
            "socket_timeout": "10m",
        }))
    }

    /// Serves one request at a time, and returns only when the source fails. A failure is not
    /// relayed: the server would retry, and miss a page if the source's scroll had already
    /// advanced.
    pub async fn serve(&self, source: &Api, index: &Index) -> Error {
        loop {
            if let Err(e) = self.serve_one(source, index).await {
                return e;
            }
        }
    }

    /// Accepts one connection, and answers its request. A client's invalid request is not an error.
    async fn serve_one(&self, source: &Api, index: &Index) -> Result<()> {
        let (mut stream, _) = self.listener.accept().await?;
        let Ok(Some(request)) = timeout(READ_TIMEOUT, read_request(&mut stream)).await else {
            return Ok(());
        };
        let login = basic_auth(USER, &self.password);
        if verify_slices_are_equal(request.authorization.as_bytes(), login.as_bytes()).is_err() {
            reply(stream, 401, b"{}").await;
            return Ok(());
        }
        let Some((method, path)) = route(&request.method, &request.target, index) else {
            reply(stream, 403, b"{}").await;
            return Ok(());
        };
        if method == Method::DELETE {
            // A failure is ignored, because the scroll also expires by itself.
            let _ = source.fetch(method, &path, request.body.as_ref()).await;
            reply(stream, 200, b"{}").await;
            return Ok(());
        }
        let response = source.send(method, &path, request.body.as_ref()).await?;
        let status = response.status();
        let body = response.bytes().await.map_err(|e| source.transport_error(&e))?;
        // The status 429 is relayed, and the server retries after a pause.
        if !status.is_success() && status != 429 {
            let body = serde_json::from_slice(&body).unwrap_or_default();
            let action = format!("reading the index {}", sanitize(&index.name));
            return Err(source.refusal_error(&action, &JsonResponse { status, body }));
        }
        reply(stream, status.as_u16(), &body).await;
        Ok(())
    }
}

/// Returns the request to send to the source, or `None` for a request that a reindex does not need.
fn route(method: &str, target: &str, index: &Index) -> Option<(Method, String)> {
    const SCROLL: &str = "/_search/scroll";
    let (path, query) = target.split_once('?').unwrap_or((target, ""));
    match (method, path) {
        ("GET", "/" | "") => Some((Method::GET, "/".into())),
        ("POST", SCROLL) => Some((Method::POST, format!("{SCROLL}?{query}"))),
        ("DELETE", SCROLL) => Some((Method::DELETE, SCROLL.into())),
        ("POST", _) if path.ends_with("/_search") => Some((Method::POST, index.search_path(query))),
        _ => None,
    }
}

/// Reads one HTTP request. Returns `None` if it is malformed or cannot be read.
async fn read_request(stream: &mut TcpStream) -> Option<Request> {
    let mut reader = BufReader::new(stream.take(MAX_REQUEST_BYTES));
    let mut request_line = String::new();
    reader.read_line(&mut request_line).await.ok()?;
    let mut authorization = String::new();
    let mut length = 0;
    loop {
        let mut line = String::new();
        reader.read_line(&mut line).await.ok()?;
        let Some((name, value)) = line.split_once(':') else { break };
        if name.eq_ignore_ascii_case("authorization") {
            authorization = value.trim().into();
        } else if name.eq_ignore_ascii_case("content-length") {
            length = value.trim().parse().ok()?;
        }
    }
    let mut body = vec![];
    reader.take(length).read_to_end(&mut body).await.ok()?;
    let mut words = request_line.split(' ');
    Some(Request {
        method: words.next()?.into(),
        target: words.next()?.into(),
        authorization,
        body: serde_json::from_slice(&body).ok(),
    })
}

/// Sends a response, and closes the connection. Errors are ignored, because a reply that does not
/// arrive makes the reindex or the comparison fail.
async fn reply(mut stream: TcpStream, status: u16, body: &[u8]) {
    let challenge = if status == 401 { "WWW-Authenticate: Basic realm=\"relay\"\r\n" } else { "" };
    let head = format!(
        "HTTP/1.1 {status} Relayed\r\n{challenge}Content-Type: application/json\r\n\
         Content-Length: {}\r\nConnection: close\r\n\r\n",
        body.len()
    );
    let _ = timeout(WRITE_TIMEOUT, stream.write_all(&[head.as_bytes(), body].concat())).await;
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::http::HttpTarget;

    fn shop() -> Index {
        let settings = json!({ "index.search.default_pipeline": "hide" });
        Index { name: "shop".into(), settings, ..Index::default() }
    }

    #[test]
    fn only_searches_of_the_one_index_are_relayed() {
        let (_, path) = route("POST", "/other/_search?size=1", &shop()).unwrap();
        assert_eq!(path, "/shop/_search?size=1&search_pipeline=_none");
        for (method, target) in
            [("DELETE", "/shop"), ("POST", "/shop/_delete_by_query?/_search"), ("GET", "/_nodes")]
        {
            assert_eq!(route(method, target, &shop()), None, "{method} {target}");
        }
    }

    #[tokio::test]
    async fn the_relay_wants_its_password_and_sends_that_of_the_source() {
        let server = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let source = Api::new("old", HttpTarget::Tcp(server.local_addr().unwrap()), "own".into());
        let relay = Relay::bind(([127, 0, 0, 1], 0).into()).await.unwrap();
        let get = async |password: &str| {
            let target = HttpTarget::Tcp(relay.listener.local_addr().unwrap());
            Api::new("relay", target, basic_auth(USER, password))
                .fetch(Method::GET, "/", None)
                .await
        };
        let answer_with = async |status: u16| {
            let (mut stream, _) = server.accept().await.unwrap();
            assert_eq!(read_request(&mut stream).await.unwrap().authorization, "own");
            reply(stream, status, b"7").await;
        };
        let client = async {
            assert!(get("wrong").await.unwrap().refuses_login());
            let (response, ()) = tokio::join!(get(&relay.password), answer_with(200));
            assert_eq!(response.unwrap().body, 7);
            let (response, ()) = tokio::join!(get(&relay.password), answer_with(302));
            assert!(response.is_err());
        };
        let index = shop();
        let (error, ()) = tokio::join!(relay.serve(&source, &index), client);
        assert!(error.message.contains("302"), "{error:?}");
    }
}
