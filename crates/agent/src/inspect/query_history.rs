//! Stores the top queries of one node over time: a file for each day, with one line of JSON for
//! each interval.

use super::limits::query_for_display;
use crate::host::files::{create_dir_with_mode, error_at};
use mainstay_model::{Error, Result, Time, query_analysis::TrendPoint, workload::QueryStats};
use mainstay_rpc::verbs::FoundQueries;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::{
    collections::{HashMap, HashSet},
    fs,
    io::{BufRead, BufReader, ErrorKind, Write},
    path::PathBuf,
};

const MICROS_PER_DAY: i64 = 86_400_000_000;
const RETENTION_DAYS: i64 = 7;
/// How many top queries an interval and a reply have.
const TOP_COUNT: usize = 50;
const MAX_POINTS: usize = 300;

/// The calls, seconds and rows of each query, as the server had counted them at one moment.
pub(super) struct Totals {
    pub at: Time,
    by_query: HashMap<String, QueryTotals>,
}

struct QueryTotals {
    calls: u64,
    seconds: f64,
    rows: u64,
}

/// What the top queries did between two readings of the totals. It is one line of a day's file.
#[derive(Serialize, Deserialize)]
pub(super) struct Interval {
    from: Time,
    to: Time,
    queries: Vec<QueryStats>,
}

fn slowest_first(queries: impl Iterator<Item = QueryStats>) -> Vec<QueryStats> {
    let mut stats: Vec<_> = queries.collect();
    stats.sort_by(|a, b| b.total_seconds.total_cmp(&a.total_seconds));
    stats
}

/// Joins neighbours until at most `MAX_POINTS` are left.
fn downsample(points: &[TrendPoint]) -> Vec<TrendPoint> {
    let join = |first: TrendPoint, next: TrendPoint| TrendPoint {
        since: first.since,
        until: next.until,
        calls: first.calls.zip(next.calls).map(|(a, b)| a + b),
        total_seconds: first.total_seconds.zip(next.total_seconds).map(|(a, b)| a + b),
    };
    let size = points.len().div_ceil(MAX_POINTS).max(1);
    points.chunks(size).filter_map(|chunk| chunk.iter().copied().reduce(join)).collect()
}

impl Totals {
    pub fn new(stats: &[QueryStats], at: Time) -> Totals {
        Totals {
            at,
            by_query: stats
                .iter()
                .map(|query| {
                    (
                        query.id.clone(),
                        QueryTotals {
                            calls: query.calls,
                            seconds: query.total_seconds,
                            rows: query.rows.unwrap_or(0),
                        },
                    )
                })
                .collect(),
        }
    }

    /// Returns the interval from these totals to `stats`. If a total has fallen, the server has
    /// forgotten the query and counts from zero.
    ///
    /// Besides its top queries, the interval has up to as many queries whose IDs are in `followed`.
    /// Otherwise the trend of a query would end when the query becomes fast.
    pub fn interval_until(
        &self,
        stats: Vec<QueryStats>,
        now: Time,
        followed: &HashSet<String>,
    ) -> Interval {
        let subtract_totals = |query: QueryStats| match self
            .by_query
            .get(&query.id)
            .filter(|before| before.calls <= query.calls)
        {
            Some(QueryTotals { calls, seconds, rows }) => QueryStats {
                calls: query.calls - calls,
                total_seconds: (query.total_seconds - seconds).max(0.0),
                rows: query.rows.map(|now| now.saturating_sub(*rows)),
                ..query
            },
            None => query,
        };
        let queries =
            slowest_first(stats.into_iter().map(subtract_totals).filter(|query| query.calls > 0));
        let queries = queries
            .into_iter()
            .enumerate()
            .filter(|(rank, query)| *rank < TOP_COUNT || followed.contains(&query.id))
            .take(2 * TOP_COUNT)
            .map(|(_, query)| QueryStats { query: query_for_display(query.query), ..query })
            .collect();
        Interval { from: self.at.min(now), to: now, queries }
    }
}

/// The history of one node. Each file is named after its day, counted from 1970.
pub(super) struct QueryHistoryFiles {
    dir: PathBuf,
    /// The current day, and the IDs of the queries whose text that day's file has.
    written: Mutex<WrittenToday>,
}

#[derive(Default)]
struct WrittenToday {
    day: i64,
    query_ids: HashSet<String>,
}

fn day_number(at: Time) -> i64 {
    at.micros().div_euclid(MICROS_PER_DAY)
}

impl QueryHistoryFiles {
    pub fn new(dir: PathBuf) -> QueryHistoryFiles {
        QueryHistoryFiles { dir, written: Mutex::default() }
    }

    pub fn is_empty(&self) -> bool {
        !self.dir.exists()
    }

    /// Returns the IDs of the queries that were stored today.
    pub fn query_ids_stored_today(&self) -> HashSet<String> {
        self.written.lock().query_ids.clone()
    }

    fn day_files(&self) -> impl Iterator<Item = (i64, PathBuf)> {
        let files = fs::read_dir(&self.dir).into_iter().flatten().flatten();
        files.filter_map(|file| Some((file.file_name().to_str()?.parse().ok()?, file.path())))
    }

    /// Appends an interval to the file of the day on which it ends. A query's text is left out if
    /// it was written to that file before. The first call of a day deletes the expired files.
    pub fn append(&self, mut interval: Interval) -> Result<()> {
        let today = day_number(interval.to);
        let mut written = self.written.lock();
        if written.day != today {
            create_dir_with_mode(&self.dir, 0o700)?;
            self.day_files()
                .filter(|(day, _)| *day < today - RETENTION_DAYS)
                .try_for_each(|(_, file)| fs::remove_file(file))?;
            *written = WrittenToday { day: today, query_ids: HashSet::new() };
        }
        interval
            .queries
            .iter_mut()
            .filter(|query| written.query_ids.contains(&query.id))
            .for_each(|query| query.query = None);
        // The line starts with a line break, as a crash may have cut the line before.
        let line = format!("\n{}", serde_json::to_string(&interval).map_err(Error::internal)?);
        let path = self.dir.join(today.to_string());
        fs::File::options()
            .create(true)
            .append(true)
            .open(&path)
            .and_then(|mut file| file.write_all(line.as_bytes()))
            .map_err(|e| error_at(&path, e))?;
        written.query_ids.extend(interval.queries.into_iter().map(|query| query.id));
        Ok(())
    }

    /// Returns the intervals of the period's days in no order, and then `latest`. The intervals
    /// outside of the period are needed too, as a file has each query's text only once.
    fn intervals(
        &self,
        (since, until): (Time, Time),
        latest: Option<Interval>,
    ) -> impl Iterator<Item = Interval> {
        // An interval is in the file of the day on which it ends, so the next day is read too.
        let files = self
            .day_files()
            .filter(move |(file_day, _)| {
                (day_number(since)..=day_number(until) + 1).contains(file_day)
            })
            .filter_map(|(_, file)| fs::File::open(file).ok());
        let lines = files.flat_map(|file| BufReader::new(file).split(b'\n').map_while(Result::ok));
        lines.filter_map(|line| serde_json::from_slice::<Interval>(&line).ok()).chain(latest)
    }

    /// Returns one query with its sums in the period, and its figures in each interval that
    /// overlaps the period. `None` if no interval of those days has the query.
    pub fn trend(
        &self,
        id: &str,
        (since, until): (Time, Time),
        latest: Option<Interval>,
    ) -> Option<(QueryStats, Vec<TrendPoint>)> {
        let mut sum: Option<QueryStats> = None;
        let mut points = vec![];
        for Interval { from, to, queries } in self.intervals((since, until), latest) {
            // An interval with fewer than `TOP_COUNT` queries lists all that ran in it.
            // In any other, the calls and seconds of an absent query are unknown, not zero.
            let mut figures = (queries.len() < TOP_COUNT).then_some((0, 0.0));
            let is_in_period = to > since && from < until;
            if let Some(query) = queries.into_iter().find(|query| query.id == id) {
                figures = Some((query.calls, query.total_seconds));
                let sum = sum.get_or_insert_with(|| QueryStats {
                    calls: 0,
                    total_seconds: 0.0,
                    rows: Some(0),
                    ..query.clone()
                });
                if is_in_period {
                    sum.add(&query);
                }
                sum.query = query.query.or(sum.query.take());
            }
            if is_in_period && from < to {
                let (calls, total_seconds) = figures.unzip();
                points.push(TrendPoint { since: from, until: to, calls, total_seconds });
            }
        }
        points.sort_by_key(|point| point.since);
        Some((sum?, downsample(&points)))
    }

    /// Returns the top queries of all intervals that overlap the period.
    pub fn top(
        &self,
        (since, until): (Time, Time),
        latest: Option<Interval>,
    ) -> Result<FoundQueries> {
        let mut sums = HashMap::<String, QueryStats>::new();
        let mut texts = HashMap::new();
        // `covers` is the time from the start of the first counted interval to the end of the last.
        let mut covers = None;
        for Interval { from, to, mut queries } in self.intervals((since, until), latest) {
            texts.extend(
                queries
                    .iter_mut()
                    .filter_map(|query| Some((query.id.clone(), query.query.take()?))),
            );
            if to <= since || from >= until {
                continue;
            }
            covers =
                Some(covers.map_or((from, to), |(first, last): (Time, Time)| {
                    (first.min(from), last.max(to))
                }));
            for query in queries {
                sums.entry(query.id.clone()).and_modify(|sum| sum.add(&query)).or_insert(query);
            }
        }
        let queries = slowest_first(sums.into_values())
            .into_iter()
            .take(TOP_COUNT)
            .map(|query| QueryStats { query: texts.remove(&query.id), ..query })
            .collect();
        Ok(FoundQueries { queries, covers, needs_setting: None })
    }

    pub fn remove(&self) -> Result<()> {
        fs::remove_dir_all(&self.dir).or_else(|e| {
            if e.kind() == ErrorKind::NotFound { Ok(()) } else { Err(error_at(&self.dir, e)) }
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn query(id: &str, calls: u64) -> QueryStats {
        QueryStats {
            id: id.into(),
            query: Some(format!("SELECT {id}")),
            calls,
            total_seconds: calls as f64,
            ..QueryStats::default()
        }
    }

    #[test]
    fn a_period_has_what_grew_in_it_and_old_days_go() {
        let dir = tempfile::tempdir().unwrap();
        let history = QueryHistoryFiles::new(dir.path().join("node"));
        let minute = |n: i64| Time::default().plus_days(100).plus_seconds(60 * n);
        let no_queries = HashSet::new();
        let mut totals = Totals::new(&[query("a", 1000)], minute(0));
        // The server forgets `a` before the last sample.
        for (n, stats) in [
            (5, vec![query("a", 1002)]),
            (10, vec![query("a", 1003), query("b", 7)]),
            (15, vec![query("a", 4), query("b", 7)]),
        ] {
            history.append(totals.interval_until(stats.clone(), minute(n), &no_queries)).unwrap();
            totals = Totals::new(&stats, minute(n));
        }
        let found = history
            .top(
                (minute(6), minute(20)),
                Some(totals.interval_until(vec![query("a", 5)], minute(16), &no_queries)),
            )
            .unwrap();
        assert_eq!(
            (found.queries, found.covers),
            (vec![query("b", 7), query("a", 6)], Some((minute(5), minute(16))))
        );
        assert_eq!(history.top((minute(0), minute(5)), None).unwrap().queries, [query("a", 2)]);

        history
            .append(totals.interval_until(
                vec![],
                minute(0).plus_days(RETENTION_DAYS + 1),
                &no_queries,
            ))
            .unwrap();
        assert_eq!(history.top((minute(0), minute(5)), None).unwrap(), FoundQueries::default());
    }

    #[test]
    fn a_trend_follows_a_query_that_became_fast_and_guesses_nothing() {
        let dir = tempfile::tempdir().unwrap();
        let history = QueryHistoryFiles::new(dir.path().join("node"));
        let minute = |n: i64| Time::default().plus_days(100).plus_seconds(60 * n);
        let busy = || Vec::from_iter((0..60).map(|n| query(&format!("other{n}"), 100)));
        let with = |calls| [busy(), vec![query("a", calls)]].concat();
        for (n, stats) in [(0, with(1)), (5, with(900)), (10, with(2)), (15, vec![query("b", 1)])] {
            let before = Totals::new(&[], minute(n));
            history
                .append(before.interval_until(
                    stats,
                    minute(n + 5),
                    &history.query_ids_stored_today(),
                ))
                .unwrap();
        }
        let (sum, points) = history.trend("a", (minute(0), minute(20)), None).unwrap();
        let calls = Vec::from_iter(points.iter().map(|point| point.calls));
        assert_eq!((sum, calls), (query("a", 902), vec![None, Some(900), Some(2), Some(0)]));
        let (sum, points) = history.trend("a", (minute(10), minute(15)), None).unwrap();
        assert_eq!((sum, points.len()), (query("a", 2), 1));
        assert_eq!(history.trend("c", (minute(0), minute(20)), None), None);

        let week = downsample(&vec![points[0]; 2016]);
        assert_eq!((week.len(), week[0].calls), (288, Some(14)));
    }
}
