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

/// With one more replacement, the oldest one is ended.
const MOST_DRAINING: usize = 3;
/// The renewal of a lease waits for this answer.
const GATES_LIMIT: Duration = Duration::from_secs(1);
/// Longer than a gateway waits for its sessions to end or to arrive.
const ANSWER_LIMIT: Duration = Duration::from_secs(6);
/// Longer than a pause, and shorter than the limit of a call.
const PAUSE_LIMIT: Duration = Duration::from_secs(12);
/// A killed process passes no more bytes, so only the closing of its sockets is waited for.
const KILL_LIMIT: Duration = Duration::from_millis(500);
const SOCKET_PREFIX: &str = "old-";

pub(super) struct Predecessor {
    pub(super) process: Process,
    pub(super) socket: PathBuf,
    /// Our end of the connection on which it has handed over.
    pub(super) lifeline: OwnedFd,
}

#[derive(Default)]
pub(crate) struct Draining {
    /// Oldest first. The list never grows.
    gateways: Mutex<Vec<Arc<Predecessor>>>,
    route_order: tokio::sync::Mutex<()>,
    /// Gates do not wait for routes, which may wait for the disk.
    gate_order: tokio::sync::Mutex<()>,
}

/// Where a gateway that is replaced now listens for its successors.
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

    /// The successor of this gateway holds their lifelines now.
    pub(super) fn forget_all(&self) {
        self.gateways.lock().clear();
    }

    /// Hold this from before a change is applied here until it is mirrored, so that all gateways
    /// apply changes in one order.
    pub(super) async fn keep_order(&self, is_gate: bool) -> Option<MutexGuard<'_, ()>> {
        if self.all().is_empty() {
            return None;
        }
        let order = if is_gate { &self.gate_order } else { &self.route_order };
        Some(order.lock().await)
    }

    /// When it returns, each draining gateway obeys the change or has been killed.
    pub(super) async fn mirror(&self, change: &RoutingChange) -> Result<()> {
        let limit =
            if matches!(change, RoutingChange::SetGates(..)) { GATES_LIMIT } else { ANSWER_LIMIT };
        for (gateway, understood) in
            self.ask::<RoutingChange>(Call::Mirror(change.clone()), limit).await?
        {
            if understood != *change {
                self.end(&gateway, "its version does not know a part of a change").await?;
            }
        }
        Ok(())
    }

    /// A session that does not pause is closed by the next route, so a failure here ends no
    /// gateway.
    pub(super) async fn pause(&self, call: &Call) {
        let clients: Vec<_> =
            self.all().iter().map(|gateway| Client::new(&gateway.socket)).collect();
        join_all(
            clients.iter().map(|client| timeout(PAUSE_LIMIT, client.call::<()>(call.clone()))),
        )
        .await;
    }

    pub(super) async fn replies<T: DeserializeOwned>(&self, call: Call) -> Result<Vec<T>> {
        Ok(self.ask::<T>(call, ANSWER_LIMIT).await?.into_iter().map(|(_, reply)| reply).collect())
    }

    pub(super) async fn describe(&self) -> Result<Vec<DrainingGateway>> {
        let all = self.replies::<Description>(Call::Describe).await?;
        Ok(all
            .into_iter()
            .map(|gateway| DrainingGateway { pid: gateway.pid, connections: gateway.connections })
            .collect())
    }

    pub(super) async fn end_surplus(&self) -> Result<()> {
        let mut running = self.all();
        running.retain(|gateway| !gateway.process.has_ended());
        running.truncate(running.len().saturating_sub(MOST_DRAINING));
        for gateway in running {
            self.end(&gateway, "too many replaced gateways hold connections").await?;
        }
        Ok(())
    }

    pub(crate) async fn end_all(&self, why: &str) -> Result<()> {
        for gateway in self.all() {
            self.end(&gateway, why).await?;
        }
        Ok(())
    }

    /// Those that do not answer in time, or answer with an error, are killed.
    async fn ask<T: DeserializeOwned>(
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

    async fn end(&self, gateway: &Arc<Predecessor>, why: &str) -> Result<()> {
        let pid = gateway.process.pid;
        if !gateway.process.has_ended() {
            tracing::warn!(
                "the replaced gateway (process {pid}) is ended with its connections: {why}"
            );
        }
        let killed = gateway.process.end(Signal::KILL, KILL_LIMIT).await;
        let _ = rustix::net::shutdown(&gateway.lifeline, Shutdown::Both);
        killed.map_err(|e| {
            Error::from(e).context(format!("the replaced gateway (process {pid}) cannot be ended"))
        })?;
        let _ = fs::remove_file(&gateway.socket);
        self.gateways.lock().retain(|other| !Arc::ptr_eq(other, gateway));
        Ok(())
    }
}
