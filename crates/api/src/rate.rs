//! Rate limits per minute and key.

use parking_lot::Mutex;
use std::{
    collections::HashMap,
    hash::Hash,
    net::{IpAddr, Ipv6Addr},
    time::{Duration, Instant},
};

pub struct Rate<K> {
    allowed: u32,
    seen: Mutex<HashMap<K, (u32, Instant)>>,
}

const WINDOW: Duration = Duration::from_secs(60);
/// Maximum number of keys that are tracked.
const REMEMBERED: usize = 10_000;

impl<K: Eq + Hash + Clone> Rate<K> {
    pub fn new(allowed: u32) -> Self {
        Rate { allowed, seen: Mutex::default() }
    }

    /// Counts one request. If the limit is exceeded, returns the seconds to wait.
    pub fn note(&self, who: K) -> Option<u64> {
        let mut seen = self.seen.lock();
        if seen.len() >= REMEMBERED && !seen.contains_key(&who) {
            seen.retain(|_, (_, since)| since.elapsed() < WINDOW);
            // If the table is full, the key with the fewest requests is removed for a new one.
            if seen.len() >= REMEMBERED
                && let Some(least) = seen
                    .iter()
                    .min_by_key(|(_, (count, since))| (*count, *since))
                    .map(|(who, _)| who.clone())
            {
                seen.remove(&least);
            }
        }
        let entry = seen.entry(who).or_insert((0, Instant::now()));
        if entry.1.elapsed() >= WINDOW {
            *entry = (0, Instant::now());
        }
        entry.0 = entry.0.saturating_add(1);
        (entry.0 > self.allowed).then(|| WINDOW.saturating_sub(entry.1.elapsed()).as_secs().max(1))
    }

    /// Does not count the request after all.
    pub fn forgive(&self, who: &K) {
        if let Some(entry) = self.seen.lock().get_mut(who) {
            entry.0 = entry.0.saturating_sub(1);
        }
    }
}

/// Limits apply to the /64 network of an IPv6 address.
pub fn counted(peer: IpAddr) -> IpAddr {
    match peer.to_canonical() {
        IpAddr::V6(v6) => IpAddr::V6(Ipv6Addr::from(u128::from(v6) >> 64 << 64)),
        v4 => v4,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_address_does_not_use_up_anothers() {
        let rate = Rate::new(2);
        let [a, b]: [IpAddr; 2] = ["127.0.0.1".parse().unwrap(), "127.0.0.2".parse().unwrap()];
        assert_eq!([a, a, b].map(|who| rate.note(who)), [None; 3]);
        assert!(rate.note(a).is_some_and(|wait| (1..=60).contains(&wait)));
        rate.forgive(&a);
        rate.forgive(&a);
        assert_eq!(rate.note(a), None);
    }

    #[test]
    fn a_crowd_keeps_no_newcomer_out_and_hides_nobody() {
        let rate = Rate::new(1);
        assert!([0, 0].map(|who| rate.note(who))[1].is_some());
        assert!((1..=REMEMBERED + 5).all(|who| rate.note(who).is_none()));
        assert!(rate.note(0).is_some());
        assert_eq!(rate.seen.lock().len(), REMEMBERED);
    }

    #[test]
    fn a_network_of_addresses_counts_as_one() {
        let of = |text: &str| counted(text.parse().unwrap());
        assert_eq!(of("2001:db8:1:2:3::4"), of("2001:db8:1:2:ffff::1"));
        assert_ne!(of("2001:db8:1:2::1"), of("2001:db8:1:3::1"));
        assert_eq!(of("::ffff:10.0.0.1"), of("10.0.0.1"));
    }
}
