//! Bypasses or breaks the locks of a Mainstay that this one has replaced. If a machine is lost
//! during a run, `borg serve` holds its lock until sshd notices, which can take hours. In a
//! directory, the lock of another host stays for ever.
//!
//! Borg does not say whose lock it is, and breaking that of a running writer damages the
//! repository. So reads only bypass a lock, and a write breaks it only if all this holds:
//!
//! - This Mainstay took over within the last day, and has not had the repository's lock since.
//! - Its claim (a fencing token) is in the storage, so the other one stops if it still runs.
//! - The lock has stayed for longer than the other one needs to see the claim and stop.

use super::address::Address;
use mainstay_model::Time;
use parking_lot::Mutex;
use std::{
    collections::HashMap,
    time::{Duration, Instant},
};

/// How long a lock must stay before it is broken. A busy Mainstay checks for claims at least every
/// 75 seconds, and its ssh gives up on a silent server after a minute.
pub const LOCK_GRACE: Duration = Duration::from_secs(3 * 60);
/// A lock that is seen again after a longer time than this may be a different one.
const MAX_SIGHTING_GAP: Duration = Duration::from_secs(15 * 60);
const TAKEOVER_WINDOW_SECONDS: f64 = 24.0 * 3600.0;

pub struct Takeovers {
    grace: Duration,
    /// The takeovers, by the URL of the storage.
    storages: Mutex<HashMap<String, Takeover>>,
}

struct Takeover {
    at: Time,
    /// The URL of the repository with the claims.
    claims_url: String,
    is_claimed: bool,
    /// The locks, by the URL of the repository.
    locks: HashMap<String, LockState>,
}

#[derive(Clone, Copy, PartialEq)]
enum LockState {
    Seen {
        first: Instant,
        last: Instant,
    },
    /// The old lock is gone, so any further lock belongs to a running process.
    Cleared,
}

impl Takeover {
    fn may_have_old_lock(&self, url: &str) -> bool {
        let age = Time::from(jiff::Timestamp::now()).seconds_since(self.at);
        age < TAKEOVER_WINDOW_SECONDS && self.locks.get(url) != Some(&LockState::Cleared)
    }
}

impl Takeovers {
    pub fn new(grace: Duration) -> Takeovers {
        Takeovers { grace, storages: Mutex::default() }
    }

    /// Records that this Mainstay took over at the time `at`. `is_claimed` is whether the storage
    /// has its claim.
    pub fn record(&self, address: &Address, claims_url: &str, at: Time, is_claimed: bool) {
        let new_takeover = || Takeover {
            at,
            claims_url: claims_url.to_owned(),
            is_claimed,
            locks: HashMap::new(),
        };
        let mut storages = self.storages.lock();
        let takeover = storages.entry(address.url("")).or_insert_with(new_takeover);
        if takeover.at != at {
            *takeover = new_takeover();
        }
        takeover.is_claimed |= is_claimed;
    }

    /// Whether the repository may still have a lock of the replaced Mainstay.
    pub fn may_have_old_lock(&self, address: &Address, url: &str) -> bool {
        self.storages
            .lock()
            .get(&address.url(""))
            .is_some_and(|takeover| takeover.may_have_old_lock(url))
    }

    pub fn record_cleared(&self, address: &Address, url: &str) {
        if let Some(takeover) = self.storages.lock().get_mut(&address.url("")) {
            takeover.locks.insert(url.to_owned(), LockState::Cleared);
        }
    }

    /// Records that a write has found a lock, and returns whether to break it.
    pub fn should_break_lock(&self, address: &Address, url: &str, now: Instant) -> bool {
        let mut storages = self.storages.lock();
        let Some(takeover) = storages.get_mut(&address.url("")) else { return false };
        // A lock on the claims' repository keeps the claim from being written, so it is broken
        // without one. A run there takes only seconds.
        let is_claims_repository = url == takeover.claims_url;
        let is_fenced = takeover.is_claimed || is_claims_repository;
        if !is_fenced || !takeover.may_have_old_lock(url) {
            return false;
        }
        let first = match takeover.locks.get(url) {
            Some(&LockState::Seen { first, last })
                if now.duration_since(last) < MAX_SIGHTING_GAP =>
            {
                first
            }
            _ => now,
        };
        takeover.locks.insert(url.to_owned(), LockState::Seen { first, last: now });
        let grace = if is_claims_repository { self.grace / 6 } else { self.grace };
        now.duration_since(first) >= grace
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const URL: &str = "/srv/p/c";
    const CLAIMS: &str = "/srv/claims";

    fn address() -> Address {
        Address::Local("/srv".into())
    }

    fn taken_over(days_ago: i64, is_claimed: bool) -> Takeovers {
        let takeovers = Takeovers::new(LOCK_GRACE);
        let at = Time::from(jiff::Timestamp::now()).plus_days(-days_ago);
        takeovers.record(&address(), CLAIMS, at, is_claimed);
        takeovers
    }

    /// Whether a lock is broken when it is seen again `after` this time.
    fn is_broken_after(takeovers: &Takeovers, url: &str, after: Duration) -> bool {
        let start = Instant::now();
        assert!(!takeovers.should_break_lock(&address(), url, start));
        takeovers.should_break_lock(&address(), url, start + after)
    }

    #[test]
    fn only_a_lock_that_outlasts_the_claim_is_broken() {
        assert!(is_broken_after(&taken_over(0, true), URL, LOCK_GRACE));
        assert!(!is_broken_after(&taken_over(0, true), URL, LOCK_GRACE / 2));
        assert!(!is_broken_after(&taken_over(0, true), URL, MAX_SIGHTING_GAP));
        assert!(!is_broken_after(&taken_over(0, false), URL, LOCK_GRACE));
        assert!(is_broken_after(&taken_over(0, false), CLAIMS, LOCK_GRACE));
        assert!(!is_broken_after(&taken_over(2, true), URL, LOCK_GRACE));
        assert!(!is_broken_after(&Takeovers::new(LOCK_GRACE), URL, LOCK_GRACE));
    }

    #[test]
    fn a_lock_after_the_first_write_is_respected() {
        let takeovers = taken_over(0, true);
        assert!(takeovers.may_have_old_lock(&address(), URL));
        takeovers.record_cleared(&address(), URL);
        assert!(!takeovers.may_have_old_lock(&address(), URL));
        assert!(!is_broken_after(&takeovers, URL, LOCK_GRACE));
        assert!(is_broken_after(&takeovers, "/srv/p/c.log", LOCK_GRACE));
    }
}
