//! Watches a primary's append-only file between two rounds of archiving. It retains each new file,
//! and notes when the file grows, as the server itself writes only whole seconds into it.

use super::retained;
use crate::role::{self, AOF_DIR};
use mainstay_drivers::files;
use mainstay_model::node::NodeRole;
use parking_lot::Mutex;
use std::{
    collections::BTreeMap,
    io,
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
    sync::{Arc, Weak},
    thread,
    time::{Duration, Instant},
};

const BUSY_INTERVAL: Duration = Duration::from_millis(20);
const IDLE_INTERVAL: Duration = Duration::from_millis(100);
/// A file that has not grown for this long is idle.
const IDLE_AFTER: Duration = Duration::from_secs(2);
/// A watcher ends if no round of archiving has asked for it for this long.
const UNUSED_AFTER: Duration = Duration::from_secs(600);
/// More than half an hour of samples, if rounds keep failing.
const MAX_SAMPLES: usize = 100_000;

/// The watchers by data directory. Each is owned by its thread.
static WATCHERS: Mutex<BTreeMap<PathBuf, Weak<Watcher>>> = Mutex::new(BTreeMap::new());

/// The time in microseconds by which a file had a size, by the file's number and that size.
pub(super) type Samples = BTreeMap<(u64, u64), u64>;

pub(super) struct Watcher {
    data: PathBuf,
    state: Mutex<State>,
}

struct State {
    samples: Samples,
    /// The number and size of the newest file.
    end: (u64, u64),
    grown_at: Instant,
    /// `None` when the watcher is stopped.
    used_at: Option<Instant>,
}

/// Returns the watcher of this data directory, and starts it if necessary.
pub(super) fn ensure(data: &Path) -> io::Result<Arc<Watcher>> {
    let now = Instant::now();
    let mut watchers = WATCHERS.lock();
    watchers.retain(|_, watcher| watcher.strong_count() > 0);
    if let Some(watcher) = watchers.get(data).and_then(Weak::upgrade)
        && watcher.state.lock().used_at.as_mut().map(|used_at| *used_at = now).is_some()
    {
        return Ok(watcher);
    }
    let state = State { samples: Samples::new(), end: (0, 0), grown_at: now, used_at: Some(now) };
    let watcher = Arc::new(Watcher { data: data.into(), state: Mutex::new(state) });
    let owned = watcher.clone();
    thread::Builder::new().name("aof-watcher".into()).spawn(move || owned.run())?;
    watchers.insert(data.into(), Arc::downgrade(&watcher));
    Ok(watcher)
}

/// Ends the watcher of this data directory. It makes no link after this call.
pub(super) fn stop(data: &Path) {
    let watcher = WATCHERS.lock().remove(data).and_then(|watcher| watcher.upgrade());
    if let Some(watcher) = watcher {
        watcher.state.lock().used_at = None;
    }
}

impl Watcher {
    fn run(&self) {
        loop {
            self.sample();
            let mut state = self.state.lock();
            state.used_at = state.used_at.filter(|used_at| used_at.elapsed() < UNUSED_AFTER);
            if state.used_at.is_none() {
                return;
            }
            let is_idle = state.grown_at.elapsed() > IDLE_AFTER;
            drop(state);
            thread::sleep(if is_idle { IDLE_INTERVAL } else { BUSY_INTERVAL });
        }
    }

    /// Notes the size of the newest file. After a failure, times are less exact, or the next round
    /// finds that a file is missing.
    pub fn sample(&self) {
        let mut state = self.state.lock();
        let live = retained::live_files(&self.data);
        if live.keys().next_back() != Some(&state.end.0) {
            let is_primary = role::read_stored(&self.data) == Some(NodeRole::Primary);
            state.used_at = state.used_at.filter(|_| is_primary);
            if state.used_at.is_some() {
                retained::link(&self.data).ok();
            }
        }
        let Some((number, name)) = live.last_key_value() else { return };
        let Ok(file) = files::metadata(self.data.join(AOF_DIR).join(name)) else { return };
        let end = (*number, file.len());
        if end != state.end {
            state.end = end;
            state.grown_at = Instant::now();
            let modified_at = file.mtime() * 1_000_000 + file.mtime_nsec() / 1000;
            if state.samples.len() < MAX_SAMPLES {
                state.samples.insert(end, modified_at.unsigned_abs());
            }
        }
    }

    pub fn samples(&self) -> Samples {
        self.state.lock().samples.clone()
    }

    /// Drops the samples before this offset of this file.
    pub fn forget_before(&self, end: (u64, u64)) {
        self.state.lock().samples.retain(|sampled, _| *sampled > end);
    }
}
