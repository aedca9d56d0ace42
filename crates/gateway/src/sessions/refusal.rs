//! Tells a client why it is refused, so that nobody looks for a broken network.

use crate::{
    certificates::server::Certificates,
    transport::tls::{begins, shake_hands},
};
use std::{io, time::Duration};
use tokio::{
    io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt},
    net::TcpStream,
    sync::Semaphore,
    time::timeout,
};

/// From the first byte to the last.
const LIMIT: Duration = Duration::from_secs(5);
/// A client that says nothing for this long waits for the server to speak first.
const SILENCE: Duration = Duration::from_secs(1);
/// More clients at once are turned away without a word: strangers must not cost much.
pub(crate) static TOLD_AT_ONCE: Semaphore = Semaphore::const_new(16);

pub(crate) async fn tell(mut client: TcpStream, certificates: &Certificates, refusal: &[u8]) {
    // Whether it was heard is the client's affair.
    let _ = timeout(LIMIT, answer(&mut client, certificates, refusal)).await;
}

/// For a client that has begun in plain text although TLS is required.
pub(super) async fn tell_in_plain_text(client: &mut TcpStream, refusal: &[u8]) {
    let _ = timeout(LIMIT, say(client, refusal)).await;
}

/// Inside TLS where the client asks for it: a client that requires TLS believes nothing else.
async fn answer(
    client: &mut TcpStream,
    certificates: &Certificates,
    refusal: &[u8],
) -> io::Result<()> {
    let notes = certificates.notes().filter(|_| certificates.are_there());
    if let Some(notes) = notes
        && timeout(SILENCE, begins(client, None, &notes.clients.requests))
            .await
            .unwrap_or(Ok(false))?
    {
        return say(&mut shake_hands(client, certificates, &notes).await?, refusal).await;
    }
    say(client, refusal).await
}

/// The client speaks first, and is read to its end: what is unread when a connection closes takes
/// the answer with it.
async fn say(client: &mut (impl AsyncRead + AsyncWrite + Unpin), refusal: &[u8]) -> io::Result<()> {
    let mut seen = [0; 512];
    let _ = timeout(SILENCE, client.read(&mut seen)).await;
    client.write_all(refusal).await?;
    client.shutdown().await?;
    while client.read(&mut seen).await? > 0 {}
    Ok(())
}
