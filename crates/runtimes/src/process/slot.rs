//! The in-memory state of one instance. A call that changes the instance holds its change lock. The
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
    sync::{Mutex as AsyncMutex, OwnedMutexGuard},
    task::AbortHandle,
};

pub(crate) struct Slot {
    pub id: InstanceId,
    pub limiter: Limiter,
    change_lock: Arc<AsyncMutex<()>>,
    state: Mutex<SlotState>,
}

#[derive(Default)]
struct SlotState {
    /// Whether the record was read from disk and reconciled with its process.
    loaded: bool,
    record: Option<Record>,
    /// The main process, until its exit has been recorded.
    process: Option<Arc<TrackedProcess>>,
    /// The task that waits for the exit of the main process, and restarts it.
    watcher: Option<AbortHandle>,
}

impl Slot {
    pub fn new(id: InstanceId, limiter: Limiter) -> Self {
        Slot { id, limiter, change_lock: Arc::default(), state: Mutex::default() }
    }

    pub async fn lock_changes(&self) -> OwnedMutexGuard<()> {
        self.change_lock.clone().lock_owned().await
    }

    pub fn is_loaded(&self) -> bool {
        self.state.lock().loaded
    }

    pub fn set_loaded(&self, record: Option<Record>) {
        let mut state = self.state.lock();
        state.record = record;
        state.loaded = true;
    }

    pub fn record(&self) -> Option<Record> {
        self.state.lock().record.clone()
    }

    pub fn has_record(&self) -> bool {
        self.state.lock().record.is_some()
    }

    pub fn set_record(&self, record: Record) {
        self.state.lock().record = Some(record);
    }

    pub fn forget(&self) {
        let mut state = self.state.lock();
        state.record = None;
        state.process = None;
    }

    pub fn process(&self) -> Option<Arc<TrackedProcess>> {
        self.state.lock().process.clone()
    }

    /// Whether `process` is the current one, and not one whose exit was already handled.
    pub fn is_current(&self, process: &Arc<TrackedProcess>) -> bool {
        self.state.lock().process.as_ref().is_some_and(|current| Arc::ptr_eq(current, process))
    }

    pub fn set_process(&self, process: Arc<TrackedProcess>) {
        self.state.lock().process = Some(process);
    }

    pub fn set_watcher(&self, watcher: AbortHandle) {
        self.state.lock().watcher = Some(watcher);
    }

    pub fn clear_process(&self) {
        self.state.lock().process = None;
    }

    /// Ends the supervision. The process keeps running.
    pub fn unwatch(&self) {
        if let Some(watcher) = self.state.lock().watcher.take() {
            watcher.abort();
        }
    }

    /// Returns the status for callers. An instance that is between a crash and its next start
    /// counts as running, without a pid.
    pub fn status(&self) -> InstanceStatus {
        let state = self.state.lock();
        let main = state
            .process
            .as_ref()
            .filter(|process| !process.has_exited())
            .map(|process| &process.main);
        let instance_state = match state.record.as_ref().map(|r| &r.phase) {
            None | Some(Phase::Stopped) => InstanceState::Stopped,
            Some(Phase::Crashed { detail }) => InstanceState::Crashed { detail: detail.clone() },
            Some(_) => InstanceState::Running,
        };
        InstanceStatus {
            id: self.id.clone(),
            state: instance_state,
            pid: main.map(|m| m.pid),
            started_at: main.map(|m| m.started_at),
            restarted: state.record.as_ref().map_or(0, |r| r.restarted),
            crashes: state.record.as_ref().map_or(0, |r| r.crashes),
            is_offline: main.is_some_and(|m| procs::is_offline(m.pid)),
            is_sandboxed: state.record.as_ref().is_some_and(|r| r.spec.sandbox.is_some()),
            crash: state.record.as_ref().and_then(|r| r.crash.clone()),
        }
    }
}
