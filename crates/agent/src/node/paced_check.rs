//! Repeats a check in the background, with pauses that grow with its cost.

use mainstay_model::{Error, Result};
use parking_lot::Mutex;
use std::{sync::Arc, time::Duration};
use tokio::time::{Instant, timeout};

/// A pause is at least this many times as long as the check, which keeps the check below 0.4 % of a
/// core.
const PAUSE_FACTOR: u32 = 250;
const MAX_PAUSE: Duration = Duration::from_secs(6 * 3600);
const TIMEOUT: Duration = Duration::from_secs(300);

/// The schedule and the last result of one check. Nothing runs unless [`PacedCheck::latest`] is
/// called.
pub(super) struct PacedCheck<T> {
    min_pause: Duration,
    state: Arc<Mutex<State<T>>>,
}

struct State<T> {
    result: Option<T>,
    /// The time of the next check, or `None` while a check runs.
    next_check: Option<Instant>,
    last_duration: Duration,
    /// Whether the last check failed.
    has_failed: bool,
}

impl<T> State<T> {
    /// Records a result, and returns the pause that the check's cost requires. The cost is the
    /// shorter of the last two durations, as one slow check says more about the machine's load. A
    /// single failure keeps the last result.
    fn record(&mut self, result: Option<T>, duration: Duration) -> Duration {
        let has_failed = result.is_none();
        let has_failed_before = self.has_failed;
        if !has_failed || has_failed_before {
            self.result = result;
        }
        self.has_failed = has_failed;
        let cost = duration.min(self.last_duration);
        self.last_duration = duration;
        (cost * PAUSE_FACTOR).min(MAX_PAUSE)
    }
}

impl<T: Clone + Send + 'static> PacedCheck<T> {
    pub fn new(min_pause: Duration) -> Self {
        let state = State {
            result: None,
            next_check: Some(Instant::now()),
            last_duration: Duration::ZERO,
            has_failed: false,
        };
        PacedCheck { min_pause, state: Arc::new(Mutex::new(state)) }
    }

    /// Shortens the current pause, so that the next check is due within this time.
    pub fn repeat_within(&self, pause: Duration) {
        let mut state = self.state.lock();
        state.next_check = state.next_check.map(|at| at.min(Instant::now() + pause));
    }

    /// Returns the last result without waiting. Starts `check` if it is due.
    pub fn latest<F: Future<Output = Result<T>> + Send + 'static>(
        &self,
        node_name: &str,
        check: impl FnOnce() -> F,
    ) -> Option<T> {
        let mut state = self.state.lock();
        if state.next_check.is_some_and(|at| at <= Instant::now()) {
            state.next_check = None;
            tokio::spawn(run_check(
                self.state.clone(),
                self.min_pause,
                node_name.to_string(),
                check(),
            ));
        }
        state.result.clone()
    }
}

/// Runs the check, records its result, and schedules the next one.
async fn run_check<T>(
    state: Arc<Mutex<State<T>>>,
    min_pause: Duration,
    node_name: String,
    check: impl Future<Output = Result<T>>,
) {
    let started_at = Instant::now();
    let result = timeout(TIMEOUT, check)
        .await
        .unwrap_or_else(|_| Err(Error::timed_out("the server did not answer in time")));
    let mut state = state.lock();
    // Only the second failure in a row, which drops the last result, is a warning.
    match &result {
        Err(e) if state.has_failed && state.result.is_some() => {
            tracing::warn!("a health check of {node_name} fails: {e}")
        }
        Err(e) => tracing::debug!("a health check of {node_name} failed: {e}"),
        Ok(_) => {}
    }
    let pause = state.record(result.ok(), started_at.elapsed());
    state.next_check = Some(Instant::now() + pause.max(min_pause));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pause_is_shortened_but_never_lengthened() {
        let check = PacedCheck::<u8>::new(Duration::ZERO);
        let minute = Duration::from_secs(60);
        check.state.lock().next_check = Some(Instant::now() + MAX_PAUSE);
        check.repeat_within(minute);
        let due = check.state.lock().next_check.unwrap();
        assert!(due <= Instant::now() + minute);
        check.repeat_within(MAX_PAUSE);
        assert_eq!(check.state.lock().next_check, Some(due));
    }

    #[test]
    fn a_costly_check_runs_rarely_and_two_failures_make_its_result_unknown() {
        let mut state = State {
            result: None,
            next_check: None,
            last_duration: Duration::ZERO,
            has_failed: false,
        };
        for (result, seconds, kept, pause) in [
            (Some(1), 2, Some(1), 0),
            (Some(2), 4, Some(2), 500),
            (None, 1, Some(2), 250),
            (None, 300, None, 250),
            (Some(3), 300, Some(3), 6 * 3600),
        ] {
            let paused = state.record(result, Duration::from_secs(seconds));
            assert_eq!((state.result, paused.as_secs()), (kept, pause));
        }
    }
}
