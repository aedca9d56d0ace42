//! A cancel request names another connection, whose node is unknown here. So it is passed to all
//! targets of an endpoint.

use crate::{
    system::sockets::{CONNECT_LIMIT, FIRST_MESSAGE_LIMIT, FIRST_PAUSE},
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
const LONGEST_MESSAGE: usize = 512;

/// Other targets that are told what a client says of another connection, and how that begins.
pub(super) type ToldToo = Option<(u32, Vec<SocketAddress>, Arc<Network>)>;

/// The client's first message where it begins with its length and then `code`. What a client says
/// first comes at once; one that keeps silent for long is led on.
pub(super) async fn of_another(client: &TcpStream, code: u32) -> Option<Vec<u8>> {
    let message = async {
        let mut seen = [0; LONGEST_MESSAGE];
        loop {
            let there = client.peek(&mut seen).await.ok()?;
            match speaks_of_another(&seen[..there], code) {
                CancelPrefix::Other => return None,
                CancelPrefix::Part if there == 0 => return None,
                CancelPrefix::Message(length) => return Some(seen[..length].to_vec()),
                // Nothing wakes us when the rest comes.
                CancelPrefix::Part => sleep(FIRST_PAUSE).await,
            }
        }
    };
    timeout(FIRST_MESSAGE_LIMIT, message).await.ok().flatten()
}

/// What a client's first bytes are, where a message about another connection begins with its length
/// and a code.
enum CancelPrefix {
    Other,
    Part,
    /// Such a message, this long.
    Message(usize),
}

fn speaks_of_another(seen: &[u8], code: u32) -> CancelPrefix {
    let number =
        |at: usize| seen.get(at..at + 4).and_then(|n| n.try_into().ok()).map(u32::from_be_bytes);
    match (number(0), number(4)) {
        (_, Some(other)) if other != code => CancelPrefix::Other,
        (Some(length), _) if length as usize > LONGEST_MESSAGE => CancelPrefix::Other,
        (Some(length), Some(_)) if length as usize <= seen.len() => {
            CancelPrefix::Message(length as usize)
        }
        _ => CancelPrefix::Part,
    }
}

/// Leads the client to the first that answers, and says to the others what it will say there.
pub(super) async fn tell(
    network: &Network,
    targets: &[SocketAddress],
    message: &[u8],
) -> Option<(Backend, SocketAddress)> {
    let mut led = None;
    for at in targets {
        match connect(network, at, CONNECT_LIMIT).await {
            Some(backend) if led.is_none() => led = Some((backend, at.clone())),
            // One that hangs up has heard it, or knows nothing of that connection any more.
            Some(mut backend) => drop(backend.write_all(message).await),
            None => {}
        }
    }
    led
}

/// The client's first message, to the backend, and to the others where it speaks of another
/// connection.
pub(super) async fn pass_first_message(
    client: &mut (impl AsyncRead + Unpin),
    backend: &mut Backend,
    code: u32,
    others: &[SocketAddress],
    network: &Network,
) -> io::Result<()> {
    let mut seen = Vec::with_capacity(LONGEST_MESSAGE);
    let message = async {
        loop {
            match speaks_of_another(&seen, code) {
                CancelPrefix::Message(length) => return io::Result::Ok(length),
                CancelPrefix::Other => return Ok(0),
                CancelPrefix::Part => {
                    let room = (LONGEST_MESSAGE - seen.len()) as u64;
                    if (&mut *client).take(room).read_buf(&mut seen).await? == 0 {
                        return Ok(0);
                    }
                }
            }
        }
    };
    let length = timeout(FIRST_MESSAGE_LIMIT, message).await.unwrap_or(Ok(0))?;
    backend.write_all(&seen).await?;
    for at in others.iter().filter(|_| length > 0) {
        if let Some(mut other) = connect(network, at, CONNECT_LIMIT).await {
            // One that hangs up has heard it, or knows nothing of that connection any more.
            let _ = other.write_all(&seen[..length]).await;
        }
    }
    Ok(())
}
