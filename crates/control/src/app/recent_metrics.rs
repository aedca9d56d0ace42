//! The node metrics of the last hour, kept in memory with one sample per interval (a *step*). Older
//! metrics are stored as averages.

use crate::plan::monitoring::metrics::{
    BUCKET_SECONDS, RECENT_SECONDS, Range, STEP_SECONDS, average, maximum, summarize,
};
use mainstay_drivers::runtime::CpuTime;
use mainstay_model::{
    NodeId, Time, metrics::MetricsBucket, node::NodeObservation, workload::ActivityCounters,
};
use mainstay_rpc::verbs::NodeMeasurement;
use parking_lot::{Mutex, MutexGuard};
use std::{
    collections::{BTreeMap, HashMap, VecDeque},
    sync::atomic::{AtomicI64, Ordering},
};

/// No rate is computed between measurements that are more than this many seconds apart.
const MAX_GAP_SECONDS: f64 = 30.0;
/// Up to this many nodes are measured at every step. With more, steps are skipped, which limits the
/// memory for the last hour.
const MAX_NODES_PER_STEP: usize = 2_500;
/// A forecast of when a disk will be full needs at least this much history.
const TREND_SECONDS: f64 = 1800.0;
const MAX_FORECAST_DAYS: f64 = 3650.0;

/// The names of the node metrics, in the order of a sample's values. Averages are stored in this
/// order, so add new metrics at the end. CPU, memory and disk percentages refer to the whole
/// machine's CPUs and memory, and to the file system of the node's data.
pub const SERIES: [&str; 17] = [
    "cpu_percent",
    "memory_percent",
    "memory_bytes",
    "disk_percent",
    "connections",
    "disk_read_bytes_per_second",
    "disk_written_bytes_per_second",
    "lag_bytes",
    "lag_seconds",
    "host_cpu_percent",
    "host_memory_percent",
    "network_received_bytes_per_second",
    "network_sent_bytes_per_second",
    "operations_per_second",
    "cache_hit_percent",
    "evictions_per_second",
    "data_bytes",
];

// Positions in `SERIES`. `NETWORK` is that of the received bytes, which the sent bytes follow.
const CPU: usize = 0;
const DISK: usize = 3;
const DISK_READ: usize = 5;
const DISK_WRITTEN: usize = 6;
const HOST_CPU: usize = 9;
const NETWORK: usize = 11;

/// One measurement of a node's metrics, with the counters that rates are computed from.
#[derive(Debug, Clone)]
pub struct NodeSample {
    at: Time,
    cpu_seconds: f64,
    cpus: u32,
    /// The counter of bytes read from disk.
    read: Option<u64>,
    /// The counter of bytes written to disk.
    written: Option<u64>,
    /// The CPU time of the whole host.
    host: Option<CpuTime>,
    counters: Option<ActivityCounters>,
    /// In the order of [`SERIES`]. NaN is unknown, and so are rates without a previous measurement.
    values: [f32; SERIES.len()],
}

impl NodeSample {
    /// Builds a sample from the agent's resource measurement and the node's latest health probe.
    pub fn new(at: Time, measurement: &NodeMeasurement, observation: &NodeObservation) -> Self {
        let usage = &measurement.usage;
        let host = &measurement.host;
        let used = host.disk_total_bytes.saturating_sub(host.disk_free_bytes);
        let or_nan = |n: Option<f64>| n.unwrap_or(f64::NAN) as f32;
        // The order is that of `SERIES`. `with_rates_since` and `with_traffic` fill in the NaNs.
        let values = [
            f32::NAN,
            percent(usage.memory_bytes, host.memory_bytes),
            usage.memory_bytes as f32,
            percent(used, host.disk_total_bytes),
            or_nan(observation.connections.map(|n| n as f64)),
            f32::NAN,
            f32::NAN,
            or_nan(observation.lag_bytes.map(|n| n as f64)),
            or_nan(observation.lag_seconds),
            f32::NAN,
            host.memory_used_bytes.map_or(f32::NAN, |used| percent(used, host.memory_bytes)),
            f32::NAN,
            f32::NAN,
            or_nan(measurement.rates.operations_per_second),
            or_nan(measurement.rates.cache_hit_percent),
            or_nan(measurement.rates.evictions_per_second),
            or_nan(measurement.rates.data_bytes.map(|bytes| bytes as f64)),
        ];
        NodeSample {
            at,
            cpu_seconds: usage.cpu_seconds,
            cpus: host.cpus,
            read: usage.disk_read_bytes,
            written: usage.disk_written_bytes,
            host: host.cpu_time,
            counters: measurement.rates.counters,
            values,
        }
    }

    /// Adds the bytes per second that the node receives and sends.
    pub fn with_traffic(mut self, rates: Option<&[f32; 2]>) -> Self {
        self.values[NETWORK..NETWORK + 2].copy_from_slice(rates.unwrap_or(&[f32::NAN; 2]));
        self
    }

    /// Computes the rates since the previous measurement. A counter that decreased belongs to a new
    /// process.
    fn with_rates_since(mut self, before: &NodeSample, longest_gap: f64) -> Self {
        let seconds = (self.at.micros() - before.at.micros()) as f64 / 1e6;
        if !(0.5..=longest_gap).contains(&seconds) {
            return self;
        }
        let rate = |grown: f64| if grown < 0.0 { f32::NAN } else { (grown / seconds) as f32 };
        let bytes = |now: Option<u64>, then: Option<u64>| {
            now.zip(then).map_or(f32::NAN, |(now, then)| rate(now as f64 - then as f64))
        };
        if self.cpus > 0 {
            self.values[CPU] =
                rate((self.cpu_seconds - before.cpu_seconds) * 100.0 / f64::from(self.cpus));
        }
        self.values[DISK_READ] = bytes(self.read, before.read);
        self.values[DISK_WRITTEN] = bytes(self.written, before.written);
        self.values[HOST_CPU] = before
            .host
            .zip(self.host)
            .and_then(|(before, now)| super::host_usage::cpu_percent(before, now))
            .unwrap_or(f64::NAN) as f32;
        self
    }
}

fn percent(part: u64, whole: u64) -> f32 {
    if whole == 0 { f32::NAN } else { (part as f64 * 100.0 / whole as f64) as f32 }
}

#[derive(Debug, Default)]
struct NodeSamples {
    /// The newest sample, from whose counters the next rates are computed.
    last: Option<NodeSample>,
    /// The values of each sample with its time in seconds since 1970, oldest first.
    history: VecDeque<(i64, [f32; SERIES.len()])>,
}

/// The samples of all nodes from the last hour.
#[derive(Debug, Default)]
pub struct RecentMetrics {
    nodes: Mutex<HashMap<NodeId, NodeSamples>>,
    /// Up to when averages are stored, in seconds since 1970.
    stored_until: AtomicI64,
    /// How many steps are skipped after each measurement.
    skipped: AtomicI64,
    /// The time of the last measurement, in seconds since 1970.
    measured_at: AtomicI64,
}

/// Returns how many steps are skipped after each measurement with this number of nodes.
fn skipped(nodes: usize) -> i64 {
    (nodes.saturating_sub(1) / MAX_NODES_PER_STEP) as i64
}

/// The values of each metric over time, by its name.
pub(crate) type SeriesMap = BTreeMap<&'static str, Vec<Option<f64>>>;

impl RecentMetrics {
    fn lock(&self) -> MutexGuard<'_, HashMap<NodeId, NodeSamples>> {
        self.nodes.lock()
    }

    /// Whether to measure the nodes in this sampling interval; with very many nodes, intervals are
    /// skipped. If so, records `now` as the time of the last measurement.
    pub fn try_begin_step(&self, nodes: usize, now: Time) -> bool {
        let skipped = skipped(nodes);
        let now = now.micros().div_euclid(1_000_000);
        self.skipped.store(skipped, Ordering::Relaxed);
        // A measurement is also due if the clock was set back.
        let is_due = skipped == 0
            || !(0..=skipped * STEP_SECONDS + 1)
                .contains(&(now - self.measured_at.load(Ordering::Relaxed)));
        if is_due {
            self.measured_at.store(now, Ordering::Relaxed);
        }
        is_due
    }

    /// The seconds after which a sample is too old, including the skipped steps.
    fn max_gap(&self) -> f64 {
        MAX_GAP_SECONDS + (self.skipped.load(Ordering::Relaxed) * STEP_SECONDS) as f64
    }

    /// Loads the stored averages of the last hour in place of the samples that a restart has lost.
    pub(crate) fn load_stored(&self, stored: &[MetricsBucket]) {
        let mut nodes = self.lock();
        for bucket in stored {
            for (id, usage) in &bucket.nodes {
                let value = |i: usize| {
                    usage.average.get(i).copied().flatten().map_or(f32::NAN, |v| v as f32)
                };
                let values = std::array::from_fn(value);
                // The bucket's average is repeated for each step that would have been measured.
                let steps = (0..bucket.seconds / STEP_SECONDS)
                    .step_by(1 + skipped(bucket.nodes.len()) as usize);
                let steps = steps.map(|i| (bucket.at + i * STEP_SECONDS, values));
                nodes.entry(id.clone()).or_default().history.extend(steps);
            }
            self.mark_stored(bucket.at + bucket.seconds);
        }
    }

    /// Records that the metrics' averages up to `until`, in seconds since 1970, were written to
    /// Mainstay's database.
    pub fn mark_stored(&self, until: i64) {
        self.stored_until.store(until, Ordering::Relaxed);
    }

    /// The averages and maxima that are not stored yet, in buckets that begin before `to`. Empty
    /// buckets are left out.
    pub(crate) fn unstored_buckets(&self, to: i64) -> Vec<MetricsBucket> {
        // If the clock was set back, `stored_until` is ignored.
        let stored = Some(self.stored_until.load(Ordering::Relaxed))
            .filter(|until| *until <= to)
            .unwrap_or(0);
        let first = stored.max(to - RECENT_SECONDS).div_euclid(BUCKET_SECONDS);
        let bucket = |at: i64| {
            let is_in_bucket = |(then, _): &&(i64, _)| (at..at + BUCKET_SECONDS).contains(then);
            // The lock is taken for each node, as requests for charts wait for it.
            let node_usage = |id: NodeId| {
                let rows: Vec<Vec<Option<f64>>> = self
                    .lock()
                    .get(&id)?
                    .history
                    .iter()
                    .filter(is_in_bucket)
                    .map(|(_, values)| nan_to_none(values))
                    .collect();
                (!rows.is_empty())
                    .then(|| (id, summarize(&rows.iter().map(Vec::as_slice).collect::<Vec<_>>())))
            };
            let ids: Vec<NodeId> = self.lock().keys().cloned().collect();
            MetricsBucket {
                at,
                seconds: BUCKET_SECONDS,
                nodes: ids.into_iter().filter_map(node_usage).collect(),
            }
        };
        let starts = (first..).map(|n| n * BUCKET_SECONDS).take_while(|at| *at < to);
        starts.map(bucket).filter(|b| !b.nodes.is_empty()).collect()
    }

    /// Records a sample, and drops the node's samples that are older than an hour.
    pub fn record(&self, node: NodeId, sample: NodeSample) {
        let mut nodes = self.lock();
        let node = nodes.entry(node).or_default();
        let sample = match &node.last {
            Some(before) => sample.with_rates_since(before, self.max_gap()),
            None => sample,
        };
        let at = sample.at.micros().div_euclid(1_000_000);
        // After the clock was set back, the history starts again: otherwise two curves would cover
        // the same time.
        if node.history.back().is_some_and(|(last, _)| *last > at) {
            node.history.clear();
        }
        node.history.push_back((at, sample.values));
        while node.history.front().is_some_and(|(first, _)| *first < at - RECENT_SECONDS) {
            node.history.pop_front();
        }
        node.last = Some(sample);
    }

    /// Drops the samples of all nodes except these.
    pub fn retain_nodes(&self, nodes: &[NodeId]) {
        let nodes: std::collections::HashSet<_> = nodes.iter().collect();
        self.lock().retain(|id, _| nodes.contains(id));
    }

    /// The node's metrics over the range that ends at `to`, from memory.
    pub(crate) fn series(&self, node: &NodeId, range: &Range, to: i64) -> SeriesMap {
        let nodes = self.lock();
        let history = || nodes.get(node).into_iter().flat_map(|n| &n.history);
        // A measurement also fills the steps that were skipped before it.
        let steps = |at: i64| {
            (0..=self.skipped.load(Ordering::Relaxed))
                .rev()
                .map(move |before| at - before * STEP_SECONDS)
        };
        let points = |i: usize| {
            history()
                .filter(move |(_, v)| !v[i].is_nan())
                .flat_map(move |(at, v)| steps(*at).map(move |at| (at, f64::from(v[i]))))
        };
        SERIES
            .iter()
            .enumerate()
            .map(|(i, name)| (*name, range.curve(to, points(i), average)))
            .collect()
    }

    /// The node's latest value of each known metric, by name. Empty if its last sample is too old.
    pub fn current_values(&self, node: &NodeId, now: Time) -> Vec<(&'static str, f64)> {
        let nodes = self.lock();
        let Some((at, values)) = nodes.get(node).and_then(|n| n.history.back()) else {
            return vec![];
        };
        if now.micros() as f64 / 1e6 - *at as f64 > self.max_gap() {
            return vec![];
        }
        SERIES
            .iter()
            .zip(values)
            .filter(|(_, v)| !v.is_nan())
            .map(|(name, v)| (*name, f64::from(*v)))
            .collect()
    }

    /// The activity counters in the node's last sample. `None` if it has none or is too old.
    pub fn counters(&self, node: &NodeId, now: Time) -> Option<ActivityCounters> {
        let nodes = self.lock();
        let last = nodes.get(node)?.last.as_ref()?;
        last.counters.filter(|_| now.seconds_since(last.at) <= self.max_gap())
    }

    /// Days until the node's disk is full, by the trend of the last hour. `None` without a trend.
    pub(crate) fn days_to_full(&self, node: &NodeId) -> Option<f64> {
        let points: Vec<(f64, f64)> = self
            .lock()
            .get(node)?
            .history
            .iter()
            .filter(|(_, v)| !v[DISK].is_nan())
            .map(|(at, v)| (*at as f64, f64::from(v[DISK])))
            .collect();
        days_to_full(&points)
    }
}

/// Days until a file system is full, by linear regression over points of seconds and percent used.
/// `None` if it does not fill, or if the points do not show a trend.
pub(crate) fn days_to_full(points: &[(f64, f64)]) -> Option<f64> {
    let (first_at, _) = *points.first()?;
    let (last_at, last_percent) = *points.last()?;
    if last_at - first_at < TREND_SECONDS {
        return None;
    }
    let n = points.len() as f64;
    let (mid_x, mid_y) = points.iter().fold((0.0, 0.0), |(x, y), p| (x + p.0 / n, y + p.1 / n));
    // The sums of squares and of products of the distances from the means.
    let mut xx = 0.0;
    let mut xy = 0.0;
    let mut yy = 0.0;
    for (x, y) in points {
        xx += (x - mid_x).powi(2);
        xy += (x - mid_x) * (y - mid_y);
        yy += (y - mid_y).powi(2);
    }
    let slope = xy / xx;
    // No trend if it explains less than half of the variation.
    if slope.is_nan() || slope <= 0.0 || xy * xy < 0.5 * xx * yy {
        return None;
    }
    Some((100.0 - last_percent) / slope / 86_400.0).filter(|days| *days <= MAX_FORECAST_DAYS)
}

fn nan_to_none(values: &[f32]) -> Vec<Option<f64>> {
    values.iter().map(|v| (!v.is_nan()).then_some(f64::from(*v))).collect()
}

/// Averages and maxima of a node, from buckets.
pub(crate) fn stored_series(
    buckets: &[MetricsBucket],
    node: &NodeId,
    range: &Range,
    to: i64,
) -> (SeriesMap, SeriesMap) {
    let of_node = || buckets.iter().filter_map(|b| Some((b.at, b.nodes.get(node)?)));
    let averages =
        |i: usize| of_node().filter_map(move |(at, u)| Some((at, (*u.average.get(i)?)?)));
    let maxima = |i: usize| of_node().filter_map(move |(at, u)| Some((at, (*u.maximum.get(i)?)?)));
    let names = || SERIES.iter().enumerate();
    (
        names().map(|(i, name)| (*name, range.curve(to, averages(i), average))).collect(),
        names().map(|(i, name)| (*name, range.curve(to, maxima(i), maximum))).collect(),
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use mainstay_drivers::runtime::{self, HostResources};
    use mainstay_model::metrics::MetricValues;

    fn at(second: i64, cpu: f64, read: Option<u64>) -> NodeSample {
        let usage = runtime::ResourceUsage {
            cpu_seconds: cpu,
            memory_bytes: 1 << 29,
            disk_read_bytes: read,
            ..runtime::ResourceUsage::default()
        };
        let host = HostResources {
            cpus: 2,
            memory_bytes: 1 << 30,
            disk_total_bytes: 1000,
            disk_free_bytes: 250,
            boot_id: String::new(),
            is_root: false,
            memory_used_bytes: None,
            cpu_time: None,
        };
        let time = Time::from_micros(second * 1_000_000);
        NodeSample::new(
            time,
            &NodeMeasurement { usage, host, rates: Default::default() },
            &NodeObservation::unknown(time, "not probed"),
        )
    }

    fn curves(m: &RecentMetrics, node: &NodeId, now: i64) -> SeriesMap {
        let range = Range::parse("15m").unwrap();
        m.series(node, &range, range.times(now).0)
    }

    #[test]
    fn very_many_nodes_are_measured_less_often_and_have_no_gaps() {
        let m = RecentMetrics::default();
        let node = NodeId::new();
        let due: Vec<i64> = (1000..=1070)
            .step_by(5)
            .filter(|second| m.try_begin_step(17_500, Time::from_micros(second * 1_000_000)))
            .collect();
        assert_eq!(due, [1000, 1035, 1070]);
        due.iter().for_each(|second| m.record(node.clone(), at(*second, *second as f64, None)));
        let cpu = &curves(&m, &node, 1071)["cpu_percent"];
        assert_eq!(cpu[cpu.len() - 14..], [Some(50.0); 14]);
    }

    #[test]
    fn rates_come_of_two_measurements_and_the_unknown_is_a_gap() {
        let m = RecentMetrics::default();
        let node = NodeId::new();
        for s in [
            at(1000, 10.0, Some(0)),
            at(1005, 15.0, Some(50)),
            at(1010, 2.0, Some(60)),
            at(1060, 30.0, None),
            at(1065, 31.0, Some(1)),
        ] {
            m.record(node.clone(), s);
        }
        let found = curves(&m, &node, 1066);
        let tail = |name: &str| found[name][found[name].len() - 14..].to_vec();
        // 5 of 10 processor seconds; then another process; then too long ago; then 1 of 10.
        let cpu = tail("cpu_percent");
        assert_eq!(
            (cpu[0], cpu[1], cpu[2], cpu[12], cpu[13]),
            (None, Some(50.0), None, None, Some(10.0))
        );
        let read = tail("disk_read_bytes_per_second");
        assert_eq!((read[1], read[2], read[13]), (Some(10.0), Some(2.0), None));
        let memory = tail("memory_percent");
        assert_eq!((memory[0], memory[3], memory[13]), (Some(50.0), None, Some(50.0)));
        assert!(tail("connections").iter().chain(&tail("lag_bytes")).all(Option::is_none));
        assert_eq!(tail("disk_percent")[13], Some(75.0));
        let newest = |second: i64| m.current_values(&node, Time::from_micros(second * 1_000_000));
        assert!(newest(1066).contains(&("cpu_percent", 10.0)));
        assert!(!newest(1066).iter().any(|(name, _)| *name == "connections"));
        assert_eq!(newest(1200), [], "what was measured long ago is not now");
    }

    #[test]
    fn an_hour_is_kept_and_a_clock_set_back_begins_anew() {
        let m = RecentMetrics::default();
        let node = NodeId::new();
        for i in 0..2000 {
            m.record(node.clone(), at(i * 5, 0.0, None));
        }
        assert_eq!(m.lock()[&node].history.len(), 721);
        m.record(node.clone(), at(50, 0.0, None));
        assert_eq!(m.lock()[&node].history.len(), 1);
        m.retain_nodes(&[]);
        assert!(curves(&m, &node, 60)["memory_bytes"].iter().all(Option::is_none));
    }

    #[test]
    fn what_is_not_stored_yet_is_in_buckets_and_after_a_restart_what_was_stored_is_known() {
        let m = RecentMetrics::default();
        let node = NodeId::new();
        for second in (600..1000).step_by(5).chain([1700]) {
            m.record(node.clone(), at(second, 0.0, None));
        }
        let buckets = m.unstored_buckets(1800);
        assert_eq!(
            buckets.iter().map(|b| b.at).collect::<Vec<_>>(),
            [600, 900, 1500],
            "where nothing was measured there is none"
        );
        assert_eq!(
            (buckets[0].nodes[&node].average[1], buckets[0].nodes[&node].maximum[4]),
            (Some(50.0), None)
        );
        m.mark_stored(1500);
        assert_eq!(m.unstored_buckets(1800), buckets[2..]);
        assert_eq!(m.unstored_buckets(1500), []);

        let restarted = RecentMetrics::default();
        restarted.load_stored(&buckets);
        assert_eq!(restarted.unstored_buckets(1800), [], "it is stored already");
        restarted.record(node.clone(), at(1801, 0.0, None));
        let memory = curves(&restarted, &node, 1801)["memory_percent"].clone();
        let known = |second: i64| memory[(second - 905) as usize / 5];
        assert_eq!(
            [known(905), known(1195), known(1200), known(1495), known(1500), known(1800)],
            [Some(50.0), Some(50.0), None, None, Some(50.0), Some(50.0)]
        );
    }

    #[test]
    fn stored_averages_are_drawn_with_their_maxima_and_gaps() {
        let node = NodeId::new();
        let bucket = |at: i64, used: f64| MetricsBucket {
            at,
            seconds: 300,
            nodes: [(
                node.clone(),
                MetricValues {
                    average: vec![Some(used), None],
                    maximum: vec![Some(used * 2.0), None],
                },
            )]
            .into(),
        };
        let range = Range::parse("7d").unwrap();
        let (to, times) = range.times(1_000_000);
        let hour = times[10];
        let (average, maximum) =
            stored_series(&[bucket(hour, 1.0), bucket(hour + 300, 3.0)], &node, &range, to);
        let cpu = &average["cpu_percent"];
        let most = &maximum["cpu_percent"];
        assert_eq!(
            (cpu.len(), cpu[9], cpu[10], cpu[11], most[10]),
            (168, None, Some(2.0), None, Some(6.0))
        );
        assert!(
            average["lag_seconds"].iter().chain(&maximum["memory_percent"]).all(Option::is_none)
        );
    }

    #[test]
    fn a_disk_that_fills_says_when() {
        let grown = |per_hour: f64, minutes: i64| -> Vec<(f64, f64)> {
            (0..minutes * 12)
                .map(|i| (i as f64 * 5.0, 50.0 + per_hour * i as f64 * 5.0 / 3600.0))
                .collect()
        };
        let days = days_to_full(&grown(1.0, 60)).unwrap();
        assert!((days - 49.0 / 24.0).abs() < 0.01, "{days}");
        assert_eq!(days_to_full(&grown(1.0, 20)), None, "too short");
        assert_eq!(days_to_full(&grown(0.0, 60)), None);
        assert_eq!(days_to_full(&grown(-1.0, 60)), None);
        let noise: Vec<_> =
            (0..720).map(|i| (f64::from(i) * 5.0, 50.0 + f64::from(i * 7919 % 13))).collect();
        assert_eq!(days_to_full(&noise), None);
        assert_eq!(days_to_full(&[]), None);
    }
}
