//! Lets a cancellation interrupt the transfer of an object. At a low bandwidth, one pack takes
//! minutes.
//!
//! The methods of a backend block, and do their work on the calling thread. So the job is known per
//! thread, and need not pass through every method and wrapper of a backend.

use crate::source::cancelled;
use mainstay_drivers::progress::Progress;
use mainstay_model::Result;
use std::{cell::RefCell, time::Duration};

const CHECK_INTERVAL: Duration = Duration::from_millis(100);

thread_local! {
    static JOB: RefCell<Option<Progress>> = const { RefCell::new(None) };
}

/// Runs `transfer`, which fails soon after the job with this `progress` is cancelled.
pub fn interruptible<T>(progress: &Progress, transfer: impl FnOnce() -> Result<T>) -> Result<T> {
    JOB.set(Some(progress.clone()));
    // An interrupted read looks like a short object, so the cancellation replaces any error.
    let result = transfer().or_else(|e| require_not_cancelled().and(Err(e)));
    JOB.set(None);
    result
}

/// Whether this thread is inside [`interruptible`], and its job was cancelled.
pub fn is_cancelled() -> bool {
    JOB.with_borrow(|job| job.as_ref().is_some_and(Progress::is_cancelled))
}

pub fn require_not_cancelled() -> Result<()> {
    if is_cancelled() { Err(cancelled()) } else { Ok(()) }
}

/// Awaits `request`, and drops it if the thread's job is cancelled first.
pub async fn unless_cancelled<T>(request: impl Future<Output = Result<T>>) -> Result<T> {
    let mut request = Box::pin(request);
    if JOB.with_borrow(Option::is_none) {
        return request.await;
    }
    loop {
        require_not_cancelled()?;
        if let Ok(result) = tokio::time::timeout(CHECK_INTERVAL, &mut request).await {
            return result;
        }
    }
}
