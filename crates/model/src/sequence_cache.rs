//! Remembers how full the SQL sequences of a server are, as reading thousands of them in each check
//! costs too much. A *round* is one check of all sequences.

use crate::node_limit::NodeLimit;
use std::collections::HashMap;

/// About this many sequences are read in rotation in each round, to catch changes that no activity
/// counter shows.
const READS_PER_ROUND: usize = 50;
/// A sequence that is this full is read in every round, so that its alert clears soon after a fix.
const ALWAYS_READ_PERCENT: f64 = 75.0;

/// The last reading of each database sequence of a server, so that a check need not read them all.
/// In each round, an engine's driver calls `mark_and_check_due` for every sequence, records those
/// that are due, and calls `finish_round`.
#[derive(Debug, Default)]
pub struct SequenceCache {
    entries: HashMap<String, Entry>,
    /// The number of the current check of all sequences.
    round: usize,
    /// The counter from which each new entry gets its `turn`.
    next_turn: usize,
}

#[derive(Debug)]
struct Entry {
    /// The change indicator at the last reading.
    activity: Option<u64>,
    /// The usage at the last reading. `None` if the sequence had generated no value.
    limit: Option<NodeLimit>,
    /// The sequence's fixed place in the rotation, which decides in which rounds it is read.
    turn: usize,
    /// The last round in which the sequence still existed.
    listed_in_round: usize,
}

impl SequenceCache {
    /// Marks the SQL sequence as still existing, and returns whether the current check must read
    /// it. `activity` is a number that is cheap to get and changes when the sequence is used. It is
    /// `None` for a sequence that was not used lately.
    pub fn mark_and_check_due(&mut self, key: &str, activity: Option<u64>) -> bool {
        // The number of rounds that the rotation takes to read every sequence once.
        let turns = self.entries.len().div_ceil(READS_PER_ROUND);
        let Some(entry) = self.entries.get_mut(key) else { return true };
        entry.listed_in_round = self.round;
        let was_used = activity.is_some() && activity != entry.activity;
        let is_near_end =
            entry.limit.as_ref().is_some_and(|limit| limit.percent() >= ALWAYS_READ_PERCENT);
        was_used || is_near_end || entry.turn % turns == self.round % turns
    }

    /// Stores an SQL sequence's usage as `limit`, which is `None` if it has generated no value.
    /// `activity` is the change indicator that the next check sees unless a client uses the
    /// sequence.
    pub fn record(&mut self, key: String, activity: Option<u64>, limit: Option<NodeLimit>) {
        let turn = match self.entries.get(&key) {
            Some(entry) => entry.turn,
            None => {
                self.next_turn += 1;
                self.next_turn
            }
        };
        self.entries.insert(key, Entry { activity, limit, turn, listed_in_round: self.round });
    }

    /// Ends a check: forgets the SQL sequences that were not seen in it, and returns the usage of
    /// the one that is closest to exhaustion.
    pub fn finish_round(&mut self) -> Option<NodeLimit> {
        let round = self.round;
        self.round += 1;
        self.entries.retain(|_, entry| entry.listed_in_round == round);
        let limits = self.entries.values().filter_map(|entry| entry.limit.as_ref());
        limits
            .max_by(|a, b| {
                a.percent().total_cmp(&b.percent()).then_with(|| a.object.cmp(&b.object))
            })
            .cloned()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::node_limit::Sequence;

    /// A sequence's activity and its last value out of 100.
    type State = (Option<u64>, i128);

    /// Returns how many sequences were read, and how much of the fullest is used.
    fn run_round(cache: &mut SequenceCache, sequences: &[State]) -> (usize, Option<u64>) {
        let mut read = 0;
        for (number, (activity, last)) in sequences.iter().enumerate() {
            let key = number.to_string();
            if cache.mark_and_check_due(&key, *activity) {
                let limit = Sequence { last: *last, step: 1, min: 1, max: 100 }
                    .usage_as_limit(key.clone(), "");
                cache.record(key, *activity, Some(limit));
                read += 1;
            }
        }
        (read, cache.finish_round().map(|limit| limit.used))
    }

    #[test]
    fn of_many_sequences_those_that_were_used_or_are_near_their_end_are_read_at_once() {
        let mut cache = SequenceCache::default();
        let mut sequences: Vec<State> = vec![(Some(1), 1); 5000];
        assert_eq!(run_round(&mut cache, &sequences), (5000, Some(1)));
        assert_eq!(run_round(&mut cache, &sequences), (50, Some(1)));
        sequences[70] = (Some(2), 100);
        assert_eq!(run_round(&mut cache, &sequences), (51, Some(100)));
        sequences[70] = (None, 5);
        assert_eq!(run_round(&mut cache, &sequences), (51, Some(5)));
        assert_eq!(run_round(&mut cache, &sequences[..70]).1, Some(1));
    }

    #[test]
    fn a_change_without_activity_is_found_in_turn() {
        let mut cache = SequenceCache::default();
        let mut sequences: Vec<State> = vec![(None, 1); 150];
        run_round(&mut cache, &sequences);
        sequences[2] = (None, 100);
        let found = [(); 3].map(|()| run_round(&mut cache, &sequences));
        assert_eq!(found, [(50, Some(1)), (50, Some(1)), (50, Some(100))]);
    }
}
