//! Finds out how a client begins its session: with TLS or in plain text. Nothing of the client
//! reaches the node meanwhile.

use super::cancel_request::peek_cancel_request;
use crate::{
    certificates::server::{Certificates, TlsSettings},
    system::sockets::{FIRST_MESSAGE_TIMEOUT, SHORT_DELAY},
    transport::{backend::Backend, tls},
};
use mainstay_model::route::TlsFlag;
use std::{io, sync::Arc};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
    time::{sleep, timeout},
};

/// The bit with which a client announces TLS, as in MySQL, is within this many bytes.
const PEEKED_BYTES: usize = 64;

pub(super) enum SessionOpening {
    /// The client begins a handshake with the gateway.
    Tls(Arc<TlsSettings>),
    /// The client asks the node, which has greeted it, for TLS. A handshake follows that request.
    TlsWithNode(TlsFlag),
    PlainText,
    /// No login follows: one end has left, or the client sends a cancel request. Many clients send
    /// that in plain text although their session has TLS, and the node closes the connection after
    /// it.
    NoSession,
}

/// Waits for the client's first bytes and classifies them. Meanwhile it forwards the node's
/// greeting, and answers requests for encryption. `cancel_code` identifies the engine's cancel
/// requests, if it has any.
pub(super) async fn detect(
    certificates: &Certificates,
    cancel_code: Option<u32>,
    client: &mut TcpStream,
    backend: &mut Backend,
) -> io::Result<SessionOpening> {
    if let Some(settings) = tls::settings_if_requested(certificates, client, backend).await {
        return Ok(SessionOpening::Tls(settings));
    }
    let Some(was_greeted) = forward_greeting(client, backend).await? else {
        return Ok(SessionOpening::NoSession);
    };
    if let Some(code) = cancel_code
        && peek_cancel_request(client, code).await.is_some()
    {
        return Ok(SessionOpening::NoSession);
    }
    let flag = certificates.settings().and_then(|settings| settings.clients.flag);
    Ok(match flag {
        Some(flag) if was_greeted && is_flag_set(client, flag).await? => {
            SessionOpening::TlsWithNode(flag)
        }
        _ => SessionOpening::PlainText,
    })
}

/// Forwards the node's greeting until the client sends something. Returns whether there was a
/// greeting, or `None` if either side has closed.
async fn forward_greeting(
    client: &mut TcpStream,
    backend: &mut Backend,
) -> io::Result<Option<bool>> {
    let mut was_greeted = false;
    let mut first = [0];
    let mut greeting = [0; 512];
    loop {
        let length = tokio::select! {
            biased;
            peeked = client.peek(&mut first) => return Ok((peeked? > 0).then_some(was_greeted)),
            length = backend.read(&mut greeting) => length?,
        };
        if length == 0 {
            return Ok(None);
        }
        client.write_all(&greeting[..length]).await?;
        was_greeted = true;
    }
}

/// Whether the client's answer to the greeting has the bit that announces TLS, as in MySQL. The
/// answer is only peeked at. One that does not arrive in time counts as plain text.
async fn is_flag_set(client: &TcpStream, flag: TlsFlag) -> io::Result<bool> {
    let answer = async {
        let mut bytes = [0; PEEKED_BYTES];
        loop {
            let length = client.peek(&mut bytes).await?;
            if let Some(byte) = bytes[..length].get(flag.offset) {
                return io::Result::Ok(byte & flag.mask != 0);
            }
            // A peek does not wait for more bytes, so poll.
            sleep(SHORT_DELAY).await;
        }
    };
    timeout(FIRST_MESSAGE_TIMEOUT, answer).await.unwrap_or(Ok(false))
}
