//! The top queries of one node over time: a file for each day, with one line of JSON for each
//! interval.

use super::limits::shown_query;
use crate::host::files::{at, own_dir};
use mainstay_model::{Error, Result, Time, workload::QueryStats};
use mainstay_rpc::verbs::FoundQueries;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::{
    collections::{HashMap, HashSet},
    fs,
    io::{BufRead, BufReader, ErrorKind, Write},
    path::PathBuf,
};

const DAYS: i64 = 7;
/// Of each interval, and of a reply.
const TOP: usize = 50;

/// Calls, seconds and rows of each query, as the server had counted them at one moment.
pub(super) struct Totals {
    pub at: Time,
    all: HashMap<String, (u64, f64, u64)>,
}

#[derive(Serialize, Deserialize)]
pub(super) struct Interval {
    from: Time,
    to: Time,
    queries: Vec<QueryStats>,
}

fn top(queries: impl Iterator<Item = QueryStats>) -> Vec<QueryStats> {
    let mut all: Vec<_> = queries.collect();
    all.sort_by(|a, b| b.total_seconds.total_cmp(&a.total_seconds));
    all.truncate(TOP);
    all
}

impl Totals {
    pub fn new(all: &[QueryStats], at: Time) -> Totals {
        Totals {
            at,
            all: all
                .iter()
                .map(|query| {
                    (query.id.clone(), (query.calls, query.total_seconds, query.rows.unwrap_or(0)))
                })
                .collect(),
        }
    }

    /// Where a total has fallen, the server has forgotten the query and counts from nothing.
    pub fn growth(&self, all: Vec<QueryStats>, now: Time) -> Interval {
        let grown = |query: QueryStats| match self
            .all
            .get(&query.id)
            .filter(|(calls, ..)| *calls <= query.calls)
        {
            Some((calls, seconds, rows)) => QueryStats {
                calls: query.calls - calls,
                total_seconds: (query.total_seconds - seconds).max(0.0),
                rows: query.rows.map(|now| now.saturating_sub(*rows)),
                ..query
            },
            None => query,
        };
        let queries = top(all.into_iter().map(grown).filter(|query| query.calls > 0));
        let queries = queries
            .into_iter()
            .map(|query| QueryStats { query: shown_query(query.query), ..query })
            .collect();
        Interval { from: self.at.min(now), to: now, queries }
    }
}

pub(super) struct QueryHistoryFiles {
    dir: PathBuf,
    /// A day, and the queries whose text its file has.
    written: Mutex<(i64, HashSet<String>)>,
}

fn day(at: Time) -> i64 {
    at.micros().div_euclid(86_400_000_000)
}

impl QueryHistoryFiles {
    pub fn new(dir: PathBuf) -> QueryHistoryFiles {
        QueryHistoryFiles { dir, written: Mutex::default() }
    }

    pub fn is_empty(&self) -> bool {
        !self.dir.exists()
    }

    fn days(&self) -> impl Iterator<Item = (i64, PathBuf)> {
        let files = fs::read_dir(&self.dir).into_iter().flatten().flatten();
        files.filter_map(|file| Some((file.file_name().to_str()?.parse().ok()?, file.path())))
    }

    pub fn append(&self, mut interval: Interval) -> Result<()> {
        let today = day(interval.to);
        let mut written = self.written.lock();
        if written.0 != today {
            own_dir(&self.dir, 0o700)?;
            self.days()
                .filter(|(day, _)| *day < today - DAYS)
                .try_for_each(|(_, file)| fs::remove_file(file))?;
            *written = (today, HashSet::new());
        }
        interval
            .queries
            .iter_mut()
            .filter(|query| written.1.contains(&query.id))
            .for_each(|query| query.query = None);
        // The line before may have been cut by a crash.
        let line = format!("\n{}", serde_json::to_string(&interval).map_err(Error::internal)?);
        let path = self.dir.join(today.to_string());
        fs::File::options()
            .create(true)
            .append(true)
            .open(&path)
            .and_then(|mut file| file.write_all(line.as_bytes()))
            .map_err(|e| at(&path, e))?;
        written.1.extend(interval.queries.into_iter().map(|query| query.id));
        Ok(())
    }

    /// Of all intervals that reach into the period.
    pub fn top(
        &self,
        (since, until): (Time, Time),
        latest: Option<Interval>,
    ) -> Result<FoundQueries> {
        let files = self
            .days()
            .filter(|(of, _)| (day(since)..=day(until) + 1).contains(of))
            .filter_map(|(_, file)| fs::File::open(file).ok());
        let lines = files.flat_map(|file| BufReader::new(file).split(b'\n').map_while(Result::ok));
        let mut sums = HashMap::<String, QueryStats>::new();
        let mut texts = HashMap::new();
        let mut covers = None;
        for Interval { from, to, mut queries } in
            lines.filter_map(|line| serde_json::from_slice(&line).ok()).chain(latest)
        {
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
        let queries = top(sums.into_values())
            .into_iter()
            .map(|query| QueryStats { query: texts.remove(&query.id), ..query })
            .collect();
        Ok(FoundQueries { queries, covers, needs_setting: None })
    }

    pub fn remove(&self) -> Result<()> {
        fs::remove_dir_all(&self.dir).or_else(|e| {
            if e.kind() == ErrorKind::NotFound { Ok(()) } else { Err(at(&self.dir, e)) }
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
        let mut totals = Totals::new(&[query("a", 1000)], minute(0));
        // The server forgets `a` before the last sample.
        for (n, all) in [
            (5, vec![query("a", 1002)]),
            (10, vec![query("a", 1003), query("b", 7)]),
            (15, vec![query("a", 4), query("b", 7)]),
        ] {
            history.append(totals.growth(all.clone(), minute(n))).unwrap();
            totals = Totals::new(&all, minute(n));
        }
        let found = history
            .top((minute(6), minute(20)), Some(totals.growth(vec![query("a", 5)], minute(16))))
            .unwrap();
        assert_eq!(
            (found.queries, found.covers),
            (vec![query("b", 7), query("a", 6)], Some((minute(5), minute(16))))
        );
        assert_eq!(history.top((minute(0), minute(5)), None).unwrap().queries, [query("a", 2)]);

        history.append(totals.growth(vec![], minute(0).plus_days(DAYS + 1))).unwrap();
        assert_eq!(history.top((minute(0), minute(5)), None).unwrap(), FoundQueries::default());
    }
}
