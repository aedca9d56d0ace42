//! The usage history of the disks, kept in memory for forecasts and alerts.

use crate::{app::recent_metrics::days_to_full, plan::monitoring::disk_alerts};
use mainstay_model::{
    NodeId, Time,
    node_limit::{LimitEffect, LimitName, NodeLimit},
};
use mainstay_rpc::verbs::DiskStatus;
use parking_lot::{Mutex, MutexGuard};

/// Time between two points of a disk's history.
const STEP_SECONDS: f64 = 60.0;
const HISTORY_SECONDS: f64 = 86_400.0;
/// How long a disk that no longer responds is remembered.
const MAX_AGE_SECONDS: f64 = 600.0;
/// Growth is steady if each of the last three periods of this length had some.
const PERIOD_SECONDS: f64 = 7200.0;

/// The latest measurement of each disk, with its history.
#[derive(Default)]
pub struct DiskHistories(Mutex<Vec<DiskHistory>>);

/// The latest measurement of one disk, with its history.
pub(crate) struct DiskHistory {
    /// The latest measurement. Its `nodes` are sorted.
    pub(crate) disk: DiskStatus,
    /// When the disk was last measured.
    pub(crate) at: Time,
    /// The history: pairs of Unix time in seconds and percent used.
    pub(crate) history: Vec<(f64, f64)>,
}

/// Days until a disk is full at the slowest growth of the last three periods, so that one bulk load
/// predicts nothing. The points are pairs of seconds and percent.
pub(crate) fn steady_days_to_full(past: &[(f64, f64)]) -> Option<f64> {
    let (mut end_at, mut end_percent) = *past.last()?;
    let free_percent = 100.0 - end_percent;
    // The growth is in percent per second.
    let mut slowest_growth = f64::MAX;
    for _ in 0..3 {
        let (start_at, start_percent) =
            *past.iter().rfind(|(at, _)| *at <= end_at - PERIOD_SECONDS)?;
        slowest_growth = slowest_growth.min((end_percent - start_percent) / (end_at - start_at));
        (end_at, end_percent) = (start_at, start_percent);
    }
    (slowest_growth > 0.0).then(|| free_percent / slowest_growth / 86_400.0)
}

impl DiskHistories {
    pub(crate) fn lock(&self) -> MutexGuard<'_, Vec<DiskHistory>> {
        self.0.lock()
    }

    /// Records new measurements, and forgets disks that were not measured for `MAX_AGE_SECONDS`.
    pub(crate) fn record(&self, mut measured: Vec<DiskStatus>, now: Time) {
        measured.iter_mut().for_each(|disk| disk.nodes.sort());
        let mut disks = self.lock();
        let seconds = now.micros() as f64 / 1e6;
        for disk in measured {
            let before = disks
                .iter()
                .position(|entry| entry.disk.path == disk.path)
                .map(|at| disks.swap_remove(at));
            let mut history = before.map(|entry| entry.history).unwrap_or_default();
            // After the clock was set back, points in the future are removed.
            history.retain(|(at, _)| (0.0..=HISTORY_SECONDS).contains(&(seconds - at)));
            if history.last().is_none_or(|(last, _)| seconds - last >= STEP_SECONDS) {
                history.push((seconds, disk_alerts::used_percent(&disk)));
            }
            disks.push(DiskHistory { disk, at: now, history });
        }
        disks.retain(|entry| (0.0..=MAX_AGE_SECONDS).contains(&now.seconds_since(entry.at)));
        disks.sort_by(|a, b| a.disk.path.cmp(&b.disk.path));
    }

    /// The usage and capacity of a node's disk at the latest measurement.
    pub(crate) fn node_limit(&self, node: &NodeId) -> Option<NodeLimit> {
        let disks = self.lock();
        let entry = disks.iter().find(|entry| {
            entry.disk.nodes.binary_search(node).is_ok() && entry.disk.total_bytes > 0
        })?;
        let max = entry.disk.total_bytes;
        let used = if disk_alerts::is_full(&entry.disk) {
            max
        } else {
            max.saturating_sub(entry.disk.free_bytes)
        };
        let advice = "see what uses the space with `mainstay disk list`; free some of it, or enlarge the disk";
        let limit =
            NodeLimit::new(LimitName::Disk, used, max, LimitEffect::RefusesWrites, advice.into());
        Some(NodeLimit {
            object: Some(entry.disk.path.display().to_string()),
            days_to_full: days_to_full(&entry.history),
            ..limit
        })
    }

    /// A disk of these nodes that was full at the latest measurement.
    pub(crate) fn full_disk<'a>(
        &self,
        mut nodes: impl Iterator<Item = &'a NodeId>,
    ) -> Option<DiskStatus> {
        let disks = self.lock();
        nodes.find_map(|node| {
            disks
                .iter()
                .map(|entry| &entry.disk)
                .find(|disk| disk_alerts::is_full(disk) && disk.nodes.binary_search(node).is_ok())
                .cloned()
        })
    }

    /// Why these nodes cannot write, if their disk was full at the latest measurement.
    pub(crate) fn full_disk_message<'a>(
        &self,
        nodes: impl Iterator<Item = &'a NodeId>,
    ) -> Option<String> {
        self.full_disk(nodes).as_ref().map(disk_alerts::describe_full_disk)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// `percent` gives the use of the disk after so many hours. It is measured every minute.
    fn forecast(hours: u32, percent: fn(f64) -> f64) -> Option<f64> {
        let past: Vec<_> = (0..=hours * 60)
            .map(f64::from)
            .map(|minute| (minute * 60.0, percent(minute / 60.0)))
            .collect();
        steady_days_to_full(&past).map(f64::round)
    }

    #[test]
    fn only_six_hours_of_growth_are_a_forecast() {
        assert_eq!(forecast(6, |hour| 46.0 + hour), Some(2.0));
        assert_eq!(forecast(5, |hour| 46.0 + hour), None);
        for hours in 0..24 {
            assert_eq!(
                forecast(hours, |hour| 10.0 + 20.0 * (hour.clamp(7.0, 9.0) - 7.0)),
                None,
                "a load of two hours, after {hours}"
            );
        }
        assert_eq!(
            forecast(6, |hour| hour / 24.0 + if hour > 3.0 { 49.75 } else { 0.0 }),
            Some(50.0),
            "a restore beside slow growth"
        );
    }
}
