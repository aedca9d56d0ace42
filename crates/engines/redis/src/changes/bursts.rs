//! Finds bursts among the deletions of one command in one database.
//!
//! Deletions are counted in short slices of time. A slice is *hot* if it has several times the usual
//! number, and a burst lasts from a hot slice until a pause. What happens all day is not reported:
//! steady deletions become the usual rate, and so does a size of burst that keeps coming back.

use crate::archive::{segments::Address, stop::BURST_ENDS_AFTER as PAUSE};
use serde::{Deserialize, Serialize};

const SECOND: u64 = 1_000_000;
const SLICE: u64 = SECOND / 4;
const HOT_FACTOR: f64 = 4.0;
/// The time over which the usual rate is averaged.
const USUAL_SECONDS: f64 = 600.0;
/// A slice that is this much faster than the burst so far begins another one.
const NEW_BURST_FACTOR: f64 = 10.0;
const MIN_KEYS: u64 = 100;
/// A burst that lasts this long while its database does not shrink is the new usual rate.
const TURNOVER_AFTER: u64 = 60 * SECOND;
/// A burst is usual if this many of the last day were at least half as large.
const USUAL_REPEATS: usize = 5;
const DAY: u64 = 86_400 * SECOND;

/// Consecutive deletions. Times are in microseconds. The names of the fields are stored.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
pub(super) struct Run {
    pub first: Address,
    pub last: Address,
    pub at: u64,
    pub until: u64,
    /// The keys in commands that the server never writes by itself.
    pub certain: u64,
    /// The commands that look like those for an expired or evicted key.
    pub ambiguous: u64,
    /// How many ambiguous commands of all databases had come from clients, before the run's first
    /// segment and after its last one.
    pub from_clients: (u64, u64),
}

impl Run {
    fn count(&self) -> u64 {
        self.certain + self.ambiguous
    }

    /// The number of keys that clients have deleted.
    pub fn keys(&self) -> u64 {
        self.certain + self.ambiguous.min(self.from_clients.1.saturating_sub(self.from_clients.0))
    }

    fn duration(&self) -> u64 {
        self.until.saturating_sub(self.at)
    }

    fn per_second(&self) -> f64 {
        self.count() as f64 / seconds(self.duration().max(SLICE))
    }

    fn adjoins(&self, next: &Run) -> bool {
        next.at <= self.until + SLICE
    }

    /// Joins the run to the one before it, if there is one.
    fn after(self, earlier: Option<Run>) -> Run {
        let Some(earlier) = earlier else { return self };
        Run {
            first: earlier.first,
            at: earlier.at,
            certain: earlier.certain + self.certain,
            ambiguous: earlier.ambiguous + self.ambiguous,
            from_clients: (earlier.from_clients.0, self.from_clients.1),
            ..self
        }
    }
}

fn seconds(micros: u64) -> f64 {
    micros as f64 / SECOND as f64
}

#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
struct Burst {
    run: Run,
    /// The end of the last hot slice.
    hot_until: u64,
    /// The most keys that the database is known to have had.
    most_keys: u64,
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(super) struct Detector {
    /// The usual number of deletions per second, as of `usual_at`.
    usual: f64,
    usual_at: u64,
    slice: Option<Run>,
    /// The slice before this one, or all slices since the burst, as far as they were not hot.
    cold: Option<Run>,
    burst: Option<Burst>,
    /// The time and size of the largest bursts of the last day.
    largest: Vec<(u64, u64)>,
    /// The bursts to report.
    #[serde(skip)]
    pub found: Vec<Run>,
}

impl Detector {
    pub fn is_in_burst(&self) -> bool {
        self.burst.is_some()
    }

    /// Whether a deletion at this time would continue earlier ones.
    pub fn is_active(&mut self, now: u64) -> bool {
        self.advance(now);
        self.slice.is_some() || self.is_in_burst()
    }

    pub fn add(&mut self, deletion: Run) {
        self.advance(deletion.until);
        self.slice = Some(deletion.after(self.slice));
    }

    /// Counts deletions that are known to be no burst.
    pub fn learn(&mut self, count: u64, now: u64) {
        self.set_usual(self.usual_rate(now) + count as f64 / USUAL_SECONDS, now);
    }

    /// Ends what has ended by `now`, up to which all deletions were added.
    pub fn advance(&mut self, now: u64) {
        if self.slice.is_some_and(|slice| now >= slice.at + SLICE) {
            self.end_slice();
        }
        if self.slice.is_none() && self.burst.is_some_and(|burst| now > burst.hot_until + PAUSE) {
            self.end_burst();
        }
    }

    /// Ends the burst at once, as the database is emptied or replaced.
    pub fn interrupt(&mut self) {
        self.end_slice();
        self.end_burst();
        self.cold = None;
    }

    /// Takes the number of keys in the database at the start and the end of a segment.
    pub fn compare_keys(&mut self, before: u64, now: u64) {
        let Some(burst) = &mut self.burst else { return };
        burst.most_keys = burst.most_keys.max(before).max(now);
        let run = burst.run;
        if run.duration() > TURNOVER_AFTER && burst.most_keys - now < run.count() / 4 {
            self.burst = None;
            self.set_usual(run.per_second(), run.until);
        }
    }

    fn usual_rate(&self, now: u64) -> f64 {
        self.usual * (-seconds(now.saturating_sub(self.usual_at)) / USUAL_SECONDS).exp()
    }

    fn set_usual(&mut self, rate: f64, now: u64) {
        self.usual = rate;
        self.usual_at = self.usual_at.max(now);
    }

    fn end_slice(&mut self) {
        let Some(slice) = self.slice.take() else { return };
        let rate = slice.count() as f64 / seconds(SLICE);
        if let Some(Burst { run, .. }) = self.burst
            && run.duration() > PAUSE
            && rate > NEW_BURST_FACTOR * run.per_second()
        {
            self.end_burst();
            self.set_usual(run.per_second(), run.until);
        }
        let is_hot = rate > HOT_FACTOR * self.usual_rate(slice.at);
        let cold = self.cold.take();
        match &mut self.burst {
            Some(burst) if is_hot => {
                burst.run = slice.after(cold).after(Some(burst.run));
                burst.hot_until = slice.until;
            }
            // The slices beside the hot ones may have the burst's first and last deletions.
            Some(burst)
                if cold.is_none()
                    && burst.run.until == burst.hot_until
                    && burst.run.adjoins(&slice) =>
            {
                burst.run = slice.after(Some(burst.run));
            }
            Some(_) => self.cold = Some(slice.after(cold)),
            None if is_hot => {
                let run = slice.after(cold.filter(|cold| cold.adjoins(&slice)));
                self.burst = Some(Burst { run, hot_until: slice.until, most_keys: 0 });
            }
            None => {
                self.learn(slice.count(), slice.until);
                self.cold = Some(slice);
            }
        }
    }

    fn end_burst(&mut self) {
        let Some(Burst { run, .. }) = self.burst.take() else { return };
        self.cold = None;
        if run.keys() < MIN_KEYS {
            return self.learn(run.count(), run.until);
        }
        self.largest.retain(|(at, _)| at + DAY > run.at);
        if self.largest.iter().filter(|(_, keys)| 2 * keys >= run.keys()).count() < USUAL_REPEATS {
            self.found.push(run);
        }
        self.largest.push((run.at, run.keys()));
        // Of bursts with about the same size, the newest stay.
        self.largest.sort_by_key(|(at, keys)| std::cmp::Reverse((keys.ilog2(), *at)));
        self.largest.truncate(2 * USUAL_REPEATS);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Deletes `keys(tenth)` keys in each tenth of a second, from a database that is refilled
    /// unless it `shrinks`. Returns the second and the size of each burst.
    fn bursts(duration: u64, shrinks: bool, keys: impl Fn(u64) -> u64) -> Vec<(u64, u64)> {
        let mut detector = Detector::default();
        let mut total = 100_000_000;
        let mut before = total;
        for tenth in 0..duration * 10 {
            let at = tenth * SECOND / 10;
            let certain = keys(tenth);
            if certain > 0 {
                let first = Address { segment: 0, index: tenth };
                let from_clients = (0, 0);
                detector.add(Run {
                    first,
                    last: first,
                    at,
                    until: at,
                    certain,
                    ambiguous: 0,
                    from_clients,
                });
                total -= if shrinks { certain } else { 0 };
            }
            if tenth % 100 == 99 {
                detector.advance(at);
                detector.compare_keys(std::mem::replace(&mut before, total), total);
            }
        }
        Vec::from_iter(detector.found.iter().map(|run| (run.at / SECOND, run.keys())))
    }

    #[test]
    fn deletions_with_short_pauses_are_one_burst() {
        let batches = |tenth| if (50..100).contains(&tenth) && tenth % 10 == 0 { 40 } else { 0 };
        assert_eq!(bursts(20, true, batches), [(5, 200)]);
        assert_eq!(bursts(20, true, |tenth| if tenth == 50 { 99 } else { 0 }), []);
        let long = |tenth| if tenth < 3000 { 100 } else { 0 };
        assert_eq!(bursts(400, true, long), [(0, 300_000)]);
    }

    #[test]
    fn a_busy_queue_is_not_listed_but_a_mistake_in_it_is() {
        assert_eq!(bursts(86_400, false, |tenth| 50 + tenth % 70), []);
        let found = bursts(400, false, |tenth| if tenth == 3000 { 5000 } else { 10 });
        assert!(matches!(found[..], [(299 | 300, 5000..5100)]), "{found:?}");
    }

    #[test]
    fn a_regular_cleanup_is_listed_only_at_first() {
        let keys = |tenth| match tenth {
            1_000_100 => 9000,
            _ if tenth % 600 == 0 => 500 + tenth % 7,
            _ => 0,
        };
        let found = bursts(3 * 86_400, false, keys);
        assert_eq!(found.len(), USUAL_REPEATS + 1, "{found:?}");
        assert_eq!(found[USUAL_REPEATS], (100_010, 9000));
    }
}
