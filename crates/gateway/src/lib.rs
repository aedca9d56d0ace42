//! The client endpoint: one stable address a cluster that always leads to the right node.
//!
//! The gateway is a process of its own, because a session lives exactly as long as the process
//! that copies its bytes: agent and control plane may be killed or replaced while it runs. It
//! decides nothing. It is told a [`ClusterRoute`](mainstay_model::route::ClusterRoute) a cluster
//! over its control socket, writes it down before it obeys, and after a restart serves what was
//! written without being told again.
//!
//! Each folder is a layer that uses only those before it: [`system`], [`certificates`], [`transport`], [`routing`], [`sessions`],
//! [`endpoints`], [`control`].
//!
//! # What is promised
//!
//! A route is applied whole. It is published in one swap ([`routing::policy`]), and everything that acts
//! on it, an arriving connection or an open session, holds the very policy it was last judged by.
//! When the last holder of the old one lets go, nobody lives under it any more: only then does
//! `set` reply. So after the reply to a narrower allow-list or another primary there is no
//! session left that the new route would not admit, and there was no moment in which half of it
//! was in force.
//!
//! No backend hears of a peer that is not allowed. It is told why, where its engine has words for that ([`sessions`]).
//! While there is no target, connections wait with their bytes unread in the kernel: nothing is
//! ever replayed, and a hand-over inside the hold limit is a pause rather than an error.
//!
//! A client that begins with TLS, or with its engine's request for it, speaks TLS with the gateway, and plain text
//! goes on to the backend ([`transport::tls`]). Every other session is carried as it comes, unless the route requires TLS and the
//! client begins in plain text. What became of each connection is logged ([`routing::connection_log`]).
//!
//! Where the engine can, sessions of the read-write endpoint are followed: they pause for a planned promotion and continue on the
//! new primary ([`routing::pause`]).
//!
//! Nodes on other hosts are reached through the gateways there ([`transport::tunnels`]), and a primary only while it
//! has its lease ([`transport::gates`]).
//!
//! A new gateway takes over the sockets of the serving one ([`control::hand_over`]). That one keeps its connections, and all of the
//! above holds for them too ([`control::draining`]).
//!
//! # What is bounded
//!
//! Each session costs two descriptors and two small buffers, and the number of sessions is capped
//! below what the descriptor limit allows, so that a flood of clients is turned away while open
//! sessions and the control socket go on.

mod certificates;
mod control;
mod endpoints;
mod routing;
mod sessions;
mod system;
mod transport;

pub use certificates::{
    authority::{Authority, Signed},
    external_tls::Foreign,
    identity::{Identity, Peer, Role, connect_to_join},
    server::{TlsNotes, TlsOptions, read_certificate, server_config},
};
pub use control::{client::Client, protocol::Description, socket::serving_pid};
pub use routing::state_file::saved_routes;
pub use system::{
    port_holder::{holder_of, stranger_at},
    process::ProgramId,
};
pub use transport::{gates::boot_time, tunnels::TunnelOptions};

use certificates::server::Certificates;
use control::{draining::Draining, hand_over, server::Server, socket::Control};
use endpoints::hub::Hub;
use mainstay_drivers::engine::Engine;
use mainstay_model::{Result, Time};
use routing::state_file::Saved;
use std::{
    fs::DirBuilder,
    os::{fd::OwnedFd, unix::fs::DirBuilderExt},
    path::PathBuf,
    sync::Arc,
};
use tokio_util::sync::CancellationToken;

/// Descriptors kept free for listeners, threads, the control socket, the state file and the log.
const RESERVED_DESCRIPTORS: u64 = 128;

#[derive(Clone)]
pub struct Options {
    /// The control socket. Its directory is made (0700) where it is missing.
    pub socket: PathBuf,
    /// Where routes are kept, so that a restarted gateway serves at once. The connection logs are in a directory beside it.
    pub state_file: PathBuf,
    pub clock: fn() -> Time,
    /// Most sessions, waiting and open together; lowered to what the descriptor limit allows.
    pub max_sessions: usize,
    /// Without it clients speak plain text only.
    pub tls: Option<TlsOptions>,
    /// Without it all nodes are on this host.
    pub tunnels: Option<TunnelOptions>,
    /// Those whose sessions can be followed.
    pub engines: Vec<Arc<dyn Engine>>,
}

/// Serves until `shutdown`, then stops accepting and ends every session. Fails with a conflict
/// where another gateway owns the socket; a port that is held is a problem in the status and no
/// reason to fail. It also returns after it was replaced and its last connection has ended.
pub async fn run(options: Options, shutdown: CancellationToken) -> Result<()> {
    start(options, vec![], shutdown).await
}

/// As [`run`], in place of the gateway that serves now. That one keeps its connections, and serves on if this fails. A gateway that
/// is too old to hand over is ended with its connections.
pub async fn replace(options: Options, shutdown: CancellationToken) -> Result<()> {
    if Client::new(&options.socket).describe().await?.is_none() {
        // This raises the limit of open files.
        affordable(options.max_sessions);
        let sockets = hand_over::take_by_force(&options.socket).await?;
        return start(options, sockets, shutdown).await;
    }
    let (hub, certificates) = open(&options, Saved::empty(&options.state_file))?;
    let _threads = hub.network.threads.stop.clone().drop_guard();
    let (control, draining) = hand_over::take(&options.socket, &hub).await?;
    tracing::info!("process {} has replaced the gateway at {}", std::process::id(), options.socket.display());
    serve(hub, certificates, control, draining, shutdown).await
}

async fn start(options: Options, sockets: Vec<OwnedFd>, shutdown: CancellationToken) -> Result<()> {
    let control = Control::bind(&options.socket).await?;
    control::draining::remove_stale_sockets(&options.socket);
    let (saved, routes) = Saved::load(&options.state_file)?;
    let (hub, certificates) = open(&options, saved)?;
    let _threads = hub.network.threads.stop.clone().drop_guard();
    hub.network.listening.inherit(sockets);
    hub.restore(routes).await;
    tracing::info!("the gateway is running; its control socket is {}", options.socket.display());
    serve(hub, certificates, control, Draining::default(), shutdown).await
}

fn open(options: &Options, saved: Saved) -> Result<(Arc<Hub>, Arc<Certificates>)> {
    let certificates = Certificates::open(options.tls.clone());
    let network = transport::tunnels::Network::open(options.tunnels.clone())?;
    let log_dir = options.state_file.with_file_name("connections");
    // It may exist, and a full disk must not keep clients out. A log that cannot be saved is reported then.
    let _ = DirBuilder::new().mode(0o700).create(&log_dir);
    let max_sessions = affordable(options.max_sessions);
    let hub = Hub::new(saved, max_sessions, certificates.clone(), network, options.engines.clone(), log_dir, options.clock);
    Ok((Arc::new(hub), certificates))
}

async fn serve(
    hub: Arc<Hub>,
    certificates: Arc<Certificates>,
    control: Control,
    draining: Draining,
    shutdown: CancellationToken,
) -> Result<()> {
    let network = &hub.network;
    let server = Server::new(hub.clone(), draining, &control);
    // Kept until all is closed, so that no other gateway starts before.
    let mut control = Some(control);
    network.listening.start();
    let upkeep =
        async { tokio::join!(certificates.follow(), network.keep_listening(), network.gates.keep_frozen(), hub.keep_saving_logs()) };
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

/// The sessions this process has descriptors for, after raising the soft limit to the hard one.
fn affordable(wanted: usize) -> usize {
    use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
    let limit = getrlimit(Resource::Nofile);
    let raised = setrlimit(Resource::Nofile, Rlimit { current: limit.maximum, maximum: limit.maximum }).is_ok();
    let descriptors = if raised { limit.maximum } else { limit.current };
    let room = descriptors.map_or(wanted as u64, |d| d.saturating_sub(RESERVED_DESCRIPTORS) / 2);
    if room < wanted as u64 {
        tracing::warn!("the limit of open files allows {room} sessions, not {wanted}; raise it (LimitNOFILE) for more");
    }
    room.clamp(1, wanted.max(1) as u64) as usize
}
