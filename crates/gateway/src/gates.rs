//! Until when connections to a node are let through: the fence of automatic failover.
//!
//! Engines listen on loopback only, so whatever comes from an endpoint or from another host passes here. A gate closes by itself
//! when its time has come, whatever the agent does, and a gateway that is stopped or dead passes nothing. Only the addresses are
//! saved: after a restart these gates are closed until the agent sets them again.

use crate::{cluster::locked, saved::write_atomically};
use mainstay_model::{Error, NodeId, Result, leader::Gate};
use rustix::time::{ClockId, clock_gettime};
use std::{
    collections::{BTreeMap, HashMap},
    future::poll_fn,
    net::SocketAddr,
    path::PathBuf,
    pin::pin,
    sync::Mutex,
    task::Poll,
    time::Duration,
};
use tokio::sync::watch;

const OPEN: u64 = u64::MAX;

/// Milliseconds since the machine started, time in suspend included. The same for all its processes.
pub fn boot_time() -> u64 {
    let now = clock_gettime(ClockId::Boottime);
    now.tv_sec.unsigned_abs() * 1000 + now.tv_nsec.unsigned_abs() / 1_000_000
}

pub(crate) struct Gates {
    file: Option<PathBuf>,
    /// By the node on whose behalf they were set.
    set: tokio::sync::Mutex<BTreeMap<NodeId, Vec<Gate>>>,
    until: Mutex<HashMap<SocketAddr, watch::Sender<u64>>>,
}

impl Gates {
    /// A file that cannot be read is an error: without it an old primary could be reached.
    pub(crate) fn open(file: Option<PathBuf>) -> Result<Gates> {
        let damaged = |file: &PathBuf| Error::integrity(format!("{} is damaged; delete it while the agent runs", file.display()));
        let set: BTreeMap<NodeId, Vec<Gate>> = match file.as_ref().filter(|file| file.exists()) {
            Some(file) => serde_json::from_slice(&std::fs::read(file)?).map_err(|_| damaged(file))?,
            None => BTreeMap::new(),
        };
        let until = set.values().flatten().map(|gate| (gate.address, watch::Sender::new(0))).collect();
        Ok(Gates { file, set: set.into(), until: Mutex::new(until) })
    }

    /// In place of those that were set for this node. Where several are for one address, the earliest counts.
    pub(crate) async fn set(&self, node: NodeId, gates: Vec<Gate>) -> Result<()> {
        let mut set = self.set.lock().await;
        let mut next = set.clone();
        let before = next.insert(node, gates.clone()).unwrap_or_default();
        next.retain(|_, gates| !gates.is_empty());
        let closed = |gates: &Vec<Gate>| gates.iter().map(|gate| Gate { until: 0, ..*gate }).collect::<Vec<_>>();
        if let Some(file) = self.file.clone().filter(|_| closed(&before) != closed(&gates)) {
            let saved: BTreeMap<_, _> = next.iter().map(|(node, gates)| (node, closed(gates))).collect();
            let bytes = serde_json::to_vec(&saved).map_err(Error::internal)?;
            tokio::task::spawn_blocking(move || write_atomically(&file, &bytes)).await.map_err(Error::internal)??;
        }
        *set = next;
        for address in before.iter().chain(&gates).map(|gate| gate.address) {
            let until = set.values().flatten().filter(|gate| gate.address == address).map(|gate| gate.until).min().unwrap_or(OPEN);
            // Sessions look again when the time that they know has come, so only an earlier one wakes them.
            locked(&self.until)
                .entry(address)
                .or_insert_with(|| watch::Sender::new(OPEN))
                .send_if_modified(|was| until < std::mem::replace(was, until));
        }
        Ok(())
    }

    pub(crate) fn is_open(&self, address: SocketAddr) -> bool {
        locked(&self.until).get(&address).is_none_or(|until| boot_time() < *until.borrow())
    }

    /// Returns when the gate is closed. Poll it before every byte that is passed: it reads the clock itself, as a timer is late
    /// after the process was stopped.
    pub(crate) async fn closed(&self, address: SocketAddr) {
        let mut gate = locked(&self.until).entry(address).or_insert_with(|| watch::Sender::new(OPEN)).subscribe();
        loop {
            let until = *gate.borrow_and_update();
            if until == OPEN {
                let _ = gate.changed().await;
                continue;
            }
            let Some(left @ 1..) = until.checked_sub(boot_time()) else { return };
            let mut sleep = pin!(tokio::time::timeout(Duration::from_millis(left), gate.changed()));
            poll_fn(|cx| if boot_time() >= until { Poll::Ready(()) } else { sleep.as_mut().poll(cx).map(drop) }).await;
        }
    }
}
