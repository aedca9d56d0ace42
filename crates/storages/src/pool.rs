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

#[derive(Clone)]
pub struct Pool {
    reads: Arc<Semaphore>,
    wal_reads: Arc<Semaphore>,
}

#[derive(Debug, Clone, Copy)]
pub enum PoolLane {
    /// Backups. How many run at once is for who starts them to say: the copies of one backup read
    /// the same source together, and one that waited here would hold up those that do not.
    Write,
    /// Restores: a person waits.
    Read,
    /// The parts of a WAL archive that restores fetch beside their backups, with small buffers.
    Wal,
    /// Work in the background: verifications, restore tests, copies.
    Background,
    /// Small questions, never queued.
    Quick,
}

impl PoolLane {
    /// The lane for reading: it depends on whether a user is waiting.
    pub fn for_reading(progress: &Progress) -> PoolLane {
        if progress.is_background() { PoolLane::Background } else { PoolLane::Read }
    }

    /// What it runs is background work.
    pub fn is_background(self) -> bool {
        matches!(self, PoolLane::Write | PoolLane::Background)
    }
}

impl Default for Pool {
    fn default() -> Self {
        // Made here, and not by the first backup: the library's threads would leave a processor in
        // restores too.
        let _ = rayon::ThreadPoolBuilder::new().build_global();
        Pool { reads: Arc::new(Semaphore::new(2)), wal_reads: Arc::new(Semaphore::new(4)) }
    }
}

thread_local! {
    static IS_IN_QUICK_LANE: std::cell::Cell<bool> = const { std::cell::Cell::new(false) };
}

/// Whether this thread works in [`PoolLane::Ask`], whose callers do not wait for long.
pub fn is_in_quick_lane() -> bool {
    IS_IN_QUICK_LANE.get()
}

/// Tells the blocking thread that the caller is gone.
struct AbandonOnDrop(Arc<AtomicBool>);

impl Drop for AbandonOnDrop {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Release);
    }
}

impl Pool {
    /// Runs `work`; the flag it gets turns true when the caller goes away before the end.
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
        .map_err(panicked)?
    }
}

/// On a thread of its own that leaves a processor free, with all threads it starts: reading,
/// compressing, encrypting. The runtime's threads are used again for other work, and could not come
/// back from there.
async fn run_in_background<T: Send + 'static>(
    work: impl FnOnce() -> Result<T> + Send + 'static,
) -> Result<T> {
    let (sender, receiver) = oneshot::channel();
    let runtime = Handle::current();
    std::thread::Builder::new().name("backup".into()).spawn(move || {
        let _runtime_guard = runtime.enter();
        exclude_one_cpu();
        // Fails if the caller is gone.
        let _ = sender.send(work());
    })?;
    receiver.await.map_err(|_| Error::internal("a storage thread ended early"))?
}

fn panicked(e: JoinError) -> Error {
    Error::internal(format!("a storage thread ended early: {e}"))
}
