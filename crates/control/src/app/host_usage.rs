//! Processor and memory use of each host, by all its processes.

use crate::plan::monitoring::usage_alerts::MachineUsage;
use mainstay_drivers::runtime::{CpuTime, HostResources};
use mainstay_model::{HostId, Time};
use parking_lot::Mutex;
use std::collections::{HashMap, VecDeque};

/// Processor use is averaged over this time.
const WINDOW_SECONDS: f64 = 60.0;
/// Older measurements are ignored.
const MAX_AGE_SECONDS: f64 = 30.0;

/// The recent measurements of each host. `None` is the first host.
#[derive(Default)]
pub struct HostUsageHistory(Mutex<HashMap<Option<HostId>, Measurements>>);

type Measurements = VecDeque<(Time, HostResources)>;

impl HostUsageHistory {
    /// Records a host's measurement, if there is one, and drops old ones.
    pub(crate) fn record(&self, host: Option<HostId>, now: Time, resources: Option<HostResources>) {
        let mut hosts = self.0.lock();
        let measurements = hosts.entry(host).or_default();
        measurements.extend(resources.map(|resources| (now, resources)));
        while measurements.front().is_some_and(|(at, _)| {
            !(0.0..=WINDOW_SECONDS + MAX_AGE_SECONDS).contains(&now.seconds_since(*at))
        }) {
            measurements.pop_front();
        }
    }

    /// The host's current CPU and memory use in percent. Without recent measurements they are
    /// unknown.
    pub(crate) fn current(&self, host: &Option<HostId>, now: Time) -> MachineUsage {
        let hosts = self.0.lock();
        let Some(measurements) = hosts.get(host) else { return MachineUsage::default() };
        let Some((_, last)) =
            measurements.back().filter(|(at, _)| now.seconds_since(*at) <= MAX_AGE_SECONDS)
        else {
            return MachineUsage::default();
        };
        let cpu_at_window_start = measurements
            .iter()
            .rev()
            .find(|(at, _)| now.seconds_since(*at) >= WINDOW_SECONDS)
            .and_then(|(_, resources)| resources.cpu_time);
        let total = last.memory_bytes;
        MachineUsage {
            processors: cpu_at_window_start
                .zip(last.cpu_time)
                .and_then(|(before, last)| cpu_percent(before, last)),
            memory: last
                .memory_used_bytes
                .filter(|_| total > 0)
                .map(|used| used as f64 * 100.0 / total as f64),
        }
    }
}

/// The CPU use between two readings, in percent.
pub(super) fn cpu_percent(before: CpuTime, last: CpuTime) -> Option<f64> {
    let total = last.total.checked_sub(before.total).filter(|total| *total > 0)?;
    Some(last.busy.checked_sub(before.busy)? as f64 * 100.0 / total as f64)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn host(busy: u64, total: u64, used: Option<u64>) -> HostResources {
        let disk_total_bytes = 1;
        let disk_free_bytes = 1;
        let cpu_time = Some(CpuTime { busy, total });
        HostResources {
            cpus: 2,
            memory_bytes: 100,
            disk_total_bytes,
            disk_free_bytes,
            boot_id: String::new(),
            is_root: false,
            memory_used_bytes: used,
            cpu_time,
        }
    }

    #[test]
    fn it_is_known_after_a_minute_and_no_longer_than_it_is_measured() {
        let machine = HostUsageHistory::default();
        let at = |seconds| Time::from_micros(0).plus_seconds(seconds);
        for i in 0..=20 {
            // Busy for three quarters of the time.
            machine.record(None, at(i * 5), Some(host(30 * i as u64, 40 * i as u64, Some(55))));
            let now = machine.current(&None, at(i * 5));
            assert_eq!(now.memory.map(f64::round), Some(55.0));
            assert_eq!(now.processors, (i >= 12).then_some(75.0), "after {} s", i * 5);
        }
        assert_eq!(
            machine.current(&Some(HostId::new()), at(100)),
            MachineUsage::default(),
            "another host"
        );
        assert_eq!(machine.current(&None, at(200)), MachineUsage::default());
        machine.record(None, at(200), Some(host(0, 10, None)));
        assert_eq!(
            machine.current(&None, at(200)),
            MachineUsage::default(),
            "another boot, and the memory is unknown"
        );
    }
}
