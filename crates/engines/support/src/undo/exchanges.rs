//! Finds an updated row that has taken over the content of one that was written since, as after
//! their keys were swapped. Reverting it would overwrite the last copy of this content, or leave
//! the later write under the wrong key.

use super::rule::RowChange;
use foldhash::quality::RandomState;
use std::{
    collections::{HashMap, HashSet},
    hash::BuildHasher,
};

/// With more kept rows, every row counts as such a successor.
const MAX_ROWS: usize = 100_000;
const MAX_CACHED_VALUES: usize = 4_000_000;

/// The updated rows of one table that do not get their earlier state back.
#[derive(Default)]
pub(super) struct KeptRows {
    hasher: RandomState,
    /// The hash of each earlier value, and the columns that the change has set.
    rows: Vec<(Vec<u64>, Vec<usize>)>,
    /// The fingerprints of these rows for a successor in which these columns were set.
    cache: HashMap<Vec<usize>, HashSet<u64>>,
}

impl KeptRows {
    fn hashes(&self, row: &[Option<Vec<u8>>]) -> Vec<u64> {
        row.iter().enumerate().map(|value| self.hasher.hash_one(value)).collect()
    }

    pub fn add(&mut self, change: &RowChange) {
        if self.rows.len() <= MAX_ROWS {
            self.rows.push((self.hashes(change.row()), change.columns()));
        }
    }

    /// A successor has a value that a kept row had before the change, and agrees with that row in
    /// all `content` columns that the change seems to have left as they were.
    pub fn has_successor(&mut self, change: &RowChange, content: &[usize]) -> bool {
        let Some(after) = change.after().map(|row| self.hashes(row)) else { return false };
        let changed = change.columns();
        let (set, left): (Vec<_>, Vec<_>) = content.iter().partition(|at| changed.contains(at));
        let fingerprint = |values: &[u64], column: usize| {
            left.iter().fold(values[column], |sum, at: &usize| sum.wrapping_add(values[*at]))
        };
        if self.cache.len() * self.rows.len() * content.len() > MAX_CACHED_VALUES {
            self.cache.clear();
        }
        let known = self.cache.entry(set.clone()).or_insert_with(|| {
            let mut known = HashSet::new();
            for (before, lost) in &self.rows {
                let moved = set.iter().filter(|column| lost.contains(column));
                known.extend(moved.map(|column| fingerprint(before, *column)));
            }
            known
        });
        self.rows.len() > MAX_ROWS || set.iter().any(|at| known.contains(&fingerprint(&after, *at)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each letter is a column, and the first is the key.
    fn update(before: &str, after: &str) -> RowChange {
        let row = |letters: &str| letters.bytes().map(|letter| Some(vec![letter])).collect();
        RowChange::Updated { before: row(before), after: row(after) }
    }

    #[test]
    fn a_successor_has_the_content_of_a_kept_row() {
        let mut kept = KeptRows::default();
        kept.add(&update("1a5x", "1b0x"));
        for (before, after, is_successor) in [
            ("2b7x", "2a5x", true),
            ("2b7x", "2a0x", true),
            ("2b7y", "2a0x", true),
            ("2b7x", "2b5x", false),
            ("2b7y", "2a5y", false),
            ("2c7x", "2b0x", false),
            ("2a5y", "2a5x", false),
        ] {
            let found = kept.has_successor(&update(before, after), &[1, 2, 3]);
            assert_eq!(found, is_successor, "{before} to {after}");
        }
    }
}
