//! Delays alerts: a problem must last before it is an alert, and must stay away before the alert
//! ends. So a problem that comes and goes causes one alert or none.

use mainstay_model::{Time, alert::AlertKind};
use std::collections::HashMap;

/// After a longer gap between two checks, the time in between is unknown.
const MAX_CHECK_GAP_SECONDS: f64 = 60.0;
const FORGET_AFTER_DAYS: i64 = 1;

/// The delays of one kind of alert, in seconds.
#[derive(Debug, Clone, Copy)]
pub struct Delays {
    /// How long a problem must last before it is an alert.
    pub raise: f64,
    /// An absence of the problem that is no longer than this does not restart the wait for `raise`.
    pub pause: f64,
    /// How long the problem must be gone before the alert ends.
    pub clear: f64,
}

#[derive(Debug, Clone, Copy)]
struct ProblemPeriod {
    since: Time,
    /// When it was last seen.
    last_seen: Time,
}

/// The problems that are being timed, by kind of alert and object.
#[derive(Debug, Default)]
pub struct PendingAlerts(HashMap<AlertKind, HashMap<String, ProblemPeriod>>);

impl PendingAlerts {
    /// Records whether the problem exists now. Returns the time at which it began if there should
    /// be an alert, and `None` otherwise. `is_bad` is `None` if the state is unknown; `raised_at`
    /// is when the open alert was raised.
    pub fn alerting_since(
        &mut self,
        (kind, object): (AlertKind, &str),
        is_bad: Option<bool>,
        delays: Delays,
        raised_at: Option<Time>,
        now: Time,
    ) -> Option<Time> {
        // After a restart, only the open alert is known.
        let previous = self
            .0
            .get(&kind)
            .and_then(|periods| periods.get(object))
            .copied()
            .or(raised_at.map(|since| ProblemPeriod { since, last_seen: now }));
        let was_seen_within = |known: &ProblemPeriod, seconds: f64| {
            (0.0..=seconds).contains(&now.seconds_since(known.last_seen))
        };
        let is_open = raised_at.is_some();
        let tolerated_absence = if is_open { delays.clear } else { delays.pause };
        let period = match (is_bad, previous) {
            // An unknown state neither raises an alert nor ends one.
            (None, previous) => {
                return raised_at.map(|raised| previous.map_or(raised, |known| known.since));
            }
            // The problem continues.
            (Some(true), Some(known))
                if is_open || was_seen_within(&known, delays.pause.max(MAX_CHECK_GAP_SECONDS)) =>
            {
                ProblemPeriod { last_seen: now, ..known }
            }
            (Some(true), _) => ProblemPeriod { since: now, last_seen: now },
            // The problem has not been gone for long enough to end its period.
            (Some(false), Some(known)) if was_seen_within(&known, tolerated_absence) => known,
            (Some(false), None) => return None,
            (Some(false), Some(_)) => {
                self.0.entry(kind).or_default().remove(object);
                return None;
            }
        };
        self.0.entry(kind).or_default().insert(object.to_string(), period);
        let is_due = is_bad == Some(true) && now.seconds_since(period.since) >= delays.raise;
        (is_open || is_due).then_some(period.since)
    }

    /// Removes objects that are no longer checked.
    pub fn forget(&mut self, now: Time) {
        for periods in self.0.values_mut() {
            periods.retain(|_, t| t.last_seen >= now.plus_days(-FORGET_AFTER_DAYS));
        }
        self.0.retain(|_, periods| !periods.is_empty());
    }

    pub fn is_empty(&self) -> bool {
        self.0.values().all(HashMap::is_empty)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const DELAYS: Delays = Delays { raise: 30.0, pause: 10.0, clear: 20.0 };

    /// Checks every five seconds: `x` is bad, `.` good, `?` unknown. `A` is an alert.
    fn play(looks: &str) -> String {
        let mut pending = PendingAlerts::default();
        let mut open = None;
        let look = |(i, c): (usize, char)| {
            let now = Time::from_micros(5_000_000 * i as i64);
            let bad = match c {
                'x' => Some(true),
                '.' => Some(false),
                _ => None,
            };
            let holds = pending.alerting_since((AlertKind::NodeDown, "n"), bad, DELAYS, open, now);
            open = holds.map(|_| open.unwrap_or(now));
            if holds.is_some() { 'A' } else { '-' }
        };
        looks.chars().enumerate().map(look).collect()
    }

    #[test]
    fn only_what_lasts_is_told_and_only_what_stays_away_is_over() {
        for (looks, alerts) in [
            ("xxxxxxxxx", "------AAA"),
            // A short crash.
            ("xx.......", "---------"),
            // Works for a moment again and again.
            ("xx.xx.xx.xx", "------AAAAA"),
            // Works for a while each time.
            ("xx...xx...xx...xx", "-----------------"),
            ("xxxxxxx.x.x.x", "------AAAAAAA"),
            ("xxxxxxx.......", "------AAAAA---"),
            ("xxxxxxx???????", "------AAAAAAAA"),
            ("??????????", "----------"),
            // No check for more than a minute.
            ("x?????????????xxxxxxx", "--------------------A"),
        ] {
            assert_eq!(play(looks), alerts, "{looks}");
        }
    }

    #[test]
    fn a_restart_of_mainstay_neither_ends_nor_repeats_an_alert() {
        let raised = Time::from_micros(0);
        let mut fresh = PendingAlerts::default();
        let mut look = |seconds, bad| {
            fresh.alerting_since(
                (AlertKind::NodeDown, "n"),
                bad,
                DELAYS,
                Some(raised),
                raised.plus_seconds(seconds),
            )
        };
        assert_eq!(look(100, None), Some(raised));
        assert_eq!(look(105, Some(false)), Some(raised), "it has not been good for long enough");
        assert_eq!(look(110, Some(true)), Some(raised));
        assert_eq!(look(115, Some(false)), Some(raised));
        assert_eq!(look(135, Some(false)), None);
    }

    #[test]
    fn a_clock_that_is_set_back_begins_anew() {
        let mut pending = PendingAlerts::default();
        let mut look = |seconds, bad| {
            pending.alerting_since(
                (AlertKind::NodeDown, "n"),
                Some(bad),
                DELAYS,
                None,
                Time::from_micros(0).plus_seconds(seconds),
            )
        };
        assert_eq!(look(1000, true), None);
        assert_eq!((look(10, true), look(35, true)), (None, None));
        assert!(look(40, true).is_some());
    }
}
