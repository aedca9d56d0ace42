//! The in-memory state of one instance. A call that changes the instance holds its `turn` lock. The
//! state can be read without that lock, so a reader never waits for a slow stop.

use super::{
    limits::Limiter,
    procs,
    record::{Phase, Record},
    tracked_process::TrackedProcess,
};
use mainstay_drivers::runtime::{InstanceId, InstanceState, InstanceStatus};
use parking_lot::Mutex;
use std::sync::Arc;
use tokio::{
    sync::{Mutex as Turn, OwnedMutexGuard},
    task::AbortHandle,
};

pub(crate) struct Slot {
    pub id: InstanceId,
    pub limiter: Limiter,
    turn: Arc<Turn<()>>,
    known: Mutex<SlotState>,
}

#[derive(Default)]
struct SlotState {
    /// Whether the record was read from disk and settled.
    loaded: bool,
    record: Option<Record>,
    /// The main process while it lives, and a moment longer until its end was noted.
    held: Option<Arc<TrackedProcess>>,
    watcher: Option<AbortHandle>,
}

impl Slot {
    pub fn new(id: InstanceId, limiter: Limiter) -> Self {
        Slot { id, limiter, turn: Arc::default(), known: Mutex::default() }
    }

    pub async fn turn(&self) -> OwnedMutexGuard<()> {
        self.turn.clone().lock_owned().await
    }

    pub fn is_loaded(&self) -> bool {
        self.known.lock().loaded
    }

    pub fn loaded(&self, record: Option<Record>) {
        let mut known = self.known.lock();
        known.record = record;
        known.loaded = true;
    }

    pub fn record(&self) -> Option<Record> {
        self.known.lock().record.clone()
    }

    pub fn has_record(&self) -> bool {
        self.known.lock().record.is_some()
    }

    pub fn know(&self, record: Record) {
        self.known.lock().record = Some(record);
    }

    pub fn forget(&self) {
        let mut known = self.known.lock();
        known.record = None;
        known.held = None;
    }

    pub fn held(&self) -> Option<Arc<TrackedProcess>> {
        self.known.lock().held.clone()
    }

    /// Whether `held` is the process of now and not one that was dealt with.
    pub fn holds(&self, held: &Arc<TrackedProcess>) -> bool {
        self.known.lock().held.as_ref().is_some_and(|now| Arc::ptr_eq(now, held))
    }

    pub fn hold(&self, held: Arc<TrackedProcess>) {
        self.known.lock().held = Some(held);
    }

    pub fn watched_by(&self, watcher: AbortHandle) {
        self.known.lock().watcher = Some(watcher);
    }

    pub fn let_go(&self) {
        self.known.lock().held = None;
    }

    pub fn unwatch(&self) {
        if let Some(watcher) = self.known.lock().watcher.take() {
            watcher.abort();
        }
    }

    /// What a caller is shown. An instance that is between a crash and its next start counts as
    /// running, without a pid.
    pub fn view(&self) -> InstanceStatus {
        let known = self.known.lock();
        let main = known.held.as_ref().filter(|held| !held.is_over()).map(|held| &held.main);
        let state = match known.record.as_ref().map(|r| &r.phase) {
            None | Some(Phase::Stopped) => InstanceState::Stopped,
            Some(Phase::Crashed { detail }) => InstanceState::Crashed { detail: detail.clone() },
            Some(_) => InstanceState::Running,
        };
        InstanceStatus {
            id: self.id.clone(),
            state,
            pid: main.map(|m| m.pid),
            started_at: main.map(|m| m.started_at),
            restarted: known.record.as_ref().map_or(0, |r| r.restarted),
            crashes: known.record.as_ref().map_or(0, |r| r.crashes),
            is_offline: main.is_some_and(|m| procs::is_offline(m.pid)),
            is_sandboxed: known.record.as_ref().is_some_and(|r| r.spec.sandbox.is_some()),
            crash: known.record.as_ref().and_then(|r| r.crash.clone()),
        }
    }
}
