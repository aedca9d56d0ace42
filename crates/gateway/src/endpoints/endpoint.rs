//! One listening address. Binding is retried until it succeeds; then connections are accepted until
//! the endpoint is closed.

use crate::{
    routing::{cluster::Cluster, policy::EndpointRole},
    sessions::admission::admit,
    system::{listening::Listener, port_holder::holder_of},
};
use mainstay_model::cluster::SocketAddress;
use rustix::net::sockopt;
use std::{
    io,
    net::{IpAddr, SocketAddr},
    sync::Arc,
    time::Duration,
};
use tokio::{net::TcpSocket, task::JoinHandle, time::sleep};
use tokio_util::sync::CancellationToken;

/// How many connections the kernel queues until they are accepted.
const BACKLOG: u32 = 4096;
const RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// Searching all processes for a port's holder is expensive, and the holder rarely changes.
const TRIES_PER_SEARCH: u32 = 10;
/// With no descriptor left, accepting again at once would only spin.
const ACCEPT_BACKOFF: Duration = Duration::from_millis(50);

pub(crate) struct Endpoint {
    pub(crate) listen: SocketAddress,
    stop: CancellationToken,
    task: JoinHandle<()>,
}

impl Endpoint {
    /// Opens the address. If that fails, the cluster's status says why, and a task keeps retrying.
    pub(crate) async fn open(
        cluster: &Arc<Cluster>,
        role: EndpointRole,
        listen: SocketAddress,
    ) -> Self {
        let stop = CancellationToken::new();
        let first = bind(cluster, &listen);
        if let Err(error) = &first {
            report_bind_error(cluster, role, &listen, error).await;
        }
        let cluster = cluster.clone();
        let address = listen.clone();
        let stopped = stop.clone();
        let task = tokio::spawn(async move {
            let serve = async {
                let listener = match first {
                    Ok(listener) => listener,
                    Err(_) => retry_bind(&cluster, role, &address).await,
                };
                accept(&listener, &cluster, role).await;
            };
            stopped.run_until_cancelled(serve).await;
        });
        Endpoint { listen, stop, task }
    }

    /// Stops listening, and waits until the address is free.
    pub(crate) async fn close(self) {
        self.stop.cancel();
        if let Err(error) = self.task.await {
            tracing::error!("the endpoint {} failed: {error}", self.listen);
        }
    }
}

/// Returns a listener on the address. It uses the socket of the replaced gateway if there is one.
fn bind(cluster: &Cluster, listen: &SocketAddress) -> io::Result<Listener> {
    let host: IpAddr =
        listen.host.parse().map_err(|_| io::Error::from(io::ErrorKind::InvalidInput))?;
    let listening = &cluster.network.listening;
    if let Some(inherited) = listening.take_inherited(SocketAddr::new(host, listen.port)) {
        return Ok(listening.register(inherited?));
    }
    let socket = if host.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }?;
    // Without this option, the sessions of a previous gateway block the address for a minute.
    socket.set_reuseaddr(true)?;
    if cluster.network.floating() == Some(host) {
        // Another host may have the floating address now.
        if host.is_ipv4() {
            sockopt::set_ip_freebind(&socket, true)
        } else {
            sockopt::set_ipv6_freebind(&socket, true)
        }?;
    }
    socket.bind(SocketAddr::new(host, listen.port))?;
    Ok(listening.register(socket.listen(BACKLOG)?))
}

async fn retry_bind(
    cluster: &Arc<Cluster>,
    role: EndpointRole,
    listen: &SocketAddress,
) -> Listener {
    for tries in 1.. {
        sleep(RETRY_INTERVAL).await;
        match bind(cluster, listen) {
            Ok(listener) => {
                cluster.set_problem(role, None);
                tracing::info!("the endpoint {listen} is open now");
                return listener;
            }
            Err(error) if tries % TRIES_PER_SEARCH == 0 => {
                report_bind_error(cluster, role, listen, &error).await
            }
            Err(_) => {}
        }
    }
    unreachable!("the loop has no end")
}

async fn report_bind_error(
    cluster: &Cluster,
    role: EndpointRole,
    listen: &SocketAddress,
    error: &io::Error,
) {
    let holder = match (error.kind(), listen.host.parse()) {
        (io::ErrorKind::AddrInUse, Ok(host)) => {
            let addr = SocketAddr::new(host, listen.port);
            tokio::task::spawn_blocking(move || holder_of(addr)).await.ok().flatten()
        }
        _ => None,
    };
    let problem = describe_bind_error(listen, error, holder);
    tracing::warn!("{problem}");
    cluster.set_problem(role, Some(problem));
}

fn describe_bind_error(
    listen: &SocketAddress,
    error: &std::io::Error,
    holder: Option<(u32, String)>,
) -> String {
    match holder {
        Some((pid, name)) => {
            let advice = match gateway_data_dir(pid) {
                Some(dir) => {
                    format!(
                        "copy the data that you need from its databases, then stop it with `mainstay down --engines --data-dir {dir}`"
                    )
                }
                None => "stop it or change its port".into(),
            };
            format!("{listen} is in use by process {pid} ({name}); {advice}; retried every second")
        }
        None => format!("{listen} cannot be opened: {error}; retried every second"),
    }
}

/// Returns the data directory (the working directory) of a process, if it is a Mainstay gateway
/// too.
fn gateway_data_dir(pid: u32) -> Option<String> {
    let arguments = std::fs::read(format!("/proc/{pid}/cmdline")).ok()?;
    let is_gateway =
        arguments.split(|b| *b == 0).skip(1).take(2).eq([&b"gateway"[..], b"--data-dir"]);
    let dir = std::fs::read_link(format!("/proc/{pid}/cwd")).ok().filter(|_| is_gateway)?;
    Some(dir.to_string_lossy().trim_end_matches(" (deleted)").into())
}

async fn accept(listener: &Listener, cluster: &Arc<Cluster>, role: EndpointRole) {
    loop {
        match listener.accept().await {
            Ok((client, peer)) => admit(cluster, client, peer.ip().to_canonical(), role),
            // The client left while it was queued.
            Err(e)
                if matches!(
                    e.kind(),
                    io::ErrorKind::ConnectionAborted | io::ErrorKind::ConnectionReset
                ) => {}
            Err(e) => {
                tracing::debug!("cannot accept on {}: {e}", cluster.id());
                sleep(ACCEPT_BACKOFF).await;
            }
        }
    }
}
