//! Reads the counters of running servers in the background, for as long as the control plane
//! measures their nodes.

use super::{
    limits::with_timeout,
    query_history::{Interval, QueryHistoryFiles, Totals},
};
use crate::host::files::blocking;
use mainstay_drivers::{
    engine::{Engine, Node},
    workload::{ActivityCounters, StatementStats, WorkloadInspector},
};
use mainstay_model::{
    NodeId, Result, Time,
    query_analysis::TrendPoint,
    workload::{ActivityRates, QueryStats},
};
use mainstay_rpc::verbs::FoundQueries;
use parking_lot::Mutex;
use std::{
    collections::HashMap,
    path::PathBuf,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

/// The intervals at which counters and the size of the data are read. Samples start only with the
/// control plane's measurements, which are normally 5 s apart. So each interval is a second less
/// than a multiple of that, and a measurement that comes slightly early still starts a sample.
const COUNTERS_INTERVAL_SECONDS: f64 = 14.0;
const SIZE_INTERVAL_SECONDS: f64 = 59.0;
/// Rates that are older than this count as unknown.
const STALE_SECONDS: f64 = 45.0;
/// The totals of a server that started less than this ago count as recent.
const RECENT_START_SECONDS: f64 = 600.0;

static QUERY_INTERVAL_SECONDS: AtomicU64 = AtomicU64::new(299);

/// Makes this process store top queries at another interval than 5 minutes, so that a test of a
/// trend need not wait that long.
pub fn set_query_interval(interval: Duration) {
    QUERY_INTERVAL_SECONDS.store(interval.as_secs(), Ordering::Relaxed);
}

/// The samplers of all nodes of this host. Each stores its top queries below `dir`.
pub(crate) struct Samplers {
    dir: PathBuf,
    nodes: Mutex<HashMap<NodeId, Arc<Sampler>>>,
}

struct Sampler {
    latest: Mutex<LatestSample>,
    /// The totals at the end of the last stored interval. They are locked while the statistics of
    /// queries are read.
    queries: tokio::sync::Mutex<Option<Totals>>,
    history: Arc<QueryHistoryFiles>,
}

#[derive(Default)]
struct LatestSample {
    /// When a caller was last told to take a sample.
    started_at: Option<Time>,
    /// The last reading of the server's counters, with its time.
    counters: Option<(Time, ActivityCounters)>,
    size_read_at: Option<Time>,
    rates: ActivityRates,
}

impl LatestSample {
    /// Stores a reading of the counters, and adds their growth to the totals since the agent's
    /// start. The rates are computed against the previous reading, unless that is stale.
    fn record_counters(&mut self, counters: ActivityCounters, now: Time) {
        let previous = self.counters.map_or(counters, |(_, previous)| previous);
        let accumulated = self.rates.counters.unwrap_or_default().plus_growth(previous, counters);
        let recent_reading = self
            .counters
            .replace((now, counters))
            .filter(|(at, _)| !is_due(Some(*at), now, STALE_SECONDS));
        let rates = recent_reading
            .and_then(|(at, before)| rates_between(before, counters, now.seconds_since(at)))
            .unwrap_or_default();
        let data_bytes = self.rates.data_bytes;
        self.rates = ActivityRates { data_bytes, counters: Some(accumulated), ..rates };
    }
}

/// Whether `seconds` have passed since `last`, or the clock was set back.
fn is_due(last: Option<Time>, now: Time, seconds: f64) -> bool {
    last.is_none_or(|last| !(0.0..seconds).contains(&now.seconds_since(last)))
}

impl Samplers {
    pub fn new(dir: PathBuf) -> Samplers {
        Samplers { dir, nodes: Mutex::default() }
    }

    fn get(&self, node: &NodeId) -> Arc<Sampler> {
        let history = || Arc::new(QueryHistoryFiles::new(self.dir.join(node.as_str())));
        let new = || {
            Arc::new(Sampler {
                latest: Mutex::default(),
                queries: Default::default(),
                history: history(),
            })
        };
        self.nodes.lock().entry(node.clone()).or_insert_with(new).clone()
    }

    /// Returns the latest rates, and whether the caller should [`sample`](Self::sample) now. A
    /// `true` counts as the start of a sample, so the next callers get `false` for one interval.
    pub fn rates(&self, node: &NodeId, now: Time) -> (ActivityRates, bool) {
        let sampler = self.get(node);
        let mut latest = sampler.latest.lock();
        let should_sample = is_due(latest.started_at, now, COUNTERS_INTERVAL_SECONDS);
        if should_sample {
            latest.started_at = Some(now);
        }
        let is_stale = is_due(latest.counters.map(|(at, _)| at), now, STALE_SECONDS);
        let rates = if is_stale { ActivityRates::default() } else { latest.rates };
        (rates, should_sample)
    }

    /// Starts a task that samples the node. A failure is only logged.
    pub fn sample(&self, engine: Arc<dyn Engine>, node: Node, clock: fn() -> Time) {
        let sampler = self.get(&node.plan.id);
        tokio::spawn(async move {
            let Some(workload) = engine.capabilities().workload else { return };
            if let Err(e) = with_timeout(&node.plan, sampler.sample(workload, &node, clock)).await {
                tracing::debug!("the statistics of {} were not read: {e}", node.plan.name);
            }
        });
    }

    /// Returns the queries that took the most time in the period, including the time since the last
    /// stored interval.
    pub async fn top_queries(
        &self,
        workload: &dyn WorkloadInspector,
        node: &Node,
        period: (Time, Time),
        now: Time,
    ) -> Result<FoundQueries> {
        let sampler = self.get(&node.plan.id);
        let mut stored_totals = sampler.queries.lock().await;
        let (latest, needs_setting) =
            sampler.current_interval(&mut stored_totals, workload, node, now).await?;
        let history = sampler.history.clone();
        Ok(FoundQueries { needs_setting, ..blocking(move || history.top(period, latest)).await? })
    }

    /// Returns the figures of the query `id` in the period, or `None` if there is no record of it.
    pub async fn trend(
        &self,
        workload: &dyn WorkloadInspector,
        node: &Node,
        id: String,
        period: (Time, Time),
        now: Time,
    ) -> Result<Option<(QueryStats, Vec<TrendPoint>)>> {
        let sampler = self.get(&node.plan.id);
        let mut stored_totals = sampler.queries.lock().await;
        let (latest, _) = sampler.current_interval(&mut stored_totals, workload, node, now).await?;
        let history = sampler.history.clone();
        blocking(move || Ok(history.trend(&id, period, latest))).await
    }

    pub async fn forget(&self, node: &NodeId) -> Result<()> {
        let history = self.get(node).history.clone();
        self.nodes.lock().remove(node);
        blocking(move || history.remove()).await
    }
}

impl Sampler {
    /// Returns the interval that is not stored yet, or else the setting that turns recording on.
    async fn current_interval(
        &self,
        stored_totals: &mut Option<Totals>,
        workload: &dyn WorkloadInspector,
        node: &Node,
        now: Time,
    ) -> Result<(Option<Interval>, Option<String>)> {
        Ok(match workload.statement_stats(node).await? {
            StatementStats::Off { setting } => (None, Some(setting.into())),
            StatementStats::Recorded { all: stats, uptime_seconds } => {
                let before = stored_totals
                    .get_or_insert_with(|| self.first_totals(&stats, uptime_seconds, now));
                (
                    Some(before.interval_until(stats, now, &self.history.query_ids_stored_today())),
                    None,
                )
            }
        })
    }

    /// Returns the totals at which the history begins. What the server counted earlier cannot be
    /// dated, so it counts only if the server has just started.
    fn first_totals(&self, stats: &[QueryStats], uptime_seconds: f64, now: Time) -> Totals {
        match uptime_seconds < RECENT_START_SECONDS && self.history.is_empty() {
            true => Totals::new(&[], now.plus_seconds(-(uptime_seconds as i64))),
            false => Totals::new(stats, now),
        }
    }

    /// Reads the counters, and also the size of the data and the top queries if they are due.
    async fn sample(
        &self,
        workload: &dyn WorkloadInspector,
        node: &Node,
        clock: fn() -> Time,
    ) -> Result<()> {
        let counters = workload.counters(node).await?;
        let now = clock();
        let is_size_due = {
            let mut latest = self.latest.lock();
            latest.record_counters(counters, now);
            is_due(latest.size_read_at, now, SIZE_INTERVAL_SECONDS)
        };
        if is_size_due {
            let bytes = workload.data_bytes(node).await.ok();
            let mut latest = self.latest.lock();
            latest.rates.data_bytes = bytes;
            latest.size_read_at = Some(now);
        }
        self.sample_queries(workload, node, now).await
    }

    /// Stores the top queries since the last totals, if an interval has passed. The first call only
    /// records the totals.
    async fn sample_queries(
        &self,
        workload: &dyn WorkloadInspector,
        node: &Node,
        now: Time,
    ) -> Result<()> {
        let mut stored_totals = self.queries.lock().await;
        let seconds = QUERY_INTERVAL_SECONDS.load(Ordering::Relaxed) as f64;
        if !is_due(stored_totals.as_ref().map(|totals| totals.at), now, seconds) {
            return Ok(());
        }
        let StatementStats::Recorded { all: stats, uptime_seconds } =
            workload.statement_stats(node).await?
        else {
            // When recording is turned on, the server counts from zero.
            *stored_totals = Some(Totals::new(&[], now));
            return Ok(());
        };
        let Some(before) = stored_totals.as_ref() else {
            *stored_totals = Some(self.first_totals(&stats, uptime_seconds, now));
            return Ok(());
        };
        let totals = Totals::new(&stats, now);
        let interval = before.interval_until(stats, now, &self.history.query_ids_stored_today());
        let history = self.history.clone();
        blocking(move || history.append(interval)).await?;
        *stored_totals = Some(totals);
        Ok(())
    }
}

/// Computes the rates between two readings. Returns `None` if the server has restarted in between.
fn rates_between(
    before: ActivityCounters,
    now: ActivityCounters,
    seconds: f64,
) -> Option<ActivityRates> {
    let hits = now.cache_hits.saturating_sub(before.cache_hits) as f64;
    let misses = now.cache_misses.checked_sub(before.cache_misses)? as f64;
    let per_second = |now: u64, before: u64| {
        Some(now.checked_sub(before)? as f64 / seconds).filter(|rate| rate.is_finite())
    };
    Some(ActivityRates {
        operations_per_second: Some(per_second(now.operations, before.operations)?),
        cache_hit_percent: (hits + misses > 0.0).then(|| hits * 100.0 / (hits + misses)),
        evictions_per_second: now
            .evictions
            .zip(before.evictions)
            .and_then(|(now, before)| per_second(now, before)),
        data_bytes: None,
        counters: None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rates_are_unknown_after_a_restart_and_hits_without_reads() {
        let counters = |operations, cache_hits, cache_misses| ActivityCounters {
            operations,
            cache_hits,
            cache_misses,
            ..ActivityCounters::default()
        };
        let busy = rates_between(counters(10, 10, 10), counters(40, 100, 20), 15.0).unwrap();
        assert_eq!(
            (busy.operations_per_second, busy.cache_hit_percent, busy.evictions_per_second),
            (Some(2.0), Some(90.0), None)
        );
        assert_eq!(
            rates_between(counters(10, 10, 10), counters(10, 10, 10), 15.0)
                .unwrap()
                .cache_hit_percent,
            None
        );
        assert_eq!(rates_between(counters(10, 10, 10), counters(5, 20, 20), 15.0), None);
    }

    #[test]
    fn counters_keep_growing_after_a_restart_of_the_server() {
        let reading = |total| ActivityCounters {
            operations: total,
            deadlocks: Some(total),
            ..ActivityCounters::default()
        };
        let mut accumulated = ActivityCounters::default();
        for (before, now, expected) in [(100, 100, 0), (100, 130, 30), (130, 4, 30), (4, 9, 35)] {
            accumulated = accumulated.plus_growth(reading(before), reading(now));
            assert_eq!(accumulated, reading(expected), "from {before} to {now}");
        }
    }
}
