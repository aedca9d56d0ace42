//! Opens, tunes and resets TCP connections.

use rustix::net::sockopt;
use std::time::Duration;
use tokio::{
    net::{TcpStream, ToSocketAddrs},
    time::timeout,
};

/// How long one backend may take to accept.
pub(crate) const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// How long the gateway waits for a client's first message.
pub(crate) const FIRST_MESSAGE_TIMEOUT: Duration = Duration::from_secs(10);
/// The first delay after all targets have refused, and the poll interval for a partial message. It
/// is short because a restarting engine is back within moments.
pub(crate) const SHORT_DELAY: Duration = Duration::from_millis(10);
/// TCP keepalive probes start after this much silence.
const KEEPALIVE_IDLE: Duration = Duration::from_secs(60);
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(20);
/// An unresponsive peer is dropped after this time. The kernel treats a peer that only stopped
/// reading the same way, so this must exceed any reasonable pause of a slow consumer.
const USER_TIMEOUT: Duration = Duration::from_secs(300);

pub(crate) async fn connect_local(
    address: impl ToSocketAddrs,
    limit: Duration,
) -> Option<TcpStream> {
    let backend = timeout(limit, TcpStream::connect(address)).await.ok()?.ok()?;
    // A connection to a free ephemeral port can get that same port as its source, and connect to
    // itself.
    if backend.local_addr().ok()? == backend.peer_addr().ok()? {
        return None;
    }
    set_tcp_options(&backend);
    Some(backend)
}

/// Enables `TCP_NODELAY` and keepalive. Errors are ignored: they mean that the socket is dead,
/// which the first read reports.
pub(crate) fn set_tcp_options(stream: &TcpStream) {
    let _ = stream.set_nodelay(true);
    let _ = sockopt::set_socket_keepalive(stream, true);
    let _ = sockopt::set_tcp_keepidle(stream, KEEPALIVE_IDLE);
    let _ = sockopt::set_tcp_keepintvl(stream, KEEPALIVE_INTERVAL);
    let _ = sockopt::set_tcp_user_timeout(stream, USER_TIMEOUT.as_millis() as u32);
}

/// Closes with a reset, so that the other end knows at once and unsent bytes are dropped.
pub(crate) fn reset(stream: TcpStream) {
    let _ = stream.set_zero_linger();
}
