//! Opens, tunes and resets TCP connections.

use rustix::net::sockopt;
use std::time::Duration;
use tokio::{
    net::{TcpStream, ToSocketAddrs},
    time::timeout,
};

/// How long one backend may take to accept.
pub(crate) const CONNECT_LIMIT: Duration = Duration::from_secs(2);
/// A client's first message is not waited for any longer.
pub(crate) const FIRST_MESSAGE_LIMIT: Duration = Duration::from_secs(10);
/// Between rounds over targets that all refused: short at first, because an engine that restarts
/// is back within moments.
pub(crate) const FIRST_PAUSE: Duration = Duration::from_millis(10);
/// A peer is asked for a sign of life after this much silence.
const KEEPALIVE_IDLE: Duration = Duration::from_secs(60);
const KEEPALIVE_EVERY: Duration = Duration::from_secs(20);
/// A peer that vanished is given up after this. The kernel counts a reader that merely stopped
/// reading the same way, so it must be longer than any sane pause of a slow consumer.
const SILENCE_LIMIT: Duration = Duration::from_secs(300);

pub(crate) async fn connect_here(at: impl ToSocketAddrs, limit: Duration) -> Option<TcpStream> {
    let backend = timeout(limit, TcpStream::connect(at)).await.ok()?.ok()?;
    // A free port in the ephemeral range can be "reached" by a socket that was given that very
    // port as its own: it talks to itself.
    if backend.local_addr().ok()? == backend.peer_addr().ok()? {
        return None;
    }
    tune(&backend);
    Some(backend)
}

/// Settings that make a session quick and its end noticed. One that cannot be set belongs to a
/// socket that is dead already, which the first read will tell.
pub(crate) fn tune(stream: &TcpStream) {
    let _ = stream.set_nodelay(true);
    let _ = sockopt::set_socket_keepalive(stream, true);
    let _ = sockopt::set_tcp_keepidle(stream, KEEPALIVE_IDLE);
    let _ = sockopt::set_tcp_keepintvl(stream, KEEPALIVE_EVERY);
    let _ = sockopt::set_tcp_user_timeout(stream, SILENCE_LIMIT.as_millis() as u32);
}

/// Closes with a reset, so that the other end knows at once and unsent bytes are dropped.
pub(crate) fn reset(stream: TcpStream) {
    let _ = stream.set_zero_linger();
}
