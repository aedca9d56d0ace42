//! When a schedule runs: days of the week and local times of day in a time zone.
//!
//! One pure planner in the control plane converts them to UTC, and handles changes of daylight
//! saving time.

use crate::{Error, Result, error::sanitize, text};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// The keyword for every day, or for every hour.
const EVERY: &str = "every";

/// Day of the week.
#[derive(
    Debug,
    Clone,
    Copy,
    PartialEq,
    Eq,
    PartialOrd,
    Ord,
    Hash,
    Serialize,
    Deserialize,
    utoipa::ToSchema,
)]
#[serde(rename_all = "snake_case")]
pub enum Weekday {
    Mon,
    Tue,
    Wed,
    Thu,
    Fri,
    Sat,
    Sun,
}

impl Weekday {
    pub const ALL: [Weekday; 7] = [
        Weekday::Mon,
        Weekday::Tue,
        Weekday::Wed,
        Weekday::Thu,
        Weekday::Fri,
        Weekday::Sat,
        Weekday::Sun,
    ];
    const NAMES: [&str; 7] =
        ["monday", "tuesday", "wednesday", "thursday", "friday", "saturday", "sunday"];

    /// The first three letters of the day's name: `mon`.
    pub fn as_str(self) -> &'static str {
        &Weekday::NAMES[self as usize][..3]
    }

    pub fn from_date(date: jiff::civil::Date) -> Weekday {
        Weekday::ALL[date.weekday().to_monday_zero_offset().rem_euclid(7) as usize]
    }

    /// Parses the first three or more letters of a day's name: `mon`, `Thurs`, `friday`.
    pub fn parse(text: &str) -> Option<Weekday> {
        let text = text.to_lowercase();
        Weekday::ALL
            .into_iter()
            .find(|day| text.len() >= 3 && Weekday::NAMES[*day as usize].starts_with(&text))
    }
}

/// Parses days of the week: `every`, `mon-fri`, `monday, wed`.
pub fn parse_days(text: &str) -> Result<BTreeSet<Weekday>> {
    let invalid = |word: &str| {
        Error::invalid(
            "days",
            format!(
                "\"{}\" is not a valid day; examples: mon,wed, mon-fri, weekdays, every",
                sanitize(word)
            ),
        )
    };
    let text = normalize_ranges(text);
    if is_one_of(&text, &[EVERY, "daily"]) {
        return Ok(Timing::every_day());
    }
    let mut days = BTreeSet::new();
    for word in text::split_list(&text) {
        let word = match word {
            _ if is_one_of(word, &["weekdays", "workdays"]) => "mon-fri",
            _ if is_one_of(word, &["weekend", "weekends"]) => "sat-sun",
            word => word,
        };
        let (from, to) = word.split_once('-').unwrap_or((word, word));
        let (from, to) =
            Weekday::parse(from).zip(Weekday::parse(to)).ok_or_else(|| invalid(word))?;
        // `fri-mon` goes over the end of the week.
        let length = (to as usize + 7 - from as usize) % 7;
        days.extend((0..=length).map(|n| Weekday::ALL[(from as usize + n) % 7]));
    }
    if days.is_empty() { Err(invalid(&text)) } else { Ok(days) }
}

/// Writes each range as one word, whatever its dash and spaces: `3 am – 5 am` becomes `3am-5am`.
fn normalize_ranges(text: &str) -> String {
    let text = text.replace(['–', '—'], "-").replace(" -", "-").replace("- ", "-");
    let mut joined = String::new();
    for word in text.split_whitespace() {
        if !joined.is_empty() && !word.get(..2).is_some_and(is_am_or_pm) {
            joined.push(' ');
        }
        joined.push_str(word);
    }
    joined
}

pub(crate) fn is_am_or_pm(word: &str) -> bool {
    is_one_of(word, &["am", "pm"])
}

/// Returns an error if only some times have `am` or `pm`, and that leaves another one ambiguous. In
/// `3-5pm` and `10-2am`, the first hour can be in either half of the day. In `3-5am` it cannot, as
/// the hours ascend within one morning.
fn refuse_unclear_hours(text: &str) -> Result<()> {
    let words: Vec<&str> = text::split_list(text).flat_map(|word| word.split('-')).collect();
    let times: Vec<TimeOfDay> =
        words.iter().filter_map(|word| TimeOfDay::parse(word).ok()).collect();
    let is_one_morning = times.is_sorted() && times.iter().all(|at| at.hour < 12);
    let has_am_or_pm = |word: &str| word.ends_with(char::is_alphabetic);
    let needs_am_or_pm =
        |word: &str| TimeOfDay::parse(word).is_ok_and(|at| (1..=12).contains(&at.hour));
    let is_mixed = words.iter().copied().any(has_am_or_pm)
        && words.iter().any(|word| !has_am_or_pm(word) && needs_am_or_pm(word));
    if is_mixed && !is_one_morning {
        return Err(Error::invalid(
            "times",
            format!("\"{}\" is unclear; add am or pm to each time, as in 3pm-5pm", sanitize(text)),
        ));
    }
    Ok(())
}

fn is_one_of(text: &str, words: &[&str]) -> bool {
    words.iter().any(|word| text.trim().eq_ignore_ascii_case(word))
}

/// Parses times of day: `every` for every hour, `3, 15`, `03:30 15:45`, or `9-17` for every hour in
/// that range.
pub fn parse_times(text: &str) -> Result<BTreeSet<TimeOfDay>> {
    let text = &normalize_ranges(text);
    if is_one_of(text, &[EVERY, "hourly"]) {
        return Ok(Timing::every_hour().into_iter().filter_map(TimeOfDay::from_hour).collect());
    }
    let mut times = BTreeSet::new();
    for word in text::split_list(text) {
        let (from, to) = word.split_once('-').unwrap_or((word, word));
        let from = TimeOfDay::parse(from)?;
        let to = TimeOfDay::parse(to)?;
        if from.minute != to.minute {
            return Err(TimeOfDay::invalid(word));
        }
        // `22-4` goes over midnight.
        let length = (to.hour + 24 - from.hour) % 24;
        times.extend((0..=length).map(|n| TimeOfDay { hour: (from.hour + n) % 24, ..from }));
    }
    refuse_unclear_hours(text)?;
    if times.is_empty() { Err(TimeOfDay::invalid(text)) } else { Ok(times) }
}

/// A time of day, to the minute: `03:30`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct TimeOfDay {
    hour: u8,
    minute: u8,
}

impl TimeOfDay {
    /// The start of this hour. `None` unless the hour is 0 to 23.
    pub fn from_hour(hour: u8) -> Option<TimeOfDay> {
        (hour < 24).then_some(TimeOfDay { hour, minute: 0 })
    }

    /// Parses `03:30`, `3:30pm`, `noon`, or an hour: `3`, `3am`.
    pub fn parse(text: &str) -> Result<TimeOfDay> {
        let found = match text.to_ascii_lowercase().as_str() {
            "midnight" => parse_clock("0"),
            "noon" => parse_clock("12"),
            other => parse_clock(other),
        };
        let found = found
            .filter(|at| at.second() == 0 && at.subsec_nanosecond() == 0)
            .ok_or_else(|| TimeOfDay::invalid(text))?;
        Ok(TimeOfDay { hour: found.hour().unsigned_abs(), minute: found.minute().unsigned_abs() })
    }

    fn invalid(text: &str) -> Error {
        Error::invalid(
            "times",
            format!(
                "\"{}\" is not a valid time of day; examples: 03:30, 3,15, 9-17, every (every hour)",
                sanitize(text)
            ),
        )
    }

    /// The hour, if the time is on the hour. Otherwise `None`.
    pub fn full_hour(self) -> Option<u8> {
        (self.minute == 0).then_some(self.hour)
    }

    /// This time of day on the date, without a time zone.
    pub fn on_date(self, date: jiff::civil::Date) -> jiff::civil::DateTime {
        date.at(self.hour as i8, self.minute as i8, 0, 0)
    }
}

/// Parses a time in 12-hour or 24-hour format: `16:52`, `4:52pm`, `4 PM`.
pub(crate) fn parse_clock(text: &str) -> Option<jiff::civil::Time> {
    let text = text.to_ascii_lowercase();
    let (digits, added_hours) = match (text.strip_suffix("am"), text.strip_suffix("pm")) {
        (Some(digits), _) => (digits, 0),
        (_, Some(digits)) => (digits, 12),
        _ => return parse_clock_24(&text),
    };
    let time = parse_clock_24(digits.trim_end()).filter(|time| (1..=12).contains(&time.hour()))?;
    jiff::civil::Time::new(time.hour() % 12 + added_hours, time.minute(), time.second(), 0).ok()
}

/// Parses a time in 24-hour format: `3`, `3:05`, `14:05:30`, `14:05:30.25`.
fn parse_clock_24(text: &str) -> Option<jiff::civil::Time> {
    if (1..=2).contains(&text.len()) && text.bytes().all(|b| b.is_ascii_digit()) {
        return jiff::civil::Time::new(text.parse().ok()?, 0, 0, 0).ok();
    }
    let plain =
        text.contains(':') && text.bytes().all(|b| b.is_ascii_digit() || b":.".contains(&b));
    let padded = if text.find(':') == Some(1) { format!("0{text}") } else { text.to_string() };
    plain.then(|| padded.parse().ok()).flatten()
}

impl std::fmt::Display for TimeOfDay {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{:02}:{:02}", self.hour, self.minute)
    }
}

impl TryFrom<String> for TimeOfDay {
    type Error = &'static str;
    fn try_from(text: String) -> Result<Self, Self::Error> {
        Self::parse(&text).map_err(|_| "expected a time of day such as 03:30")
    }
}

impl From<TimeOfDay> for String {
    fn from(at: TimeOfDay) -> String {
        at.to_string()
    }
}

/// When something recurs: days of the week and local times of day, at least one of each. Every day
/// is stored as all 7 days, and every hour as all 24 hours.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Timing {
    /// The days of the week on which the times apply.
    pub days: BTreeSet<Weekday>,
    /// The times of day that are on the hour, as hours from 0 to 23.
    pub hours: BTreeSet<u8>,
    /// The times of day that are not on the hour, such as 03:30.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty", rename = "between")]
    pub off_hour_times: BTreeSet<TimeOfDay>,
    /// The IANA name of the time zone that the days and times are in.
    pub time_zone: String,
}

impl Timing {
    /// A timing at full hours. An error without a day or an hour, or for an hour above 23.
    pub fn new(days: BTreeSet<Weekday>, hours: BTreeSet<u8>, time_zone: &str) -> Result<Timing> {
        let times: Option<BTreeSet<_>> = hours.into_iter().map(TimeOfDay::from_hour).collect();
        let times = times.filter(|times| !times.is_empty());
        Timing::from_times(
            days,
            times.ok_or_else(|| {
                Error::invalid("hours", "choose at least one hour from 0 to 23, or every hour")
            })?,
            time_zone,
        )
    }

    /// A timing at any times of day. An error without a day or a time.
    pub fn from_times(
        days: BTreeSet<Weekday>,
        times: BTreeSet<TimeOfDay>,
        time_zone: &str,
    ) -> Result<Timing> {
        if days.is_empty() {
            return Err(Error::invalid(
                "days",
                "choose at least one day from mon to sun, or every day",
            ));
        }
        if times.is_empty() {
            return Err(Error::invalid("times", "choose at least one time of day, such as 03:30"));
        }
        let hours = times.iter().filter_map(|at| at.full_hour()).collect();
        let off_hour_times = times.into_iter().filter(|at| at.full_hour().is_none()).collect();
        Ok(Timing { days, hours, off_hour_times, time_zone: time_zone.into() })
    }

    /// Parses `daily`, `weekly`, or days with times: `mon-fri 04:30`.
    pub fn parse(text: &str, time_zone: &str) -> Result<Timing> {
        const NIGHT: &str = "04:00";
        let text = normalize_ranges(text.trim());
        let (days, times) = match text.as_str() {
            "daily" => (EVERY, NIGHT),
            "weekly" => ("sun", NIGHT),
            other => other.rsplit_once(' ').unwrap_or((EVERY, other)),
        };
        Timing::from_times(parse_days(days)?, parse_times(times)?, time_zone)
    }

    /// All times of day, earliest first.
    pub fn times(&self) -> BTreeSet<TimeOfDay> {
        self.hours
            .iter()
            .copied()
            .filter_map(TimeOfDay::from_hour)
            .chain(self.off_hour_times.iter().copied())
            .collect()
    }
    /// All 7 days of the week.
    pub fn every_day() -> BTreeSet<Weekday> {
        BTreeSet::from(Weekday::ALL)
    }
    /// All hours of the day, 0 to 23.
    pub fn every_hour() -> BTreeSet<u8> {
        (0..24).collect()
    }
    pub fn is_every_day(&self) -> bool {
        self.days.len() == 7
    }
    /// Whether the times of day are exactly the 24 full hours.
    pub fn is_every_hour(&self) -> bool {
        self.hours.len() == 24 && self.off_hour_times.is_empty()
    }
}

/// `every day at 03:00 (Europe/Berlin)`.
impl std::fmt::Display for Timing {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let days: Vec<_> = self.days.iter().map(|d| d.as_str()).collect();
        let times: Vec<_> = self.times().iter().map(TimeOfDay::to_string).collect();
        let days = if self.is_every_day() { "every day".into() } else { days.join(", ") };
        let times = if self.is_every_hour() {
            "every hour".into()
        } else {
            format!("at {}", times.join(", "))
        };
        write!(f, "{days} {times} ({})", self.time_zone)
    }
}

/// A recurring window in which work may interrupt clients: `sun 03:00-05:00`. Without a day, it
/// recurs daily.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RecurringWindow {
    /// The days and the local time of day at which the window opens.
    pub begins: Timing,
    /// The length of the window.
    pub minutes: i64,
}

impl RecurringWindow {
    /// Parses a window such as `sun 03:00-05:00` or `mon-fri 22-4`.
    pub fn parse(typed: &str, time_zone: &str) -> Result<RecurringWindow> {
        let invalid = || {
            let sentence = format!(
                "\"{}\" is not a valid window; examples: sun 03:00-05:00, mon-fri 22-4, 2-3",
                sanitize(typed)
            );
            Error::invalid("window", sentence)
        };
        // Reduce everyday wording, such as `Sundays 3 to 5`, to the form `DAYS FROM-TO`.
        let words: Vec<&str> = typed.split_whitespace().collect();
        let text = normalize_ranges(
            &words
                .join(" ")
                .to_lowercase()
                .replace(" to ", "-")
                .replace("days", "day")
                .replace("every day", EVERY),
        );
        // All plurals were removed above, but `parse_days` knows these two only in the plural.
        let text = text.replace("weekday", "weekdays").replace("workday", "workdays");
        let (days, times) = text.rsplit_once(' ').unwrap_or((EVERY, text.as_str()));
        let days = days.strip_prefix("every ").unwrap_or(days);
        let (from, to) = times.split_once('-').ok_or_else(invalid)?;
        let to = if matches!(to, "24" | "24:00") { "0" } else { to };
        let (from, to) = TimeOfDay::parse(from)
            .ok()
            .zip(TimeOfDay::parse(to).ok())
            .filter(|(from, to)| from != to)
            .ok_or_else(invalid)?;
        refuse_unclear_hours(times).map_err(|e| e.with_field("window"))?;
        let minute_of_day = |at: TimeOfDay| i64::from(at.hour) * 60 + i64::from(at.minute);
        // `22-4` goes over midnight.
        let minutes = (minute_of_day(to) - minute_of_day(from)).rem_euclid(24 * 60);
        Ok(RecurringWindow {
            begins: Timing::from_times(
                parse_days(days).map_err(|_| invalid())?,
                [from].into(),
                time_zone,
            )?,
            minutes,
        })
    }
}

/// Formats the window in a form that [`RecurringWindow::parse`] accepts: `sat,sun 22:00-04:00`.
impl std::fmt::Display for RecurringWindow {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let days: Vec<_> = self.begins.days.iter().map(|day| day.as_str()).collect();
        let days = if self.begins.is_every_day() { "daily".into() } else { days.join(",") };
        let Some(from) = self.begins.times().first().copied() else { return f.write_str(&days) };
        let to =
            (i64::from(from.hour) * 60 + i64::from(from.minute) + self.minutes).rem_euclid(24 * 60);
        write!(f, "{days} {from}-{:02}:{:02}", to / 60, to % 60)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn says_what_it_means() {
        let daily = Timing::new(Timing::every_day(), [3].into(), "UTC").unwrap();
        assert_eq!(daily.to_string(), "every day at 03:00 (UTC)");
        let some =
            Timing::new([Weekday::Wed, Weekday::Mon].into(), Timing::every_hour(), "Asia/Kolkata")
                .unwrap();
        assert_eq!(some.to_string(), "mon, wed every hour (Asia/Kolkata)");
        let odd = Timing::from_times(Timing::every_day(), parse_times("15:45 3").unwrap(), "UTC")
            .unwrap();
        assert_eq!(odd.to_string(), "every day at 03:00, 15:45 (UTC)");
        let told = |text| {
            parse_times(text)
                .unwrap()
                .iter()
                .map(TimeOfDay::to_string)
                .collect::<Vec<_>>()
                .join(" ")
        };
        assert_eq!(
            (told("9-11"), told("22:30 – 0:30, 7")),
            ("09:00 10:00 11:00".into(), "00:30 07:00 22:30 23:30".into())
        );
        assert!(parse_times("9-17:30").is_err());
        assert!(parse_times("9-").is_err());
        assert_eq!(
            (parse_days("Weekdays").unwrap(), parse_days("weekend").unwrap().len()),
            (parse_days("mon-fri").unwrap(), 2)
        );
    }

    #[test]
    fn what_was_stored_before_there_were_minutes_opens_unchanged() {
        let stored = r#"{"days":["mon"],"hours":[3,15],"time_zone":"UTC"}"#;
        let timing: Timing = serde_json::from_str(stored).unwrap();
        assert_eq!(timing, Timing::new([Weekday::Mon].into(), [3, 15].into(), "UTC").unwrap());
        assert_eq!(serde_json::to_string(&timing).unwrap(), stored);
    }

    #[test]
    fn empty_or_impossible_times_are_refused() {
        let refused = |days, hours| Timing::new(days, hours, "UTC").unwrap_err().field;
        assert_eq!(refused([].into(), [3].into()).as_deref(), Some("days"));
        assert_eq!(refused(Timing::every_day(), [].into()).as_deref(), Some("hours"));
        assert_eq!(refused(Timing::every_day(), [24].into()).as_deref(), Some("hours"));
        assert_eq!(
            Timing::from_times(Timing::every_day(), [].into(), "UTC").unwrap_err().field.as_deref(),
            Some("times")
        );
    }

    #[test]
    fn days_as_people_write_them() {
        use Weekday::*;
        let office = BTreeSet::from([Mon, Tue, Wed, Thu, Fri]);
        for text in [
            "mon-fri",
            "Mon - Fri",
            "monday–friday",
            "mon,tue,wed,thu,fri",
            "mon tues wed thurs fri",
            "mon-wed; thu-fri",
        ] {
            assert_eq!(parse_days(text).unwrap(), office, "{text}");
        }
        assert_eq!(parse_days("fri-mon").unwrap(), [Fri, Sat, Sun, Mon].into());
        assert_eq!(parse_days("Every").unwrap(), Timing::every_day());
        for bad in [
            "",
            ",",
            "mo",
            "m",
            "mon-",
            "-fri",
            "mon-fr",
            "mon-fri-sun",
            "every,mon",
            "montag",
            "1",
        ] {
            assert!(parse_days(bad).unwrap_err().message.contains("mon-fri"), "{bad}");
        }
    }

    #[test]
    fn times_of_day_as_people_write_them() {
        let shown = |text| {
            parse_times(text)
                .map(|all| all.iter().map(TimeOfDay::to_string).collect::<Vec<_>>().join(" "))
        };
        for (text, times) in [
            ("3", "03:00"),
            ("3, 15", "03:00 15:00"),
            ("03:30", "03:30"),
            ("3:30", "03:30"),
            ("15:45,03:00,3", "03:00 15:45"),
        ] {
            assert_eq!(shown(text).as_deref(), Ok(times), "{text}");
        }
        assert_eq!(parse_times("every").unwrap().len(), 24);
        for bad in [
            "", "24", "24:00", "-1", "3:5", "3:60", "0330", "03:30:15", "13pm", "0am", "am",
            "every,3", "03:30Z", "３",
        ] {
            assert!(shown(bad).unwrap_err().message.contains("03:30"), "{bad}");
        }
    }

    #[test]
    fn times_with_am_and_pm() {
        for (typed, same) in [
            ("3am", "3"),
            ("3 AM, 3:30 pm", "3 15:30"),
            ("12am 12:30pm", "0 12:30"),
            ("Midnight, noon", "0 12"),
            ("9am - 5pm", "9-17"),
            ("0:30, 5pm, 22", "0:30 17 22"),
        ] {
            assert_eq!(parse_times(typed).unwrap(), parse_times(same).unwrap(), "{typed}");
        }
        for unclear in ["3-5pm", "03:00-05:00 pm", "10-2am", "9am-5", "12-2am", "3, 5pm", "noon-2"]
        {
            assert!(parse_times(unclear).unwrap_err().message.contains("am or pm"), "{unclear}");
        }
        assert_eq!(Timing::parse("sun 3 am", "UTC").unwrap().to_string(), "sun at 03:00 (UTC)");
    }

    #[test]
    fn a_timing_in_a_few_words() {
        let read = |text| Timing::parse(text, "UTC").map(|timing| timing.to_string());
        assert_eq!(read("daily").unwrap(), "every day at 04:00 (UTC)");
        assert_eq!(read("weekly").unwrap(), "sun at 04:00 (UTC)");
        assert_eq!(
            read("mon-fri 6,12:30").unwrap(),
            "mon, tue, wed, thu, fri at 06:00, 12:30 (UTC)"
        );
        assert!(read("monthly").is_err());
        assert!(read("").is_err());
    }

    #[test]
    fn windows_as_people_write_them() {
        let read =
            |text| RecurringWindow::parse(text, "UTC").map(|w| (w.begins.to_string(), w.minutes));
        assert_eq!(read("sun 03:00-05:00").unwrap(), ("sun at 03:00 (UTC)".into(), 120));
        assert_eq!(read("sat, sun 22 - 4").unwrap(), ("sat, sun at 22:00 (UTC)".into(), 360));
        assert_eq!(read("2-3:30").unwrap(), ("every day at 02:00 (UTC)".into(), 90));
        for (typed, shown) in [
            ("Sunday 3:00-5:00", "sun 03:00-05:00"),
            ("Sundays,  03:00 – 05:00", "sun 03:00-05:00"),
            ("every Sunday 3 to 5", "sun 03:00-05:00"),
            ("sun 3am-5am", "sun 03:00-05:00"),
            ("sun 3-5am", "sun 03:00-05:00"),
            ("Sat 11:30 PM to 1 AM", "sat 23:30-01:00"),
            ("10pm-midnight", "daily 22:00-00:00"),
            ("sat 23:30-1", "sat 23:30-01:00"),
            ("weekend 22-24", "sat,sun 22:00-00:00"),
            ("Weekdays 1-2", "mon,tue,wed,thu,fri 01:00-02:00"),
            ("every day 2-3", "daily 02:00-03:00"),
        ] {
            let window = RecurringWindow::parse(typed, "UTC").unwrap();
            assert_eq!(window.to_string(), shown, "{typed}");
            assert_eq!(RecurringWindow::parse(shown, "UTC").unwrap(), window, "{shown}");
        }
        for bad in ["", "sun", "sun 3", "3-3", "sun 3-25", "someday 3-4", "sun 3-5pm"] {
            assert_eq!(read(bad).unwrap_err().field.as_deref(), Some("window"), "{bad}");
        }
    }

    proptest! {
        #[test]
        fn times_are_read_as_they_are_written(hour in 0u8..24, minute in 0u8..60) {
            let at = TimeOfDay { hour, minute };
            prop_assert_eq!(TimeOfDay::parse(&at.to_string()), Ok(at));
            let with_half = format!("{}:{minute:02} {}", (hour + 11) % 12 + 1, if hour < 12 { "am" } else { "PM" });
            prop_assert_eq!(TimeOfDay::parse(&with_half), Ok(at));
        }

        #[test]
        fn no_text_breaks_the_readers(text in "(mon|fri|every|am|pm|noon|[0-9]{1,3}|[:,;–\\- ]|\\PC){0,8}") {
            let _ = (RecurringWindow::parse(&text, "UTC"), Timing::parse(&text, "UTC"));
            prop_assert!(parse_days(&text).is_ok_and(|d| !d.is_empty()) || parse_days(&text).is_err());
            prop_assert!(parse_times(&text).is_ok_and(|t| !t.is_empty()) || parse_times(&text).is_err());
        }
    }
}
