//! Answers the challenge HTTP-01. The port serves that one path, and is open only during an order.

use super::failure::Failure;
use std::{
    convert::Infallible,
    io::{self, ErrorKind},
    net::SocketAddr,
    sync::OnceLock,
    time::Duration,
};
use tokio::{
    io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader},
    net::{TcpListener, TcpStream},
    task::JoinSet,
    time::{sleep, timeout},
};

const MAX_CONNECTIONS: usize = 256;
const MAX_REQUEST_BYTES: u64 = 16 << 10;
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
const ACCEPT_BACKOFF: Duration = Duration::from_millis(50);

pub(super) async fn listen(address: SocketAddr) -> Result<TcpListener, Failure> {
    TcpListener::bind(address).await.map_err(|e| {
        let advice = match e.kind() {
            ErrorKind::PermissionDenied => "run Mainstay as root or with CAP_NET_BIND_SERVICE",
            _ => "free that port",
        };
        Failure::new(format!(
            "Mainstay cannot listen on {address} for the challenge of the CA ({e}); {advice}, or forward port 80 to another port and \
             give that with --acme-http-port"
        ))
    })
}

/// Answers requests forever. `answer` is the key authorization, once the CA has set the challenge.
/// Without a listener, it only waits forever.
pub(super) async fn serve(listener: Option<TcpListener>, answer: &OnceLock<String>) -> Infallible {
    let Some(listener) = listener else { return std::future::pending().await };
    let mut connections = JoinSet::new();
    loop {
        if connections.len() >= MAX_CONNECTIONS {
            connections.join_next().await;
        }
        match listener.accept().await {
            Ok((stream, _)) => {
                connections.spawn(timeout(REQUEST_TIMEOUT, respond(stream, answer.get().cloned())));
            }
            Err(_) => sleep(ACCEPT_BACKOFF).await,
        }
    }
}

async fn respond(mut stream: TcpStream, answer: Option<String>) -> io::Result<()> {
    let (reader, mut writer) = stream.split();
    let mut lines = BufReader::new(reader.take(MAX_REQUEST_BYTES)).lines();
    let request_line = lines.next_line().await?.unwrap_or_default();
    // Closing a socket with unread headers would reset the connection.
    while lines.next_line().await?.is_some_and(|header| !header.is_empty()) {}
    writer.write_all(response(&request_line, answer.as_deref()).as_bytes()).await?;
    writer.shutdown().await
}

fn response(request_line: &str, answer: Option<&str>) -> String {
    let requested = request_line
        .strip_prefix("GET /.well-known/acme-challenge/")
        .and_then(|rest| rest.split(' ').next());
    // A key authorization is the token, a dot, and the thumbprint of the account's key.
    let token = answer.and_then(|answer| answer.split('.').next());
    let (status, body) = match answer {
        Some(answer) if requested == token => ("200 OK", answer),
        _ => ("404 Not Found", ""),
    };
    format!(
        "HTTP/1.1 {status}\r\nContent-Type: text/plain\r\nContent-Length: {}\r\nConnection: close\r\n\r\n{body}",
        body.len()
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_token_of_the_order_is_answered() {
        for (request_line, answer, is_answered) in [
            ("GET /.well-known/acme-challenge/abc HTTP/1.1", Some("abc.key"), true),
            ("GET /.well-known/acme-challenge/abc HTTP/1.1", None, false),
            ("GET /.well-known/acme-challenge/abcd HTTP/1.1", Some("abc.key"), false),
            ("GET /.well-known/acme-challenge/ HTTP/1.1", Some("abc.key"), false),
            ("GET /api/v1/clusters HTTP/1.1", Some("abc.key"), false),
            ("", None, false),
        ] {
            let response = response(request_line, answer);
            let seen =
                (response.starts_with("HTTP/1.1 200"), response.ends_with("\r\n\r\nabc.key"));
            assert_eq!(seen, (is_answered, is_answered), "{request_line}");
        }
    }
}
