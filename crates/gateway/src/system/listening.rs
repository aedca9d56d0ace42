//! The listening sockets of this process.
//!
//! A gateway that replaces another one gets the same sockets. So no address is closed for a moment,
//! and the kernel keeps the connections that neither process has accepted yet.

use super::registry::{Registration, Registry};
use parking_lot::Mutex;
use std::{
    collections::HashMap,
    io,
    net::SocketAddr,
    os::fd::OwnedFd,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::SeqCst},
    },
};
use tokio::net::{TcpListener, TcpStream};
use tokio_util::sync::CancellationToken;

pub(crate) struct ListeningSockets {
    inherited: Mutex<HashMap<SocketAddr, std::net::TcpListener>>,
    /// The sockets in use, which a successor gets.
    open: Registry<Arc<TcpListener>>,
    started: CancellationToken,
    is_draining: AtomicBool,
}

/// Dropping it closes this process's copy of the socket.
pub(crate) struct Listener {
    socket: Arc<TcpListener>,
    started: CancellationToken,
    _listed: Registration<Arc<TcpListener>>,
}

impl ListeningSockets {
    pub(crate) fn new() -> Self {
        ListeningSockets {
            inherited: Mutex::default(),
            open: Registry::new(),
            started: CancellationToken::new(),
            is_draining: AtomicBool::new(false),
        }
    }

    /// Keeps the TCP sockets of the replaced gateway, for addresses that are opened before
    /// [`ListeningSockets::start`].
    pub(crate) fn inherit(&self, sockets: Vec<OwnedFd>) {
        let sockets = sockets.into_iter().map(std::net::TcpListener::from);
        self.inherited
            .lock()
            .extend(sockets.filter_map(|socket| Some((socket.local_addr().ok()?, socket))));
    }

    /// Returns `None` if the replaced gateway left no socket for this address.
    pub(crate) fn take_inherited(&self, address: SocketAddr) -> Option<io::Result<TcpListener>> {
        let socket = self.inherited.lock().remove(&address)?;
        Some(socket.set_nonblocking(true).and_then(|()| TcpListener::from_std(socket)))
    }

    pub(crate) fn register(&self, socket: TcpListener) -> Listener {
        let socket = Arc::new(socket);
        Listener {
            _listed: self.open.register(socket.clone()),
            socket,
            started: self.started.clone(),
        }
    }

    pub(crate) fn sockets(&self) -> Vec<Arc<TcpListener>> {
        self.open.items()
    }

    /// Starts accepting connections, and closes the inherited sockets that were not taken.
    pub(crate) fn start(&self) {
        self.inherited.lock().clear();
        self.started.cancel();
    }

    pub(crate) fn begin_draining(&self) {
        self.is_draining.store(true, SeqCst);
    }

    /// Whether another gateway has replaced this one. The addresses and the files are then that
    /// gateway's.
    pub(crate) fn is_draining(&self) -> bool {
        self.is_draining.load(SeqCst)
    }
}

impl Listener {
    /// Waits for [`ListeningSockets::start`], and then for a connection.
    pub(crate) async fn accept(&self) -> io::Result<(TcpStream, SocketAddr)> {
        self.started.cancelled().await;
        self.socket.accept().await
    }
}
