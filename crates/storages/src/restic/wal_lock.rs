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

const LONGEST_HOLD: Duration = Duration::from_secs(10 * 60);
/// `restic --retry-lock` tries at least once a minute.
const PAUSE: Duration = Duration::from_secs(65);
const CHECK_INTERVAL: Duration = Duration::from_millis(500);

pub struct WalLock {
    /// The lock is released after this time without an upload.
    idle: Duration,
    state: Mutex<State<Lock>>,
}

struct State<L> {
    kept: Option<Kept<L>>,
    paused_until: Option<Instant>,
}

struct Kept<L> {
    lock: Arc<L>,
    taken_at: Instant,
    used_at: Instant,
}

impl<L> Default for State<L> {
    fn default() -> Self {
        State { kept: None, paused_until: None }
    }
}

impl<L> State<L> {
    fn reuse(&mut self, now: Instant) -> Option<Arc<L>> {
        let kept = self.kept.as_mut()?;
        kept.used_at = now;
        Some(kept.lock.clone())
    }

    /// `false` during a pause, or if another lock is kept.
    fn keep(&mut self, lock: &Arc<L>, now: Instant) -> bool {
        if self.kept.is_some() || self.paused_until.is_some_and(|end| now < end) {
            return false;
        }
        self.kept = Some(Kept { lock: lock.clone(), taken_at: now, used_at: now });
        true
    }

    /// Returns the lock if its time is over. An upload that uses it holds it to its own end.
    fn expire(&mut self, idle: Duration, now: Instant) -> Option<Kept<L>> {
        let kept = self.kept.as_mut()?;
        if Arc::strong_count(&kept.lock) > 1 {
            kept.used_at = now;
        }
        if now.duration_since(kept.taken_at) >= LONGEST_HOLD {
            self.paused_until = Some(now + PAUSE);
        } else if now.duration_since(kept.used_at) < idle {
            return None;
        }
        self.kept.take()
    }
}

impl WalLock {
    pub fn new(idle: Duration) -> WalLock {
        WalLock { idle, state: Mutex::default() }
    }

    /// The lock of the last upload, or else the one that `take` returns.
    pub fn for_upload(
        self: &Arc<Self>,
        repo: &Repo,
        take: impl FnOnce() -> Result<Lock>,
    ) -> Result<Arc<Lock>> {
        let kept = self.state.lock().reuse(Instant::now());
        if let Some(lock) = kept.filter(|lock| !lock.has_lapsed()) {
            return Ok(lock);
        }
        self.release();
        let lock = Arc::new(take()?);
        // Without a lock file, each upload has to look for the locks of others.
        let is_worth_keeping = repo.objects.may_keep_versions() && lock.is_written();
        if is_worth_keeping && self.state.lock().keep(&lock, Instant::now()) {
            let this = self.clone();
            let watched = Arc::downgrade(&lock);
            let watch = move || this.release_when_due(&watched);
            if thread::Builder::new().name("WAL lock".into()).spawn(watch).is_err() {
                self.release();
            }
        }
        Ok(lock)
    }

    /// Blocks while the lock file is deleted.
    pub fn release(&self) {
        let kept = self.state.lock().kept.take();
        drop(kept);
    }

    /// Returns when `lock` is no longer kept.
    fn release_when_due(&self, lock: &Weak<Lock>) {
        while lock.strong_count() > 0 {
            thread::sleep(CHECK_INTERVAL);
            // The mutex is free again before the lock file is deleted.
            let expired = self.state.lock().expire(self.idle, Instant::now());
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
        let mut state = State::default();
        let mut taken = 0;
        let mut pauses = 0;
        let mut seconds_free = 0;
        for second in 0..3600_u64 {
            let now = start + Duration::from_secs(second);
            if second.is_multiple_of(10) && state.reuse(now).is_none() {
                taken += 1;
                state.keep(&Arc::new(()), now);
            }
            state.expire(IDLE, now);
            seconds_free = if state.kept.is_none() { seconds_free + 1 } else { 0 };
            pauses += usize::from(seconds_free == 61);
        }
        assert!(taken <= 40, "{taken}");
        assert_eq!(pauses, 5);
    }

    #[test]
    fn the_time_of_a_slow_upload_is_not_idle() {
        let start = Instant::now();
        let mut state = State::default();
        let lock = Arc::new(());
        assert!(state.keep(&lock, start));
        assert!(state.expire(IDLE, start + 2 * IDLE).is_none());
        drop(lock);
        assert!(state.expire(IDLE, start + 2 * IDLE + IDLE / 2).is_none());
        assert!(state.expire(IDLE, start + 3 * IDLE).is_some());
    }
}
