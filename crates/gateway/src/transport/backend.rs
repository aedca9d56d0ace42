//! A session's connection to its node, on this host or through a tunnel.
//!
//! A node's *gate* lets connections pass only while the node has its lease as the primary.

use super::{
    login_watch::{LoginWatch, Watched},
    meters::Meter,
    tunnels::{Network, tunnel_id},
};
use crate::system::sockets::{connect_local, reset};
use mainstay_model::{cluster::SocketAddress, connection::NodeLink};
use std::{
    io,
    net::SocketAddr,
    pin::Pin,
    sync::{Arc, atomic::Ordering::Relaxed},
    task::{Context, Poll, ready},
    time::{Duration, Instant},
};
use tokio::{
    io::{AsyncBufReadExt, AsyncRead, AsyncWrite, BufReader, ReadBuf},
    net::TcpStream,
    time::timeout,
};
use tokio_rustls::client::TlsStream;
use tokio_util::either::Either;

/// `Left` is a direct connection to the node, and `Right` is a tunnel to another host.
type Stream = Either<TcpStream, Box<BufReader<TlsStream<TcpStream>>>>;

pub(crate) struct Backend {
    stream: Watched<Stream>,
    /// Counts from the node's point of view: the bytes that are read here are those that it has
    /// sent.
    meter: Arc<Meter>,
}

impl Backend {
    pub(crate) fn watch_login(&mut self, watch: LoginWatch) {
        self.stream.watch_login(watch);
    }

    /// Identifies this connection as the node sees it. Returns `None` if it has ended already.
    pub(crate) fn link(&self) -> Option<NodeLink> {
        match &self.stream.inner {
            Either::Left(stream) => stream.local_addr().ok().map(NodeLink::Local),
            Either::Right(stream) => {
                tunnel_id(stream.get_ref().get_ref().1).ok().map(NodeLink::Tunnel)
            }
        }
    }
}

impl AsyncRead for Backend {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buffer.filled().len();
        ready!(Pin::new(&mut self.stream).poll_read(cx, buffer))?;
        self.meter.sent.fetch_add((buffer.filled().len() - before) as u64, Relaxed);
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for Backend {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let written = ready!(Pin::new(&mut self.stream).poll_write(cx, bytes))?;
        self.meter.received.fetch_add(written as u64, Relaxed);
        Poll::Ready(Ok(written))
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}

/// Connects to the node, directly or through a tunnel. Returns `None` if that fails or its gate is
/// closed.
pub(crate) async fn connect(
    network: &Network,
    at: &SocketAddress,
    limit: Duration,
) -> Option<Backend> {
    if address(at).is_some_and(|address| !network.gates.is_open(address)) {
        return None;
    }
    let stream = match address(at).and_then(|address| network.outbound_tunnel(address)) {
        None => Either::Left(connect_local((at.host.as_str(), at.port), limit).await?),
        Some(tunnel) => {
            let dialled = timeout(limit, Box::pin(network.dial(&tunnel))).await;
            *network.meters.get(at).timed_out_at.lock() = dialled.is_err().then(Instant::now);
            let stream = dialled.ok()?.ok()?;
            // The buffer is only for `wait_until_readable`; larger reads bypass it.
            Either::Right(Box::new(BufReader::with_capacity(1, stream)))
        }
    };
    Some(Backend { stream: Watched::new(stream), meter: network.meters.get(at) })
}

/// Returns `None` for a host name. Only IP addresses have gates and tunnels.
fn address(at: &SocketAddress) -> Option<SocketAddr> {
    at.host.parse().ok().map(|ip| SocketAddr::new(ip, at.port))
}

/// Waits until the node's gate is closed.
pub(crate) async fn wait_until_fenced(network: &Network, at: &SocketAddress) {
    match address(at) {
        Some(address) => network.gates.closed(address).await,
        None => std::future::pending().await,
    }
}

/// Waits until the node has sent something or closed the connection. It consumes nothing.
pub(crate) async fn wait_until_readable(backend: &mut Backend) {
    match &mut backend.stream.inner {
        Either::Left(stream) => drop(stream.peek(&mut [0]).await),
        Either::Right(stream) => drop(stream.fill_buf().await),
    }
}

pub(crate) fn reset_connection(backend: Backend) {
    match backend.stream.inner {
        Either::Left(stream) => reset(stream),
        Either::Right(stream) => reset(stream.into_inner().into_inner().0),
    }
}
