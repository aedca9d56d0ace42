//! The gateway gives each cluster a stable address that always leads to the right node.
//!
//! It is a separate process, because a session ends with the process that forwards its bytes: the
//! agent and the control plane may be killed or replaced while the gateway runs. It makes no
//! decisions. It receives one [`ClusterRoute`](mainstay_model::route::ClusterRoute) per cluster
//! over its control socket, saves it before applying it, and serves the saved routes after a
//! restart.
//!
//! Each folder is a layer that uses only those before it: [`system`], [`certificates`],
//! [`transport`], [`routing`], [`sessions`], [`endpoints`], [`control`].
//!
//! # Guarantees
//!
//! A route is applied atomically, in one swap ([`routing::policy`]). Every new connection and open
//! session holds the policy that it was last checked against, and `set` replies only when the old
//! policy has no holder left. So after the reply to a narrower allow-list or a new primary, no
//! session remains that the new route would refuse, and the route was never half applied.
//!
//! A client that is not allowed never reaches a backend. It is told why, if its engine's protocol
//! has a message for that ([`sessions`]). While a route has no target, connections wait with their
//! bytes unread in the kernel: nothing is ever replayed, and a switchover within the hold limit is
//! a pause rather than an error.
//!
//! If a client begins with TLS, or with its engine's request for it, the gateway terminates TLS and
//! forwards plain text to the backend ([`transport::tls`]). If the node speaks TLS itself, the
//! gateway encrypts the session again ([`sessions::reencryption`]). Every other session is forwarded
//! unchanged, unless the route requires TLS and the client begins in plain text. The outcome of
//! each connection is logged ([`routing::connection_log`]).
//!
//! For engines that support it, the gateway tracks the protocol of read-write sessions, so that
//! they pause for a planned promotion and continue on the new primary ([`routing::pause`]).
//!
//! Nodes on other hosts are reached through the gateways there ([`transport::tunnels`]), and a
//! primary only while it has its lease ([`transport::gates`]).
//!
//! A new gateway takes over the sockets of the serving one ([`control::hand_over`]). The old
//! gateway keeps its connections, and all these guarantees hold for them too
//! ([`control::draining`]).
//!
//! # Limits
//!
//! Each session costs two descriptors and two small buffers. The number of sessions is capped below
//! what the descriptor limit allows, so a flood of clients is refused while open sessions and the
//! control socket keep working.

mod certificates;
mod control;
mod endpoints;
mod routing;
mod sessions;
mod system;
mod transport;

pub use certificates::{
    authority::{Authority, SignedCertificate},
    external_tls::ExternalTls,
    identity::{Identity, Peer, Role, connect_to_join},
    keys::{read_certificate, server_config},
    server::{TlsOptions, TlsSettings},
};
pub use control::{client::Client, protocol::Description, socket::serving_pid};
pub use routing::state_file::saved_routes;
pub use system::{
    port_holder::{holder_of, unexpected_listener_at},
    process::ProgramId,
};
pub use transport::{gates::boot_time, tunnels::TunnelOptions};

use certificates::server::Certificates;
use control::{draining::Draining, hand_over, server::Server, socket::Control};
use endpoints::hub::Hub;
use futures::future::BoxFuture;
use mainstay_drivers::engine::Engine;
use mainstay_model::{Result, Time};
use routing::state_file::SavedRoutes;
use std::{fs::DirBuilder, os::unix::fs::DirBuilderExt, path::PathBuf, sync::Arc};
use tokio_util::sync::CancellationToken;

/// Descriptors kept free for listeners, threads, the control socket, the state file and the log.
const RESERVED_DESCRIPTORS: u64 = 128;

#[derive(Clone)]
pub struct Options {
    /// The control socket. A missing directory is created with mode 0700.
    pub socket: PathBuf,
    /// The file that stores the routes, so that a restarted gateway serves at once. The connection
    /// logs are in a directory beside it.
    pub state_file: PathBuf,
    pub clock: fn() -> Time,
    /// The limit of waiting and open sessions together. It is lowered to fit the descriptor limit.
    pub max_sessions: usize,
    /// With `None`, clients can use plain text only.
    pub tls: Option<TlsOptions>,
    /// With `None`, all nodes are on this host.
    pub tunnels: Option<TunnelOptions>,
    /// The engines whose sessions can be tracked.
    pub engines: Vec<Arc<dyn Engine>>,
}

/// Serves until `shutdown`, then stops accepting and ends every session. It also returns after it
/// was replaced and its last connection has ended. Fails with a conflict if another gateway owns
/// the socket. A port that is in use is only reported in the status.
pub fn run(options: Options, shutdown: CancellationToken) -> BoxFuture<'static, Result<()>> {
    Box::pin(start(options, shutdown))
}

/// Does the same as [`run`], but replaces the serving gateway. The old gateway keeps its
/// connections, and keeps serving if this fails.
pub fn replace(options: Options, shutdown: CancellationToken) -> BoxFuture<'static, Result<()>> {
    Box::pin(async move {
        let (hub, certificates) = open(&options, SavedRoutes::empty(&options.state_file))?;
        let _threads = hub.network.threads.stop.clone().drop_guard();
        let (control, draining) = hand_over::take(&options.socket, &hub).await?;
        tracing::info!(
            "process {} has replaced the gateway at {}",
            std::process::id(),
            options.socket.display()
        );
        serve(hub, certificates, control, draining, shutdown).await
    })
}

/// Starts with the saved routes, without a hand-over.
async fn start(options: Options, shutdown: CancellationToken) -> Result<()> {
    let control = Control::bind(&options.socket).await?;
    control::draining::remove_stale_sockets(&options.socket);
    let (saved, routes) = SavedRoutes::load(&options.state_file)?;
    let (hub, certificates) = open(&options, saved)?;
    let _threads = hub.network.threads.stop.clone().drop_guard();
    hub.restore(routes).await;
    tracing::info!("the gateway is running; its control socket is {}", options.socket.display());
    serve(hub, certificates, control, Draining::default(), shutdown).await
}

fn open(options: &Options, saved: SavedRoutes) -> Result<(Arc<Hub>, Arc<Certificates>)> {
    let certificates = Certificates::open(options.tls.clone());
    let network = transport::tunnels::Network::open(options.tunnels.clone())?;
    let log_dir = options.state_file.with_file_name("connections");
    // The directory may exist, and a full disk must not keep clients out. A failure is reported
    // when a log is saved.
    let _ = DirBuilder::new().mode(0o700).create(&log_dir);
    let max_sessions = session_limit(options.max_sessions);
    let hub = Hub::new(
        saved,
        max_sessions,
        certificates.clone(),
        network,
        options.engines.clone(),
        log_dir,
        options.clock,
    );
    Ok((Arc::new(hub), certificates))
}

/// Serves until `shutdown`, or until this gateway was replaced and has drained. Then it closes
/// everything.
async fn serve(
    hub: Arc<Hub>,
    certificates: Arc<Certificates>,
    control: Control,
    draining: Draining,
    shutdown: CancellationToken,
) -> Result<()> {
    let network = &hub.network;
    let server = Server::new(hub.clone(), draining, &control);
    // The lock is held until everything is closed, so that no other gateway starts earlier.
    let mut control = Some(control);
    network.listening.start();
    let upkeep = async {
        tokio::join!(
            certificates.keep_reloading(),
            network.keep_listening(),
            network.gates.freeze_expired_nodes(),
            hub.keep_saving_logs()
        )
    };
    tokio::select! {
        () = shutdown.cancelled() => {}
        () = server.serve(&mut control) => {}
        _ = upkeep => {}
    }
    let ended = server.draining.end_all("the serving gateway stops").await;
    hub.close().await;
    network.close().await;
    ended
}

/// Raises the soft limit of open files to the hard one, and returns how many sessions fit.
fn session_limit(wanted: usize) -> usize {
    use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
    let limit = getrlimit(Resource::Nofile);
    let raised =
        setrlimit(Resource::Nofile, Rlimit { current: limit.maximum, maximum: limit.maximum })
            .is_ok();
    let descriptors = if raised { limit.maximum } else { limit.current };
    // `None` means that the number of open files is unlimited. A session needs two descriptors.
    let capacity =
        descriptors.map_or(wanted as u64, |d| d.saturating_sub(RESERVED_DESCRIPTORS) / 2);
    if capacity < wanted as u64 {
        tracing::warn!(
            "the limit of open files allows {capacity} sessions, not {wanted}; raise it (LimitNOFILE) for more"
        );
    }
    capacity.clamp(1, wanted.max(1) as u64) as usize
}
