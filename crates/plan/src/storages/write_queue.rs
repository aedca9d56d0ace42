//! Decides which operations may write to a storage when more are waiting than its limit allows.
//!
//! First come, first served, by the IDs of the operations; but what a user requested comes before
//! scheduled backups. A backup gets all its storages at once or waits, so two backups never wait
//! for each other. One that waits for a slow storage does not block others that do not need that
//! storage.

use mainstay_model::StorageId;
use std::collections::{HashMap, HashSet};

/// How many operations of a host may write at the same time.
pub const MAX_HOST_WRITERS: usize = 3;

/// The sort key of the queue. The order of the fields matters: a user's operations come first.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct QueueOrder {
    /// Whether Mainstay started it, not a user.
    pub by_itself: bool,
    /// The ID of the operation, or of the group that it belongs to.
    pub id: String,
}

/// One operation in the queue, with the storages that it writes to.
#[derive(Debug, Clone)]
pub struct QueueTicket {
    pub storages: Vec<StorageId>,
    /// Whether the operation is writing already.
    pub is_admitted: bool,
}

impl QueueTicket {
    /// How many of the host's writers the operation uses: one for each storage, but at most all, so
    /// that it can always run alone.
    fn weight(&self) -> usize {
        self.storages.len().clamp(1, MAX_HOST_WRITERS)
    }
}

/// What an operation waits for, and how many are before it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct QueuePosition {
    /// `None` is the limit of the host.
    pub storage: Option<StorageId>,
    pub before: usize,
}

/// The positions of the tickets that may write now. `tickets` are in order; `limit` is how many may
/// write to a storage at once.
pub fn admit_tickets(
    tickets: &[QueueTicket],
    limit: impl Fn(&StorageId) -> Option<u32>,
) -> Vec<usize> {
    let mut used: HashMap<&StorageId, u32> = HashMap::new();
    let mut host_load = 0;
    for ticket in tickets.iter().filter(|t| t.is_admitted) {
        host_load += ticket.weight();
        ticket.storages.iter().for_each(|s| *used.entry(s).or_default() += 1);
    }
    // A waiting ticket reserves its limited storages, so that no later ticket overtakes it there.
    let mut reserved = HashSet::new();
    let mut admitted = vec![];
    for (index, ticket) in tickets.iter().enumerate().filter(|(_, t)| !t.is_admitted) {
        let limited: Vec<_> = ticket.storages.iter().filter_map(|s| Some((s, limit(s)?))).collect();
        if limited.iter().any(|(s, max_writers)| {
            reserved.contains(s) || used.get(s).copied().unwrap_or(0) >= *max_writers
        }) {
            reserved.extend(limited.into_iter().map(|(s, _)| s));
            continue;
        }
        if host_load + ticket.weight() > MAX_HOST_WRITERS {
            break;
        }
        host_load += ticket.weight();
        ticket.storages.iter().for_each(|s| *used.entry(s).or_default() += 1);
        admitted.push(index);
    }
    admitted
}

/// What the ticket at position `index` waits for.
pub fn queue_position(
    tickets: &[QueueTicket],
    index: usize,
    limit: impl Fn(&StorageId) -> Option<u32>,
) -> QueuePosition {
    let count_ahead = |is_relevant: &dyn Fn(&QueueTicket) -> bool| {
        let comes_first = |(n, t): &(usize, &QueueTicket)| {
            *n != index && (t.is_admitted || *n < index) && is_relevant(t)
        };
        tickets.iter().enumerate().filter(comes_first).count()
    };
    let ahead_for = |s: &StorageId| count_ahead(&|t: &QueueTicket| t.storages.contains(s));
    let full = tickets[index]
        .storages
        .iter()
        .filter(|s| limit(s).is_some_and(|max_writers| ahead_for(s) >= max_writers as usize));
    match full.map(|s| (ahead_for(s), s)).max_by_key(|(before, _)| *before) {
        Some((before, storage)) => QueuePosition { storage: Some(storage.clone()), before },
        None => QueuePosition { storage: None, before: count_ahead(&|_| true) },
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn ticket(storages: &[&StorageId], is_admitted: bool) -> QueueTicket {
        QueueTicket { storages: storages.iter().map(|s| (*s).clone()).collect(), is_admitted }
    }

    #[test]
    fn one_that_waits_for_a_slow_storage_holds_up_only_those_that_want_it_too() {
        let slow = StorageId::new();
        let quick = StorageId::new();
        let limit = |s: &StorageId| (*s == slow).then_some(1);
        let tickets = [
            ticket(&[&slow], true),
            ticket(&[&slow, &quick], false),
            ticket(&[&slow], false),
            ticket(&[&quick], false),
        ];
        assert_eq!(admit_tickets(&tickets, limit), [3]);
        assert_eq!(
            queue_position(&tickets, 1, limit),
            QueuePosition { storage: Some(slow.clone()), before: 1 }
        );
        assert_eq!(
            queue_position(&tickets, 2, limit),
            QueuePosition { storage: Some(slow), before: 2 }
        );
    }

    #[test]
    fn a_host_writes_to_three_at_a_time() {
        let a = StorageId::new();
        let b = StorageId::new();
        let limit = |_: &StorageId| None;
        let tickets = [ticket(&[&a, &b], true), ticket(&[&a, &b], false), ticket(&[&a], false)];
        assert_eq!(
            admit_tickets(&tickets, limit),
            Vec::<usize>::new(),
            "the larger one is not passed by the smaller for ever"
        );
        assert_eq!(queue_position(&tickets, 2, limit), QueuePosition { storage: None, before: 2 });
        assert_eq!(admit_tickets(&tickets[1..], limit), [0, 1]);
    }

    proptest! {
        /// No limit is ever exceeded, the first to wait for a storage gets it first, and everyone
        /// gets a turn.
        #[test]
        fn limits_hold_and_everybody_has_a_turn(
            wants in prop::collection::vec(prop::collection::vec(0usize..4, 1..4), 1..40),
            limits in prop::collection::vec(prop::option::of(1u32..4), 4),
            ends in prop::collection::vec(0usize..3, 200),
        ) {
            let storages: Vec<StorageId> = (0..4).map(|_| StorageId::new()).collect();
            let limit = |s: &StorageId| storages.iter().position(|o| o == s).and_then(|n| limits[n]);
            let mut left: Vec<(usize, QueueTicket)> = wants.iter().map(|of| {
                let mut of: Vec<_> = of.iter().map(|n| storages[*n].clone()).collect();
                of.sort();
                of.dedup();
                QueueTicket { storages: of, is_admitted: false }
            }).enumerate().collect();
            let (mut begun, mut round) = (vec![], 0);
            while !left.is_empty() {
                let tickets: Vec<QueueTicket> = left.iter().map(|(_, t)| t.clone()).collect();
                for at in admit_tickets(&tickets, limit) {
                    left[at].1.is_admitted = true;
                    begun.push(left[at].0);
                }
                let running: Vec<usize> = (0..left.len()).filter(|n| left[*n].1.is_admitted).collect();
                prop_assert!(!running.is_empty(), "no ticket may write");
                for s in &storages {
                    let writing = running.iter().filter(|n| left[**n].1.storages.contains(s)).count();
                    prop_assert!(limit(s).is_none_or(|most| writing <= most as usize));
                }
                prop_assert!(running.iter().map(|n| left[*n].1.weight()).sum::<usize>() <= MAX_HOST_WRITERS);
                left.remove(running[ends[round % ends.len()] % running.len()]);
                round += 1;
            }
            for s in storages.iter().filter(|s| limit(s).is_some()) {
                let of: Vec<usize> = begun.iter().copied().filter(|n| wants[*n].iter().any(|w| &storages[*w] == s)).collect();
                prop_assert!(of.is_sorted(), "{of:?}");
            }
        }
    }
}
