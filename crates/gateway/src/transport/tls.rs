//! Terminates the TLS of clients; the backend gets plain text.
//!
//! A client's first bytes show whether it wants TLS, and they are only peeked at. So a session
//! without TLS uses the same code and the same sockets as on a gateway that has no TLS at all.

use super::backend::{Backend, speaks};
use crate::{
    certificates::server::{Certificates, TlsNotes},
    system::sockets::{FIRST_MESSAGE_LIMIT, FIRST_PAUSE},
};
use mainstay_model::route::EncryptionRequest;
use rustls::{AlertDescription, server::Acceptor};
use std::{
    io::{self, ErrorKind},
    net::IpAddr,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
    time::Duration,
};
use tokio::{
    io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, ReadBuf},
    net::TcpStream,
    time::{Instant, sleep, timeout},
};
use tokio_rustls::{LazyConfigAcceptor, server::TlsStream};

/// From the first byte of the handshake to its last.
const HANDSHAKE_LIMIT: Duration = Duration::from_secs(10);
/// What each TLS handshake begins with: a record of that kind, and the major version.
const RECORD: [u8; 2] = [0x16, 0x03];
/// Requests for encryption are shorter.
const LONGEST_REQUEST: usize = 64;

/// What a client's first bytes are.
enum FirstBytes<'a> {
    Record,
    Request(&'a EncryptionRequest),
    Part,
    Other,
}

fn first<'a>(seen: &[u8], requests: &'a [EncryptionRequest]) -> FirstBytes<'a> {
    if seen.starts_with(&RECORD) {
        return FirstBytes::Record;
    }
    match requests.iter().find(|r| seen.starts_with(&r.message) && !r.message.is_empty()) {
        Some(request) => FirstBytes::Request(request),
        None if !seen.is_empty()
            && (RECORD.starts_with(seen)
                || requests.iter().any(|r| r.message.starts_with(seen))) =>
        {
            FirstBytes::Part
        }
        None => FirstBytes::Other,
    }
}

/// Whether the client begins a TLS handshake now. These requests for one are answered; nothing else
/// is taken from it. A backend that speaks first ends the question.
pub(crate) async fn begins(
    client: &mut TcpStream,
    mut backend: Option<&mut Backend>,
    requests: &[EncryptionRequest],
) -> io::Result<bool> {
    let mut since = None;
    loop {
        let mut seen = [0; LONGEST_REQUEST];
        let spoken = async {
            match &mut backend {
                Some(backend) => speaks(backend).await,
                None => std::future::pending().await,
            }
        };
        let there = tokio::select! {
            biased;
            there = client.peek(&mut seen) => there?,
            () = spoken => return Ok(false),
        };
        match first(&seen[..there], requests) {
            FirstBytes::Record => return Ok(true),
            FirstBytes::Other => return Ok(false),
            FirstBytes::Request(request) => {
                // No byte more: what follows the request unasked is part of the handshake, and
                // breaks it.
                client.read_exact(&mut seen[..request.message.len()]).await?;
                client.write_all(&request.answer).await?;
                if request.accepted {
                    return Ok(true);
                }
            }
            FirstBytes::Part
                if since.get_or_insert_with(Instant::now).elapsed() > FIRST_MESSAGE_LIMIT =>
            {
                return Ok(false);
            }
            // Nothing wakes us when the rest comes.
            FirstBytes::Part => sleep(FIRST_PAUSE).await,
        }
    }
}

/// Why there was no TLS session.
pub(crate) enum HandshakeFailure {
    /// The client has been told, or has left.
    Told(String),
    /// It is still there and says nothing.
    Silent(String),
}

/// The notes on TLS, if the client begins a handshake.
pub(crate) async fn wanted(
    certificates: &Certificates,
    client: &mut TcpStream,
    backend: &mut Backend,
) -> Option<Arc<TlsNotes>> {
    let notes = certificates.notes()?;
    // Without a certificate the engine itself answers the request for TLS: with a refusal.
    let requests = if certificates.are_there() { &notes.clients.requests[..] } else { &[] };
    begins(client, Some(backend), requests).await.unwrap_or(false).then_some(notes)
}

pub(crate) async fn accept<'a>(
    client: &'a mut TcpStream,
    certificates: &Certificates,
    notes: &TlsNotes,
) -> Result<Lenient<TlsStream<&'a mut TcpStream>>, HandshakeFailure> {
    let late = |_| {
        HandshakeFailure::Silent(format!(
            "it did not finish the handshake within {} s",
            HANDSHAKE_LIMIT.as_secs()
        ))
    };
    let stream =
        timeout(HANDSHAKE_LIMIT, shake_hands(client, certificates, notes)).await.map_err(late)?;
    stream.map(Lenient).map_err(|e| HandshakeFailure::Told(reason(&e)))
}

pub(crate) async fn shake_hands<'a>(
    client: &'a mut TcpStream,
    certificates: &Certificates,
    notes: &TlsNotes,
) -> io::Result<TlsStream<&'a mut TcpStream>> {
    let address: IpAddr = client.local_addr()?.ip().to_canonical();
    let start = LazyConfigAcceptor::new(Acceptor::default(), client).await?;
    let hello = start.client_hello();
    let mut config = certificates
        .config(address, hello.server_name())
        .map_err(|e| io::Error::other(e.to_string()))?;
    // A protocol that is not known here is not confirmed, which clients take for what it is.
    let offered: Vec<Vec<u8>> = hello.alpn().into_iter().flatten().map(<[u8]>::to_vec).collect();
    let known: Vec<Vec<u8>> = notes
        .clients
        .protocols
        .iter()
        .map(|p| p.clone().into_bytes())
        .filter(|p| offered.contains(p))
        .collect();
    if !known.is_empty() {
        Arc::make_mut(&mut config).alpn_protocols = known;
    }
    start.into_stream(config).await
}

/// As people who look after clients can use it.
fn reason(error: &io::Error) -> String {
    use AlertDescription::{BadCertificate, CertificateExpired, CertificateUnknown, UnknownCA};
    let alert = error.get_ref().and_then(|inner| inner.downcast_ref::<rustls::Error>());
    match alert {
        Some(rustls::Error::AlertReceived(UnknownCA | BadCertificate | CertificateUnknown)) => {
            "it does not trust the certificate; give it the CA certificate that `mainstay cluster ca-certificate` prints".into()
        }
        Some(rustls::Error::AlertReceived(CertificateExpired)) => {
            "it says that the certificate has expired; compare the clocks of the two machines".into()
        }
        _ if error.kind() == ErrorKind::UnexpectedEof => "it closed the connection during the handshake".into(),
        _ => error.to_string(),
    }
}

/// A client that closes its connection without TLS's own goodbye, as many do, has ended its half
/// like a client without TLS: what it said before is delivered.
pub(crate) struct Lenient<S>(S);

impl<S: AsyncRead + Unpin> AsyncRead for Lenient<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        match ready!(Pin::new(&mut self.0).poll_read(cx, buf)) {
            Err(e) if e.kind() == ErrorKind::UnexpectedEof => Poll::Ready(Ok(())),
            read => Poll::Ready(read),
        }
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Lenient<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.0).poll_write(cx, buf)
    }
    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_flush(cx)
    }
    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn first_bytes_have_their_rows() {
        let request = |message: &[u8]| EncryptionRequest {
            message: message.into(),
            answer: b"S".into(),
            accepted: true,
        };
        let requests = [request(&[0, 0, 0, 8, 4, 210, 22, 47])];
        let shown = |seen: &[u8]| match first(seen, &requests) {
            FirstBytes::Record => "record",
            FirstBytes::Request(_) => "request",
            FirstBytes::Part => "part",
            FirstBytes::Other => "other",
        };
        for (seen, expected) in [
            (&[0x16, 3, 1, 2][..], "record"),
            (&[0x16], "part"),
            (&[0x16, 4], "other"),
            (&[0, 0, 0, 8, 4, 210, 22, 47], "request"),
            (&[0, 0, 0, 8, 4], "part"),
            (&[0, 0, 0, 41, 0, 3, 0, 0], "other"),
            (b"*1\r\n$4\r\nPING\r\n", "other"),
            (&[], "other"),
        ] {
            assert_eq!(shown(seen), expected, "{seen:?}");
        }
    }
}
