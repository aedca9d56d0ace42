//! Works on several files at once.

use crate::node::locks::cancelled;
use mainstay_drivers::progress::Progress;
use mainstay_model::Result;
use parking_lot::Mutex;
use std::{sync::OnceLock, thread};

const MOST_THREADS: usize = 16;

/// The results are in no order. No item is begun after an error.
pub(super) fn in_parallel<I, O: Send>(
    items: impl Iterator<Item = I> + Send,
    progress: &Progress,
    work: impl Fn(I) -> Result<O> + Sync,
) -> Result<Vec<O>> {
    // One thread of each processor computes while the other one waits for the disk.
    let threads =
        thread::available_parallelism().map_or(2, |count| MOST_THREADS.min(2 * count.get()));
    let items = Mutex::new(items);
    let results = Mutex::new(vec![]);
    let failure = OnceLock::new();
    let next = || if failure.get().is_none() { items.lock().next() } else { None };
    let serve = || {
        while let Some(item) = next() {
            match if progress.is_cancelled() { Err(cancelled()) } else { work(item) } {
                Ok(result) => results.lock().push(result),
                Err(e) => drop(failure.set(e)),
            }
        }
    };
    thread::scope(|scope| {
        (0..threads).try_for_each(|_| thread::Builder::new().spawn_scoped(scope, serve).map(drop))
    })?;
    failure.into_inner().map_or(Ok(results.into_inner()), Err)
}
