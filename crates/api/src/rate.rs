//! Rate limits per minute and key.

use parking_lot::Mutex;
use std::{
    collections::HashMap,
    hash::Hash,
    net::{IpAddr, Ipv6Addr},
    time::{Duration, Instant},
};

pub struct Rate<K> {
    limit: u32,
    /// For each key: the number of its requests, and when its window began.
    counts: Mutex<HashMap<K, (u32, Instant)>>,
}

const WINDOW: Duration = Duration::from_secs(60);
/// Maximum number of keys that are tracked.
const MAX_KEYS: usize = 10_000;

impl<K: Eq + Hash + Clone> Rate<K> {
    pub fn new(limit: u32) -> Self {
        Rate { limit, counts: Mutex::default() }
    }

    /// Counts one request. If the limit is exceeded, returns the seconds to wait.
    pub fn note(&self, key: K) -> Option<u64> {
        let mut counts = self.counts.lock();
        if counts.len() >= MAX_KEYS && !counts.contains_key(&key) {
            counts.retain(|_, (_, since)| since.elapsed() < WINDOW);
            // If the table is full, the key with the fewest requests is removed for a new one.
            if counts.len() >= MAX_KEYS
                && let Some(quietest) = counts
                    .iter()
                    .min_by_key(|(_, (count, since))| (*count, *since))
                    .map(|(key, _)| key.clone())
            {
                counts.remove(&quietest);
            }
        }
        let (count, since) = counts.entry(key).or_insert((0, Instant::now()));
        if since.elapsed() >= WINDOW {
            *count = 0;
            *since = Instant::now();
        }
        *count = count.saturating_add(1);
        (*count > self.limit).then(|| WINDOW.saturating_sub(since.elapsed()).as_secs().max(1))
    }

    /// Takes back one counted request of this key.
    pub fn forgive(&self, key: &K) {
        if let Some((count, _)) = self.counts.lock().get_mut(key) {
            *count = count.saturating_sub(1);
        }
    }
}

/// Returns the address under which a peer's requests are counted: the /64 network of an IPv6
/// address, and an IPv4 address itself.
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
        assert_eq!([a, a, b].map(|key| rate.note(key)), [None; 3]);
        assert!(rate.note(a).is_some_and(|wait| (1..=60).contains(&wait)));
        rate.forgive(&a);
        rate.forgive(&a);
        assert_eq!(rate.note(a), None);
    }

    #[test]
    fn a_crowd_keeps_no_newcomer_out_and_hides_nobody() {
        let rate = Rate::new(1);
        assert!([0, 0].map(|key| rate.note(key))[1].is_some());
        assert!((1..=MAX_KEYS + 5).all(|key| rate.note(key).is_none()));
        assert!(rate.note(0).is_some());
        assert_eq!(rate.counts.lock().len(), MAX_KEYS);
    }

    #[test]
    fn a_network_of_addresses_counts_as_one() {
        let network = |text: &str| counted(text.parse().unwrap());
        assert_eq!(network("2001:db8:1:2:3::4"), network("2001:db8:1:2:ffff::1"));
        assert_ne!(network("2001:db8:1:2::1"), network("2001:db8:1:3::1"));
        assert_eq!(network("::ffff:10.0.0.1"), network("10.0.0.1"));
    }
}
