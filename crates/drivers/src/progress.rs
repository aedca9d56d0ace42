//! How long work says how far it is. Cheap to call often; the receiver samples.

use parking_lot::Mutex;
use std::sync::{
    Arc,
    atomic::{AtomicBool, AtomicU64, Ordering},
};

#[derive(Debug, Clone, Default)]
pub struct Progress(Arc<Inner>);

#[derive(Debug, Default)]
struct Inner {
    done: AtomicU64,
    total: AtomicU64,
    cancelled: AtomicBool,
    quiet: AtomicBool,
    sentence: Mutex<String>,
    /// Said instead of the sentence, as long as it is there.
    note: Mutex<Option<String>>,
    /// Said instead of the sentence while there is no note.
    traffic: Mutex<Option<String>>,
}

/// One look at a [`Progress`]: bytes done of a total (0 where not known) and what is going on.
#[derive(Debug, Clone, Default, PartialEq, serde::Serialize, serde::Deserialize)]
pub struct Snapshot {
    pub done: u64,
    pub total: u64,
    pub sentence: String,
}

impl Progress {
    pub fn total(&self, bytes: u64) {
        self.0.total.store(bytes, Ordering::Relaxed);
    }
    pub fn add(&self, bytes: u64) {
        self.0.done.fetch_add(bytes, Ordering::Relaxed);
    }
    /// Starts a new phase with its own count.
    pub fn say(&self, sentence: &str) {
        self.0.done.store(0, Ordering::Relaxed);
        self.0.total.store(0, Ordering::Relaxed);
        *self.0.sentence.lock() = sentence.into();
    }
    pub fn look(&self) -> Snapshot {
        Snapshot {
            done: self.0.done.load(Ordering::Relaxed),
            total: self.0.total.load(Ordering::Relaxed),
            sentence: self.note().unwrap_or_else(|| self.0.sentence.lock().clone()),
        }
    }
    fn note(&self) -> Option<String> {
        [&self.0.note, &self.0.traffic].into_iter().find_map(|note| note.lock().clone())
    }
    /// What is to be known of it now, whatever phase it is in: that it waits, and for what.
    pub fn set_note(&self, note: Option<String>) {
        *self.0.note.lock() = note;
    }
    /// Says how much a slow storage has transferred, while the count of bytes stands still.
    pub fn set_traffic(&self, traffic: Option<String>) {
        *self.0.traffic.lock() = traffic;
    }
    /// Shows what another one says: where several do the work of one.
    pub fn show(&self, said: &Snapshot) {
        *self.0.sentence.lock() = said.sentence.clone();
        self.0.total.store(said.total, Ordering::Relaxed);
        self.0.done.store(said.done, Ordering::Relaxed);
    }
    /// Nobody waits for it: it comes after everything else.
    pub fn quiet(self) -> Self {
        self.set_quiet();
        self
    }
    pub fn set_quiet(&self) {
        self.0.quiet.store(true, Ordering::Relaxed);
    }
    pub fn is_quiet(&self) -> bool {
        self.0.quiet.load(Ordering::Relaxed)
    }
    /// Asks the work to stop at its next look.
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
        progress.say("reading");
        progress.set_note(Some("paused".into()));
        for traffic in [None, Some("1 MB".into())] {
            progress.set_traffic(traffic);
            assert_eq!(progress.look().sentence, "paused");
        }
        progress.set_note(None);
        assert_eq!(progress.look().sentence, "1 MB");
        progress.set_traffic(None);
        assert_eq!(progress.look().sentence, "reading");
    }
}
