//! A cancel request names another connection, whose node is unknown here. So it is passed to all
//! targets of an endpoint.

use crate::{
    system::sockets::{CONNECT_TIMEOUT, FIRST_MESSAGE_TIMEOUT, SHORT_DELAY},
    transport::{
        backend::{Backend, connect},
        tunnels::Network,
    },
};
use mainstay_model::cluster::SocketAddress;
use std::{io, sync::Arc};
use tokio::{
    io::{AsyncRead, AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
    time::{sleep, timeout},
};

/// A first message that is longer than this is no cancel request.
const MAX_MESSAGE_BYTES: usize = 512;

/// The targets that get a copy of a cancel request, besides the session's own.
pub(super) struct CancelTargets {
    /// The code that identifies a cancel request.
    pub(super) code: u32,
    pub(super) others: Vec<SocketAddress>,
    pub(super) network: Arc<Network>,
}

/// Returns the client's first message without consuming it, if it is a cancel request: a length and
/// then `code`. Returns `None` if the client stays silent for too long.
pub(super) async fn peek_cancel_request(client: &TcpStream, code: u32) -> Option<Vec<u8>> {
    let message = async {
        let mut bytes = [0; MAX_MESSAGE_BYTES];
        loop {
            let peeked = client.peek(&mut bytes).await.ok()?;
            match classify(&bytes[..peeked], code) {
                CancelPrefix::Other => return None,
                CancelPrefix::Incomplete if peeked == 0 => return None,
                CancelPrefix::Message(length) => return Some(bytes[..length].to_vec()),
                // A peek does not wait for more bytes, so poll.
                CancelPrefix::Incomplete => sleep(SHORT_DELAY).await,
            }
        }
    };
    timeout(FIRST_MESSAGE_TIMEOUT, message).await.ok().flatten()
}

/// Whether a client's first bytes are a cancel request, which begins with its length and a code.
enum CancelPrefix {
    Other,
    Incomplete,
    /// A complete cancel request of this length.
    Message(usize),
}

fn classify(bytes: &[u8], code: u32) -> CancelPrefix {
    let read_u32_at = |offset: usize| {
        bytes.get(offset..offset + 4).and_then(|n| n.try_into().ok()).map(u32::from_be_bytes)
    };
    let declared_length = read_u32_at(0);
    let declared_code = read_u32_at(size_of::<u32>());
    match (declared_length, declared_code) {
        (_, Some(other)) if other != code => CancelPrefix::Other,
        (Some(length), _) if length as usize > MAX_MESSAGE_BYTES => CancelPrefix::Other,
        (Some(length), Some(_)) if length as usize <= bytes.len() => {
            CancelPrefix::Message(length as usize)
        }
        _ => CancelPrefix::Incomplete,
    }
}

/// Returns a connection to the first target that answers, and sends `message` to all others. The
/// message was only peeked at, so the first target gets it when the session is forwarded.
pub(super) async fn broadcast(
    network: &Network,
    targets: &[SocketAddress],
    message: &[u8],
) -> Option<(Backend, SocketAddress)> {
    let mut first = None;
    for address in targets {
        match connect(network, address, CONNECT_TIMEOUT).await {
            Some(backend) if first.is_none() => first = Some((backend, address.clone())),
            // A target that hangs up has read the request, or no longer has that connection.
            Some(mut backend) => drop(backend.write_all(message).await),
            None => {}
        }
    }
    first
}

/// Forwards the client's first message to the backend. A cancel request goes to `others` too.
pub(super) async fn forward_first_message(
    client: &mut (impl AsyncRead + Unpin),
    backend: &mut Backend,
    code: u32,
    others: &[SocketAddress],
    network: &Network,
) -> io::Result<()> {
    let mut bytes = Vec::with_capacity(MAX_MESSAGE_BYTES);
    let message = async {
        loop {
            match classify(&bytes, code) {
                CancelPrefix::Message(length) => return io::Result::Ok(Some(length)),
                CancelPrefix::Other => return Ok(None),
                CancelPrefix::Incomplete => {
                    let remaining = (MAX_MESSAGE_BYTES - bytes.len()) as u64;
                    if (&mut *client).take(remaining).read_buf(&mut bytes).await? == 0 {
                        return Ok(None);
                    }
                }
            }
        }
    };
    let cancel_length = timeout(FIRST_MESSAGE_TIMEOUT, message).await.unwrap_or(Ok(None))?;
    backend.write_all(&bytes).await?;
    let Some(length) = cancel_length else { return Ok(()) };
    for address in others {
        if let Some(mut other) = connect(network, address, CONNECT_TIMEOUT).await {
            // A target that hangs up has read the request, or no longer has that connection.
            let _ = other.write_all(&bytes[..length]).await;
        }
    }
    Ok(())
}
