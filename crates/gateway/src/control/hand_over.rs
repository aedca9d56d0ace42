//! How a new gateway replaces the serving one without refusing a connection.
//!
//! The serving gateway holds back all calls, and sends its sockets and an [`Offer`]. The new one
//! opens everything, accepts nothing yet, and says [`Step::Ready`]. Only [`Step::Go`] changes the
//! roles: after any failure before it, the serving gateway goes on.
//!
//! Gateways of different versions take part in this, so fields and files are only ever added.

use super::{
    draining::{Draining, Predecessor, new_socket_path},
    protocol::{self, Call, MAX_REPLY_BYTES},
    socket::{Control, Socket},
};
use crate::{
    endpoints::hub::Hub,
    system::{
        descriptors,
        process::{Process, own_pid},
    },
    transport::gates::GatesInForce,
};
use mainstay_model::{Error, ErrorCode, Result, fleet::TunnelConfig, route::ClusterRoute};
use rustix::process::Signal;
use serde::{Deserialize, Serialize};
use std::{
    os::fd::{AsFd, OwnedFd},
    path::{Path, PathBuf},
    time::Duration,
};
use tokio::{io::BufReader, net::UnixStream, time::timeout};

/// Calls are held back for at most this long, and among them are the renewals of leases.
const READY_LIMIT: Duration = Duration::from_secs(2);
/// The serving gateway first saves its logs, and waits for the calls that are under way.
const OFFER_LIMIT: Duration = Duration::from_secs(30);
/// How long a gateway that cannot hand over may take to end.
const END_LIMIT: Duration = Duration::from_secs(5);

/// The files come before it: the control socket, its lock, the sender's pidfd, the pidfd and the
/// lifeline of each draining gateway, and then the listening sockets.
#[derive(Serialize, Deserialize)]
struct Offer {
    sender: Member,
    draining: Vec<Member>,
    routes: Vec<ClusterRoute>,
    tunnels: TunnelConfig,
    gates: GatesInForce,
}

/// A gateway, and the socket at which it answers while it drains.
#[derive(Serialize, Deserialize)]
struct Member {
    pid: i32,
    socket: PathBuf,
}

#[derive(PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Step {
    Ready,
    Go,
}

/// What a gateway has after it was replaced.
pub(super) struct DrainHandles {
    pub(super) socket: Socket,
    /// It is closed when no gateway serves any more.
    pub(super) lifeline: UnixStream,
}

/// The serving gateway's part. No call may be under way. After an error this gateway still serves.
pub(super) async fn give(
    successor: UnixStream,
    hub: &Hub,
    control: &Control,
    draining: &Draining,
) -> Result<DrainHandles> {
    let socket = Socket::bind(&new_socket_path(&control.socket.path))?;
    let mut successor = BufReader::new(successor);
    let offered =
        timeout(READY_LIMIT, offer(&mut successor, hub, control, draining, &socket.path)).await;
    offered.map_err(|_| {
        Error::timed_out(format!(
            "the new gateway was not ready within {} s",
            READY_LIMIT.as_secs()
        ))
    })??;
    hub.network.gates.set_passive(true).await;
    if let Err(e) = protocol::send(&mut successor, Step::Go).await {
        hub.network.gates.set_passive(false).await;
        return Err(e);
    }
    draining.forget_all();
    Ok(DrainHandles { socket, lifeline: successor.into_inner() })
}

async fn offer(
    successor: &mut BufReader<UnixStream>,
    hub: &Hub,
    control: &Control,
    draining: &Draining,
    socket: &Path,
) -> Result<()> {
    let own = Process::open(own_pid())?;
    let older = draining.all();
    let listeners = hub.network.listening.sockets();
    let mut files = vec![control.socket.listener.as_fd(), control.lock.as_fd(), own.pidfd.as_fd()];
    for gateway in &older {
        files.extend([gateway.process.pidfd.as_fd(), gateway.lifeline.as_fd()]);
    }
    for listener in &listeners {
        files.push(listener.as_fd());
    }
    descriptors::send(successor.get_ref(), &files).await?;
    let gates = hub.network.gates.in_force().await;
    let offer = Offer {
        sender: Member { pid: own.pid, socket: socket.into() },
        draining: older
            .iter()
            .map(|gateway| Member { pid: gateway.process.pid, socket: gateway.socket.clone() })
            .collect(),
        routes: hub.routes(),
        tunnels: hub.network.table(),
        gates,
    };
    protocol::send(successor, offer).await?;
    expect(successor, Step::Ready).await
}

/// The new gateway's part. It returns when this gateway is the serving one.
pub(crate) async fn take(path: &Path, hub: &Hub) -> Result<(Control, Draining)> {
    let taken = timeout(OFFER_LIMIT, accept_offer(path, hub)).await;
    let (mut control, draining) = taken
        .map_err(|_| Error::timed_out("the serving gateway has not handed over in time"))??;
    control.claim();
    if let Err(e) = draining.end_surplus().await {
        tracing::error!("{e}");
    }
    Ok((control, draining))
}

async fn accept_offer(path: &Path, hub: &Hub) -> Result<(Control, Draining)> {
    let mut stream = UnixStream::connect(path).await?;
    protocol::send(&mut stream, Call::HandOver).await?;
    let mut files = descriptors::receive(&stream).await?.into_iter();
    let mut former = BufReader::new(stream);
    let offer: Offer =
        protocol::receive(&mut former, MAX_REPLY_BYTES).await?.ok_or_else(broken_off)?;

    let mut next_file = || files.next().ok_or_else(broken_off);
    let control = Control::inherit(path, next_file()?, next_file()?)?;
    let sender = Process { pid: offer.sender.pid, pidfd: next_file()? };
    let mut gateways = vec![];
    for Member { pid, socket } in offer.draining {
        let process = Process { pid, pidfd: next_file()? };
        gateways.push(Predecessor { process, socket, lifeline: next_file()? });
    }
    let lifeline = former.get_ref().as_fd().try_clone_to_owned()?;
    gateways.push(Predecessor { process: sender, socket: offer.sender.socket, lifeline });
    hub.network.listening.inherit(files.collect());
    hub.inherit(offer.routes, offer.tunnels).await?;

    protocol::send(&mut former, Step::Ready).await?;
    expect(&mut former, Step::Go).await?;
    hub.network.gates.inherit(offer.gates).await;
    Ok((control, Draining::new(gateways)))
}

/// Ends a gateway that cannot hand over, with its connections. Returns its listening sockets if the
/// kernel allows copying them, so that new connections wait and are not refused.
pub(crate) async fn take_by_force(path: &Path) -> Result<Vec<OwnedFd>> {
    let listener = UnixStream::connect(path).await?.peer_cred()?;
    let pid =
        listener.pid().ok_or_else(|| Error::internal("the serving gateway has no process ID"))?;
    let former = Process::open(pid)?;
    let mut sockets = former.copy_listeners().unwrap_or_else(|e| {
        tracing::warn!("the sockets of process {pid} cannot be copied, so new connections are refused for a moment: {e}");
        vec![]
    });
    // A copy of its control socket would keep callers waiting.
    sockets.retain(|socket| {
        rustix::net::sockopt::socket_domain(socket) != Ok(rustix::net::AddressFamily::UNIX)
    });
    tracing::warn!(
        "the gateway of an earlier version (process {pid}) is ended with its connections"
    );
    former.end(Signal::TERM, END_LIMIT).await?;
    former.end(Signal::KILL, END_LIMIT).await?;
    Ok(sockets)
}

async fn expect(from: &mut BufReader<UnixStream>, step: Step) -> Result<()> {
    let said: Option<Step> = protocol::receive(from, MAX_REPLY_BYTES).await?;
    if said == Some(step) { Ok(()) } else { Err(broken_off()) }
}

fn broken_off() -> Error {
    Error::unavailable(ErrorCode::GatewayDown, "the other gateway has broken off the hand-over")
}
