//! How tests wait for a condition. A wait that times out fails with its place in the code and the
//! last state it saw: the error that the condition returned, and what passed through [`saw`] during
//! the last attempt.

use std::{
    cell::RefCell,
    fmt::Debug,
    panic::Location,
    time::{Duration, Instant},
};

/// The default timeout, which is far more than a busy machine needs. Use [`crate::assert_fast`] to
/// limit a duration.
pub const TIMEOUT: Duration = Duration::from_secs(180);
const MAX_OBSERVATIONS: usize = 3;
const MAX_CHARACTERS: usize = 4000;

thread_local! {
    static OBSERVATIONS: RefCell<Vec<String>> = const { RefCell::new(Vec::new()) };
}

/// Records a value for the message of a wait on this thread, and returns it. The helpers that read
/// state call this.
pub fn saw<T: Debug>(value: T) -> T {
    OBSERVATIONS.with_borrow_mut(|all| {
        all.truncate(MAX_OBSERVATIONS - 1);
        all.insert(0, format!("{value:?}"));
    });
    value
}

/// The result of a condition: `true`, `Some` or `Ok` ends the wait.
pub trait Outcome {
    type Value;
    fn value(self) -> Option<Self::Value>;
}

impl Outcome for bool {
    type Value = ();
    fn value(self) -> Option<()> {
        self.then_some(())
    }
}

impl<T> Outcome for Option<T> {
    type Value = T;
    fn value(self) -> Option<T> {
        self
    }
}

impl<T, E: Debug> Outcome for Result<T, E> {
    type Value = T;
    fn value(self) -> Option<T> {
        self.map_err(saw).ok()
    }
}

/// Polls `condition` until it succeeds, and returns its value. Panics after [`TIMEOUT`].
#[track_caller]
pub fn until<O: Outcome>(description: &str, condition: impl FnMut() -> O) -> O::Value {
    until_within(TIMEOUT, description, condition)
}

/// Does the same as [`until`] with another timeout. Use it if a timer of the product would also
/// make the condition true, and choose a shorter `timeout` than that timer.
#[track_caller]
pub fn until_within<O: Outcome>(
    timeout: Duration,
    description: &str,
    mut condition: impl FnMut() -> O,
) -> O::Value {
    let wait = Wait::start(description, timeout);
    loop {
        match condition().value() {
            Some(value) => return value,
            None => std::thread::sleep(wait.pause_or_fail()),
        }
    }
}

/// Does the same as [`until`] in async tests.
#[track_caller]
pub fn eventually<O: Outcome>(
    description: &str,
    mut condition: impl AsyncFnMut() -> O,
) -> impl Future<Output = O::Value> {
    let wait = Wait::start(description, TIMEOUT);
    async move {
        loop {
            match condition().await.value() {
                Some(value) => return value,
                None => tokio::time::sleep(wait.pause_or_fail()).await,
            }
        }
    }
}

struct Wait<'a> {
    description: &'a str,
    timeout: Duration,
    started: Instant,
    caller: &'static Location<'static>,
}

impl<'a> Wait<'a> {
    #[track_caller]
    fn start(description: &'a str, timeout: Duration) -> Self {
        OBSERVATIONS.take();
        Wait { description, timeout, started: Instant::now(), caller: Location::caller() }
    }

    /// Returns the pause before the next attempt, or panics after the timeout. The pause grows,
    /// because most attempts start a process or log in.
    fn pause_or_fail(&self) -> Duration {
        let Wait { description, timeout, started, caller } = self;
        let seen = OBSERVATIONS.take();
        let seen = if seen.is_empty() {
            "the condition was false".into()
        } else {
            seen.join("\nbefore that: ")
        };
        assert!(
            started.elapsed() < *timeout,
            "{caller}: not within {timeout:?}: {description}\nlast seen: {seen:.MAX_CHARACTERS$}"
        );
        (started.elapsed() / 6).clamp(Duration::from_millis(2), Duration::from_millis(500))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_timeout_names_the_condition_and_only_the_last_state() {
        saw("before the wait");
        let wait = || until_within(Duration::ZERO, "it runs", || saw("starting").parse::<u8>());
        let message = *std::panic::catch_unwind(wait).unwrap_err().downcast::<String>().unwrap();
        assert!(message.ends_with("it runs\nlast seen: ParseIntError { kind: InvalidDigit }\nbefore that: \"starting\""), "{message}");
    }

    #[tokio::test]
    async fn a_wait_returns_the_first_value() {
        let mut answers = [None, None, Some(3), None, Some(4)].into_iter();
        assert_eq!(until("a number", || answers.next().unwrap()), 3);
        assert_eq!(eventually("a number", async || answers.next().unwrap()).await, 4);
    }
}
