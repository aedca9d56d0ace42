//! Connections to nodes on other hosts.
//!
//! A node has one loopback address, the same on every host. Where it does not run, the gateway
//! listens there and carries each connection over mutual TLS to the gateway of the node's host.
//! That one connects to the node if its table lets the calling host do so, and confirms it with one
//! byte. So no engine listens on the network, and none has to speak TLS.

use super::{gates::Gates, meters::Meters};
use crate::{
    certificates::identity::{Identity, Peer, Role},
    system::{
        files::write_atomically,
        listening::{Listener, ListeningSockets},
        port_holder::holder_of,
        registry::Registry,
        sockets::{self, CONNECT_LIMIT},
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
const ANSWER_LIMIT: Duration = Duration::from_secs(5);
/// Callers that have not said yet who they are.
const MOST_STRANGERS: usize = 256;
/// How often an address that is taken is tried again.
const AGAIN: Duration = Duration::from_secs(2);

/// Where tunnels are kept, and who this host is.
#[derive(Debug, Clone)]
pub struct TunnelOptions {
    pub file: PathBuf,
    pub identity: Identity,
}

pub(crate) struct Network {
    options: Option<TunnelOptions>,
    table: watch::Sender<Arc<TunnelConfig>>,
    listeners: Mutex<BTreeMap<SocketAddr, JoinHandle<()>>>,
    /// Makes changes happen one after another.
    changing: tokio::sync::Mutex<()>,
    strangers: Semaphore,
    pub(crate) gates: Gates,
    pub(crate) threads: Threads,
    pub(crate) listening: ListeningSockets,
    pub(crate) meters: Meters,
    /// The open tunnels from other hosts.
    pub(crate) ends: Registry<TunnelEnd>,
}

impl Network {
    /// With the table that was saved. One that cannot be read is sent again by the control plane.
    pub(crate) fn open(options: Option<TunnelOptions>) -> Result<Arc<Network>> {
        let gates = Gates::open(options.as_ref().map(|o| o.file.with_file_name("gates.json")))?;
        let saved = options
            .as_ref()
            .and_then(|o| serde_json::from_slice(&std::fs::read(&o.file).ok()?).ok());
        let table = watch::Sender::new(Arc::new(saved.unwrap_or_default()));
        let (listeners, changing) = Default::default();
        Ok(Arc::new(Network {
            options,
            table,
            listeners,
            changing,
            strangers: Semaphore::new(MOST_STRANGERS),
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

    /// Puts the table in force. Connections that it does not have any more are ended.
    pub(crate) async fn set(self: &Arc<Self>, table: TunnelConfig) -> Result<TunnelProblems> {
        if !table
            .outbound
            .iter()
            .map(|far| far.address)
            .chain(table.inbound.iter().map(|near| near.address))
            .all(|a| a.ip().is_loopback())
        {
            return Err(Error::invalid("tunnels", "nodes have loopback addresses"));
        }
        let _changing = self.changing.lock().await;
        if **self.table.borrow() != table {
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

    /// Takes the table of the former gateway, which has saved it.
    pub(crate) fn inherit(&self, table: TunnelConfig) {
        self.table.send_replace(Arc::new(table));
    }

    pub(crate) async fn listen_now(self: &Arc<Self>) {
        let _changing = self.changing.lock().await;
        self.listen().await;
    }

    /// Listens where the table says for as long as it is polled, also at addresses that come later,
    /// as after a boot.
    pub(crate) async fn keep_listening(self: &Arc<Self>) {
        loop {
            self.listen_now().await;
            sleep(AGAIN).await;
        }
    }

    pub(crate) async fn close(self: &Arc<Self>) {
        self.table.send_replace(Arc::default());
        self.listen().await;
    }

    async fn listen(self: &Arc<Self>) -> TunnelProblems {
        let table = self.table.borrow().clone();
        let wanted: Vec<SocketAddr> = table
            .outbound
            .iter()
            .map(|far| far.address)
            .chain(table.listen)
            .filter(|_| !self.listening.is_draining())
            .collect();
        let gone: Vec<_> =
            self.listeners.lock().extract_if(.., |address, _| !wanted.contains(address)).collect();
        for (_, listener) in gone {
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
                    let by = holder_of(address)
                        .map(|(pid, name)| format!(", in use by {name} (process {pid})"))
                        .unwrap_or_default();
                    problems.insert(address, format!("cannot listen on {address}{by}: {e}"));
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
                let carried = match network.far(address) {
                    Some(far) => network.carry_out(stream, &far).await,
                    None => network.carry_in(stream).await,
                };
                if let Err(e) = carried {
                    tracing::debug!("a connection from {from} to {address} ended: {e}");
                }
            });
        }
    }

    pub(crate) fn floating(&self) -> Option<std::net::IpAddr> {
        self.table.borrow().floating
    }

    pub(crate) fn far(&self, address: SocketAddr) -> Option<OutboundTunnel> {
        self.table.borrow().outbound.iter().find(|far| far.address == address).cloned()
    }

    /// Returns when the node itself has taken the connection.
    pub(crate) async fn dial(&self, far: &OutboundTunnel) -> io::Result<TlsStream<TcpStream>> {
        if !self.gates.is_open(far.address) {
            return Err(closed());
        }
        let mut stream =
            self.options()?.identity.connect(far.gateway, Role::Host(&far.host)).await?;
        let address = far.address.to_string();
        stream.write_all(&[&[address.len() as u8], address.as_bytes()].concat()).await?;
        stream.flush().await?;
        timeout(ANSWER_LIMIT, stream.read_u8()).await??;
        Ok(stream)
    }

    async fn carry_out(&self, mut here: TcpStream, far: &OutboundTunnel) -> io::Result<()> {
        sockets::tune(&here);
        let carried = async {
            self.carry(far.address, &mut here, &mut self.dial(far).await?, |table| {
                table.outbound.contains(far)
            })
            .await
        };
        let ended = carried.await;
        ended.inspect_err(|_| sockets::reset(here))
    }

    async fn carry_in(&self, stream: TcpStream) -> io::Result<()> {
        let stranger = self.strangers.try_acquire().map_err(io::Error::other)?;
        let (mut there, peer) = self.options()?.identity.accept(stream).await?;
        let address = timeout(ANSWER_LIMIT, named(&mut there)).await??;
        drop(stranger);
        if !admits(&self.table.borrow(), &peer, address) || !self.gates.is_open(address) {
            return Err(io::Error::other(format!("it may not connect to {address}")));
        }
        let mut here = sockets::connect_here(address, CONNECT_LIMIT)
            .await
            .ok_or_else(|| io::Error::other("the node does not answer"))?;
        let _end = self.ends.register(TunnelEnd {
            id: tunnel_id(there.get_ref().1)?,
            node: address,
            from: here.local_addr()?,
        });
        there.write_all(&[CONNECTED]).await?;
        there.flush().await?;
        let ended =
            self.carry(address, &mut here, &mut there, |table| admits(table, &peer, address)).await;
        ended.inspect_err(|_| sockets::reset(here))
    }

    async fn carry<S>(
        &self,
        node: SocketAddr,
        here: &mut TcpStream,
        there: &mut S,
        lasts: impl Fn(&TunnelConfig) -> bool,
    ) -> io::Result<()>
    where
        S: AsyncRead + AsyncWrite + Unpin,
    {
        let mut table = self.table.subscribe();
        tokio::select! {
            biased;
            () = self.gates.closed(node) => Err(closed()),
            _ = table.wait_for(|table| !lasts(table)) => Err(io::Error::other("the node or its host was removed")),
            copied = copy_bidirectional_with_sizes(here, there, BUFFER_BYTES, BUFFER_BYTES) => copied.map(drop),
        }
    }
}

/// It is not sent, so gateways of older versions need not know of it. Addresses would not do, as
/// NAT changes them.
pub(super) fn tunnel_id<Data>(session: &ConnectionCommon<Data>) -> io::Result<TunnelId> {
    session
        .export_keying_material(TunnelId::default(), b"EXPORTER-mainstay-tunnel-id", None)
        .map_err(io::Error::other)
}

fn closed() -> io::Error {
    io::Error::other("the node may no longer be the primary")
}

/// The address that a caller asks for, after its length.
async fn named(stream: &mut (impl AsyncRead + Unpin)) -> io::Result<SocketAddr> {
    let mut text = vec![0; stream.read_u8().await?.into()];
    stream.read_exact(&mut text).await?;
    String::from_utf8_lossy(&text).parse().map_err(io::Error::other)
}

fn admits(table: &TunnelConfig, peer: &Peer, address: SocketAddr) -> bool {
    table
        .inbound
        .iter()
        .filter(|near| near.address == address)
        .flat_map(|near| &near.from)
        .any(|host| peer.is(Role::Host(host)))
}
