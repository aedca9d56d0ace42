//! How a new gateway replaces the serving one without refusing a connection.
//!
//! The serving gateway blocks all calls, and sends its sockets and an [`Offer`]. The new one opens
//! everything, accepts nothing yet, and sends [`Step::Ready`]. Only [`Step::Go`] swaps the roles:
//! after any earlier failure, the serving gateway continues.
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
use serde::{Deserialize, Serialize};
use std::{
    os::fd::AsFd,
    path::{Path, PathBuf},
    time::Duration,
};
use tokio::{io::BufReader, net::UnixStream, time::timeout};

/// How long the new gateway may take to get ready. Calls, including lease renewals, are blocked
/// meanwhile.
const READY_TIMEOUT: Duration = Duration::from_secs(2);
/// How long the new gateway waits for the whole hand-over. The serving one first saves its logs and
/// waits for running calls.
const OFFER_TIMEOUT: Duration = Duration::from_secs(30);

/// The state of the serving gateway. These file descriptors are sent before it: the control socket,
/// its lock, the sender's pidfd, the pidfd and the lifeline of each draining gateway, and then the
/// listening sockets.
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

/// The sockets that a replaced gateway keeps while it drains, that is, while it serves its
/// remaining connections.
pub(super) struct DrainHandles {
    pub(super) socket: Socket,
    /// This connection closes when no serving gateway is left.
    pub(super) lifeline: UnixStream,
}

/// Runs the serving gateway's side of a hand-over. No call may be running. After an error, this
/// gateway still serves.
pub(super) async fn transfer_to(
    successor: UnixStream,
    hub: &Hub,
    control: &Control,
    draining: &Draining,
) -> Result<DrainHandles> {
    let socket = Socket::bind(&new_socket_path(&control.socket.path))?;
    let mut successor = BufReader::new(successor);
    let offered =
        timeout(READY_TIMEOUT, send_offer(&mut successor, hub, control, draining, &socket.path))
            .await;
    offered.map_err(|_| {
        Error::timed_out(format!(
            "the new gateway was not ready within {} s",
            READY_TIMEOUT.as_secs()
        ))
    })??;
    // From `Go` on, only the successor may save the gates, and freeze a node whose lease has
    // expired.
    hub.network.gates.set_passive(true).await;
    if let Err(e) = protocol::send(&mut successor, Step::Go).await {
        hub.network.gates.set_passive(false).await;
        return Err(e);
    }
    draining.forget_all();
    Ok(DrainHandles { socket, lifeline: successor.into_inner() })
}

/// Sends the file descriptors and the [`Offer`], and waits until the successor is ready.
/// `accept_offer` takes the descriptors in the same order.
async fn send_offer(
    successor: &mut BufReader<UnixStream>,
    hub: &Hub,
    control: &Control,
    draining: &Draining,
    socket: &Path,
) -> Result<()> {
    let this_process = Process::open(own_pid())?;
    let predecessors = draining.all();
    let listeners = hub.network.listening.sockets();
    let mut files =
        vec![control.socket.listener.as_fd(), control.lock.as_fd(), this_process.pidfd.as_fd()];
    for gateway in &predecessors {
        files.extend([gateway.process.pidfd.as_fd(), gateway.lifeline.as_fd()]);
    }
    for listener in &listeners {
        files.push(listener.as_fd());
    }
    descriptors::send(successor.get_ref(), &files).await?;
    let gates = hub.network.gates.in_force().await;
    let offer = Offer {
        sender: Member { pid: this_process.pid, socket: socket.into() },
        draining: predecessors
            .iter()
            .map(|gateway| Member { pid: gateway.process.pid, socket: gateway.socket.clone() })
            .collect(),
        routes: hub.routes(),
        tunnels: hub.network.table(),
        gates,
    };
    protocol::send(successor, offer).await?;
    expect_step(successor, Step::Ready).await
}

/// Runs the new gateway's side of a hand-over. On success, this gateway is the serving one.
pub(crate) async fn take(path: &Path, hub: &Hub) -> Result<(Control, Draining)> {
    let taken = timeout(OFFER_TIMEOUT, accept_offer(path, hub)).await;
    let (mut control, draining) = taken
        .map_err(|_| Error::timed_out("the serving gateway has not handed over in time"))??;
    control.claim();
    if let Err(e) = draining.end_surplus().await {
        tracing::error!("{e}");
    }
    Ok((control, draining))
}

/// Requests the hand-over, and opens the offered routes and tunnels in `hub`. Returns after
/// [`Step::Go`].
async fn accept_offer(path: &Path, hub: &Hub) -> Result<(Control, Draining)> {
    let mut stream = UnixStream::connect(path).await?;
    protocol::send(&mut stream, Call::HandOver).await?;
    let mut files = descriptors::receive(&stream).await?.into_iter();
    let mut predecessor = BufReader::new(stream);
    let offer: Offer =
        protocol::receive(&mut predecessor, MAX_REPLY_BYTES).await?.ok_or_else(aborted)?;

    let mut next_file = || files.next().ok_or_else(aborted);
    let control = Control::inherit(path, next_file()?, next_file()?)?;
    let sender = Process { pid: offer.sender.pid, pidfd: next_file()? };
    let mut gateways = vec![];
    for Member { pid, socket } in offer.draining {
        let process = Process { pid, pidfd: next_file()? };
        gateways.push(Predecessor { process, socket, lifeline: next_file()? });
    }
    let lifeline = predecessor.get_ref().as_fd().try_clone_to_owned()?;
    gateways.push(Predecessor { process: sender, socket: offer.sender.socket, lifeline });
    hub.network.listening.inherit(files.collect());
    hub.inherit(offer.routes, offer.tunnels).await?;

    protocol::send(&mut predecessor, Step::Ready).await?;
    expect_step(&mut predecessor, Step::Go).await?;
    hub.network.gates.inherit(offer.gates).await;
    Ok((control, Draining::new(gateways)))
}

async fn expect_step(stream: &mut BufReader<UnixStream>, step: Step) -> Result<()> {
    let received: Option<Step> = protocol::receive(stream, MAX_REPLY_BYTES).await?;
    if received == Some(step) { Ok(()) } else { Err(aborted()) }
}

fn aborted() -> Error {
    Error::unavailable(ErrorCode::GatewayDown, "the other gateway has broken off the hand-over")
}
