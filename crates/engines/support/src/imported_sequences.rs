//! Decides how far to advance a sequence that is behind the rows of its tables. Some tools dump
//! rows without the positions of sequences, so that the next row would get a number that is taken.

use mainstay_model::error::sanitize;
use std::time::{Duration, Instant};

/// How long sequences are checked while applications wait for a cutover, and how long one query may
/// take then. A column without an index is read completely.
pub const CUTOVER_LIMIT: Duration = Duration::from_secs(1);
/// The most sequences that one note names.
const MAX_NAMED: usize = 50;

/// The position and the range of a sequence.
#[derive(Debug, Clone, Copy)]
pub struct ImportedSequence {
    /// The number that it gives next.
    pub next: i128,
    /// The increment, which is negative if the sequence descends, and never 0.
    pub step: i128,
    pub min: i128,
    pub max: i128,
}

impl ImportedSequence {
    /// Returns a query for the furthest number in a column, as text. `value` is the expression for
    /// the column's number, and `highest` the maximum of its type.
    ///
    /// Numbers so close to the end of the range that the sequence could give none after them are
    /// left out. Such a row is a placeholder, and advancing to it would use up the sequence.
    pub fn furthest_query(&self, table: &str, value: &str, highest: Option<i128>) -> String {
        let max = highest.map_or(self.max, |highest| self.max.min(highest));
        let min = highest.map_or(self.min, |highest| self.min.max(-highest - 1));
        // `reaching` adds less than one step, and the next number needs one more.
        let margin = 2 * self.step.abs() - 1;
        let (function, from, to) =
            if self.step > 0 { ("max", min, max - margin) } else { ("min", min + margin, max) };
        format!(
            "SELECT concat({function}({value})) FROM {table} WHERE {value} BETWEEN {from} AND {to}"
        )
    }

    /// Returns the furthest number in the results of [`Self::furthest_query`], if they have one.
    pub fn furthest(&self, results: &[String]) -> Option<i128> {
        let numbers = results.iter().filter_map(|text| text.split('.').next()?.parse().ok());
        numbers.max_by_key(|number: &i128| number * self.step.signum())
    }

    /// Whether the sequence has yet to pass the number.
    pub fn is_behind(&self, used: i128) -> bool {
        (used - self.next) * self.step.signum() >= 0
    }

    /// Returns the first number at or after `used` that the sequence reaches in whole steps.
    /// Several sequences with an increment above 1 may share a table by their remainders, so each
    /// has to keep its remainder.
    pub fn reaching(&self, used: i128) -> i128 {
        let direction = self.step.signum();
        used + direction * ((self.next - used) * direction).rem_euclid(self.step.abs())
    }
}

/// What became of the sequences of one import.
pub struct SequenceReport {
    deadline: Option<Instant>,
    advanced: Vec<String>,
    unchecked: Vec<String>,
}

impl SequenceReport {
    pub fn new(is_cutover: bool) -> SequenceReport {
        let deadline = is_cutover.then(|| Instant::now() + CUTOVER_LIMIT);
        SequenceReport { deadline, advanced: vec![], unchecked: vec![] }
    }

    /// Whether there is time for another query.
    pub fn has_time(&self) -> bool {
        self.deadline.is_none_or(|deadline| Instant::now() < deadline)
    }

    pub fn add_advanced(&mut self, name: &str, used: i128) {
        self.advanced.push(format!("{} (past {used})", sanitize(name)));
    }

    pub fn add_unchecked(&mut self, name: &str) {
        self.unchecked.push(sanitize(name));
    }

    pub fn into_notes(self) -> Vec<String> {
        let note = |finding: &str, mut names: Vec<String>| {
            if names.len() > MAX_NAMED {
                let more = names.split_off(MAX_NAMED).len();
                names.push(format!("and {more} more"));
            }
            (!names.is_empty()).then(|| format!("{finding}: {}", names.join(", ")))
        };
        let advanced = "these sequences were behind their tables, and are advanced";
        let unchecked = "not checked: whether these sequences are behind their tables; compare \
            each with the numbers in its table";
        note(advanced, self.advanced).into_iter().chain(note(unchecked, self.unchecked)).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_advanced_sequence_keeps_its_remainder_and_passes_the_rows() {
        for step in [1, 2, 50, -1, -7] {
            let sequence = ImportedSequence { next: 3, step, min: -1000, max: 1000 };
            let mut numbers = (0..).map(|n| 3 + n * step);
            let used = 3 + 120 * step.signum();
            let first = numbers.find(|number| (number - used) * step.signum() >= 0);
            assert_eq!(Some(sequence.reaching(used)), first, "{step}");
            assert!(sequence.is_behind(3));
            assert!(!sequence.is_behind(3 - step.signum()));
        }
    }
}
