//! Computes when schedules are due, and what happens with each run.
//!
//! A time of day becomes one instant, its *slot*. If the clock is put forward over it, that is the
//! first instant after the change; if the time occurs twice, the first one. Each slot is used at
//! most once.
//!
//! A schedule remembers up to which time its slots were handled. After a downtime, only the latest
//! missed slot gets a backup, if it is not too long ago; the others are recorded as missed. If the
//! clock was set back, slots that were used before are not used again, and missed ones get their
//! backup.

use jiff::{
    civil::{Date, DateTime},
    tz::{AmbiguousOffset, Offset, TimeZone},
};
use mainstay_model::{
    Error, Result, ScheduleId, Time,
    error::sanitize,
    schedule::{RecurringWindow, Schedule, TimeOfDay, Timing, Weekday},
};
use std::collections::{BTreeSet, VecDeque};

/// How many missed slots are recorded one by one; older ones are only counted.
const MAX_MISSED_RECORDED: usize = 48;
/// How far back missed slots are searched.
const LOOK_BACK_DAYS: i64 = 366;
/// The longest name of a time zone.
const MAX_ZONE_NAME_BYTES: usize = 64;

#[derive(Debug, Clone, Copy)]
pub struct Rules {
    /// How late a run may start.
    pub catch_up_seconds: i64,
    /// Runs start spread over this time, so that not all start in the same second.
    pub jitter_seconds: i64,
}

/// What the scheduler has to do for one schedule now.
#[derive(Debug, Clone, PartialEq)]
pub struct ScheduleDecision {
    /// Missed slots, oldest first, with the reason.
    pub missed: Vec<(Time, String)>,
    /// The slot whose backup starts now, if any.
    pub run: Option<Time>,
    /// All slots up to this time are handled by this decision or an earlier one.
    pub done_until: Time,
    /// When the next run is due, including the jitter. `None` while the schedule is paused.
    pub next_at: Option<Time>,
}

/// Finds a time zone of the IANA database.
pub fn find_time_zone(name: &str) -> Result<TimeZone> {
    let unknown = |_| {
        let why = format!(
            "\"{}\" is not a time zone; use a name such as Europe/Berlin or UTC",
            sanitize(name)
        );
        Error::invalid("time_zone", why)
    };
    // A name that is too long is not looked up. The empty name gives the same error.
    let name = if name.len() > MAX_ZONE_NAME_BYTES { "" } else { name };
    TimeZone::get(name).map_err(unknown)
}

/// The slots after an instant, in order.
pub struct Slots<'a> {
    days: &'a BTreeSet<Weekday>,
    times: BTreeSet<TimeOfDay>,
    zone: TimeZone,
    /// The next date whose slots are computed. `None` at the end of the calendar.
    date: Option<Date>,
    /// The latest slot so far, or the starting instant. Only later slots are queued.
    last: Time,
    /// The slots that are computed, but not returned yet.
    pending: VecDeque<Time>,
}

/// Iterates over the timing's slots that are later than `after`. An error for an unknown time zone.
pub fn slots(timing: &Timing, after: Time) -> Result<Slots<'_>> {
    let zone = find_time_zone(&timing.time_zone)?;
    let at = jiff::Timestamp::from_microsecond(after.micros()).unwrap_or(jiff::Timestamp::MIN);
    // Start two days early: if a time zone moved across the date line, a date may occur twice or
    // not at all.
    let today = zone.to_datetime(at).date();
    let date = today.checked_sub(jiff::Span::new().days(2)).unwrap_or(today);
    Ok(Slots {
        days: &timing.days,
        times: timing.times(),
        zone,
        date: Some(date),
        last: after,
        pending: VecDeque::new(),
    })
}

impl Iterator for Slots<'_> {
    type Item = Time;

    fn next(&mut self) -> Option<Time> {
        while self.pending.is_empty() {
            let date = self.date?;
            self.date = date.tomorrow().ok();
            if self.days.contains(&Weekday::from_date(date)) {
                self.queue_slots_of(date);
            }
        }
        self.pending.pop_front()
    }
}

impl Slots<'_> {
    fn queue_slots_of(&mut self, date: Date) {
        for at in &self.times {
            if let Some(slot) =
                resolve_local_time(&self.zone, at.on_date(date)).filter(|slot| *slot > self.last)
            {
                self.last = slot;
                self.pending.push_back(slot);
            }
        }
    }
}

/// The instant of a local time. For a time that occurs twice it is the first, and for one that a
/// clock change skips it is the instant of that change.
pub(crate) fn resolve_local_time(zone: &TimeZone, at: DateTime) -> Option<Time> {
    let with_offset = |offset: Offset| offset.to_timestamp(at).ok();
    let timestamp = match zone.to_ambiguous_timestamp(at).offset() {
        AmbiguousOffset::Unambiguous { offset } => with_offset(offset),
        AmbiguousOffset::Fold { before, .. } => with_offset(before),
        // With the offset after the change, the time is before the change; so the change is the
        // next one.
        AmbiguousOffset::Gap { before, after } => {
            let changed = with_offset(after)
                .and_then(|t| zone.following(t).next().map(|change| change.timestamp()));
            changed.or_else(|| with_offset(before))
        }
    };
    timestamp.map(Time::from)
}

/// The next `count` slots after an instant.
pub fn upcoming(timing: &Timing, after: Time, count: usize) -> Result<Vec<Time>> {
    Ok(slots(timing, after)?.take(count).collect())
}

/// When the window begins that is open now, or else the next one.
pub fn window_start(window: &RecurringWindow, now: Time) -> Result<Option<Time>> {
    Ok(slots(&window.begins, now.plus_seconds(-60 * window.minutes))?.next())
}

/// Whether work that takes `seconds` ends inside the window if it begins now. Work that takes about
/// as long as the window may begin in its first two minutes.
pub fn fits_in_window(window: &RecurringWindow, now: Time, seconds: f64) -> Result<bool> {
    let spare = (60.0 * window.minutes as f64 - seconds).max(120.0);
    Ok(self::window_start(window, now)?
        .is_some_and(|begins| begins <= now && now.seconds_since(begins) <= spare))
}

/// How many seconds after its slots this schedule runs. Always the same for a schedule.
pub fn jitter(schedule: &ScheduleId, max_seconds: i64) -> i64 {
    // FNV-1a: spread well enough, and the same in every version.
    let hash = schedule
        .as_str()
        .bytes()
        .fold(0xcbf2_9ce4_8422_2325u64, |h, b| (h ^ u64::from(b)).wrapping_mul(0x100_0000_01b3));
    ((hash >> 11) % (max_seconds.max(0) as u64 + 1)) as i64
}

/// Resets a schedule that was created, changed or resumed: earlier slots do not count.
pub fn reset_due_times(schedule: &mut Schedule, now: Time, rules: Rules) -> Result<()> {
    schedule.done_until = now;
    schedule.waiting = None;
    schedule.next_at = if schedule.enabled { next_run_at(schedule, now, rules)? } else { None };
    Ok(())
}

fn next_run_at(schedule: &Schedule, after: Time, rules: Rules) -> Result<Option<Time>> {
    let next = slots(&schedule.timing, after)?.next();
    Ok(next.map(|slot| slot.plus_seconds(jitter(&schedule.id, rules.jitter_seconds))))
}

/// Decides about the slots that have become due since `schedule.done_until`. The newest one runs,
/// unless it is more than `catch_up_seconds` late, and all others are missed.
pub fn decide(now: Time, schedule: &Schedule, rules: Rules) -> Result<ScheduleDecision> {
    // `done_until` is in the future if the clock was set back.
    let after = schedule.done_until.min(now);
    if !schedule.enabled {
        return Ok(ScheduleDecision {
            missed: vec![],
            run: None,
            done_until: after,
            next_at: None,
        });
    }
    let delay = jitter(&schedule.id, rules.jitter_seconds);
    let (mut due, older_count) = due_slots(schedule, after, now.plus_seconds(-delay))?;
    let newest = due.back().copied();
    let run =
        newest.filter(|slot| now.seconds_since(*slot) <= (rules.catch_up_seconds + delay) as f64);
    if run.is_some() {
        due.pop_back();
    }
    let mut missed: Vec<_> =
        due.into_iter().map(|slot| (slot, why_missed(schedule, run, rules))).collect();
    if older_count > 0
        && let Some((_, why)) = missed.first_mut()
    {
        why.push_str(&format!("; {older_count} earlier runs were missed too"));
    }
    let done_until = newest.unwrap_or(after);
    Ok(ScheduleDecision {
        missed,
        run,
        done_until,
        next_at: next_run_at(schedule, done_until, rules)?,
    })
}

/// The latest slots that are due, and how many older ones there are.
fn due_slots(schedule: &Schedule, after: Time, until: Time) -> Result<(VecDeque<Time>, u64)> {
    let from = after.max(until.plus_days(-LOOK_BACK_DAYS));
    let mut newest = VecDeque::new();
    let mut older_count = 0;
    for slot in slots(&schedule.timing, from)?.take_while(|slot| *slot <= until) {
        newest.push_back(slot);
        // One more is kept, because the newest slot may run instead of being missed.
        if newest.len() > MAX_MISSED_RECORDED + 1 {
            newest.pop_front();
            older_count += 1;
        }
    }
    Ok((newest, older_count))
}

fn why_missed(schedule: &Schedule, run: Option<Time>, rules: Rules) -> String {
    let why = schedule.waiting.as_deref().unwrap_or("Mainstay was not running at that time");
    match run {
        Some(later) => format!("{why}; the run of {later} replaces it"),
        None => format!("{why}, and more than {} minutes have passed", rules.catch_up_seconds / 60),
    }
}

/// The local time in the schedule's time zone, with its offset.
pub fn format_local_time(timing: &Timing, at: Time) -> Result<String> {
    let stamp = jiff::Timestamp::from_microsecond(at.micros()).map_err(Error::internal)?;
    Ok(stamp
        .to_zoned(find_time_zone(&timing.time_zone)?)
        .strftime("%a %Y-%m-%d %H:%M %:z")
        .to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_upgrade_begins_only_where_it_ends_in_its_window() {
        // 2026-01-04 is a Sunday.
        let at = |time: &str| Time::parse(&format!("2026-01-04T{time}Z")).unwrap();
        let window = RecurringWindow::parse("sun 03:00-05:00", "UTC").unwrap();
        let begins =
            |time: &str, minutes: f64| fits_in_window(&window, at(time), minutes * 60.0).unwrap();
        for (time, minutes, expected) in [
            ("02:59:59", 1.0, false),
            ("03:00:00", 1.0, true),
            ("04:29:00", 30.0, true),
            ("04:31:00", 30.0, false),
            ("04:59:59", 0.0, true),
            ("05:00:01", 0.0, false),
            ("03:01:00", 120.0, true),
            ("03:05:00", 120.0, false),
        ] {
            assert_eq!(begins(time, minutes), expected, "{minutes} minutes at {time}");
        }
    }
}
