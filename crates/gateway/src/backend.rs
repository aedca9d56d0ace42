//! A session's connection to its node, on this host or through a tunnel.

use crate::{
    session::{connect_here, reset},
    tunnels::Network,
};
use mainstay_model::cluster::SocketAddress;
use std::{net::SocketAddr, time::Duration};
use tokio::{
    io::{AsyncBufReadExt, BufReader},
    net::TcpStream,
    time::timeout,
};
use tokio_rustls::client::TlsStream;
use tokio_util::either::Either;

pub(crate) type Backend = Either<TcpStream, Box<BufReader<TlsStream<TcpStream>>>>;

/// `None` if the node does not take the connection, wherever it runs.
pub(crate) async fn connect(network: &Network, at: &SocketAddress, limit: Duration) -> Option<Backend> {
    if address(at).is_some_and(|address| !network.gates.is_open(address)) {
        return None;
    }
    match address(at).and_then(|address| network.far(address)) {
        None => connect_here((at.host.as_str(), at.port), limit).await.map(Either::Left),
        Some(far) => {
            let stream = timeout(limit, Box::pin(network.dial(&far))).await.ok()?.ok()?;
            // Only for `speaks`: larger reads go past it.
            Some(Either::Right(Box::new(BufReader::with_capacity(1, stream))))
        }
    }
}

fn address(at: &SocketAddress) -> Option<SocketAddr> {
    at.host.parse().ok().map(|ip| SocketAddr::new(ip, at.port))
}

/// Returns when nothing may pass to the node, or from it.
pub(crate) async fn fenced(network: &Network, at: &SocketAddress) {
    match address(at) {
        Some(address) => network.gates.closed(address).await,
        None => std::future::pending().await,
    }
}

/// Returns when the node has said something or hung up. Nothing is taken.
pub(crate) async fn speaks(backend: &mut Backend) {
    match backend {
        Either::Left(stream) => drop(stream.peek(&mut [0]).await),
        Either::Right(stream) => drop(stream.fill_buf().await),
    }
}

pub(crate) fn cut(backend: Backend) {
    match backend {
        Either::Left(stream) => reset(stream),
        Either::Right(stream) => reset(stream.into_inner().into_inner().0),
    }
}
