//! Tells a client why it is refused, so that nobody looks for a broken network.

use crate::{
    certificates::server::Certificates,
    transport::tls::{begins_handshake, handshake},
};
use std::{io, time::Duration};
use tokio::{
    io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt},
    net::TcpStream,
    sync::Semaphore,
    time::timeout,
};

/// The time limit of a whole refusal.
const REFUSAL_TIMEOUT: Duration = Duration::from_secs(5);
/// A client that is silent for this long is waiting for the server's greeting.
const SILENCE_TIMEOUT: Duration = Duration::from_secs(1);
/// Limits concurrent refusals, so that unknown clients cost little. Further ones are just reset.
pub(crate) static PERMITS: Semaphore = Semaphore::const_new(16);

pub(crate) async fn send(mut client: TcpStream, certificates: &Certificates, refusal: &[u8]) {
    // It does not matter whether the client reads the refusal.
    let _ = timeout(REFUSAL_TIMEOUT, answer(&mut client, certificates, refusal)).await;
}

/// Refuses a client that has begun in plain text although TLS is required.
pub(super) async fn send_in_plain_text(client: &mut TcpStream, refusal: &[u8]) {
    let _ = timeout(REFUSAL_TIMEOUT, write_refusal(client, refusal)).await;
}

/// Sends the refusal, inside TLS if the client asks for that: a client that requires TLS ignores
/// anything else.
async fn answer(
    client: &mut TcpStream,
    certificates: &Certificates,
    refusal: &[u8],
) -> io::Result<()> {
    let settings = certificates.settings().filter(|_| certificates.has_certificate());
    if let Some(settings) = settings
        && timeout(SILENCE_TIMEOUT, begins_handshake(client, None, &settings.clients.requests))
            .await
            .unwrap_or(Ok(false))?
    {
        return write_refusal(&mut handshake(client, certificates, &settings).await?, refusal)
            .await;
    }
    write_refusal(client, refusal).await
}

/// Lets the client send first, writes the refusal, and reads to the end. Closing with unread bytes
/// would reset the connection and discard the refusal.
async fn write_refusal(
    client: &mut (impl AsyncRead + AsyncWrite + Unpin),
    refusal: &[u8],
) -> io::Result<()> {
    let mut bytes = [0; 512];
    let _ = timeout(SILENCE_TIMEOUT, client.read(&mut bytes)).await;
    client.write_all(refusal).await?;
    client.shutdown().await?;
    while client.read(&mut bytes).await? > 0 {}
    Ok(())
}
