//! The gateways that this one has replaced, and that still hold connections.
//!
//! Fencing must cover their connections too. So every change is forwarded to them before it counts
//! as done, and a gateway that does not confirm it is killed. They also exit by themselves as soon
//! as no serving gateway holds their hand-over connection (`lifeline`) open.

use super::{
    client::Client,
    protocol::{Call, Description, RoutingChange},
};
use crate::{system::process::Process, transport::gates::boot_time};
use futures::future::join_all;
use mainstay_model::{Error, Result, gateway::DrainingGateway};
use parking_lot::Mutex;
use rustix::{net::Shutdown, process::Signal};
use serde::de::DeserializeOwned;
use std::{
    fs,
    os::fd::OwnedFd,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};
use tokio::{sync::MutexGuard, time::timeout};

/// The oldest draining gateway is killed when there are more than this.
const MAX_DRAINING: usize = 3;
/// How long a change of the gates, which enforce the leases of primaries, may take. It is short
/// because a lease renewal waits for the answer.
const GATES_TIMEOUT: Duration = Duration::from_secs(1);
/// How long any other call may take. It is longer than a gateway waits for its sessions to end or
/// to reconnect.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(6);
/// How long a pause of sessions may take. It is above the limit of a pause, and below the timeout
/// of a call.
const PAUSE_TIMEOUT: Duration = Duration::from_secs(12);
/// A killed process forwards no more bytes, so this only waits for its sockets to close.
const KILL_TIMEOUT: Duration = Duration::from_millis(500);
const SOCKET_PREFIX: &str = "old-";

/// Changes of one kind reach all gateways in the same order.
#[derive(Clone, Copy)]
pub(super) enum ChangeKind {
    Gates,
    /// Routes and tunnels.
    Routes,
}

/// A replaced gateway that still runs.
pub(super) struct Predecessor {
    pub(super) process: Process,
    pub(super) socket: PathBuf,
    /// Our end of the connection that carried its hand-over.
    pub(super) lifeline: OwnedFd,
}

#[derive(Default)]
pub(crate) struct Draining {
    /// The oldest comes first. The list never grows.
    gateways: Mutex<Vec<Arc<Predecessor>>>,
    route_order: tokio::sync::Mutex<()>,
    /// Gates have their own lock, so that they do not wait for a route that is being saved.
    gate_order: tokio::sync::Mutex<()>,
}

/// Returns a new path for the socket on which a replaced gateway answers its successors.
pub(super) fn new_socket_path(control: &Path) -> PathBuf {
    control.with_file_name(format!("{SOCKET_PREFIX}{}.sock", boot_time()))
}

/// Removes the sockets that killed gateways have left. Call it only while no gateway can be
/// draining.
pub(crate) fn remove_stale_sockets(control: &Path) {
    let entries =
        control.parent().and_then(|dir| fs::read_dir(dir).ok()).into_iter().flatten().flatten();
    for entry in
        entries.filter(|entry| entry.file_name().to_string_lossy().starts_with(SOCKET_PREFIX))
    {
        let _ = fs::remove_file(entry.path());
    }
}

impl Draining {
    pub(super) fn new(gateways: Vec<Predecessor>) -> Draining {
        Draining {
            gateways: Mutex::new(gateways.into_iter().map(Arc::new).collect()),
            ..Draining::default()
        }
    }

    pub(super) fn all(&self) -> Vec<Arc<Predecessor>> {
        self.gateways.lock().clone()
    }

    /// Drops the list after a hand-over: the successor now holds the lifelines.
    pub(super) fn forget_all(&self) {
        self.gateways.lock().clear();
    }

    /// Locks the order of changes. Hold the guard until a change is both applied and mirrored, so
    /// that all gateways apply changes in the same order. Returns `None` if no gateway is draining,
    /// because the order then does not matter.
    pub(super) async fn lock_order(&self, kind: ChangeKind) -> Option<MutexGuard<'_, ()>> {
        if self.all().is_empty() {
            return None;
        }
        let order = match kind {
            ChangeKind::Gates => &self.gate_order,
            ChangeKind::Routes => &self.route_order,
        };
        Some(order.lock().await)
    }

    /// Forwards a change. On return, each draining gateway has applied it or has been killed.
    pub(super) async fn mirror(&self, change: &RoutingChange) -> Result<()> {
        let limit = if matches!(change, RoutingChange::SetGates(..)) {
            GATES_TIMEOUT
        } else {
            ANSWER_TIMEOUT
        };
        for (gateway, echoed) in
            self.call_all::<RoutingChange>(Call::Mirror(change.clone()), limit).await?
        {
            // A gateway echoes the change as it has parsed it, without the fields that it lacks.
            if echoed != *change {
                self.end(&gateway, "its version does not know a part of a change").await?;
            }
        }
        Ok(())
    }

    /// Forwards a pause. A failure kills no gateway, because the next route closes a session that
    /// did not pause.
    pub(super) async fn pause(&self, call: &Call) {
        let clients: Vec<_> =
            self.all().iter().map(|gateway| Client::new(&gateway.socket)).collect();
        join_all(
            clients.iter().map(|client| timeout(PAUSE_TIMEOUT, client.call::<()>(call.clone()))),
        )
        .await;
    }

    /// Collects the replies of all draining gateways to `call`. One that fails is killed.
    pub(super) async fn replies<T: DeserializeOwned>(&self, call: Call) -> Result<Vec<T>> {
        Ok(self
            .call_all::<T>(call, ANSWER_TIMEOUT)
            .await?
            .into_iter()
            .map(|(_, reply)| reply)
            .collect())
    }

    pub(super) async fn describe(&self) -> Result<Vec<DrainingGateway>> {
        let descriptions = self.replies::<Description>(Call::Describe).await?;
        Ok(descriptions
            .into_iter()
            .map(|gateway| DrainingGateway { pid: gateway.pid, connections: gateway.connections })
            .collect())
    }

    /// Kills the oldest gateways, so that at most [`MAX_DRAINING`] keep running.
    pub(super) async fn end_surplus(&self) -> Result<()> {
        let mut running = self.all();
        running.retain(|gateway| !gateway.process.has_ended());
        let surplus = running.len().saturating_sub(MAX_DRAINING);
        running.truncate(surplus);
        for gateway in running {
            self.end(&gateway, "too many replaced gateways hold connections").await?;
        }
        Ok(())
    }

    pub(crate) async fn end_all(&self, reason: &str) -> Result<()> {
        for gateway in self.all() {
            self.end(&gateway, reason).await?;
        }
        Ok(())
    }

    /// Sends the call to all draining gateways, and kills each one that fails or does not answer in
    /// time.
    async fn call_all<T: DeserializeOwned>(
        &self,
        call: Call,
        limit: Duration,
    ) -> Result<Vec<(Arc<Predecessor>, T)>> {
        let gateways = self.all();
        let clients: Vec<_> = gateways.iter().map(|gateway| Client::new(&gateway.socket)).collect();
        let answers =
            join_all(clients.iter().map(|client| timeout(limit, client.call::<T>(call.clone()))))
                .await;
        let mut replies = vec![];
        for (gateway, answer) in gateways.into_iter().zip(answers) {
            match answer {
                Ok(Ok(reply)) => replies.push((gateway, reply)),
                Ok(Err(e)) => self.end(&gateway, &e.message).await?,
                Err(_) => self.end(&gateway, "it does not answer").await?,
            }
        }
        Ok(replies)
    }

    /// Kills the gateway, closes its lifeline, and removes it from the list.
    async fn end(&self, gateway: &Arc<Predecessor>, reason: &str) -> Result<()> {
        let pid = gateway.process.pid;
        if !gateway.process.has_ended() {
            tracing::warn!(
                "the replaced gateway (process {pid}) is ended with its connections: {reason}"
            );
        }
        let killed = gateway.process.end(Signal::KILL, KILL_TIMEOUT).await;
        let _ = rustix::net::shutdown(&gateway.lifeline, Shutdown::Both);
        killed.map_err(|e| {
            Error::from(e).context(format!("the replaced gateway (process {pid}) cannot be ended"))
        })?;
        let _ = fs::remove_file(&gateway.socket);
        self.gateways.lock().retain(|other| !Arc::ptr_eq(other, gateway));
        Ok(())
    }
}
