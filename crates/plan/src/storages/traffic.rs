//! Computes a storage's traffic in the last 24 hours and the last month, from counters that restart
//! at zero with each process.
//!
//! A *meter* is one process's set of counters. A *reading* is its total at one time, and a *slot*
//! is a quarter of an hour.

use super::read_budget::MONTH_DAYS;
use mainstay_drivers::traffic::{MeterReading, TrafficCounters};
use mainstay_model::Time;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

const SLOT_MICROS: i64 = 15 * 60 * 1_000_000;
const SLOTS_PER_DAY: i64 = 24 * 4;

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct TrafficHistory {
    /// When the first reading was taken.
    began: Option<Time>,
    /// The ID of the meter that gave the last reading.
    meter: u64,
    /// That meter's total at the last reading.
    total: TrafficCounters,
    /// The traffic in each quarter of an hour.
    slots: BTreeMap<i64, TrafficCounters>,
    /// The traffic on each day in UTC.
    #[serde(default)]
    days: BTreeMap<i64, TrafficCounters>,
}

fn days_of_last_month(now: Time) -> std::ops::RangeInclusive<i64> {
    let day = now.micros().div_euclid(SLOTS_PER_DAY * SLOT_MICROS);
    day - MONTH_DAYS + 1..=day
}

fn slots_of_last_day(now: Time) -> std::ops::RangeInclusive<i64> {
    let slot = now.micros().div_euclid(SLOT_MICROS);
    slot - SLOTS_PER_DAY + 1..=slot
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
        self.meter = reading.meter;
        self.total = before.plus(new);
        self.began.get_or_insert(now);
        self.slots.retain(|slot, _| slots_of_last_day(now).contains(slot));
        let slot = self.slots.entry(*slots_of_last_day(now).end()).or_default();
        *slot = slot.plus(new);
        self.days.retain(|day, _| days_of_last_month(now).contains(day));
        let day = self.days.entry(*days_of_last_month(now).end()).or_default();
        *day = day.plus(new);
        true
    }

    pub fn last_month(&self, now: Time) -> TrafficCounters {
        self.days
            .range(days_of_last_month(now))
            .fold(TrafficCounters::default(), |sum, (_, day)| sum.plus(*day))
    }

    /// Since when it was counted, and the sum. `None` if nothing was ever counted.
    pub fn last_day(&self, now: Time) -> Option<(Time, TrafficCounters)> {
        let since = self.began?.max(Time(slots_of_last_day(now).start() * SLOT_MICROS));
        Some((
            since,
            self.slots
                .range(slots_of_last_day(now))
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
        let days_of_last_month = |day: u64| history.last_month(minute(day * 1440)).reads;
        assert_eq!(
            (days_of_last_month(30), days_of_last_month(31), days_of_last_month(33)),
            (3 * 1440, 2 * 1440, 0)
        );
    }
}
