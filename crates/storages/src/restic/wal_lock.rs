//! Keeps one shared lock across the uploads of a WAL archive. In a bucket with versioning, a lock
//! for each upload would leave thousands of delete markers a day, which every listing of the locks
//! has to skip.
//!
//! The lock is refreshed like any other, and the work of this process ignores it. It does keep out
//! `restic check` and other processes' prunes. So it is released when uploads stop, and regularly
//! there is a pause in which each upload has a lock of its own.

use super::{repo::Repo, repository_lock::Lock};
use mainstay_model::Result;
use parking_lot::Mutex;
use std::{
    sync::{Arc, Weak},
    thread,
    time::{Duration, Instant},
};

/// How long one lock is kept before a pause begins.
const MAX_HOLD: Duration = Duration::from_secs(10 * 60);
/// How long no lock is kept between uploads. `restic --retry-lock` tries at least once a minute.
const PAUSE: Duration = Duration::from_secs(65);
const CHECK_INTERVAL: Duration = Duration::from_millis(500);

pub struct WalLock {
    /// The lock is released after this time without an upload.
    idle_timeout: Duration,
    state: Mutex<LockState<Lock>>,
}

/// Decides how long a lock is kept. It is generic, so that tests need no real lock.
struct LockState<L> {
    held_lock: Option<HeldLock<L>>,
    paused_until: Option<Instant>,
}

struct HeldLock<L> {
    lock: Arc<L>,
    taken_at: Instant,
    used_at: Instant,
}

impl<L> Default for LockState<L> {
    fn default() -> Self {
        LockState { held_lock: None, paused_until: None }
    }
}

impl<L> LockState<L> {
    fn reuse(&mut self, now: Instant) -> Option<Arc<L>> {
        let held_lock = self.held_lock.as_mut()?;
        held_lock.used_at = now;
        Some(held_lock.lock.clone())
    }

    /// Holds `lock` for later uploads. Returns `false` during a pause, or if another lock is held.
    fn hold(&mut self, lock: &Arc<L>, now: Instant) -> bool {
        if self.held_lock.is_some() || self.paused_until.is_some_and(|end| now < end) {
            return false;
        }
        self.held_lock = Some(HeldLock { lock: lock.clone(), taken_at: now, used_at: now });
        true
    }

    /// Gives up the lock if it was idle or held for too long, and returns it. An upload that is
    /// using it still holds it until that upload ends.
    fn expire(&mut self, idle_timeout: Duration, now: Instant) -> Option<HeldLock<L>> {
        let held_lock = self.held_lock.as_mut()?;
        // Another reference means that an upload is using the lock now.
        if Arc::strong_count(&held_lock.lock) > 1 {
            held_lock.used_at = now;
        }
        if now.duration_since(held_lock.taken_at) >= MAX_HOLD {
            self.paused_until = Some(now + PAUSE);
        } else if now.duration_since(held_lock.used_at) < idle_timeout {
            return None;
        }
        self.held_lock.take()
    }
}

impl WalLock {
    pub fn new(idle_timeout: Duration) -> WalLock {
        WalLock { idle_timeout, state: Mutex::default() }
    }

    /// Returns the lock of the last upload, or else a new one from `take`.
    pub fn for_upload(
        self: &Arc<Self>,
        repo: &Repo,
        take: impl FnOnce() -> Result<Lock>,
    ) -> Result<Arc<Lock>> {
        let held_lock = self.state.lock().reuse(Instant::now());
        if let Some(lock) = held_lock.filter(|lock| !lock.has_lapsed()) {
            return Ok(lock);
        }
        self.release();
        let lock = Arc::new(take()?);
        // Without a lock file, each upload has to check for the locks of other processes.
        let is_worth_holding = repo.objects.may_keep_versions() && lock.is_written();
        if is_worth_holding && self.state.lock().hold(&lock, Instant::now()) {
            let this = self.clone();
            let watched = Arc::downgrade(&lock);
            let watch = move || this.release_when_due(&watched);
            if thread::Builder::new().name("WAL lock".into()).spawn(watch).is_err() {
                self.release();
            }
        }
        Ok(lock)
    }

    /// Releases the held lock. Blocks while its file is deleted.
    pub fn release(&self) {
        let held_lock = self.state.lock().held_lock.take();
        drop(held_lock);
    }

    /// Expires the held lock when it is due. Returns once `lock` was dropped.
    fn release_when_due(&self, lock: &Weak<Lock>) {
        while lock.strong_count() > 0 {
            thread::sleep(CHECK_INTERVAL);
            // Release the mutex before the lock file is deleted.
            let expired = self.state.lock().expire(self.idle_timeout, Instant::now());
            drop(expired);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const IDLE: Duration = Duration::from_secs(30);

    #[test]
    fn steady_uploads_take_few_locks_and_leave_pauses() {
        let start = Instant::now();
        let mut state = LockState::default();
        let mut taken = 0;
        let mut pauses = 0;
        let mut seconds_free = 0;
        for second in 0..3600_u64 {
            let now = start + Duration::from_secs(second);
            if second.is_multiple_of(10) && state.reuse(now).is_none() {
                taken += 1;
                state.hold(&Arc::new(()), now);
            }
            state.expire(IDLE, now);
            seconds_free = if state.held_lock.is_none() { seconds_free + 1 } else { 0 };
            pauses += usize::from(seconds_free == 61);
        }
        assert!(taken <= 40, "{taken}");
        assert_eq!(pauses, 5);
    }

    #[test]
    fn the_time_of_a_slow_upload_is_not_idle() {
        let start = Instant::now();
        let mut state = LockState::default();
        let lock = Arc::new(());
        assert!(state.hold(&lock, start));
        assert!(state.expire(IDLE, start + 2 * IDLE).is_none());
        drop(lock);
        assert!(state.expire(IDLE, start + 2 * IDLE + IDLE / 2).is_none());
        assert!(state.expire(IDLE, start + 3 * IDLE).is_some());
    }
}
