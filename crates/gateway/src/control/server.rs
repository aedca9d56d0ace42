//! The calls that the gateway answers, first as the serving one and then while it drains.

use super::{
    client::Client,
    draining::Draining,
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

/// The agent needs one; more are people who look.
const MAX_CALLERS: usize = 32;
/// A caller that says nothing for so long is let go.
const IDLE_LIMIT: Duration = Duration::from_secs(60);
/// How long a hand-over waits for a moment without calls.
const QUIET_LIMIT: Duration = Duration::from_secs(15);
/// A draining gateway ends when it had no connection at two looks in a row. Its sessions of a
/// promotion are counted meanwhile.
const DRAINED_LOOK: Duration = Duration::from_secs(1);

pub(crate) struct Server {
    hub: Arc<Hub>,
    pub(crate) draining: Draining,
    /// Each call at the control socket holds it for reading, and a hand-over for writing.
    calls: RwLock<()>,
    /// Reaches whichever gateway serves.
    serving: Client,
}

/// Who calls, which depends on the socket.
#[derive(Clone)]
enum Caller {
    /// At the control socket. The connections of those that ask for a hand-over are sent on.
    Anyone(mpsc::Sender<UnixStream>),
    /// At the socket of a draining gateway.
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
        let (successors, asking) = mpsc::channel(1);
        let (replaced, no_calls) = tokio::select! {
            never = self.accept(&serving.socket, Caller::Anyone(successors), MAX_CALLERS) => match never {},
            replaced = self.until_replaced(serving, asking) => replaced,
        };
        if let Some(given) = control.as_mut() {
            given.socket.is_own = false;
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
            () = self.until_drained() => tracing::info!("process {} ends, as it has no more connections", own_pid()),
            // A call that finds no room ends this gateway, so there is more than the serving one
            // can use.
            never = self.accept(&socket, Caller::Successor, 4 * MAX_CALLERS) => match never {},
        }
    }

    async fn until_replaced(
        &self,
        control: &Control,
        mut asking: mpsc::Receiver<UnixStream>,
    ) -> (DrainHandles, RwLockWriteGuard<'_, ()>) {
        while let Some(successor) = asking.recv().await {
            self.hub.save_logs().await;
            let Some(no_calls) = self.until_quiet().await else {
                tracing::warn!(
                    "this gateway was not replaced, as calls were under way all the time"
                );
                continue;
            };
            match hand_over::give(successor, &self.hub, control, &self.draining).await {
                Ok(replaced) => return (replaced, no_calls),
                Err(e) => tracing::warn!(
                    inside = e.internal_detail,
                    "this gateway was not replaced, and goes on: {e}"
                ),
            }
        }
        std::future::pending().await
    }

    /// It does not queue for the lock: behind a long pause of sessions, that would hold up the
    /// renewals of leases.
    async fn until_quiet(&self) -> Option<RwLockWriteGuard<'_, ()>> {
        let deadline = Instant::now() + QUIET_LIMIT;
        while Instant::now() < deadline {
            if let Ok(no_calls) = self.calls.try_write() {
                return Some(no_calls);
            }
            sleep(Duration::from_millis(2)).await;
        }
        None
    }

    async fn until_drained(&self) {
        let mut idle_looks = 0;
        while idle_looks < 2 {
            sleep(DRAINED_LOOK).await;
            let is_idle =
                self.hub.network.threads.connections() == 0 && self.calls.try_write().is_ok();
            idle_looks = if is_idle { idle_looks + 1 } else { 0 };
        }
    }

    async fn accept(self: &Arc<Self>, socket: &Socket, caller: Caller, most: usize) -> Infallible {
        let room = Arc::new(Semaphore::new(most));
        loop {
            let stream = socket.accept().await;
            // The semaphore is never closed; without room the caller is hung up on.
            let Ok(place) = room.clone().try_acquire_owned() else { continue };
            let server = self.clone();
            let caller = caller.clone();
            tokio::spawn(async move {
                let _place = place;
                server.converse(stream, caller).await;
            });
        }
    }

    async fn converse(&self, stream: UnixStream, caller: Caller) {
        let mut stream = BufReader::new(stream);
        loop {
            let received =
                timeout(IDLE_LIMIT, protocol::receive::<Call>(&mut stream, MAX_REQUEST_BYTES))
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
                    // While others wait for a hand-over, this caller is hung up on.
                    let _ = successors.try_send(stream.into_inner());
                    return;
                }
                (call, Caller::Anyone(_)) => self.answer_or_pass_on(call).await,
                (Call::Mirror(change), Caller::Successor) => {
                    self.apply(change.clone()).await.and_then(|_| to_json(change))
                }
                (call, Caller::Successor) => self.answer(call).await,
            };
            let outcome = answered.map_or_else(ControlResult::Error, ControlResult::Ok);
            if !matches!(
                timeout(IDLE_LIMIT, protocol::send(&mut stream, outcome)).await,
                Ok(Ok(()))
            ) {
                return;
            }
        }
    }

    /// A caller that has connected before a hand-over means the gateway that serves now.
    async fn answer_or_pass_on(&self, call: Call) -> Result<Value> {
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
            Call::PauseSessions { ref cluster, ref verifiers, within_ms } => {
                let (paused, ()) = tokio::join!(
                    self.hub.pause_sessions(cluster, verifiers.clone(), within_ms),
                    self.draining.pause(&call)
                );
                paused.and_then(to_json)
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

    async fn change(&self, change: RoutingChange) -> Result<Value> {
        let _in_order =
            self.draining.keep_order(matches!(change, RoutingChange::SetGates(..))).await;
        let applied = self.apply(change.clone()).await;
        // A route is in force also if its sessions have not ended in time.
        let is_in_force = applied.as_ref().err().is_none_or(|e| e.kind == ErrorKind::TimedOut);
        if is_in_force {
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

    /// The draining gateways get no new connections, so they can do without the cluster's route and
    /// its tunnels.
    async fn end_draining_of(&self, cluster: ClusterId, nodes: &[SocketAddr]) -> Result<()> {
        let _in_order = self.draining.keep_order(false).await;
        let mut table = self.hub.network.table();
        table.outbound.retain(|far| far.cluster != cluster);
        table.inbound.retain(|near| !nodes.contains(&near.address));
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
        let older = self.draining.replies::<BTreeMap<ClusterId, RouteStatus>>(Call::Status).await?;
        let mut all = self.hub.status();
        for (cluster, status) in older.into_iter().flatten() {
            all.entry(cluster).and_modify(|own| add_sessions(own, status));
        }
        Ok(all)
    }

    /// The log is this gateway's alone: it has read what the others had saved.
    async fn connections(&self, cluster: &ClusterId) -> Result<ConnectionReport> {
        let older =
            self.draining.replies::<ConnectionReport>(Call::Connections(cluster.clone())).await?;
        let mut all = self.hub.connections(cluster);
        for report in older {
            all.open.extend(report.open);
            all.tunnels.extend(report.tunnels);
        }
        Ok(all)
    }

    async fn moved_sessions(&self, cluster: &ClusterId) -> Result<Option<MovedSessions>> {
        let older =
            self.draining.replies::<Option<MovedSessions>>(Call::MovedSessions(cluster.clone()));
        let (own, older) = tokio::join!(self.hub.moved_sessions(cluster), older);
        Ok(older?.into_iter().flatten().chain(own).reduce(MovedSessions::merge))
    }
}

/// Adds the sessions and the traffic of a draining gateway.
fn add_sessions(status: &mut RouteStatus, older: RouteStatus) {
    status.read_write_sessions += older.read_write_sessions;
    status.read_only_sessions += older.read_only_sessions;
    status.waiting += older.waiting;
    status.peers = status.peers.take().zip(older.peers).map(|(mut peers, older)| {
        older.into_iter().for_each(|(peer, sessions)| *peers.entry(peer).or_default() += sessions);
        peers
    });
    for (node, older) in older.traffic {
        let traffic = status.traffic.entry(node).or_default();
        traffic.received += older.received;
        traffic.sent += older.sent;
    }
}

fn to_json(value: impl Serialize) -> Result<Value> {
    serde_json::to_value(value).map_err(Error::internal)
}
