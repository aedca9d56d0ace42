//! Works on several files at once.

use crate::node::locks::cancelled;
use mainstay_drivers::progress::Progress;
use mainstay_model::Result;
use parking_lot::Mutex;
use std::{sync::OnceLock, thread};

const MAX_THREADS: usize = 16;

/// Runs `work` on all items, and returns the results in no order. No item is started after an
/// error.
pub(super) fn in_parallel<I, O: Send>(
    items: impl Iterator<Item = I> + Send,
    progress: &Progress,
    work: impl Fn(I) -> Result<O> + Sync,
) -> Result<Vec<O>> {
    // Each processor gets two threads, so that one computes while the other waits for the disk.
    let threads =
        thread::available_parallelism().map_or(2, |count| MAX_THREADS.min(2 * count.get()));
    let items = Mutex::new(items);
    let results = Mutex::new(vec![]);
    let failure = OnceLock::new();
    let next = || if failure.get().is_none() { items.lock().next() } else { None };
    let run_worker = || {
        while let Some(item) = next() {
            let result = if progress.is_cancelled() { Err(cancelled()) } else { work(item) };
            match result {
                Ok(output) => results.lock().push(output),
                Err(e) => drop(failure.set(e)),
            }
        }
    };
    thread::scope(|scope| {
        (0..threads)
            .try_for_each(|_| thread::Builder::new().spawn_scoped(scope, run_worker).map(drop))
    })?;
    failure.into_inner().map_or(Ok(results.into_inner()), Err)
}
