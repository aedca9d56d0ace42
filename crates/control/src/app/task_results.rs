//! The last result and the panics of each background task since Mainstay started.

use mainstay_model::Time;
use parking_lot::Mutex;
use std::collections::BTreeMap;

#[derive(Default)]
pub struct TaskResults(Mutex<BTreeMap<&'static str, TaskResult>>);

#[derive(Debug, Clone, Default, PartialEq)]
pub struct TaskResult {
    /// When the last run ended, and whether it succeeded.
    pub last_run: Option<(Time, bool)>,
    pub panics: u64,
    pub last_panic: Option<Time>,
}

impl TaskResults {
    pub fn all(&self) -> BTreeMap<&'static str, TaskResult> {
        self.0.lock().clone()
    }

    pub(crate) fn record_run(&self, task: &'static str, now: Time, succeeded: bool) {
        self.0.lock().entry(task).or_default().last_run = Some((now, succeeded));
    }

    pub(crate) fn record_panic(&self, task: &'static str, now: Time) {
        let mut all = self.0.lock();
        let result = all.entry(task).or_default();
        (result.panics, result.last_panic) = (result.panics + 1, Some(now));
    }
}
