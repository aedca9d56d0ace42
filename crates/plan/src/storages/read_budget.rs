//! Decides when a storage's read budget allows a scrub or an automatic restore test.
//!
//! The budget is a number of full reads a month. It applies to each cluster's data in the storage
//! separately, so the storage as a whole is read no more often. Reads are spaced evenly, and a
//! restore test counts as a full read.

use mainstay_model::Time;
use serde::{Deserialize, Serialize};

/// The longest calendar month, so that no bill covers more reads than the budget has.
pub const MONTH_DAYS: i64 = 31;
const MONTH_SECONDS: u64 = MONTH_DAYS as u64 * 86_400;
/// The reader that had the last turn waits this much longer, so that scrubs and tests alternate if
/// both are due.
const HANDOVER_SECONDS: i64 = 6 * 3600;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Reader {
    Scrub,
    RestoreTest,
}

#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
pub struct FullRead {
    pub reader: Reader,
    pub at: Time,
    /// The estimate at its start.
    pub bytes: u64,
}

/// The automatic reads of one cluster's data in one storage.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct ReadHistory {
    /// Oldest first.
    reads: Vec<FullRead>,
    /// The size of the repository, when it was last measured.
    pub stored_bytes: Option<u64>,
    /// When that was last tried.
    pub measured_at: Option<Time>,
}

impl ReadHistory {
    /// The earliest time of the reader's next read, or `None` if the budget is 0. A `budget` of
    /// `None` is unlimited. Reads in the future were recorded with a wrong clock, and are ignored.
    pub fn next_turn(&self, reader: Reader, budget: Option<u32>, now: Time) -> Option<Time> {
        let Some(budget) = budget else { return Some(now) };
        let interval = interval_seconds(budget)?;
        let Some(last) = self.reads.iter().rfind(|read| read.at <= now) else { return Some(now) };
        let handover = if last.reader == reader { HANDOVER_SECONDS } else { 0 };
        Some(last.at.plus_seconds(interval + handover))
    }

    pub fn allows(&self, reader: Reader, budget: Option<u32>, now: Time) -> bool {
        self.next_turn(reader, budget, now).is_some_and(|turn| turn <= now)
    }

    /// Adds a read, and forgets those that are more than a month older.
    pub fn record(&mut self, read: FullRead) {
        self.reads = self.last_month(read.at).chain([read]).collect();
    }

    /// Removes the reader's latest read, which did not take place.
    pub fn take_back(&mut self, reader: Reader) {
        if let Some(index) = self.reads.iter().rposition(|read| read.reader == reader) {
            self.reads.remove(index);
        }
    }

    pub fn last_month(&self, now: Time) -> impl Iterator<Item = FullRead> + '_ {
        self.reads
            .iter()
            .copied()
            .filter(move |read| now.plus_days(-MONTH_DAYS) < read.at && read.at <= now)
    }
}

fn interval_seconds(budget: u32) -> Option<i64> {
    (budget > 0).then(|| MONTH_SECONDS.div_ceil(budget.into()) as i64)
}

/// The longest time between two restore tests that this budget causes: every other turn goes to a
/// scrub.
pub fn longest_test_interval_seconds(budget: u32) -> Option<i64> {
    interval_seconds(budget).map(|interval| 2 * interval)
}

/// How often something that runs every `days` runs in a month. With 0 days it is turned off.
pub fn runs_per_month(days: i64) -> f64 {
    if days > 0 { MONTH_DAYS as f64 / days as f64 } else { 0.0 }
}

/// How many of the scrubs and tests that are due in a month the budget allows, on average. Each
/// kind may use half of the budget, and what the other leaves of its half.
pub fn allowed_per_month(scrubs: f64, tests: f64, budget: Option<u32>) -> (f64, f64) {
    let Some(budget) = budget.map(f64::from) else { return (scrubs, tests) };
    let tests = tests.min((budget / 2.0).max(budget - scrubs));
    (scrubs.min(budget - tests), tests)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The reads of a year in which these readers ask every hour.
    fn year(readers: &[Reader], budget: u32) -> Vec<FullRead> {
        let mut history = ReadHistory::default();
        let mut all = vec![];
        for at in (0..365 * 24).map(|hour| Time(0).plus_seconds(hour * 3600)) {
            for &reader in readers {
                if history.allows(reader, Some(budget), at) {
                    let read = FullRead { reader, at, bytes: 1 };
                    history.record(read);
                    all.push(read);
                    assert!(history.reads.len() <= budget as usize, "{budget}: {history:?}");
                }
            }
        }
        all
    }

    #[test]
    fn no_month_has_more_reads_than_the_budget_and_both_readers_get_turns() {
        for budget in [1, 2, 7, 31] {
            let reads = year(&[Reader::RestoreTest, Reader::Scrub], budget);
            assert!(reads.len() >= 11 * budget as usize, "{budget}: {}", reads.len());
            assert!(reads.windows(2).all(|pair| pair[0].reader != pair[1].reader), "{budget}");
            let spans_a_month =
                |some: &[FullRead]| some[0].at.plus_days(MONTH_DAYS) <= some[budget as usize].at;
            assert!(reads.windows(budget as usize + 1).all(spans_a_month), "{budget}");
        }
        assert_eq!(year(&[Reader::Scrub], 1).len(), 12);
        assert_eq!(year(&[Reader::Scrub], 0), []);
    }

    #[test]
    fn a_read_that_a_wrong_clock_dated_blocks_nothing() {
        let mut history = ReadHistory::default();
        history.record(FullRead { reader: Reader::Scrub, at: Time(0).plus_days(900), bytes: 1 });
        assert!(history.allows(Reader::Scrub, Some(1), Time(0)));
    }

    #[test]
    fn the_forecast_shares_the_budget() {
        assert_eq!(allowed_per_month(4.0, 4.0, None), (4.0, 4.0));
        assert_eq!(allowed_per_month(4.0, 0.0, Some(1)), (1.0, 0.0));
        assert_eq!(allowed_per_month(4.0, 4.0, Some(1)), (0.5, 0.5));
        assert_eq!(allowed_per_month(0.0, 4.0, Some(3)), (0.0, 3.0));
        assert_eq!(allowed_per_month(4.0, 4.0, Some(31)), (4.0, 4.0));
    }
}
