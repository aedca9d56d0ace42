//! The fence of automatic failover. A gate is a deadline until which connections to a node are let
//! through.
//!
//! Engines listen on loopback only, so all traffic from an endpoint or another host passes here. A
//! gate closes at its deadline, whatever the agent does, and a stopped or dead gateway forwards
//! nothing. Deadlines are not saved, only addresses: after a restart, those gates are closed until
//! the agent sets them again.
//!
//! A node whose gate has closed is also *frozen* (stopped with `SIGSTOP`), and *thawed* when its
//! lease is renewed.

use crate::system::{
    files::write_atomically,
    freeze::{Processes, listeners, signal_each, signal_trees},
};
use mainstay_model::{Error, NodeId, Result, leader::LeaseGate};
use parking_lot::Mutex;
use rustix::{
    process::Signal,
    time::{ClockId, clock_gettime},
};
use serde::{Deserialize, Serialize};
use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    future::poll_fn,
    net::SocketAddr,
    path::PathBuf,
    pin::pin,
    sync::atomic::{AtomicBool, AtomicU64, Ordering::SeqCst},
    task::Poll,
    time::Duration,
};
use tokio::{sync::watch, task::spawn_blocking};

/// The deadline of an address without a gate, which is always open.
const NO_DEADLINE: u64 = u64::MAX;
/// The time from the closing of a gate until its node is frozen. Another node takes over no sooner
/// than 600 ms after the closing.
const FREEZE_AFTER_MS: u64 = 100;
const FREEZE_CHECK_INTERVAL: Duration = Duration::from_millis(100);
/// After a restart, the agent has this long to set the gates again.
const RESTART_GRACE_MS: u64 = 2000;

/// Returns the milliseconds since boot, including time in suspend. All processes share this clock.
pub fn boot_time() -> u64 {
    let now = clock_gettime(ClockId::Boottime);
    now.tv_sec.unsigned_abs() * 1000 + now.tv_nsec.unsigned_abs() / 1_000_000
}

/// Returns the gates as the file stores them: closed, with a deadline of 0. So a lease renewal
/// alone does not change the file.
fn as_saved(gates: &[LeaseGate]) -> Vec<LeaseGate> {
    gates.iter().map(|gate| LeaseGate { until: 0, ..*gate }).collect()
}

pub(crate) struct Gates {
    /// Where the gates are saved. `None` if the gateway runs without tunnels.
    file: Option<PathBuf>,
    /// The gates, by the node for which they were set.
    set: tokio::sync::Mutex<BTreeMap<NodeId, Vec<LeaseGate>>>,
    /// Locked while the file is written. A renewal changes no file, and does not wait for that.
    saving: tokio::sync::Mutex<()>,
    /// How many connections each gate has closed since that was last asked.
    closed_counts: Mutex<HashMap<SocketAddr, u64>>,
    /// The earliest deadline of each address, in [`boot_time`]. A deadline of 0 has passed, so its
    /// gate is closed.
    until: Mutex<HashMap<SocketAddr, watch::Sender<u64>>>,
    /// The nodes that may be frozen, with their stopped processes. `None` means that an earlier
    /// gateway may have frozen the node, so its processes are unknown.
    frozen: Mutex<BTreeMap<SocketAddr, Option<Processes>>>,
    /// When the first gateway of this series of hand-overs started, in [`boot_time`].
    started: AtomicU64,
    /// In a gateway that was replaced, the gates only close connections. The serving gateway saves
    /// them and freezes nodes.
    is_passive: AtomicBool,
}

/// The gates with their deadlines, for the gateway that replaces this one.
#[derive(Serialize, Deserialize)]
pub(crate) struct GatesInForce {
    set: BTreeMap<NodeId, Vec<LeaseGate>>,
    started: u64,
}

impl Gates {
    /// Reads the saved gates. An unreadable file is an error: without it, an old primary could be
    /// reached.
    pub(crate) fn open(file: Option<PathBuf>) -> Result<Gates> {
        let damaged = |file: &PathBuf| {
            Error::integrity(format!(
                "{} is damaged; delete it while the agent runs",
                file.display()
            ))
        };
        let set: BTreeMap<NodeId, Vec<LeaseGate>> = match file.as_ref().filter(|file| file.exists())
        {
            Some(file) => {
                serde_json::from_slice(&std::fs::read(file)?).map_err(|_| damaged(file))?
            }
            None => BTreeMap::new(),
        };
        let until =
            set.values().flatten().map(|gate| (gate.address, watch::Sender::new(0))).collect();
        let frozen = set
            .values()
            .flatten()
            .filter(|gate| gate.freezes)
            .map(|gate| (gate.address, None))
            .collect();
        Ok(Gates {
            file,
            set: set.into(),
            saving: Default::default(),
            closed_counts: Default::default(),
            until: Mutex::new(until),
            frozen: Mutex::new(frozen),
            started: boot_time().into(),
            is_passive: false.into(),
        })
    }

    pub(crate) async fn in_force(&self) -> GatesInForce {
        GatesInForce { set: self.set.lock().await.clone(), started: self.started.load(SeqCst) }
    }

    /// Takes the gates of the replaced gateway. Call this before the first connection, and after
    /// that gateway has become passive: until then it may have frozen any node whose gate is
    /// closed.
    pub(crate) async fn inherit(&self, inherited: GatesInForce) {
        let mut set = self.set.lock().await;
        *set = inherited.set;
        let mut earliest = HashMap::new();
        for gate in set.values().flatten() {
            let until = earliest.entry(gate.address).or_insert(NO_DEADLINE);
            *until = gate.until.min(*until);
        }
        *self.until.lock() = earliest
            .into_iter()
            .map(|(address, until)| (address, watch::Sender::new(until)))
            .collect();
        let closed =
            set.values().flatten().filter(|gate| gate.freezes && gate.until <= boot_time());
        *self.frozen.lock() = closed.map(|gate| (gate.address, None)).collect();
        self.started.store(inherited.started, SeqCst);
    }

    /// Switches between active and passive, after any running freeze has finished.
    pub(crate) async fn set_passive(&self, is_passive: bool) {
        let _no_freeze = self.set.lock().await;
        self.is_passive.store(is_passive, SeqCst);
    }

    /// Freezes nodes whose gates have closed, for as long as it is polled.
    pub(crate) async fn freeze_expired_nodes(&self) {
        tokio::time::sleep(Duration::from_millis(
            (self.started.load(SeqCst) + RESTART_GRACE_MS).saturating_sub(boot_time()),
        ))
        .await;
        loop {
            let due = self.due_to_freeze(&*self.set.lock().await);
            if !due.is_empty() {
                self.freeze(due).await;
            }
            tokio::time::sleep(FREEZE_CHECK_INTERVAL).await;
        }
    }

    /// Returns the addresses whose gates have been closed for [`FREEZE_AFTER_MS`], unless this
    /// process has frozen their nodes already. A passive gateway returns none.
    fn due_to_freeze(&self, set: &BTreeMap<NodeId, Vec<LeaseGate>>) -> BTreeSet<SocketAddr> {
        let is_active = !self.is_passive.load(SeqCst);
        let is_due = |gate: &&LeaseGate| {
            is_active && gate.freezes && boot_time() >= gate.until.saturating_add(FREEZE_AFTER_MS)
        };
        let due = set.values().flatten().filter(is_due).map(|gate| gate.address);
        due.filter(|address| self.frozen.lock().get(address).is_none_or(Option::is_none)).collect()
    }

    /// Freezes the nodes at these addresses. The search for their processes does not block a lease
    /// renewal, and a node that is renewed meanwhile is skipped.
    async fn freeze(&self, addresses: BTreeSet<SocketAddr>) {
        let Ok(mut found) = spawn_blocking(move || listeners(&addresses)).await else { return };
        let set = self.set.lock().await;
        let due = self.due_to_freeze(&set);
        found.retain(|address, _| due.contains(address));
        found.keys().for_each(|address| {
            tracing::warn!("the node at {address} is frozen until its lease is renewed")
        });
        let stop = move || {
            // Stop all listeners first, because finding the descendants of each takes a while.
            found.values().for_each(|roots| signal_each(roots, Signal::STOP));
            found
                .into_iter()
                .map(|(address, roots)| (address, Some(signal_trees(roots, Signal::STOP))))
                .collect::<Vec<_>>()
        };
        let frozen = spawn_blocking(stop).await.unwrap_or_default();
        self.frozen.lock().extend(frozen);
    }

    /// Resumes the frozen nodes that these gates do not keep frozen.
    async fn thaw(&self, set: &BTreeMap<NodeId, Vec<LeaseGate>>) {
        let stays_frozen = |address: &SocketAddr| {
            set.values()
                .flatten()
                .any(|g| g.freezes && g.address == *address && g.until <= boot_time())
        };
        let thawed: Vec<_> =
            self.frozen.lock().extract_if(.., |address, _| !stays_frozen(address)).collect();
        for (address, known) in thawed {
            match known {
                Some(processes) => signal_each(&processes, Signal::CONT),
                None => drop(
                    spawn_blocking(move || {
                        signal_trees(
                            listeners(&[address].into()).into_values().flatten().collect(),
                            Signal::CONT,
                        )
                    })
                    .await,
                ),
            }
        }
    }

    /// Replaces the gates of this node. If an address has several gates, the earliest deadline
    /// counts.
    pub(crate) async fn set(&self, node: NodeId, gates: Vec<LeaseGate>) -> Result<()> {
        let is_active = !self.is_passive.load(SeqCst);
        let saved = as_saved(self.set.lock().await.get(&node).map_or(&[], Vec::as_slice));
        let _saving = match self.file.clone().filter(|_| is_active && saved != as_saved(&gates)) {
            Some(file) => Some(self.save(file, &node, &gates).await?),
            None => None,
        };
        let mut set = self.set.lock().await;
        let before = set.insert(node, gates.clone()).unwrap_or_default();
        set.retain(|_, gates| !gates.is_empty());
        if is_active {
            self.thaw(&set).await;
        }
        for address in before.iter().chain(&gates).map(|gate| gate.address) {
            let until = set
                .values()
                .flatten()
                .filter(|gate| gate.address == address)
                .map(|gate| gate.until)
                .min()
                .unwrap_or(NO_DEADLINE);
            // Sessions check again at the deadline that they know, so only an earlier one must wake
            // them.
            self.until
                .lock()
                .entry(address)
                .or_insert_with(|| watch::Sender::new(NO_DEADLINE))
                .send_if_modified(|deadline| until < std::mem::replace(deadline, until));
        }
        Ok(())
    }

    /// Writes the file with these gates of the node. Apply them before the guard is dropped.
    async fn save(
        &self,
        file: PathBuf,
        node: &NodeId,
        gates: &[LeaseGate],
    ) -> Result<tokio::sync::MutexGuard<'_, ()>> {
        let saving = self.saving.lock().await;
        let set = self.set.lock().await;
        let mut next = set.clone();
        next.insert(node.clone(), gates.to_vec());
        next.retain(|_, gates| !gates.is_empty());
        // Thaw before the gate is removed from the file, or a crash would leave its node frozen.
        self.thaw(&next).await;
        drop(set);
        let saved: BTreeMap<_, _> =
            next.iter().map(|(node, gates)| (node, as_saved(gates))).collect();
        let bytes = serde_json::to_vec(&saved).map_err(Error::internal)?;
        spawn_blocking(move || write_atomically(&file, &bytes))
            .await
            .map_err(Error::internal)??;
        Ok(saving)
    }

    /// Returns how many connections the gate has closed since the last call.
    pub(crate) fn take_closed_count(&self, address: SocketAddr) -> u64 {
        self.closed_counts.lock().remove(&address).unwrap_or(0)
    }

    fn count_closed(&self, address: SocketAddr) {
        let mut counts = self.closed_counts.lock();
        let count = counts.entry(address).or_default();
        if *count == 0 {
            tracing::warn!("the connections to {address} are closed, as it has no lease");
        }
        *count += 1;
    }

    pub(crate) fn is_open(&self, address: SocketAddr) -> bool {
        self.until.lock().get(&address).is_none_or(|until| boot_time() < *until.borrow())
    }

    /// Waits until the gate is closed, and then counts the caller as a closed connection. Poll this
    /// before forwarding any byte: it reads the clock itself, because a timer fires late after the
    /// process was stopped.
    pub(crate) async fn closed(&self, address: SocketAddr) {
        let mut gate = self
            .until
            .lock()
            .entry(address)
            .or_insert_with(|| watch::Sender::new(NO_DEADLINE))
            .subscribe();
        loop {
            let until = *gate.borrow_and_update();
            if until == NO_DEADLINE {
                let _ = gate.changed().await;
                continue;
            }
            let Some(remaining @ 1..) = until.checked_sub(boot_time()) else {
                return self.count_closed(address);
            };
            let mut sleep =
                pin!(tokio::time::timeout(Duration::from_millis(remaining), gate.changed()));
            poll_fn(|cx| {
                if boot_time() >= until {
                    Poll::Ready(())
                } else {
                    sleep.as_mut().poll(cx).map(drop)
                }
            })
            .await;
        }
    }
}
