//! Progress reporting and cancellation for long-running work. Updates are cheap; the receiver
//! samples them.

use parking_lot::Mutex;
use std::sync::{
    Arc,
    atomic::{AtomicBool, AtomicU64, Ordering},
};

/// A shared handle through which long-running work reports its progress and learns of cancellation.
#[derive(Debug, Clone, Default)]
pub struct Progress(Arc<Inner>);

#[derive(Debug, Default)]
struct Inner {
    done: AtomicU64,
    total: AtomicU64,
    cancelled: AtomicBool,
    background: AtomicBool,
    wal_fetch: AtomicBool,
    sentence: Mutex<String>,
    /// Shown instead of the sentence while it is set.
    note: Mutex<Option<String>>,
    /// Shown instead of the sentence while it is set and there is no note.
    traffic: Mutex<Option<String>>,
}

/// One sample of a [`Progress`]: bytes done, total bytes (0 if unknown) and the current activity.
#[derive(Debug, Clone, Default, PartialEq, serde::Serialize, serde::Deserialize)]
pub struct ProgressSample {
    /// The bytes processed so far in the current phase.
    pub done: u64,
    /// The total bytes of the current phase; 0 if unknown.
    pub total: u64,
    /// The current activity, as text for users.
    pub sentence: String,
}

impl Progress {
    /// Sets the total bytes of the current phase.
    pub fn set_total(&self, bytes: u64) {
        self.0.total.store(bytes, Ordering::Relaxed);
    }
    /// Counts `bytes` more as done in the current phase.
    pub fn add(&self, bytes: u64) {
        self.0.done.fetch_add(bytes, Ordering::Relaxed);
    }
    /// Starts a new phase with this description, and resets both counts.
    pub fn start_phase(&self, sentence: &str) {
        self.0.done.store(0, Ordering::Relaxed);
        self.0.total.store(0, Ordering::Relaxed);
        *self.0.sentence.lock() = sentence.into();
    }
    /// Returns the current state.
    pub fn sample(&self) -> ProgressSample {
        ProgressSample {
            done: self.0.done.load(Ordering::Relaxed),
            total: self.0.total.load(Ordering::Relaxed),
            sentence: self.note().unwrap_or_else(|| self.0.sentence.lock().clone()),
        }
    }
    /// The text that is shown instead of the sentence: the note, or else the traffic message.
    fn note(&self) -> Option<String> {
        [&self.0.note, &self.0.traffic].into_iter().find_map(|note| note.lock().clone())
    }
    /// Sets or clears a note that is shown instead of the description of any phase, such as what
    /// the work is waiting for.
    pub fn set_note(&self, note: Option<String>) {
        *self.0.note.lock() = note;
    }
    /// Sets or clears a message on how much a slow storage has transferred, for when the byte count
    /// does not move. It is shown instead of the phase's description, unless a note is set.
    pub fn set_traffic(&self, traffic: Option<String>) {
        *self.0.traffic.lock() = traffic;
    }
    /// Overwrites the description and counts with a sample of another `Progress`, to mirror work
    /// that is done elsewhere.
    pub fn mirror(&self, sample: &ProgressSample) {
        *self.0.sentence.lock() = sample.sentence.clone();
        self.0.total.store(sample.total, Ordering::Relaxed);
        self.0.done.store(sample.done, Ordering::Relaxed);
    }
    /// Marks the work as background work that nobody waits for, so that storages leave a CPU to
    /// other work.
    pub fn into_background(self) -> Self {
        self.set_background();
        self
    }
    /// Marks the work as background work, like `into_background`, but in place.
    pub fn set_background(&self) {
        self.0.background.store(true, Ordering::Relaxed);
    }
    /// Whether nobody waits for this work, so that it should leave a CPU to other work.
    pub fn is_background(&self) -> bool {
        self.0.background.load(Ordering::Relaxed)
    }
    /// Marks the work as the download of several parts of a WAL archive beside a backup. A storage
    /// may then use small buffers, and add to the counts instead of starting a phase for each part.
    pub fn into_wal_fetch(self) -> Self {
        self.0.wal_fetch.store(true, Ordering::Relaxed);
        self
    }
    /// Whether the work was marked with `into_wal_fetch`.
    pub fn is_wal_fetch(&self) -> bool {
        self.0.wal_fetch.load(Ordering::Relaxed)
    }
    /// Asks the work to stop when it next checks `is_cancelled`.
    pub fn cancel(&self) {
        self.0.cancelled.store(true, Ordering::Relaxed);
    }
    pub fn is_cancelled(&self) -> bool {
        self.0.cancelled.load(Ordering::Relaxed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_note_hides_the_traffic_and_neither_removes_the_other() {
        let progress = Progress::default();
        progress.start_phase("reading");
        progress.set_note(Some("paused".into()));
        for traffic in [None, Some("1 MB".into())] {
            progress.set_traffic(traffic);
            assert_eq!(progress.sample().sentence, "paused");
        }
        progress.set_note(None);
        assert_eq!(progress.sample().sentence, "1 MB");
        progress.set_traffic(None);
        assert_eq!(progress.sample().sentence, "reading");
    }
}
