//! The results, the progress and the panics of each background task since Mainstay started.

use crate::plan::monitoring::stalled_tasks::{FailedRuns, RunProgress};
use mainstay_model::{Error, Result, Time};
use parking_lot::Mutex;
use std::{collections::BTreeMap, sync::Arc};

tokio::task_local! {
    /// The background task whose run this code is a part of.
    static CURRENT: (TaskResults, &'static str);
}

/// The state of each background task, by the task's name.
#[derive(Default, Clone)]
pub struct TaskResults(Arc<Mutex<BTreeMap<&'static str, TaskResult>>>);

/// The state of one background task since Mainstay started.
#[derive(Debug, Clone, Default)]
pub struct TaskResult {
    /// When the task's last run ended, and whether it succeeded. `None` before the first one ends.
    pub last_run: Option<(Time, bool)>,
    /// How often the task has panicked since Mainstay started.
    pub panics: u64,
    /// When the task last panicked.
    pub last_panic: Option<Time>,
    /// `None` between two runs.
    pub(crate) progress: Option<RunProgress>,
    /// `None` if the last run succeeded.
    pub(crate) failed_runs: Option<FailedRuns>,
    /// The first error that the current run has passed to [`note_failure`].
    noted_failure: Option<Error>,
}

impl TaskResults {
    /// A copy of the results, by task name.
    pub fn all(&self) -> BTreeMap<&'static str, TaskResult> {
        self.0.lock().clone()
    }

    /// Runs `run` as a run of `task`, and records its progress and its result.
    pub(crate) async fn record_run<T>(
        &self,
        task: &'static str,
        now: impl Fn() -> Time,
        run: impl Future<Output = Result<T>>,
    ) -> Result<T> {
        self.change(task, |state| state.progress = Some(RunProgress::at(now())));
        let result = CURRENT.scope((self.clone(), task), run).await;
        self.change(task, |state| state.end_run(now(), result.as_ref().err()));
        result
    }

    pub(crate) fn record_panic(&self, task: &'static str, now: Time) {
        self.change(task, |state| {
            state.panics += 1;
            state.last_panic = Some(now);
        });
    }

    fn change(&self, task: &'static str, change: impl FnOnce(&mut TaskResult)) {
        change(self.0.lock().entry(task).or_default());
    }
}

impl TaskResult {
    fn end_run(&mut self, now: Time, error: Option<&Error>) {
        let error = self.noted_failure.take().or(error.cloned());
        let first_at = self.failed_runs.as_ref().map_or(now, |failed| failed.first_at);
        self.progress = None;
        self.last_run = Some((now, error.is_none()));
        self.failed_runs =
            error.map(|last_error| FailedRuns { first_at, last_at: now, last_error });
    }
}

/// Records that the current background task has made progress. Outside a task, it does nothing.
/// Calls to agents report their progress by themselves.
pub(crate) fn note_progress(progress: RunProgress) {
    change_current(|state| state.progress = Some(progress));
}

/// Makes the current run of a background task count as failed, although it goes on with its other
/// work. Outside a task, it does nothing.
pub(crate) fn note_failure(error: Error) {
    change_current(|state| _ = state.noted_failure.get_or_insert(error));
}

fn change_current(change: impl FnOnce(&mut TaskResult)) {
    let _ = CURRENT.try_with(|(results, task)| results.change(task, change));
}
