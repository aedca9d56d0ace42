//! Runs the blocking work of storages. It uses few threads on purpose: a backup must not starve the
//! database that it backs up, and reads (restore tests, restores) must not wait behind writes.

use mainstay_drivers::{background::exclude_one_cpu, progress::Progress};
use mainstay_model::{Error, Result};
use std::sync::{
    Arc,
    atomic::{AtomicBool, Ordering},
};
use tokio::{
    runtime::Handle,
    sync::{Semaphore, oneshot},
    task::{JoinError, spawn_blocking},
};

const MAX_READS: usize = 2;
const MAX_WAL_READS: usize = 4;

/// Limits how many blocking reads run at once.
#[derive(Clone)]
pub struct Pool {
    reads: Arc<Semaphore>,
    wal_reads: Arc<Semaphore>,
}

/// The kind of work, which decides what it queues behind and on which thread it runs.
#[derive(Debug, Clone, Copy)]
pub enum PoolLane {
    /// Backups, which are never queued here; the caller limits their number. The copies of one
    /// backup read the same source together, so a queued copy would block the others.
    Write,
    /// Restores, for which a user is waiting.
    Read,
    /// The parts of a WAL archive that restores fetch along with their backups. They need only
    /// small buffers.
    Wal,
    /// Work in the background: verifications, restore tests, copies.
    Background,
    /// Short requests, which are never queued.
    Quick,
}

impl PoolLane {
    /// Returns the lane for a read, which depends on whether a user is waiting.
    pub fn for_reading(progress: &Progress) -> PoolLane {
        if progress.is_background() { PoolLane::Background } else { PoolLane::Read }
    }

    /// Whether the lane's threads leave one CPU to the databases.
    pub fn is_background(self) -> bool {
        matches!(self, PoolLane::Write | PoolLane::Background)
    }
}

impl Default for Pool {
    fn default() -> Self {
        // Create rayon's threads now. If the first backup created them, they would inherit its CPU
        // affinity and leave a CPU unused in restores too.
        let _ = rayon::ThreadPoolBuilder::new().build_global();
        Pool {
            reads: Arc::new(Semaphore::new(MAX_READS)),
            wal_reads: Arc::new(Semaphore::new(MAX_WAL_READS)),
        }
    }
}

thread_local! {
    static IS_IN_QUICK_LANE: std::cell::Cell<bool> = const { std::cell::Cell::new(false) };
}

/// Whether this thread works in [`PoolLane::Quick`], whose callers do not wait for long.
pub fn is_in_quick_lane() -> bool {
    IS_IN_QUICK_LANE.get()
}

/// Sets its flag when it is dropped, which tells the blocking thread that the caller has stopped
/// waiting.
struct AbandonOnDrop(Arc<AtomicBool>);

impl Drop for AbandonOnDrop {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Release);
    }
}

impl Pool {
    /// Runs `work` on a blocking thread. The flag passed to `work` is set if this future is dropped
    /// early.
    pub async fn run<T, F>(&self, lane: PoolLane, work: F) -> Result<T>
    where
        T: Send + 'static,
        F: FnOnce(Arc<AtomicBool>) -> Result<T> + Send + 'static,
    {
        let semaphore = match lane {
            PoolLane::Read | PoolLane::Background => Some(&self.reads),
            PoolLane::Wal => Some(&self.wal_reads),
            PoolLane::Write | PoolLane::Quick => None,
        };
        let permit = match semaphore {
            Some(semaphore) => {
                Some(semaphore.clone().acquire_owned().await.map_err(Error::internal)?)
            }
            None => None,
        };
        let work = move |abandoned| {
            IS_IN_QUICK_LANE.set(matches!(lane, PoolLane::Quick));
            work(abandoned)
        };
        let abandoned = Arc::new(AtomicBool::new(false));
        let _abandon = AbandonOnDrop(abandoned.clone());
        if lane.is_background() {
            return run_in_background(move || {
                let _permit = permit;
                work(abandoned)
            })
            .await;
        }
        spawn_blocking(move || {
            let _permit = permit;
            work(abandoned)
        })
        .await
        .map_err(panic_error)?
    }
}

/// Runs `work` on a new thread that leaves one CPU free, as do all threads that it starts. The
/// runtime's blocking threads cannot be used: they are reused, and would keep that restriction.
async fn run_in_background<T: Send + 'static>(
    work: impl FnOnce() -> Result<T> + Send + 'static,
) -> Result<T> {
    let (sender, receiver) = oneshot::channel();
    let runtime = Handle::current();
    std::thread::Builder::new().name("backup".into()).spawn(move || {
        let _runtime_guard = runtime.enter();
        exclude_one_cpu();
        // Sending fails only if the caller has stopped waiting.
        let _ = sender.send(work());
    })?;
    receiver.await.map_err(|_| Error::internal("a storage thread ended early"))?
}

fn panic_error(e: JoinError) -> Error {
    Error::internal(format!("a storage thread ended early: {e}"))
}
