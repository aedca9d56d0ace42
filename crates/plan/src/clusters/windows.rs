//! Computes when a cluster's maintenance window is open.
//!
//! The window begins and ends by local time, so a daylight saving change can make it shorter or
//! longer. If the change skips the whole window, it begins at the change and has its usual length.

use crate::backups::schedule;
use mainstay_model::{Error, Result, Time, cluster::Cluster, timing::RecurringWindow};

/// Nothing starts in the last minutes of a window.
const MARGIN_SECONDS: i64 = 300;
/// No change of the clock makes a window longer by more than this.
const LONGEST_CHANGE_MINUTES: i64 = 120;

/// One occurrence of a window.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Span {
    pub begins: Time,
    pub ends: Time,
}

impl Span {
    pub fn is_too_late(&self, now: Time) -> bool {
        now >= self.ends.plus_seconds(-MARGIN_SECONDS)
    }
}

/// The first occurrence in which work can start after this instant.
pub fn first_after(window: &RecurringWindow, after: Time) -> Result<Option<Span>> {
    let earliest = after.plus_seconds(-60 * (window.minutes + LONGEST_CHANGE_MINUTES));
    for begins in schedule::slots(&window.begins, earliest)? {
        let span = Span { begins, ends: end(window, begins)? };
        if !span.is_too_late(after) {
            return Ok(Some(span));
        }
    }
    Ok(None)
}

/// Returns the end of the occurrence that starts at `begins`, by local time.
fn end(window: &RecurringWindow, begins: Time) -> Result<Time> {
    let zone = schedule::find_time_zone(&window.begins.time_zone)?;
    let timestamp = jiff::Timestamp::from_microsecond(begins.micros()).map_err(Error::internal)?;
    let date = zone.to_datetime(timestamp).date();
    let length = jiff::SignedDuration::from_mins(window.minutes);
    let local_end =
        window.begins.times().first().and_then(|from| from.on_date(date).checked_add(length).ok());
    let ends = local_end
        .and_then(|at| schedule::resolve_local_time(&zone, at))
        .filter(|ends| *ends > begins);
    Ok(ends.unwrap_or(begins.plus_seconds(60 * window.minutes)))
}

/// The first window of the cluster that was not handled yet. It is in the past if Mainstay did not
/// run.
pub fn unhandled(cluster: &Cluster) -> Result<Option<Span>> {
    let Some(config) = &cluster.setup.maintenance_window else { return Ok(None) };
    // A restored cluster inherits `done_until`, so windows before its creation are skipped.
    first_after(&config.window, config.done_until.max(cluster.created_at))
}

/// The window that is open and not handled yet, or else the next one.
pub fn upcoming(cluster: &Cluster, now: Time) -> Option<Span> {
    let config = cluster.setup.maintenance_window.as_ref()?;
    first_after(&config.window, config.done_until.max(now)).ok()?
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_window_follows_the_clock_on_the_wall() {
        let at = |time: &str| Time::parse(&format!("2026-{time}:00Z")).unwrap();
        // January 4 is a Sunday. In Berlin, 02:00 becomes 03:00 on March 29, and 03:00 becomes
        // 02:00 on October 25.
        for (window, zone, after, begins, ends) in [
            ("sun 3-5", "UTC", "01-01T12:00", "01-04T03:00", "01-04T05:00"),
            ("sun 3-5", "UTC", "01-04T04:54", "01-04T03:00", "01-04T05:00"),
            ("sun 3-5", "UTC", "01-04T04:55", "01-11T03:00", "01-11T05:00"),
            ("sat 23-1", "UTC", "01-04T00:30", "01-03T23:00", "01-04T01:00"),
            ("2-3", "UTC", "01-04T03:00", "01-05T02:00", "01-05T03:00"),
            ("sun 3-5", "Europe/Berlin", "01-01T12:00", "01-04T02:00", "01-04T04:00"),
            ("sun 3-5", "Europe/Berlin", "07-01T12:00", "07-05T01:00", "07-05T03:00"),
            ("sun 1-4", "Europe/Berlin", "03-28T12:00", "03-29T00:00", "03-29T02:00"),
            ("sun 2:30-4", "Europe/Berlin", "03-28T12:00", "03-29T01:00", "03-29T02:00"),
            ("sun 2-3", "Europe/Berlin", "03-28T12:00", "03-29T01:00", "03-29T02:00"),
            ("sun 1-4", "Europe/Berlin", "10-25T02:30", "10-24T23:00", "10-25T03:00"),
            ("sun 2-2:30", "Europe/Berlin", "10-24T12:00", "10-25T00:00", "10-25T00:30"),
            ("sun 2-2:30", "Europe/Berlin", "10-25T00:30", "11-01T01:00", "11-01T01:30"),
        ] {
            let found =
                first_after(&RecurringWindow::parse(window, zone).unwrap(), at(after)).unwrap();
            assert_eq!(
                found,
                Some(Span { begins: at(begins), ends: at(ends) }),
                "{window} in {zone} after {after}"
            );
        }
    }
}
