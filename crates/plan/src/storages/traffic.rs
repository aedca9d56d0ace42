//! Computes a storage's traffic in the last 24 hours and the last month, from counters that restart
//! at zero with each process.

use super::read_budget::MONTH_DAYS;
use mainstay_drivers::traffic::{MeterReading, TrafficCounters};
use mainstay_model::Time;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

const SLOT_MICROS: i64 = 15 * 60 * 1_000_000;
const SLOTS: i64 = 24 * 4;

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct TrafficHistory {
    /// When the first reading was taken.
    began: Option<Time>,
    meter: u64,
    total: TrafficCounters,
    /// By the quarter of an hour.
    slots: BTreeMap<i64, TrafficCounters>,
    /// By the day in UTC.
    #[serde(default)]
    days: BTreeMap<i64, TrafficCounters>,
}

fn month(now: Time) -> std::ops::RangeInclusive<i64> {
    let day = now.micros().div_euclid(SLOTS * SLOT_MICROS);
    day - MONTH_DAYS + 1..=day
}

fn window(now: Time) -> std::ops::RangeInclusive<i64> {
    let slot = now.micros().div_euclid(SLOT_MICROS);
    slot - SLOTS + 1..=slot
}

impl TrafficHistory {
    /// Returns whether there was new traffic. A reading that is repeated, or older than the last
    /// one, adds nothing.
    pub fn record(&mut self, reading: &MeterReading, now: Time) -> bool {
        let before =
            if reading.meter == self.meter { self.total } else { TrafficCounters::default() };
        let new = reading.total.minus(before);
        if new == TrafficCounters::default() {
            return false;
        }
        (self.meter, self.total) = (reading.meter, before.plus(new));
        self.began.get_or_insert(now);
        self.slots.retain(|slot, _| window(now).contains(slot));
        let slot = self.slots.entry(*window(now).end()).or_default();
        *slot = slot.plus(new);
        self.days.retain(|day, _| month(now).contains(day));
        let day = self.days.entry(*month(now).end()).or_default();
        *day = day.plus(new);
        true
    }

    pub fn last_month(&self, now: Time) -> TrafficCounters {
        self.days.range(month(now)).fold(TrafficCounters::default(), |sum, (_, day)| sum.plus(*day))
    }

    /// Since when it was counted, and the sum. `None` if nothing was ever counted.
    pub fn last_day(&self, now: Time) -> Option<(Time, TrafficCounters)> {
        let since = self.began?.max(Time(window(now).start() * SLOT_MICROS));
        Some((
            since,
            self.slots
                .range(window(now))
                .fold(TrafficCounters::default(), |sum, (_, slot)| sum.plus(*slot)),
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use mainstay_model::StorageId;

    #[test]
    fn a_day_is_kept_across_restarts_and_no_more() {
        let reading = |meter, reads| MeterReading {
            storage: StorageId::new(),
            meter,
            total: TrafficCounters { reads, ..TrafficCounters::default() },
        };
        let minute = |n: u64| Time(0).plus_seconds(n as i64 * 60);
        let mut history = TrafficHistory::default();
        assert_eq!(history.last_day(minute(0)), None);
        for n in 0..3 * 1440 {
            // One request a minute, and a restart every 1,000 minutes.
            assert!(history.record(&reading(1 + n / 1000, 1 + n % 1000), minute(n)));
            assert!(!history.record(&reading(1 + n / 1000, n % 1000), minute(n)));
        }
        let day = |n| history.last_day(minute(n)).map(|(since, sum)| (since, sum.reads));
        assert_eq!((day(3 * 1440 - 1), history.slots.len()), (Some((minute(2 * 1440), 1440)), 96));
        assert_eq!(day(5 * 1440), Some((minute(4 * 1440 + 15), 0)));
        let month = |day: u64| history.last_month(minute(day * 1440)).reads;
        assert_eq!((month(30), month(31), month(33)), (3 * 1440, 2 * 1440, 0));
    }
}
