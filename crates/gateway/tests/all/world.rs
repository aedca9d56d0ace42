//! Test fixtures: a gateway in a temporary directory, backends that identify themselves, and
//! clients with a chosen source address.

use mainstay_gateway::{Client, Options, TlsOptions, replace, run};
use mainstay_model::{
    AllowEntry, ClusterId, Result, Time,
    cluster::SocketAddress,
    route::{ClusterRoute, Route, RouteStatus, RouteTarget},
};
pub use mainstay_testkit::{eventually, saw};
use rand::RngExt;
use std::{
    net::{Ipv4Addr, SocketAddr},
    sync::{
        Arc, Mutex,
        atomic::{AtomicUsize, Ordering::SeqCst},
    },
    time::Duration,
};
use tempfile::TempDir;
use tokio::{
    io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt},
    net::{TcpListener, TcpSocket, TcpStream},
    task::{JoinHandle, JoinSet},
    time::{sleep, timeout},
};
use tokio_util::sync::CancellationToken;

pub const DEFAULT_TIMEOUT: Duration = Duration::from_secs(10);

/// A loopback address nobody else uses, with a port below the ephemeral range.
pub fn fresh() -> SocketAddress {
    let mut rng = rand::rng();
    let host =
        Ipv4Addr::new(127, rng.random_range(64..128), rng.random(), rng.random_range(1..255));
    SocketAddress { host: host.to_string(), port: rng.random_range(10_000..30_000) }
}

pub fn addr(at: &SocketAddress) -> SocketAddr {
    at.to_string().parse().unwrap()
}

pub fn allow(list: &[&str]) -> Vec<AllowEntry> {
    list.iter().enumerate().map(|(i, text)| AllowEntry::parse(text, "", i).unwrap()).collect()
}

pub struct World {
    pub dir: TempDir,
    pub client: Client,
    pub tls: Option<TlsOptions>,
    stop: CancellationToken,
    task: Option<JoinHandle<Result<()>>>,
}

impl World {
    pub async fn new() -> Self {
        World::with(tempfile::tempdir().unwrap(), 10_000).await
    }

    pub async fn with(dir: TempDir, max_sessions: usize) -> Self {
        World::with_tls(dir, max_sessions, None).await
    }

    pub async fn with_tls(dir: TempDir, max_sessions: usize, tls: Option<TlsOptions>) -> Self {
        let client = Client::new(dir.path().join("run/gateway.sock"));
        let mut world = World { dir, client, tls, stop: CancellationToken::new(), task: None };
        world.start(max_sessions).await;
        world
    }

    pub fn options(&self, max_sessions: usize) -> Options {
        let dir = self.dir.path();
        Options {
            socket: dir.join("run/gateway.sock"),
            state_file: dir.join("state/routes.json"),
            clock: || Time::from_micros(std::time::UNIX_EPOCH.elapsed().unwrap().as_micros() as i64),
            max_sessions,
            tunnels: Some(mainstay_gateway::TunnelOptions {
                file: dir.join("tunnels.json"),
                identity: mainstay_gateway::Identity::of(dir),
            }),
            tls: self.tls.clone(),
            engines: vec![],
        }
    }

    pub async fn start(&mut self, max_sessions: usize) {
        self.stop = CancellationToken::new();
        self.task = Some(tokio::spawn(run(self.options(max_sessions), self.stop.clone())));
        eventually("the gateway answers", async || self.client.ping().await).await;
    }

    /// The serving gateway must hold a connection. Returns its task, which ends when it has
    /// drained.
    pub async fn replace(&mut self) -> JoinHandle<Result<()>> {
        self.stop = CancellationToken::new();
        let successor = tokio::spawn(replace(self.options(10_000), self.stop.clone()));
        let serves = async || {
            saw(self.client.describe().await).is_ok_and(|gateway| gateway.connections == 0)
        };
        eventually("the new gateway serves", serves).await;
        self.task.replace(successor).unwrap()
    }

    pub async fn stop(&mut self) {
        self.stop.cancel();
        timeout(DEFAULT_TIMEOUT, self.task.take().unwrap())
            .await
            .expect("the gateway stops")
            .unwrap()
            .unwrap();
    }

    pub async fn status(&self, route: &ClusterRoute) -> RouteStatus {
        saw(self.client.status().await.unwrap()[&route.cluster].clone())
    }
}

impl Drop for World {
    fn drop(&mut self) {
        self.stop.cancel();
    }
}

pub fn route(listen: SocketAddress, target: RouteTarget) -> ClusterRoute {
    ClusterRoute {
        cluster: ClusterId::new(),
        generation: 1,
        allow_list: vec![],
        read_write: Route { listen, target },
        read_only: None,
        in_order: false,
        hold_ms: 5_000,
        cancel_request_code: None,
        protocol: None,
        login_protocol: None,
        pooled: None,
        extra: None,
        nodes: vec![],
        refusal: vec![],
        require_tls: false,
        plain_text_refusal: vec![],
    }
}

pub fn led_to(backend: &Backend) -> RouteTarget {
    RouteTarget::To(vec![backend.at.clone()])
}

/// Says its name and a newline to each connection, then echoes until the client's half closes,
/// and says `bye` before it closes its own.
pub struct Backend {
    pub at: SocketAddress,
    seen: Arc<AtomicUsize>,
    task: JoinHandle<()>,
}

impl Backend {
    pub async fn new(name: &'static str) -> Self {
        Backend::at(name, fresh()).await
    }

    pub async fn at(name: &'static str, at: SocketAddress) -> Self {
        let socket = TcpSocket::new_v4().unwrap();
        socket.set_reuseaddr(true).unwrap();
        socket.bind(addr(&at)).unwrap();
        let listener = socket.listen(4096).unwrap();
        let seen = Arc::new(AtomicUsize::new(0));
        let count = seen.clone();
        let task = tokio::spawn(async move { serve(listener, name, &count).await });
        Backend { at, seen, task }
    }

    /// Connections so far.
    pub fn seen(&self) -> usize {
        self.seen.load(SeqCst)
    }
}

impl Drop for Backend {
    fn drop(&mut self) {
        self.task.abort();
    }
}

/// Keeps what each connection said, whole.
pub struct Hearer {
    pub at: SocketAddress,
    heard: Arc<Mutex<Vec<Vec<u8>>>>,
    task: JoinHandle<()>,
}

impl Hearer {
    pub async fn new() -> Self {
        let at = fresh();
        let listener = TcpListener::bind(addr(&at)).await.unwrap();
        let heard = Arc::new(Mutex::new(vec![]));
        let all = heard.clone();
        let task = tokio::spawn(async move {
            while let Ok((mut stream, _)) = listener.accept().await {
                let mut said = vec![];
                if stream.read_to_end(&mut said).await.is_ok() {
                    all.lock().unwrap().push(said);
                }
            }
        });
        Hearer { at, heard, task }
    }

    pub fn heard(&self) -> Vec<Vec<u8>> {
        self.heard.lock().unwrap().clone()
    }
}

impl Drop for Hearer {
    fn drop(&mut self) {
        self.task.abort();
    }
}

async fn serve(listener: TcpListener, name: &'static str, count: &AtomicUsize) {
    let mut sessions = JoinSet::new();
    loop {
        let Ok((mut stream, _)) = listener.accept().await else {
            sleep(Duration::from_millis(10)).await;
            continue;
        };
        count.fetch_add(1, SeqCst);
        sessions.spawn(async move {
            stream.write_all(format!("{name}\n").as_bytes()).await?;
            let (mut from, mut to) = stream.split();
            tokio::io::copy(&mut from, &mut to).await?;
            to.write_all(b"bye").await
        });
    }
}

/// Connects from 127.0.0.`last`.
pub async fn connect_from(last: u8, to: &SocketAddress) -> std::io::Result<TcpStream> {
    let socket = TcpSocket::new_v4()?;
    socket.bind(SocketAddr::from(([127, 0, 0, last], 0)))?;
    timeout(DEFAULT_TIMEOUT, socket.connect(addr(to))).await?
}

/// The line a backend greets with, or `None` where the connection ended without a byte.
pub async fn greeting(stream: &mut (impl AsyncRead + Unpin)) -> Option<String> {
    let mut name = Vec::new();
    loop {
        match timeout(DEFAULT_TIMEOUT, stream.read_u8()).await.expect("a greeting or an end") {
            Ok(b'\n') => return Some(String::from_utf8(name).unwrap()),
            Ok(byte) => name.push(byte),
            Err(_) => {
                assert!(name.is_empty(), "the connection ended in the middle of a greeting");
                return None;
            }
        }
    }
}

/// Connects and says which backend greeted.
pub async fn reached(last: u8, to: &SocketAddress) -> Option<String> {
    greeting(&mut connect_from(last, to).await.ok()?).await
}

/// Writes `text` and reads it back.
pub async fn echoes(stream: &mut (impl AsyncRead + AsyncWrite + Unpin), text: &str) -> bool {
    let mut back = vec![0; text.len()];
    let exchange = async {
        stream.write_all(text.as_bytes()).await?;
        stream.read_exact(&mut back).await.map(drop)
    };
    timeout(DEFAULT_TIMEOUT, exchange).await.expect("an echo or an end").is_ok()
        && back == text.as_bytes()
}

/// Whether the connection was reset already: no waiting, `set` has promised it.
pub async fn is_cut(stream: &mut TcpStream) -> bool {
    let read = timeout(Duration::from_millis(500), stream.read_u8()).await;
    matches!(read, Ok(Err(e)) if e.kind() == std::io::ErrorKind::ConnectionReset)
}
