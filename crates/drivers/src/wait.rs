//! Polling with a deadline.

use std::time::{Duration, Instant};

/// Paces a loop that polls for a condition, and ends it after a timeout:
///
/// ```text
/// let mut wait = Wait::new(TIMEOUT, POLL_INTERVAL);
/// while !is_ready().await? {
///     if !wait.tick().await {
///         return Err(Error::timed_out("the server did not start"));
///     }
/// }
/// ```
#[derive(Debug)]
pub struct Wait {
    timeout: Duration,
    interval: Duration,
    max_interval: Duration,
    since: Instant,
    last_progress: Option<u64>,
}

impl Wait {
    /// Starts the timeout now.
    pub fn new(timeout: Duration, interval: Duration) -> Self {
        let since = Instant::now();
        Wait { timeout, interval, max_interval: interval, since, last_progress: None }
    }

    /// Doubles the interval after each tick, up to `max_interval`.
    pub fn with_backoff(self, max_interval: Duration) -> Self {
        Wait { max_interval, ..self }
    }

    /// Sleeps for one interval. Once the timeout has passed, it returns `false` without sleeping.
    #[must_use]
    pub async fn tick(&mut self) -> bool {
        let Some(interval) = self.next_interval() else { return false };
        tokio::time::sleep(interval).await;
        true
    }

    /// Does the same as [`Wait::tick`] on a thread that may block.
    #[must_use]
    pub fn tick_blocking(&mut self) -> bool {
        self.next_interval().map(std::thread::sleep).is_some()
    }

    /// Starts the timeout again, so that it limits only the time without progress.
    pub fn reset(&mut self) {
        self.since = Instant::now();
    }

    /// Starts the timeout again if `progress`, such as a count of bytes, has changed.
    pub fn reset_on_change(&mut self, progress: u64) {
        if self.last_progress.replace(progress) != Some(progress) {
            self.reset();
        }
    }

    pub fn is_expired(&self) -> bool {
        self.since.elapsed() >= self.timeout
    }

    /// Returns the time to sleep, and lengthens the next one if there is a backoff. `None` once the
    /// timeout has passed.
    fn next_interval(&mut self) -> Option<Duration> {
        let interval = self.interval;
        self.interval = interval.saturating_mul(2).min(self.max_interval);
        (!self.is_expired()).then_some(interval)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    #[test]
    fn only_the_time_without_progress_counts() {
        let mut wait = Wait::new(3 * SECOND, SECOND);
        for (progress, is_expired) in [(0, false), (7, false), (7, true), (8, false)] {
            wait.since -= 4 * SECOND;
            wait.reset_on_change(progress);
            assert_eq!(wait.is_expired(), is_expired, "{progress}");
        }
    }

    #[test]
    fn the_interval_doubles_up_to_its_limit() {
        let mut wait = Wait::new(Duration::MAX, SECOND).with_backoff(3 * SECOND);
        for seconds in [1, 2, 3, 3] {
            assert_eq!(wait.next_interval(), Some(seconds * SECOND));
        }
    }

    #[tokio::test]
    async fn an_expired_wait_does_not_sleep() {
        assert!(Wait::new(Duration::MAX, Duration::ZERO).tick().await);
        assert!(!Wait::new(Duration::ZERO, Duration::MAX).tick().await);
        assert!(!Wait::new(Duration::ZERO, Duration::MAX).tick_blocking());
    }
}
