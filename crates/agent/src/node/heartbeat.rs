//! Reports progress for work that cannot tell how far it is. An operation without any progress
//! counts as stuck and is started again; the work itself has to notice whether it hangs.

use crate::node::locks::cancelled;
use mainstay_drivers::progress::Progress;
use mainstay_model::Result;
use std::{pin::pin, time::Duration};

const EVERY: Duration = Duration::from_secs(60);

/// Reports every minute for how long `work` has been running. `doing` is for example
/// `checking the files`.
pub(crate) async fn with_heartbeat<T>(
    progress: &Progress,
    doing: &str,
    work: impl Future<Output = T>,
) -> T {
    heard(EVERY, progress, doing, work).await
}

/// The same, and the work is dropped when its call is cancelled.
pub(crate) async fn cancellable<T>(
    progress: &Progress,
    doing: &str,
    work: impl Future<Output = Result<T>>,
) -> Result<T> {
    let cancellation = async {
        while !progress.is_cancelled() {
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    };
    tokio::select! {
        result = with_heartbeat(progress, doing, work) => result,
        () = cancellation => Err(cancelled()),
    }
}

async fn heard<T>(
    every: Duration,
    progress: &Progress,
    doing: &str,
    work: impl Future<Output = T>,
) -> T {
    let mut work = pin!(work);
    for minutes in 1u64.. {
        match tokio::time::timeout(every, &mut work).await {
            Ok(result) => return result,
            Err(_) => progress.start_phase(&format!("{doing}, for {minutes} min")),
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
            heard(Duration::from_millis(20), &progress, "checking the files", work).await,
            7
        );
    }
}
