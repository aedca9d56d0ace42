//! Connections to nodes on other hosts.
//!
//! A node has one loopback address, the same on every host. On hosts where the node does not run,
//! the gateway listens at that address and forwards each connection over mutual TLS to the gateway
//! of the node's host. That gateway connects to the node if its table allows the calling host, and
//! confirms with one byte. So no engine listens on the network, and none needs TLS.
//!
//! [`Network`] also holds what all connections of the gateway share: the threads, the listening
//! sockets, the traffic meters and the *gates*, which close when a primary loses its lease.

use super::{gates::Gates, meters::Meters};
use crate::{
    certificates::identity::{Identity, Peer, Role},
    system::{
        files::write_atomically,
        listening::{Listener, ListeningSockets},
        port_holder::holder_of,
        registry::Registry,
        sockets::{self, CONNECT_TIMEOUT},
        threads::Threads,
    },
};
use mainstay_model::{
    Error, Result,
    connection::{TunnelEnd, TunnelId},
    fleet::{OutboundTunnel, TunnelConfig, TunnelProblems},
};
use parking_lot::Mutex;
use rustls::ConnectionCommon;
use std::{collections::BTreeMap, io, net::SocketAddr, path::PathBuf, sync::Arc, time::Duration};
use tokio::{
    io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, copy_bidirectional_with_sizes},
    net::{TcpListener, TcpStream},
    sync::{Semaphore, watch},
    task::JoinHandle,
    time::{sleep, timeout},
};
use tokio_rustls::client::TlsStream;

const BUFFER_BYTES: usize = 64 * 1024;
const CONNECTED: u8 = 1;
/// How long the other side may take to name the node, or to confirm it.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(5);
/// The limit of callers that have not authenticated yet.
const MAX_UNAUTHENTICATED: usize = 256;
/// How often the gateway retries an address that is in use.
const RETRY_INTERVAL: Duration = Duration::from_secs(2);

/// The file that stores the tunnel table, and this host's identity.
#[derive(Debug, Clone)]
pub struct TunnelOptions {
    pub file: PathBuf,
    pub identity: Identity,
}

pub(crate) struct Network {
    options: Option<TunnelOptions>,
    table: watch::Sender<Arc<TunnelConfig>>,
    listeners: Mutex<BTreeMap<SocketAddr, JoinHandle<()>>>,
    /// This lock serializes changes.
    changing: tokio::sync::Mutex<()>,
    unauthenticated: Semaphore,
    pub(crate) gates: Gates,
    pub(crate) threads: Threads,
    pub(crate) listening: ListeningSockets,
    pub(crate) meters: Meters,
    /// The open tunnels from other hosts.
    pub(crate) ends: Registry<TunnelEnd>,
}

impl Network {
    /// Starts with the saved table. If that is unreadable, the control plane sends it again.
    pub(crate) fn open(options: Option<TunnelOptions>) -> Result<Arc<Network>> {
        let gates = Gates::open(options.as_ref().map(|o| o.file.with_file_name("gates.json")))?;
        let saved = options
            .as_ref()
            .and_then(|o| serde_json::from_slice(&std::fs::read(&o.file).ok()?).ok());
        let table = watch::Sender::new(Arc::new(saved.unwrap_or_default()));
        let listeners = Mutex::default();
        let changing = tokio::sync::Mutex::default();
        Ok(Arc::new(Network {
            options,
            table,
            listeners,
            changing,
            unauthenticated: Semaphore::new(MAX_UNAUTHENTICATED),
            meters: Default::default(),
            ends: Registry::new(),
            gates,
            threads: Threads::start()?,
            listening: ListeningSockets::new(),
        }))
    }

    fn options(&self) -> io::Result<&TunnelOptions> {
        self.options
            .as_ref()
            .ok_or_else(|| io::Error::other("this gateway does not connect to other hosts"))
    }

    /// Applies the table, and ends the connections that it no longer allows.
    pub(crate) async fn set(self: &Arc<Self>, table: TunnelConfig) -> Result<TunnelProblems> {
        if !table
            .outbound
            .iter()
            .map(|tunnel| tunnel.address)
            .chain(table.inbound.iter().map(|tunnel| tunnel.address))
            .all(|a| a.ip().is_loopback())
        {
            return Err(Error::invalid("tunnels", "nodes have loopback addresses"));
        }
        let _changing = self.changing.lock().await;
        if **self.table.borrow() != table {
            // A draining gateway was replaced, and the file belongs to its successor.
            if !self.listening.is_draining() {
                let file = self.options()?.file.clone();
                let bytes = serde_json::to_vec(&table).map_err(Error::internal)?;
                tokio::task::spawn_blocking(move || write_atomically(&file, &bytes))
                    .await
                    .map_err(Error::internal)??;
            }
            self.table.send_replace(Arc::new(table));
        }
        Ok(self.listen().await)
    }

    pub(crate) fn table(&self) -> TunnelConfig {
        TunnelConfig::clone(&self.table.borrow())
    }

    /// Takes the table that the replaced gateway has already saved.
    pub(crate) fn inherit(&self, table: TunnelConfig) {
        self.table.send_replace(Arc::new(table));
    }

    /// Opens and closes listeners to match the table. An address that cannot be bound is skipped.
    pub(crate) async fn listen_now(self: &Arc<Self>) {
        let _changing = self.changing.lock().await;
        self.listen().await;
    }

    /// Keeps the listeners in line with the table while it is polled. This also binds addresses
    /// that appear later, as after a boot.
    pub(crate) async fn keep_listening(self: &Arc<Self>) {
        loop {
            self.listen_now().await;
            sleep(RETRY_INTERVAL).await;
        }
    }

    /// Ends all tunnels and their listeners. The saved table stays.
    pub(crate) async fn close(self: &Arc<Self>) {
        self.table.send_replace(Arc::default());
        self.listen().await;
    }

    /// Opens and closes listeners to match the table, and returns why some cannot be opened. A
    /// draining gateway closes all of them.
    async fn listen(self: &Arc<Self>) -> TunnelProblems {
        let table = self.table.borrow().clone();
        let wanted: Vec<SocketAddr> = table
            .outbound
            .iter()
            .map(|tunnel| tunnel.address)
            .chain(table.listen)
            .filter(|_| !self.listening.is_draining())
            .collect();
        let obsolete: Vec<_> =
            self.listeners.lock().extract_if(.., |address, _| !wanted.contains(address)).collect();
        for (_, listener) in obsolete {
            listener.abort();
            let _ = listener.await;
        }
        let mut problems = TunnelProblems::new();
        for address in wanted {
            if self.listeners.lock().contains_key(&address) {
                continue;
            }
            match self.bind(address).await {
                Ok(listener) => drop(
                    self.listeners
                        .lock()
                        .insert(address, tokio::spawn(self.clone().accept(listener, address))),
                ),
                Err(e) => {
                    let holder = holder_of(address)
                        .map(|(pid, name)| format!(", in use by {name} (process {pid})"))
                        .unwrap_or_default();
                    problems.insert(address, format!("cannot listen on {address}{holder}: {e}"));
                }
            }
        }
        problems
    }

    async fn bind(&self, address: SocketAddr) -> io::Result<Listener> {
        let socket = match self.listening.take_inherited(address) {
            Some(inherited) => inherited?,
            None => TcpListener::bind(address).await?,
        };
        Ok(self.listening.register(socket))
    }

    async fn accept(self: Arc<Self>, listener: Listener, address: SocketAddr) {
        loop {
            let Ok((stream, from)) = listener.accept().await else {
                sleep(Duration::from_millis(50)).await;
                continue;
            };
            let network = self.clone();
            self.threads.spawn(stream, move |stream| async move {
                // The address is either that of a remote node, or the one that other hosts call.
                let forwarded = match network.outbound_tunnel(address) {
                    Some(tunnel) => network.forward_outbound(stream, &tunnel).await,
                    None => network.forward_inbound(stream).await,
                };
                if let Err(e) = forwarded {
                    tracing::debug!("a connection from {from} to {address} ended: {e}");
                }
            });
        }
    }

    /// Returns the floating address, which moves between the hosts, if there is one.
    pub(crate) fn floating(&self) -> Option<std::net::IpAddr> {
        self.table.borrow().floating
    }

    pub(crate) fn outbound_tunnel(&self, address: SocketAddr) -> Option<OutboundTunnel> {
        self.table.borrow().outbound.iter().find(|tunnel| tunnel.address == address).cloned()
    }

    /// Opens a tunnel, and waits until the node itself has accepted the connection.
    pub(crate) async fn dial(&self, tunnel: &OutboundTunnel) -> io::Result<TlsStream<TcpStream>> {
        if !self.gates.is_open(tunnel.address) {
            return Err(gate_closed());
        }
        let mut stream =
            self.options()?.identity.connect(tunnel.gateway, Role::Host(&tunnel.host)).await?;
        let address = tunnel.address.to_string();
        // The other gateway parses this with `read_address`, and confirms with `CONNECTED`.
        stream.write_all(&[&[address.len() as u8], address.as_bytes()].concat()).await?;
        stream.flush().await?;
        timeout(ANSWER_TIMEOUT, stream.read_u8()).await??;
        Ok(stream)
    }

    /// Forwards a connection from this host to a node on another one.
    async fn forward_outbound(
        &self,
        mut local: TcpStream,
        tunnel: &OutboundTunnel,
    ) -> io::Result<()> {
        sockets::set_tcp_options(&local);
        let forwarded = async {
            self.forward(tunnel.address, &mut local, &mut self.dial(tunnel).await?, |table| {
                table.outbound.contains(tunnel)
            })
            .await
        };
        let ended = forwarded.await;
        ended.inspect_err(|_| sockets::reset(local))
    }

    /// Authenticates another host's gateway, and connects it to the local node that it names.
    async fn forward_inbound(&self, stream: TcpStream) -> io::Result<()> {
        let permit = self.unauthenticated.try_acquire().map_err(io::Error::other)?;
        let (mut remote, peer) = self.options()?.identity.accept(stream).await?;
        let address = timeout(ANSWER_TIMEOUT, read_address(&mut remote)).await??;
        drop(permit);
        if !admits(&self.table.borrow(), &peer, address) || !self.gates.is_open(address) {
            return Err(io::Error::other(format!("it may not connect to {address}")));
        }
        let mut local = sockets::connect_local(address, CONNECT_TIMEOUT)
            .await
            .ok_or_else(|| io::Error::other("the node does not answer"))?;
        let _end = self.ends.register(TunnelEnd {
            id: tunnel_id(remote.get_ref().1)?,
            node: address,
            from: local.local_addr()?,
        });
        remote.write_all(&[CONNECTED]).await?;
        remote.flush().await?;
        let ended = self
            .forward(address, &mut local, &mut remote, |table| admits(table, &peer, address))
            .await;
        ended.inspect_err(|_| sockets::reset(local))
    }

    /// Copies bytes both ways. It fails as soon as the node's gate closes, or a new table fails
    /// `is_allowed`.
    async fn forward<S>(
        &self,
        node: SocketAddr,
        local: &mut TcpStream,
        remote: &mut S,
        is_allowed: impl Fn(&TunnelConfig) -> bool,
    ) -> io::Result<()>
    where
        S: AsyncRead + AsyncWrite + Unpin,
    {
        let mut table = self.table.subscribe();
        tokio::select! {
            biased;
            () = self.gates.closed(node) => Err(gate_closed()),
            _ = table.wait_for(|table| !is_allowed(table)) => Err(io::Error::other("the node or its host was removed")),
            copied = copy_bidirectional_with_sizes(local, remote, BUFFER_BYTES, BUFFER_BYTES) => copied.map(drop),
        }
    }
}

/// Derives a tunnel's ID from its TLS session. The ID is not sent, so older gateways need not know
/// of it. Addresses would not work, because NAT changes them.
pub(super) fn tunnel_id<Data>(session: &ConnectionCommon<Data>) -> io::Result<TunnelId> {
    session
        .export_keying_material(TunnelId::default(), b"EXPORTER-mainstay-tunnel-id", None)
        .map_err(io::Error::other)
}

fn gate_closed() -> io::Error {
    io::Error::other("the node may no longer be the primary")
}

/// Reads the address that a caller requests: one byte of length, then the text.
async fn read_address(stream: &mut (impl AsyncRead + Unpin)) -> io::Result<SocketAddr> {
    let mut text = vec![0; stream.read_u8().await?.into()];
    stream.read_exact(&mut text).await?;
    String::from_utf8_lossy(&text).parse().map_err(io::Error::other)
}

fn admits(table: &TunnelConfig, peer: &Peer, address: SocketAddr) -> bool {
    table
        .inbound
        .iter()
        .filter(|tunnel| tunnel.address == address)
        .flat_map(|tunnel| &tunnel.from)
        .any(|host| peer.is(Role::Host(host)))
}
