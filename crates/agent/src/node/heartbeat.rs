//! Reports progress for work that cannot measure it. An operation without any progress counts as
//! stuck and is started again, so the work itself has to notice whether it hangs.

use crate::node::locks::cancelled;
use mainstay_drivers::progress::Progress;
use mainstay_model::Result;
use std::{pin::pin, time::Duration};

const REPORT_INTERVAL: Duration = Duration::from_secs(60);

/// Runs `work`, and reports every minute how long it has been running. `action` is for example
/// `checking the files`.
pub(crate) async fn with_heartbeat<T>(
    progress: &Progress,
    action: &str,
    work: impl Future<Output = T>,
) -> T {
    report_every(REPORT_INTERVAL, progress, action, work).await
}

/// Runs `work` like [`with_heartbeat`], and drops it when the call is cancelled.
pub(crate) async fn cancellable_with_heartbeat<T>(
    progress: &Progress,
    action: &str,
    work: impl Future<Output = Result<T>>,
) -> Result<T> {
    let cancellation = async {
        while !progress.is_cancelled() {
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    };
    tokio::select! {
        result = with_heartbeat(progress, action, work) => result,
        () = cancellation => Err(cancelled()),
    }
}

async fn report_every<T>(
    interval: Duration,
    progress: &Progress,
    action: &str,
    work: impl Future<Output = T>,
) -> T {
    let mut work = pin!(work);
    for minutes in 1u64.. {
        match tokio::time::timeout(interval, &mut work).await {
            Ok(result) => return result,
            Err(_) => progress.start_phase(&format!("{action}, for {minutes} min")),
        }
    }
    work.await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn long_work_is_heard_of() {
        let progress = Progress::default();
        let work = async {
            while progress.sample().sentence != "checking the files, for 2 min" {
                tokio::time::sleep(Duration::from_millis(1)).await;
            }
            7
        };
        assert_eq!(
            report_every(Duration::from_millis(20), &progress, "checking the files", work).await,
            7
        );
    }
}
