//! How the background tasks have done since Mainstay started.

use mainstay_model::Time;
use std::{
    collections::BTreeMap,
    sync::{Mutex, MutexGuard, PoisonError},
};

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
    fn lock(&self) -> MutexGuard<'_, BTreeMap<&'static str, TaskResult>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub fn all(&self) -> BTreeMap<&'static str, TaskResult> {
        self.lock().clone()
    }

    pub(crate) fn note_run(&self, task: &'static str, now: Time, succeeded: bool) {
        self.lock().entry(task).or_default().last_run = Some((now, succeeded));
    }

    pub(crate) fn note_panic(&self, task: &'static str, now: Time) {
        let mut all = self.lock();
        let result = all.entry(task).or_default();
        (result.panics, result.last_panic) = (result.panics + 1, Some(now));
    }
}
