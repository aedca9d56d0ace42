//! Allows one change of a node at a time. If a call is repeated while the first one still runs, it
//! waits here and then finds the work done.

use mainstay_drivers::progress::Progress;
use mainstay_model::{Error, ErrorCode, Result};
use parking_lot::{Mutex, MutexGuard};
use std::{
    collections::HashMap,
    sync::{Arc, Weak},
};
use tokio::sync::OwnedMutexGuard;

/// Locks by key, which are created when they are needed.
#[derive(Default)]
pub(crate) struct Locks(Mutex<HashMap<String, LockEntry>>);

#[derive(Default)]
struct LockEntry {
    lock: Weak<tokio::sync::Mutex<()>>,
    /// The progress of the call that holds the lock, through which that call can be cancelled.
    holder: Option<Progress>,
}

/// A held lock, which is released on drop. Other calls can cancel the holder's work by the key.
pub(crate) struct KeyedLockGuard<'a> {
    locks: &'a Locks,
    key: String,
    _guard: OwnedMutexGuard<()>,
}

impl Locks {
    /// Waits for the lock `key`, first come, first served. Fails if the call is cancelled in the
    /// meantime.
    pub async fn acquire(
        &self,
        key: impl Into<String>,
        progress: &Progress,
    ) -> Result<KeyedLockGuard<'_>> {
        let key = key.into();
        let guard = self.mutex_for(&key).lock_owned().await;
        if progress.is_cancelled() {
            return Err(cancelled());
        }
        self.entries().entry(key.clone()).or_default().holder = Some(progress.clone());
        Ok(KeyedLockGuard { locks: self, key, _guard: guard })
    }

    /// Asks the current holder of `key` to stop.
    pub fn cancel(&self, key: &str) {
        if let Some(holder) = self.entries().get(key).and_then(|e| e.holder.as_ref()) {
            holder.cancel();
        }
    }

    /// Returns the mutex of `key`. Locks that nobody holds or waits for are forgotten here.
    fn mutex_for(&self, key: &str) -> Arc<tokio::sync::Mutex<()>> {
        let mut entries = self.entries();
        entries.retain(|_, e| e.lock.strong_count() > 0);
        let entry = entries.entry(key.into()).or_default();
        entry.lock.upgrade().unwrap_or_else(|| {
            let lock = Arc::default();
            entry.lock = Arc::downgrade(&lock);
            lock
        })
    }

    fn entries(&self) -> MutexGuard<'_, HashMap<String, LockEntry>> {
        self.0.lock()
    }
}

/// Returns the error of cancelled work.
pub(crate) fn cancelled() -> Error {
    Error::conflict(ErrorCode::Cancelled, "it was cancelled before it finished")
}

impl Drop for KeyedLockGuard<'_> {
    fn drop(&mut self) {
        if let Some(entry) = self.locks.entries().get_mut(&self.key) {
            entry.holder = None;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    #[tokio::test]
    async fn a_second_holder_waits_and_the_first_can_be_cancelled() {
        let locks = Locks::default();
        let first = Progress::default();
        let second = Progress::default();
        let held = locks.acquire("a", &first).await.unwrap();
        assert!(
            tokio::time::timeout(Duration::from_millis(20), locks.acquire("a", &second))
                .await
                .is_err()
        );
        let _other = locks.acquire("b", &second).await.unwrap();
        locks.cancel("a");
        assert!(first.is_cancelled());
        assert!(!second.is_cancelled());
        drop(held);
        assert!(
            locks.acquire("a", &first).await.is_err(),
            "what was cancelled while it waited does not begin"
        );
        locks.acquire("a", &second).await.unwrap();
    }
}
