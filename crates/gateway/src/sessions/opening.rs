//! Finds out how a client begins its session: with TLS or in plain text. Nothing of the client
//! reaches the node meanwhile.

use super::cancel_request::of_another;
use crate::{
    certificates::server::{Certificates, TlsNotes},
    system::sockets::{FIRST_MESSAGE_LIMIT, FIRST_PAUSE},
    transport::{backend::Backend, tls},
};
use mainstay_model::route::TlsFlag;
use std::{io, sync::Arc};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
    time::{sleep, timeout},
};

/// A flag lies within so many bytes.
const PEEKED_BYTES: usize = 64;

pub(super) enum SessionOpening {
    /// The client begins a handshake with the gateway.
    Tls(Arc<TlsNotes>),
    /// The client begins a handshake with the node, which has greeted it.
    TlsWithNode,
    PlainText,
    /// No login follows: one end has left, or the client sends a cancel request. Many clients send
    /// that in plain text although their session has TLS, and the node closes the connection after
    /// it.
    NoSession,
}

pub(super) async fn find(
    certificates: &Certificates,
    cancel_code: Option<u32>,
    client: &mut TcpStream,
    backend: &mut Backend,
) -> io::Result<SessionOpening> {
    if let Some(notes) = tls::wanted(certificates, client, backend).await {
        return Ok(SessionOpening::Tls(notes));
    }
    let Some(was_greeted) = pass_greeting(client, backend).await? else {
        return Ok(SessionOpening::NoSession);
    };
    if let Some(code) = cancel_code
        && of_another(client, code).await.is_some()
    {
        return Ok(SessionOpening::NoSession);
    }
    let flag = certificates.notes().and_then(|notes| notes.clients.flag);
    Ok(match flag {
        Some(flag) if was_greeted && is_set(client, flag).await? => SessionOpening::TlsWithNode,
        _ => SessionOpening::PlainText,
    })
}

/// Passes on what the node says until the client speaks. Returns whether the node has said
/// anything, or `None` if one of them has left.
async fn pass_greeting(client: &mut TcpStream, backend: &mut Backend) -> io::Result<Option<bool>> {
    let mut was_greeted = false;
    let mut first = [0];
    let mut greeting = [0; 512];
    loop {
        let length = tokio::select! {
            biased;
            there = client.peek(&mut first) => return Ok((there? > 0).then_some(was_greeted)),
            length = backend.read(&mut greeting) => length?,
        };
        if length == 0 {
            return Ok(None);
        }
        client.write_all(&greeting[..length]).await?;
        was_greeted = true;
    }
}

async fn is_set(client: &TcpStream, flag: TlsFlag) -> io::Result<bool> {
    let answer = async {
        let mut seen = [0; PEEKED_BYTES];
        loop {
            let there = client.peek(&mut seen).await?;
            if let Some(byte) = seen[..there].get(flag.offset) {
                return io::Result::Ok(byte & flag.mask != 0);
            }
            // Nothing wakes us when the rest comes.
            sleep(FIRST_PAUSE).await;
        }
    };
    timeout(FIRST_MESSAGE_LIMIT, answer).await.unwrap_or(Ok(false))
}
