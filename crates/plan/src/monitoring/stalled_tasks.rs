//! Decides whether a background task is *stalled*: its runs keep failing, or one of them hangs.

use mainstay_model::{Error, Time};

/// How long a task may fail, or go without progress. A step of an operation gets the same time.
const LIMIT_SECONDS: f64 = 900.0;
/// The limit for work that cannot report its progress.
const UNMEASURED_LIMIT_SECONDS: f64 = 6.0 * 3600.0;

/// The latest progress of a run that has not ended.
#[derive(Debug, Clone, PartialEq)]
pub struct RunProgress {
    pub at: Time,
    /// What an agent has said that it does. It is empty if that is unknown.
    pub activity: String,
    /// Whether the run waits for work that cannot report its progress, such as a prune.
    pub is_unmeasured: bool,
}

impl RunProgress {
    pub fn at(at: Time) -> RunProgress {
        RunProgress { at, activity: String::new(), is_unmeasured: false }
    }
}

/// The runs that have failed since the last one that succeeded.
#[derive(Debug, Clone)]
pub struct FailedRuns {
    pub first_at: Time,
    pub last_at: Time,
    pub last_error: Error,
}

/// Says what is wrong with a stalled task, and what to do. One failure is never enough, however
/// long ago it was: a task that runs every hour gets a second attempt.
pub fn describe_stall(
    task: &str,
    progress: Option<&RunProgress>,
    failed: Option<&FailedRuns>,
    now: Time,
) -> Option<String> {
    if let Some(progress) = progress.filter(|progress| is_hanging(progress, now)) {
        let activity = match progress.activity.as_str() {
            "" => String::new(),
            activity => format!(" (last step: {activity})"),
        };
        return Some(format!(
            "the background task {task} has made no progress since {}{activity}. Check that all \
             storages, disks and hosts answer. If they do, restart Mainstay; databases keep running",
            progress.at
        ));
    }
    let failed = failed.filter(|f| f.last_at.seconds_since(f.first_at) >= LIMIT_SECONDS)?;
    Some(format!(
        "the background task {task} has failed in every run since {}: {}. Remove the cause; \
         Mainstay keeps trying",
        failed.first_at, failed.last_error.message
    ))
}

fn is_hanging(progress: &RunProgress, now: Time) -> bool {
    let limit = if progress.is_unmeasured { UNMEASURED_LIMIT_SECONDS } else { LIMIT_SECONDS };
    now.seconds_since(progress.at) >= limit
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_task_is_stalled_if_it_keeps_failing_or_hangs() {
        let now = Time(0).plus_days(9);
        let ago = |minutes: i64| now.plus_seconds(-60 * minutes);
        let running = |minutes| Some(RunProgress::at(ago(minutes)));
        let pruning =
            |minutes| Some(RunProgress { is_unmeasured: true, ..RunProgress::at(ago(minutes)) });
        let failed = |first, last| {
            let last_error = Error::timed_out("it is locked");
            Some(FailedRuns { first_at: ago(first), last_at: ago(last), last_error })
        };
        for (case, progress, failed, expected) in [
            ("idle", None, None, None),
            ("slow", running(14), None, None),
            ("hangs", running(15), None, Some("has made no progress since")),
            ("a long prune", pruning(300), None, None),
            ("a prune that hangs", pruning(360), None, Some("has made no progress since")),
            ("failed once", None, failed(59, 59), None),
            ("failed once, and runs again", running(0), failed(60, 60), None),
            ("fails briefly", None, failed(14, 0), None),
            ("keeps failing", None, failed(15, 0), Some("it is locked")),
            ("works a little, and then fails", running(0), failed(16, 1), Some("it is locked")),
        ] {
            let text = describe_stall("prune", progress.as_ref(), failed.as_ref(), now);
            assert_eq!(text.is_some(), expected.is_some(), "{case}");
            assert!(text.unwrap_or_default().contains(expected.unwrap_or_default()), "{case}");
        }
    }
}
