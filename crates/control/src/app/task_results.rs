//! How the background tasks have done since Mainstay started.

use crate::app::lock;
use mainstay_model::Time;
use std::{collections::BTreeMap, sync::Mutex};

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
        lock(&self.0).clone()
    }

    pub(crate) fn note_run(&self, task: &'static str, now: Time, succeeded: bool) {
        lock(&self.0).entry(task).or_default().last_run = Some((now, succeeded));
    }

    pub(crate) fn note_panic(&self, task: &'static str, now: Time) {
        let mut all = lock(&self.0);
        let result = all.entry(task).or_default();
        (result.panics, result.last_panic) = (result.panics + 1, Some(now));
    }
}
