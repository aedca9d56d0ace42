//! The last result and the panics of each background task since Mainstay started.

use mainstay_model::Time;
use parking_lot::Mutex;
use std::collections::BTreeMap;

/// The last result and the panics of each background task, by the task's name.
#[derive(Default)]
pub struct TaskResults(Mutex<BTreeMap<&'static str, TaskResult>>);

/// The last result and the panics of one background task since Mainstay started.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct TaskResult {
    /// When the task's last run ended, and whether it succeeded. `None` before the first one ends.
    pub last_run: Option<(Time, bool)>,
    /// How often the task has panicked since Mainstay started.
    pub panics: u64,
    /// When the task last panicked.
    pub last_panic: Option<Time>,
}

impl TaskResults {
    /// A copy of the results, by task name.
    pub fn all(&self) -> BTreeMap<&'static str, TaskResult> {
        self.0.lock().clone()
    }

    pub(crate) fn record_run(&self, task: &'static str, now: Time, succeeded: bool) {
        self.0.lock().entry(task).or_default().last_run = Some((now, succeeded));
    }

    pub(crate) fn record_panic(&self, task: &'static str, now: Time) {
        let mut all = self.0.lock();
        let result = all.entry(task).or_default();
        result.panics += 1;
        result.last_panic = Some(now);
    }
}
