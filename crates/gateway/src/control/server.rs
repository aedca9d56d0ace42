//! The calls that the gateway answers, first as the serving one and then while it drains.
//!
//! One gateway *serves*: it owns the control socket and accepts clients. After a *hand-over* to a
//! successor it *drains*: it keeps its open connections, and the successor *mirrors* each routing
//! change to it.

use super::{
    client::Client,
    draining::{ChangeKind, Draining},
    hand_over::{self, DrainHandles},
    protocol::{self, Call, ControlResult, Description, MAX_REQUEST_BYTES, RoutingChange},
    socket::{Control, Socket},
};
use crate::{
    endpoints::hub::Hub,
    system::process::{ProgramId, own_pid},
};
use mainstay_model::{
    ClusterId, Error, ErrorKind, Result,
    connection::ConnectionReport,
    route::{MovedSessions, RouteStatus},
};
use serde::Serialize;
use serde_json::Value;
use std::{collections::BTreeMap, convert::Infallible, net::SocketAddr, sync::Arc, time::Duration};
use tokio::{
    io::{AsyncReadExt, BufReader},
    net::UnixStream,
    sync::{RwLock, RwLockWriteGuard, Semaphore, mpsc},
    time::{Instant, sleep, timeout},
};

/// The agent needs one connection; the rest is for operators.
const MAX_CALLERS: usize = 32;
/// A caller that is idle for this long is disconnected.
const IDLE_TIMEOUT: Duration = Duration::from_secs(60);
/// How long a hand-over waits for a moment without calls.
const QUIET_TIMEOUT: Duration = Duration::from_secs(15);
/// A draining gateway exits when two checks in a row find no connection. The delay leaves time to
/// count the sessions that a promotion has moved.
const DRAINED_CHECK_INTERVAL: Duration = Duration::from_secs(1);

pub(crate) struct Server {
    hub: Arc<Hub>,
    pub(crate) draining: Draining,
    /// Each call at the control socket holds it for reading, and a hand-over for writing.
    calls: RwLock<()>,
    /// A client of whichever gateway serves now.
    serving: Client,
}

/// The kind of caller, which depends on the socket.
#[derive(Clone)]
enum Caller {
    /// A caller at the control socket. A connection that requests a hand-over goes to this channel.
    Anyone(mpsc::Sender<UnixStream>),
    /// A newer gateway, at the socket of a draining one.
    Successor,
}

impl Server {
    pub(crate) fn new(hub: Arc<Hub>, draining: Draining, control: &Control) -> Arc<Server> {
        Arc::new(Server {
            hub,
            draining,
            calls: RwLock::new(()),
            serving: Client::new(&control.socket.path),
        })
    }

    /// Returns when another gateway has replaced this one, and this one has drained. `control` is
    /// `None` from the replacement on.
    pub(crate) async fn serve(self: &Arc<Self>, control: &mut Option<Control>) {
        let Some(serving) = control.as_ref() else { return };
        let (successors, requests) = mpsc::channel(1);
        let (replaced, no_calls) = tokio::select! {
            never = self.accept(&serving.socket, Caller::Anyone(successors), MAX_CALLERS) => match never {},
            replaced = self.wait_until_replaced(serving, requests) => replaced,
        };
        // The socket's file belongs to the successor, so the drop must not remove it.
        if let Some(transferred) = control.as_mut() {
            transferred.socket.owns_file = false;
        }
        *control = None;
        self.hub.begin_draining().await;
        drop(no_calls);
        tracing::info!(
            "process {} was replaced by a new gateway, and ends with its last connection",
            own_pid()
        );
        let DrainHandles { socket, mut lifeline } = replaced;
        tokio::select! {
            biased;
            _ = lifeline.read_u8() => tracing::info!("process {} ends, as the serving gateway has let it go", own_pid()),
            () = self.wait_until_drained() => tracing::info!("process {} ends, as it has no more connections", own_pid()),
            // A rejected call gets this gateway killed, so it allows more callers than the serving
            // one can have.
            never = self.accept(&socket, Caller::Successor, 4 * MAX_CALLERS) => match never {},
        }
    }

    /// Tries a hand-over for each request until one succeeds. The returned guard still blocks all
    /// calls.
    async fn wait_until_replaced(
        &self,
        control: &Control,
        mut requests: mpsc::Receiver<UnixStream>,
    ) -> (DrainHandles, RwLockWriteGuard<'_, ()>) {
        while let Some(successor) = requests.recv().await {
            self.hub.save_logs().await;
            let Some(no_calls) = self.wait_until_quiet().await else {
                tracing::warn!(
                    "this gateway was not replaced, as calls were under way all the time"
                );
                continue;
            };
            match hand_over::transfer_to(successor, &self.hub, control, &self.draining).await {
                Ok(replaced) => return (replaced, no_calls),
                Err(e) => tracing::warn!(
                    inside = e.internal_detail,
                    "this gateway was not replaced, and goes on: {e}"
                ),
            }
        }
        std::future::pending().await
    }

    /// Waits until no call is running, and blocks new ones. It polls instead of queueing for the
    /// lock: a writer that queued behind a long pause of sessions would delay lease renewals.
    async fn wait_until_quiet(&self) -> Option<RwLockWriteGuard<'_, ()>> {
        let deadline = Instant::now() + QUIET_TIMEOUT;
        while Instant::now() < deadline {
            if let Ok(no_calls) = self.calls.try_write() {
                return Some(no_calls);
            }
            sleep(Duration::from_millis(2)).await;
        }
        None
    }

    async fn wait_until_drained(&self) {
        let mut idle_checks = 0;
        while idle_checks < 2 {
            sleep(DRAINED_CHECK_INTERVAL).await;
            // The lock is free if no call is running.
            let is_idle =
                self.hub.network.threads.connections() == 0 && self.calls.try_write().is_ok();
            idle_checks = if is_idle { idle_checks + 1 } else { 0 };
        }
    }

    async fn accept(
        self: &Arc<Self>,
        socket: &Socket,
        caller: Caller,
        max_callers: usize,
    ) -> Infallible {
        let permits = Arc::new(Semaphore::new(max_callers));
        loop {
            let stream = socket.accept().await;
            // The semaphore is never closed. Without a permit, the caller is disconnected.
            let Ok(permit) = permits.clone().try_acquire_owned() else { continue };
            let server = self.clone();
            let caller = caller.clone();
            tokio::spawn(async move {
                let _permit = permit;
                server.serve_caller(stream, caller).await;
            });
        }
    }

    async fn serve_caller(&self, stream: UnixStream, caller: Caller) {
        let mut stream = BufReader::new(stream);
        loop {
            let received =
                timeout(IDLE_TIMEOUT, protocol::receive::<Call>(&mut stream, MAX_REQUEST_BYTES))
                    .await;
            let call = match received {
                Ok(Ok(Some(call))) => call,
                Ok(Err(error)) => {
                    let _ = protocol::send(&mut stream, ControlResult::Error(error)).await;
                    return;
                }
                Ok(Ok(None)) | Err(_) => return,
            };
            let answered = match (call, &caller) {
                (Call::HandOver, Caller::Anyone(successors)) => {
                    // If another hand-over is already queued, this caller is disconnected.
                    let _ = successors.try_send(stream.into_inner());
                    return;
                }
                (call, Caller::Anyone(_)) => self.answer_or_forward(call).await,
                (Call::Mirror(change), Caller::Successor) => {
                    self.apply(change.clone()).await.and_then(|_| to_json(change))
                }
                (call, Caller::Successor) => self.answer(call).await,
            };
            let outcome = answered.map_or_else(ControlResult::Error, ControlResult::Ok);
            if !matches!(
                timeout(IDLE_TIMEOUT, protocol::send(&mut stream, outcome)).await,
                Ok(Ok(()))
            ) {
                return;
            }
        }
    }

    /// Answers the call, or forwards it to the serving gateway if the caller connected before a
    /// hand-over.
    async fn answer_or_forward(&self, call: Call) -> Result<Value> {
        let _no_hand_over = self.calls.read().await;
        if self.hub.network.listening.is_draining() {
            self.serving.call(call).await
        } else {
            self.answer(call).await
        }
    }

    async fn answer(&self, call: Call) -> Result<Value> {
        match call {
            Call::Set(route) => self.change(RoutingChange::Set(route)).await,
            Call::Remove(cluster) => self.change(RoutingChange::Remove(cluster)).await,
            Call::SetTunnels(table) => self.change(RoutingChange::SetTunnels(table)).await,
            Call::SetGates(node, gates) => self.change(RoutingChange::SetGates(node, gates)).await,
            Call::SetNodeCertificates(cluster, certificates) => {
                self.hub.certificates.nodes.update(&cluster, certificates).and_then(to_json)
            }
            Call::PauseSessions { ref cluster, ref verifiers, within_ms } => {
                let (paused, ()) = tokio::join!(
                    self.hub.pause_sessions(cluster, verifiers.clone(), within_ms),
                    self.draining.pause(&call)
                );
                paused.and_then(to_json)
            }
            Call::TakeClosedCount(address) => {
                to_json(self.hub.network.gates.take_closed_count(address))
            }
            Call::MovedSessions(cluster) => self.moved_sessions(&cluster).await.and_then(to_json),
            Call::Connections(cluster) => self.connections(&cluster).await.and_then(to_json),
            Call::Status => self.status().await.and_then(to_json),
            Call::Ping => to_json(protocol::REVISION),
            Call::Describe => self.describe().await.and_then(to_json),
            Call::EndDraining => {
                self.draining.end_all("that was requested").await.and_then(to_json)
            }
            Call::EndDrainingOf { cluster, nodes } => {
                self.end_draining_of(cluster, &nodes).await.and_then(to_json)
            }
            Call::HandOver | Call::Mirror(_) => {
                Err(Error::malformed("this call is meant for another socket of the gateway"))
            }
        }
    }

    /// Applies the change here, and then mirrors it to the draining gateways.
    async fn change(&self, change: RoutingChange) -> Result<Value> {
        let kind = match change {
            RoutingChange::SetGates(..) => ChangeKind::Gates,
            _ => ChangeKind::Routes,
        };
        let _in_order = self.draining.lock_order(kind).await;
        let applied = self.apply(change.clone()).await;
        // A route is active even if its old sessions did not end in time.
        let is_active = applied.as_ref().err().is_none_or(|e| e.kind == ErrorKind::TimedOut);
        if is_active {
            self.draining.mirror(&change).await?;
        }
        applied
    }

    async fn apply(&self, change: RoutingChange) -> Result<Value> {
        match change {
            RoutingChange::Set(route) => self.hub.set(*route).await.and_then(to_json),
            RoutingChange::Remove(cluster) => self.hub.remove(&cluster).await.and_then(to_json),
            RoutingChange::SetTunnels(table) => self.hub.set_tunnels(table).await.and_then(to_json),
            RoutingChange::SetGates(node, gates) => {
                self.hub.network.gates.set(node, gates).await.and_then(to_json)
            }
        }
    }

    /// Removes the cluster's route and tunnels from the draining gateways. They get no new
    /// connections, so they need neither.
    async fn end_draining_of(&self, cluster: ClusterId, nodes: &[SocketAddr]) -> Result<()> {
        let _in_order = self.draining.lock_order(ChangeKind::Routes).await;
        let mut table = self.hub.network.table();
        table.outbound.retain(|tunnel| tunnel.cluster != cluster);
        table.inbound.retain(|tunnel| !nodes.contains(&tunnel.address));
        self.draining.mirror(&RoutingChange::Remove(cluster)).await?;
        self.draining.mirror(&RoutingChange::SetTunnels(table)).await
    }

    async fn describe(&self) -> Result<Description> {
        let draining = self.draining.describe().await?;
        Ok(Description {
            pid: own_pid(),
            program: ProgramId::own(),
            connections: self.hub.network.threads.connections(),
            draining,
        })
    }

    async fn status(&self) -> Result<BTreeMap<ClusterId, RouteStatus>> {
        let from_draining =
            self.draining.replies::<BTreeMap<ClusterId, RouteStatus>>(Call::Status).await?;
        let mut merged = self.hub.status();
        for (cluster, status) in from_draining.into_iter().flatten() {
            merged.entry(cluster).and_modify(|local| add_sessions(local, status));
        }
        Ok(merged)
    }

    /// Merges the open connections of all gateways. The log needs no merging, because this gateway
    /// has read what the others saved.
    async fn connections(&self, cluster: &ClusterId) -> Result<ConnectionReport> {
        let from_draining =
            self.draining.replies::<ConnectionReport>(Call::Connections(cluster.clone())).await?;
        let mut merged = self.hub.connections(cluster);
        for report in from_draining {
            merged.open.extend(report.open);
            merged.tunnels.extend(report.tunnels);
        }
        Ok(merged)
    }

    async fn moved_sessions(&self, cluster: &ClusterId) -> Result<Option<MovedSessions>> {
        let from_draining =
            self.draining.replies::<Option<MovedSessions>>(Call::MovedSessions(cluster.clone()));
        let (local, from_draining) = tokio::join!(self.hub.moved_sessions(cluster), from_draining);
        Ok(from_draining?.into_iter().flatten().chain(local).reduce(MovedSessions::merge))
    }
}

/// Adds the sessions and the traffic of a draining gateway.
fn add_sessions(status: &mut RouteStatus, from_draining: RouteStatus) {
    status.read_write_sessions += from_draining.read_write_sessions;
    status.read_only_sessions += from_draining.read_only_sessions;
    status.waiting += from_draining.waiting;
    // The sessions by client address are known only if both gateways list them.
    status.peers = status.peers.take().zip(from_draining.peers).map(|(mut peers, more_peers)| {
        for (peer, sessions) in more_peers {
            *peers.entry(peer).or_default() += sessions;
        }
        peers
    });
    for (node, more_traffic) in from_draining.traffic {
        let traffic = status.traffic.entry(node).or_default();
        traffic.received += more_traffic.received;
        traffic.sent += more_traffic.sent;
    }
}

fn to_json(value: impl Serialize) -> Result<Value> {
    serde_json::to_value(value).map_err(Error::internal)
}
