//! Metrics over time: the ranges that can be shown, and the averages and maxima that are stored for
//! older data.

use mainstay_model::{
    Error, NodeId, Result,
    metrics::{MetricValues, MetricsBucket},
};
use std::collections::{BTreeMap, BTreeSet};

/// The time between two measurements.
pub const STEP_SECONDS: i64 = 5;
/// Single measurements are kept in memory for this long.
pub const RECENT_SECONDS: i64 = HOUR;
/// The database stores averages and maxima in buckets of five minutes, and of an hour for data that
/// is older than two days.
pub const BUCKET_SECONDS: i64 = 300;
pub const HOUR: i64 = 3600;
const DAY: i64 = 24 * HOUR;
const FIVE_MINUTE_BUCKETS_KEPT_SECONDS: i64 = 2 * DAY;
const STORED_SECONDS: i64 = 31 * DAY;

/// An aggregate function, such as [`average`] or [`maximum`].
pub type Aggregator = fn(&[f64]) -> f64;

pub fn average(values: &[f64]) -> f64 {
    values.iter().sum::<f64>() / values.len() as f64
}

pub fn maximum(values: &[f64]) -> f64 {
    values.iter().copied().fold(f64::MIN, f64::max)
}

/// Aggregates and rounds to three decimals. Without values the result is `None`, so that charts
/// show a gap and not a zero.
fn aggregate(values: &[f64], aggregator: Aggregator) -> Option<f64> {
    (!values.is_empty()).then(|| (aggregator(values) * 1000.0).round() / 1000.0)
}

/// One value for each metric.
fn aggregate_rows(rows: &[&[Option<f64>]], aggregator: Aggregator) -> Vec<Option<f64>> {
    let metrics = rows.iter().map(|r| r.len()).max().unwrap_or(0);
    let column =
        |i: usize| rows.iter().filter_map(|r| r.get(i).copied().flatten()).collect::<Vec<_>>();
    (0..metrics).map(|i| aggregate(&column(i), aggregator)).collect()
}

/// Returns the average and the maximum of each metric over these measurements.
pub fn summarize(measured: &[&[Option<f64>]]) -> MetricValues {
    MetricValues {
        average: aggregate_rows(measured, average),
        maximum: aggregate_rows(measured, maximum),
    }
}

/// Merges five-minute buckets into hourly ones.
pub fn merge_into_hours(fine: &[MetricsBucket]) -> Vec<MetricsBucket> {
    let mut hours: BTreeMap<i64, Vec<&MetricsBucket>> = BTreeMap::new();
    for bucket in fine {
        hours.entry(bucket.at.div_euclid(HOUR) * HOUR).or_default().push(bucket);
    }
    hours
        .into_iter()
        .map(|(at, buckets)| MetricsBucket { at, seconds: HOUR, nodes: merge_buckets(&buckets) })
        .collect()
}

fn merge_buckets(buckets: &[&MetricsBucket]) -> BTreeMap<NodeId, MetricValues> {
    let nodes: BTreeSet<&NodeId> = buckets.iter().flat_map(|b| b.nodes.keys()).collect();
    let node_values = |node: &NodeId| {
        let values: Vec<&MetricValues> = buckets.iter().filter_map(|b| b.nodes.get(node)).collect();
        let averages: Vec<&[Option<f64>]> =
            values.iter().map(|value| value.average.as_slice()).collect();
        let maxima: Vec<&[Option<f64>]> =
            values.iter().map(|value| value.maximum.as_slice()).collect();
        MetricValues {
            average: aggregate_rows(&averages, average),
            maximum: aggregate_rows(&maxima, maximum),
        }
    };
    nodes.into_iter().map(|node| (node.clone(), node_values(node))).collect()
}

/// Five-minute buckets that begin before this time are merged into hours. It is on a full hour.
pub fn hourly_merge_cutoff(now: i64) -> i64 {
    (now - FIVE_MINUTE_BUCKETS_KEPT_SECONDS).div_euclid(HOUR) * HOUR
}

/// Buckets that begin before this time are deleted.
pub fn deletion_cutoff(now: i64) -> i64 {
    now - STORED_SECONDS
}

/// A requested period: `seconds` until now, in steps of `step` seconds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Range {
    pub seconds: i64,
    pub step: i64,
}

impl Range {
    pub fn parse(text: &str) -> Result<Range> {
        let (seconds, step) = match text {
            "15m" => (900, STEP_SECONDS),
            "1h" => (RECENT_SECONDS, 15),
            "24h" => (DAY, BUCKET_SECONDS),
            "7d" => (7 * DAY, HOUR),
            "30d" => (30 * DAY, HOUR),
            _ => return Err(Error::invalid("range", "the period must be 15m, 1h, 24h, 7d or 30d")),
        };
        Ok(Range { seconds, step })
    }

    /// The range from `since` to `until`, in the finest steps that are still stored for `since`.
    /// All three are Unix times in seconds. The steps match those of [`Range::parse`].
    pub fn between(since: i64, until: i64, now: i64) -> Result<Range> {
        if since >= until.min(now) {
            return Err(Error::invalid(
                "since",
                "the start of the period must be before its end, and in the past",
            ));
        }
        let since = since.max(deletion_cutoff(now));
        let until = until.min(now);
        let step = match now - since {
            ..=900 => STEP_SECONDS,
            901..=RECENT_SECONDS => 15,
            age if age <= FIVE_MINUTE_BUCKETS_KEPT_SECONDS => BUCKET_SECONDS,
            _ => HOUR,
        };
        match until.div_euclid(step) - since.div_euclid(step) + 1 {
            ..=0 => Err(Error::invalid(
                "until",
                format!("measurements are kept for {} days", STORED_SECONDS / DAY),
            )),
            steps => Ok(Range { seconds: steps * step, step }),
        }
    }

    /// Whether all measurements of this range are still in memory.
    pub fn is_recent(&self) -> bool {
        self.step < BUCKET_SECONDS
    }

    fn slots(&self) -> usize {
        (self.seconds / self.step).unsigned_abs() as usize
    }

    /// Returns the end of the range and the start of each step. The last step contains `now`.
    pub fn times(&self, now: i64) -> (i64, Vec<i64>) {
        let to = now.div_euclid(self.step) * self.step + self.step;
        (to, (0..self.slots() as i64).map(|i| to - self.seconds + i * self.step).collect())
    }

    /// Aggregates the points into one value for each step. `to` is the end of the range, from
    /// [`Range::times`]. Points outside the range are ignored.
    pub fn curve(
        &self,
        to: i64,
        points: impl Iterator<Item = (i64, f64)>,
        aggregator: Aggregator,
    ) -> Vec<Option<f64>> {
        let mut steps = vec![vec![]; self.slots()];
        for (at, value) in points {
            let slot = (at - (to - self.seconds)).div_euclid(self.step);
            if let Some(values) = usize::try_from(slot).ok().and_then(|i| steps.get_mut(i)) {
                values.push(value);
            }
        }
        steps.iter().map(|values| aggregate(values, aggregator)).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Averages and maxima of two series.
    type Of<'a> = (&'a NodeId, [Option<f64>; 2], [Option<f64>; 2]);

    fn bucket(at: i64, nodes: &[Of<'_>]) -> MetricsBucket {
        let usage = |(id, average, maximum): &Of<'_>| {
            ((*id).clone(), MetricValues { average: average.to_vec(), maximum: maximum.to_vec() })
        };
        MetricsBucket { at, seconds: BUCKET_SECONDS, nodes: nodes.iter().map(usage).collect() }
    }

    #[test]
    fn measurements_become_averages_and_maxima_and_the_unknown_stays_unknown() {
        let rows: [&[Option<f64>]; 3] = [&[Some(1.0), None], &[Some(2.0), None], &[None, None]];
        assert_eq!(
            summarize(&rows),
            MetricValues { average: vec![Some(1.5), None], maximum: vec![Some(2.0), None] }
        );
        assert_eq!(summarize(&[]), MetricValues::default());
    }

    #[test]
    fn an_hour_has_the_average_of_its_averages_and_the_highest_of_its_maxima() {
        let a = NodeId::new();
        let b = NodeId::new();
        let fine = [
            bucket(HOUR, &[(&a, [Some(1.0), None], [Some(7.0), None])]),
            bucket(
                HOUR + 300,
                &[
                    (&a, [Some(3.0), Some(5.0)], [Some(4.0), Some(6.0)]),
                    (&b, [Some(0.0); 2], [Some(0.0); 2]),
                ],
            ),
            bucket(2 * HOUR, &[(&b, [None; 2], [None; 2])]),
        ];
        let hours = merge_into_hours(&fine);
        assert_eq!(
            hours.iter().map(|h| (h.at, h.seconds, h.nodes.len())).collect::<Vec<_>>(),
            [(HOUR, HOUR, 2), (2 * HOUR, HOUR, 1)]
        );
        assert_eq!(
            hours[0].nodes[&a],
            MetricValues {
                average: vec![Some(2.0), Some(5.0)],
                maximum: vec![Some(7.0), Some(6.0)]
            }
        );
        assert_eq!(hours[1].nodes[&b].average, [None, None]);
    }

    #[test]
    fn five_minutes_are_kept_for_two_days_and_only_whole_hours_are_made_of_them() {
        let now = 100 * DAY + 1234;
        assert_eq!((hourly_merge_cutoff(now), deletion_cutoff(now)), (98 * DAY, 69 * DAY + 1234));
        for text in ["24h", "7d", "30d"] {
            let range = Range::parse(text).unwrap();
            assert!(range.times(now).1[0] >= deletion_cutoff(now), "{text}");
        }
        assert!(
            Range::parse("24h").unwrap().times(now).1[0] >= hourly_merge_cutoff(now),
            "an hour does not fit its steps"
        );
    }

    #[test]
    fn steps_end_with_now_and_are_as_many_as_promised() {
        for (text, count) in [("15m", 180), ("1h", 240), ("24h", 288), ("7d", 168), ("30d", 720)] {
            let range = Range::parse(text).unwrap();
            let (to, times) = range.times(1_000_003);
            assert_eq!((times.len(), to - times.last().unwrap()), (count, range.step));
            assert!(*times.last().unwrap() <= 1_000_003);
            assert!(to > 1_000_003);
        }
        assert_eq!(Range::parse("2h").unwrap_err().field.as_deref(), Some("range"));
    }
}
