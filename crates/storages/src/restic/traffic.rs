//! Shows the traffic of a slow storage as progress. Work whose progress does not change for a while
//! counts as stuck. Several packs are transferred at once, so at the lowest bandwidth none of them
//! would finish within that time.

use super::repo::Repo;
use bytesize::ByteSize;
use crossbeam_channel::{RecvTimeoutError, bounded};
use mainstay_drivers::progress::Progress;
use mainstay_model::Result;
use std::{
    sync::atomic::Ordering,
    thread,
    time::{Duration, Instant},
};

const UPDATE_INTERVAL: Duration = Duration::from_secs(1);
/// How long traffic alone counts as progress. After that it is probably the traffic of other work.
const MAX_TRAFFIC_ONLY_TIME: Duration = Duration::from_secs(3 * 3600);

/// Runs `work`, and shows the storage's traffic in `progress`. The traffic includes that of all
/// users of the storage, so it counts only while `is_waiting` says that `work` waits for the
/// storage.
pub fn with_progress<T>(
    repo: &Repo,
    progress: &Progress,
    is_waiting: impl Fn() -> bool + Send,
    work: impl FnOnce() -> Result<T>,
) -> Result<T> {
    // Nothing is ever sent. Dropping `running` when `work` returns ends the watching thread.
    let (running, ended) = bounded::<()>(0);
    let start = repo.objects.transferred_bytes();
    let mut last_done = progress.sample().done;
    // When `work` last counted bytes of its own.
    let mut since = Instant::now();
    let watch = move || {
        while ended.recv_timeout(UPDATE_INTERVAL) == Err(RecvTimeoutError::Timeout) {
            let done = progress.sample().done;
            let transferred = repo.objects.transferred_bytes().saturating_sub(start);
            if std::mem::replace(&mut last_done, done) != done {
                since = Instant::now();
            }
            progress.set_traffic(
                traffic_message(since.elapsed(), transferred).filter(|_| is_waiting()),
            );
        }
        progress.set_traffic(None);
    };
    thread::scope(|scope| {
        let _running = running;
        thread::Builder::new().spawn_scoped(scope, watch)?;
        work()
    })
}

/// Like `with_progress`, for work that only reads.
pub fn with_read_progress<T>(
    repo: &Repo,
    progress: &Progress,
    work: impl FnOnce() -> Result<T>,
) -> Result<T> {
    with_progress(repo, progress, || repo.pending_reads.load(Ordering::Relaxed) > 0, work)
}

/// Returns the text to show, if any. `idle` is the time since the work last counted bytes of its
/// own.
fn traffic_message(idle: Duration, transferred: u64) -> Option<String> {
    ((UPDATE_INTERVAL..MAX_TRAFFIC_ONLY_TIME).contains(&idle) && transferred > 0).then(|| {
        format!("waiting for the storage, which has transferred {}", ByteSize(transferred))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn traffic_alone_is_progress_for_three_hours() {
        for (seconds, transferred, is_shown) in [
            (0, 1, false),
            (1, 0, false),
            (1, 1, true),
            (3 * 3600 - 1, 1, true),
            (3 * 3600, 1, false),
        ] {
            assert_eq!(
                traffic_message(Duration::from_secs(seconds), transferred).is_some(),
                is_shown,
                "after {seconds} s and {transferred} bytes"
            );
        }
    }
}
