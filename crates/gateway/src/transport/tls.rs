//! Terminates the TLS of clients; the backend gets plain text.
//!
//! A client's first bytes show whether it wants TLS, and they are only peeked at. So a session
//! without TLS uses the same code and the same sockets as on a gateway that has no TLS at all.

use super::backend::{Backend, wait_until_readable};
use crate::{
    certificates::server::{Certificates, TlsSettings},
    system::sockets::{FIRST_MESSAGE_TIMEOUT, SHORT_DELAY},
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

/// The time limit of the whole handshake.
pub(crate) const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
/// The first bytes of every TLS handshake: the record type and the major version.
const RECORD_PREFIX: [u8; 2] = [0x16, 0x03];
/// Every request for encryption is shorter than this.
const MAX_REQUEST_BYTES: usize = 64;

/// The meaning of a client's first bytes.
enum FirstBytes<'a> {
    /// The start of a TLS handshake.
    Record,
    /// An engine's own request for encryption, such as PostgreSQL's `SSLRequest`.
    Request(&'a EncryptionRequest),
    Incomplete,
    Other,
}

fn classify<'a>(bytes: &[u8], requests: &'a [EncryptionRequest]) -> FirstBytes<'a> {
    if bytes.starts_with(&RECORD_PREFIX) {
        return FirstBytes::Record;
    }
    match requests.iter().find(|r| bytes.starts_with(&r.message) && !r.message.is_empty()) {
        Some(request) => FirstBytes::Request(request),
        None if !bytes.is_empty()
            && (RECORD_PREFIX.starts_with(bytes)
                || requests.iter().any(|r| r.message.starts_with(bytes))) =>
        {
            FirstBytes::Incomplete
        }
        None => FirstBytes::Other,
    }
}

/// Returns whether the client begins a TLS handshake now. It answers `requests` for encryption, and
/// consumes nothing else. Returns `false` if the backend sends first.
pub(crate) async fn begins_handshake(
    client: &mut TcpStream,
    mut backend: Option<&mut Backend>,
    requests: &[EncryptionRequest],
) -> io::Result<bool> {
    let mut waiting_since = None;
    loop {
        let mut bytes = [0; MAX_REQUEST_BYTES];
        let backend_readable = async {
            match &mut backend {
                Some(backend) => wait_until_readable(backend).await,
                None => std::future::pending().await,
            }
        };
        let length = tokio::select! {
            biased;
            length = client.peek(&mut bytes) => length?,
            () = backend_readable => return Ok(false),
        };
        match classify(&bytes[..length], requests) {
            FirstBytes::Record => return Ok(true),
            FirstBytes::Other => return Ok(false),
            FirstBytes::Request(request) => {
                // Read exactly the request. Bytes that were sent early belong to the handshake, and
                // make it fail.
                client.read_exact(&mut bytes[..request.message.len()]).await?;
                client.write_all(&request.answer).await?;
                if request.accepted {
                    return Ok(true);
                }
            }
            FirstBytes::Incomplete
                if waiting_since.get_or_insert_with(Instant::now).elapsed()
                    > FIRST_MESSAGE_TIMEOUT =>
            {
                return Ok(false);
            }
            // A peek does not wait for more bytes, so poll.
            FirstBytes::Incomplete => sleep(SHORT_DELAY).await,
        }
    }
}

/// Why there was no TLS session.
pub(crate) enum HandshakeFailure {
    /// The client got an alert, or has closed the connection.
    Closed(String),
    /// The client is still connected but sends nothing.
    Silent(String),
}

/// Returns the TLS settings if the client begins a handshake.
pub(crate) async fn settings_if_requested(
    certificates: &Certificates,
    client: &mut TcpStream,
    backend: &mut Backend,
) -> Option<Arc<TlsSettings>> {
    let settings = certificates.settings()?;
    // Without a certificate, the request for TLS goes to the engine, which refuses it.
    let requests =
        if certificates.has_certificate() { &settings.clients.requests[..] } else { &[] };
    begins_handshake(client, Some(backend), requests).await.unwrap_or(false).then_some(settings)
}

pub(crate) async fn accept<'a>(
    client: &'a mut TcpStream,
    certificates: &Certificates,
    settings: &TlsSettings,
) -> Result<EofTolerant<TlsStream<&'a mut TcpStream>>, HandshakeFailure> {
    let timed_out = |_| {
        HandshakeFailure::Silent(format!(
            "it did not finish the handshake within {} s",
            HANDSHAKE_TIMEOUT.as_secs()
        ))
    };
    let stream = timeout(HANDSHAKE_TIMEOUT, handshake(client, certificates, settings))
        .await
        .map_err(timed_out)?;
    stream.map(EofTolerant).map_err(|e| HandshakeFailure::Closed(explain(&e)))
}

pub(crate) async fn handshake<'a>(
    client: &'a mut TcpStream,
    certificates: &Certificates,
    settings: &TlsSettings,
) -> io::Result<TlsStream<&'a mut TcpStream>> {
    let address: IpAddr = client.local_addr()?.ip().to_canonical();
    let start = LazyConfigAcceptor::new(Acceptor::default(), client).await?;
    let hello = start.client_hello();
    let mut config = certificates
        .config(address, hello.server_name())
        .map_err(|e| io::Error::other(e.to_string()))?;
    // An unknown ALPN protocol is not an error; it is just not confirmed.
    let offered: Vec<Vec<u8>> = hello.alpn().into_iter().flatten().map(<[u8]>::to_vec).collect();
    let known: Vec<Vec<u8>> = settings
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

/// Explains a failed handshake to the operator of the client.
fn explain(error: &io::Error) -> String {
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

/// Treats a close without TLS's `close_notify`, which many clients omit, as a normal end of the
/// stream. The bytes that came before are delivered.
pub(crate) struct EofTolerant<S>(pub(crate) S);

impl<S: AsyncRead + Unpin> AsyncRead for EofTolerant<S> {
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

impl<S: AsyncWrite + Unpin> AsyncWrite for EofTolerant<S> {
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
        let shown = |bytes: &[u8]| match classify(bytes, &requests) {
            FirstBytes::Record => "record",
            FirstBytes::Request(_) => "request",
            FirstBytes::Incomplete => "part",
            FirstBytes::Other => "other",
        };
        for (bytes, expected) in [
            (&[0x16, 3, 1, 2][..], "record"),
            (&[0x16], "part"),
            (&[0x16, 4], "other"),
            (&[0, 0, 0, 8, 4, 210, 22, 47], "request"),
            (&[0, 0, 0, 8, 4], "part"),
            (&[0, 0, 0, 41, 0, 3, 0, 0], "other"),
            (b"*1\r\n$4\r\nPING\r\n", "other"),
            (&[], "other"),
        ] {
            assert_eq!(shown(bytes), expected, "{bytes:?}");
        }
    }
}
