//! The live progress of a run.
//!
//! It is kept in memory and shown at once. It is also saved to the journal periodically, so that
//! another process, or this one after a restart, shows about the same.

use parking_lot::Mutex;
use serde_json::Value;
use std::{
    sync::atomic::{AtomicBool, Ordering},
    time::{Duration, Instant},
};

#[derive(Debug)]
struct ProgressState {
    step: String,
    done: usize,
    total: usize,
    fraction: f64,
    sentence: String,
    details: Value,
    /// Whether there is progress that the journal does not have yet.
    is_unsaved: bool,
    /// The time of the last heartbeat.
    last_heartbeat: Instant,
}

#[derive(Debug)]
pub(crate) struct RunProgress {
    inner: Mutex<ProgressState>,
    child_failed: AtomicBool,
    child_stuck: AtomicBool,
    stalled: AtomicBool,
}

/// A snapshot of the progress.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct StepProgress {
    /// The name of the step that runs or is being undone.
    pub step: String,
    /// The progress of the whole operation, from 0 to 99.
    pub percent: u8,
    /// The latest progress message, for users.
    pub sentence: String,
}

impl ProgressState {
    fn snapshot(&self) -> StepProgress {
        let percent = (self.done as f64 + self.fraction) * 100.0 / self.total.max(1) as f64;
        // 100 is reserved for an operation that has succeeded.
        StepProgress {
            step: self.step.clone(),
            percent: percent.clamp(0.0, 99.0) as u8,
            sentence: self.sentence.clone(),
        }
    }
}

impl Default for RunProgress {
    fn default() -> Self {
        let step = String::new();
        let sentence = String::new();
        let inner = ProgressState {
            step,
            done: 0,
            total: 0,
            fraction: 0.0,
            sentence,
            details: Value::Null,
            is_unsaved: false,
            last_heartbeat: Instant::now(),
        };
        RunProgress {
            inner: Mutex::new(inner),
            child_failed: AtomicBool::new(false),
            child_stuck: AtomicBool::new(false),
            stalled: AtomicBool::new(false),
        }
    }
}

impl RunProgress {
    /// Resets the progress for a new step. `done` of the operation's `total` steps are complete.
    pub fn begin(&self, step: &str, done: usize, total: usize, sentence: &str) {
        let mut inner = self.inner.lock();
        *inner = ProgressState {
            step: step.into(),
            done,
            total,
            fraction: 0.0,
            sentence: sentence.into(),
            details: Value::Null,
            is_unsaved: false,
            last_heartbeat: Instant::now(),
        };
        self.forget_failures();
    }

    /// Reports progress, which is also a heartbeat. `fraction` is the share of the step that is
    /// done, and never decreases in an attempt.
    pub fn report(&self, fraction: Option<f64>, sentence: &str) {
        let mut inner = self.inner.lock();
        if let Some(fraction) = fraction.filter(|p| p.is_finite()) {
            inner.fraction = inner.fraction.max(fraction.clamp(0.0, 1.0));
        }
        inner.sentence.clear();
        inner.sentence.push_str(sentence);
        inner.is_unsaved = true;
        inner.last_heartbeat = Instant::now();
    }

    /// Replaces the running step's machine-readable details.
    pub fn set_details(&self, details: Value) {
        self.inner.lock().details = details;
    }

    /// The running step's machine-readable details; null if it has set none.
    pub fn details(&self) -> Value {
        self.inner.lock().details.clone()
    }

    /// Resets the progress for another attempt of the same step.
    pub fn reset_attempt(&self) {
        let mut inner = self.inner.lock();
        inner.fraction = 0.0;
        inner.last_heartbeat = Instant::now();
        self.forget_failures();
    }

    fn forget_failures(&self) {
        self.child_failed.store(false, Ordering::Relaxed);
        self.child_stuck.store(false, Ordering::Relaxed);
        self.stalled.store(false, Ordering::Relaxed);
    }

    /// Records that this attempt has ended for lack of progress, so that it is not retried.
    pub fn set_stalled(&self) {
        self.stalled.store(true, Ordering::Relaxed);
    }

    /// Whether this attempt has ended for lack of progress.
    pub fn is_stalled(&self) -> bool {
        self.stalled.load(Ordering::Relaxed)
    }

    /// Records a heartbeat without new progress.
    pub fn touch(&self) {
        self.inner.lock().last_heartbeat = Instant::now();
    }

    /// The time since the last heartbeat.
    pub fn idle_time(&self) -> Duration {
        self.inner.lock().last_heartbeat.elapsed()
    }

    /// The current step, percentage and message.
    pub fn snapshot(&self) -> StepProgress {
        self.inner.lock().snapshot()
    }

    /// Returns the progress if it has changed since the last call, and marks it as saved.
    pub fn take_unsaved(&self) -> Option<StepProgress> {
        let mut inner = self.inner.lock();
        std::mem::take(&mut inner.is_unsaved).then(|| inner.snapshot())
    }

    /// Records that the step's error comes from a child, which had its own retries.
    pub fn set_child_failed(&self) {
        self.child_failed.store(true, Ordering::Relaxed);
    }
    /// Whether this attempt failed because a child operation failed or was cancelled.
    pub fn child_failed(&self) -> bool {
        self.child_failed.load(Ordering::Relaxed)
    }

    /// Records that a child is stuck, so that this operation waits for the user's decision too.
    pub fn set_child_stuck(&self) {
        self.child_stuck.store(true, Ordering::Relaxed);
    }
    /// Whether this attempt failed because a child operation is stuck.
    pub fn child_stuck(&self) -> bool {
        self.child_stuck.load(Ordering::Relaxed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn counts_finished_steps_and_a_part_of_the_running_one() {
        let p = RunProgress::default();
        p.begin("copy", 1, 4, "Copies");
        assert_eq!(p.snapshot().percent, 25);
        assert_eq!(p.take_unsaved(), None);
        p.report(Some(0.5), "half");
        p.report(Some(0.2), "never back");
        assert_eq!(
            p.take_unsaved(),
            Some(StepProgress { step: "copy".into(), percent: 37, sentence: "never back".into() })
        );
        p.report(Some(f64::NAN), "odd");
        p.begin("end", 4, 4, "Ends");
        p.report(Some(7.0), "over");
        assert_eq!(p.snapshot().percent, 99);
    }
}
