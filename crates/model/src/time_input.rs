//! Parses a point in time in the past that a user entered: in the format of tables and the
//! dashboard, in RFC 3339, or in words.
//!
//! Ambiguous input is refused: a day without a time, a date whose day and month could be swapped,
//! and a time that occurred twice because the clock was put back.

use crate::{
    Error, ErrorCode, Result, Time,
    error::sanitize,
    timing::{Weekday, is_am_or_pm, parse_clock},
};
use jiff::{
    Span, Timestamp, Zoned,
    civil::{Date, DateTime},
    fmt::friendly::SpanParser,
    tz::{AmbiguousOffset, Offset, TimeZone},
};

const FORMS: &str = "use a form like 2026-11-30 14:05, yesterday 14:05 or 5 minutes ago";

fn invalid_time(why: String) -> Error {
    Error::invalid("time", why).with_code(ErrorCode::InvalidTime)
}

/// Parses a point in time that a user entered. `local_zone` is the user's time zone. If it is
/// unknown, the text must contain one. The result has the time zone that was used.
pub fn parse(text: &str, now: Time, local_zone: Option<&TimeZone>) -> Result<Zoned> {
    let text = text.trim();
    let unread = || invalid_time(format!("\"{}\" is not a valid time; {FORMS}", sanitize(text)));
    let now = Timestamp::from_microsecond(now.micros()).map_err(Error::internal)?;
    let now = now.to_zoned(local_zone.cloned().unwrap_or(TimeZone::UTC));
    if text.eq_ignore_ascii_case("now") {
        return Ok(now);
    }
    if text.ends_with("ago") {
        let ago: Option<Span> =
            SpanParser::new().parse_span(text).ok().filter(|span| span.is_negative());
        return ago.and_then(|ago| now.checked_add(ago).ok()).ok_or_else(unread);
    }
    if let Ok(exact) = text.parse::<Zoned>() {
        return Ok(exact);
    }
    let names_a_time = |typed: &TimeInput| typed.day != Day::Unnamed || typed.time.is_some();
    let TimeInput { day, time, zone } =
        TimeInput::parse(text).filter(names_a_time).ok_or_else(unread)?;
    let zone = match (zone, local_zone) {
        (Some(zone), _) => zone,
        (None, Some(local_zone)) => local_zone.clone(),
        (None, None) => {
            return Err(invalid_time(format!(
                "\"{}\" has no time zone; add one: {text} Europe/Berlin, or {text} +01:00",
                sanitize(text)
            )));
        }
    };
    let today = now.with_time_zone(zone.clone()).date();
    let date = day.date(today, text)?;
    let time = time.ok_or_else(|| {
        invalid_time(format!(
            "\"{}\" is a whole day; add a time, for example {date} 14:05",
            sanitize(text)
        ))
    })?;
    let found = resolve_local(&zone, date.to_datetime(time))?;
    if day == Day::Unnamed && found.timestamp() > now.timestamp() {
        return Err(invalid_time(format!(
            "{text} today is in the future; use yesterday {text}, or add the date"
        )));
    }
    Ok(found)
}

/// Converts a local time to an instant. Fails if a clock change makes the time ambiguous or skips
/// it.
fn resolve_local(zone: &TimeZone, shown: DateTime) -> Result<Zoned> {
    let found = zone.to_ambiguous_zoned(shown);
    let text = shown.strftime("%Y-%m-%d %H:%M:%S");
    match found.offset() {
        AmbiguousOffset::Fold { before, after } => Err(invalid_time(format!(
            "{text} exists twice because clocks were set back; use {text} {} or {text} {}",
            format_offset(before),
            format_offset(after)
        ))),
        AmbiguousOffset::Gap { .. } => {
            Err(invalid_time(format!("{text} does not exist because clocks were set forward")))
        }
        AmbiguousOffset::Unambiguous { .. } => {
            found.unambiguous().map_err(|e| invalid_time(e.to_string()))
        }
    }
}

fn format_offset(offset: Offset) -> String {
    let minutes = offset.seconds() / 60;
    format!(
        "{}{:02}:{:02}",
        if minutes < 0 { '-' } else { '+' },
        minutes.abs() / 60,
        minutes.abs() % 60
    )
}

/// Formats the time with its zone's name, in a form that [`parse`] accepts:
/// `2026-11-30 14:05:00 Europe/Berlin`.
pub fn format_zoned(at: &Zoned) -> String {
    let zone = at.time_zone().iana_name().map_or_else(|| format_offset(at.offset()), String::from);
    format!("{} {zone}", at.strftime("%Y-%m-%d %H:%M:%S"))
}

/// The parts of a point in time as a user typed them. Each part may be missing.
struct TimeInput {
    day: Day,
    time: Option<jiff::civil::Time>,
    zone: Option<TimeZone>,
}

#[derive(Debug, Clone, Copy, PartialEq)]
enum Day {
    /// The text names no day, which means today.
    Unnamed,
    Today,
    Yesterday,
    /// The most recent such day.
    Weekday(Weekday),
    Date(Date),
    /// A date such as `12/10/2026`, in which either the day or the month could come first.
    Swappable,
}

impl Day {
    /// The calendar date that is meant. An error, which quotes `text`, if that is ambiguous.
    fn date(self, today: Date, text: &str) -> Result<Date> {
        let back = |days: i64| {
            today.checked_sub(Span::new().days(days)).map_err(|e| invalid_time(e.to_string()))
        };
        match self {
            Day::Unnamed | Day::Today => Ok(today),
            Day::Yesterday => back(1),
            Day::Weekday(day) => {
                match (Weekday::from_date(today) as i64 - day as i64).rem_euclid(7) {
                    0 => Err(invalid_time(format!(
                        "\"{}\" can mean today or a week ago; use the date, for example {today} 14:05",
                        sanitize(text)
                    ))),
                    days => back(days),
                }
            }
            Day::Date(date) => Ok(date),
            Day::Swappable => Err(invalid_time(format!(
                "the order of day and month in \"{}\" is unclear; write the year first, for example 2026-11-30 14:05",
                sanitize(text)
            ))),
        }
    }

    /// Parses the words that name a day: `yesterday`, `mon`, `2026-11-30`, `30 Nov 2026`, or a date
    /// after its weekday, which must agree with it.
    fn parse(words: &[&str]) -> Option<Day> {
        let lower: Vec<String> = words.iter().map(|word| word.to_lowercase()).collect();
        let lower: Vec<&str> = lower.iter().map(String::as_str).collect();
        match lower.as_slice() {
            [] => Some(Day::Unnamed),
            ["today"] => Some(Day::Today),
            ["yesterday"] => Some(Day::Yesterday),
            [word] if Weekday::parse(word).is_some() => Weekday::parse(word).map(Day::Weekday),
            [word] => Day::parse_date(&word.replace(['/', '.'], "-")),
            [day, date] => match Day::parse(&[*date]) {
                Some(Day::Date(date)) if Weekday::parse(day) == Some(Weekday::from_date(date)) => {
                    Some(Day::Date(date))
                }
                _ => None,
            },
            [day, month, year] => {
                Date::strptime("%d %b %Y", format!("{day} {} {year}", month.get(..3)?))
                    .ok()
                    .map(Day::Date)
            }
            _ => None,
        }
    }

    /// Parses a date of three numbers with dashes, whose year comes first or last.
    fn parse_date(word: &str) -> Option<Day> {
        let parts: Vec<&str> = word.split('-').collect();
        let number =
            |p: &&str| p.parse::<i16>().ok().filter(|_| p.bytes().all(|b| b.is_ascii_digit()));
        let numbers: Vec<i16> = parts.iter().map(number).collect::<Option<_>>()?;
        let date = |year, month: i16, day: i16| {
            Date::new(year, month as i8, day as i8).ok().map(Day::Date)
        };
        match numbers[..] {
            [..] if parts[0].len() == 4 => word.parse().ok().map(Day::Date),
            // A number above 12 can only be the day. `min(13)` keeps a month that is too large
            // invalid, as the cast to `i8` could wrap it into a valid one.
            [day @ 13..=31, month, year] if parts[2].len() == 4 => date(year, month.min(13), day),
            [month, day @ 13..=31, year] if parts[2].len() == 4 => date(year, month.min(13), day),
            [_, _, _] => Some(Day::Swappable),
            _ => None,
        }
    }
}

impl TimeInput {
    /// Parses a day, a time and a zone. The zone must come last.
    fn parse(text: &str) -> Option<TimeInput> {
        let text = text.replace(',', " ");
        let mut words = split_words(&text);
        // Take the time of day out of the words, with its `am` or `pm` and an attached offset.
        let mut time = None;
        let mut offset = None;
        if let Some(at) = time_position(&words) {
            let word = words.remove(at);
            let (clock, rest) =
                word.split_at(word.find(['+', '-', 'Z', 'z']).unwrap_or(word.len()));
            let am_or_pm = words.get(at).copied().filter(|next| is_am_or_pm(next));
            if am_or_pm.is_some() {
                words.remove(at);
            }
            time = Some(parse_clock(&format!("{clock}{}", am_or_pm.unwrap_or_default()))?);
            offset = Some(rest).filter(|rest| !rest.is_empty());
        }
        // The remaining words name the day. Without an offset, the last one may be a zone.
        let day_and_zone = || {
            words
                .split_last()
                .and_then(|(last, rest)| Some((Day::parse(rest)?, Some(parse_zone(last)?))))
        };
        let (day, zone) = match offset {
            Some(offset) => (Day::parse(&words)?, Some(parse_zone(offset)?)),
            None => Day::parse(&words).map(|day| (day, None)).or_else(day_and_zone)?,
        };
        Some(TimeInput { day, time, zone })
    }
}

/// Splits the text at spaces, and at the `T` with which RFC 3339 joins the date and the time.
fn split_words(text: &str) -> Vec<&str> {
    match text.split_at_checked("YYYY-MM-DD".len()) {
        Some((date, time)) if time.starts_with(['T', 't']) && date.parse::<Date>().is_ok() => {
            std::iter::once(date).chain(time[1..].split_whitespace()).collect()
        }
        _ => text.split_whitespace().collect(),
    }
}

/// Finds the word with the time of day: `14:05`, `3pm`, or the `3` of `3 pm`.
fn time_position(words: &[&str]) -> Option<usize> {
    words.iter().enumerate().position(|(at, word)| {
        let rest = word.trim_start_matches(|c: char| c.is_ascii_digit());
        let suffix =
            if rest.is_empty() { words.get(at + 1).copied().unwrap_or_default() } else { rest };
        // The offset of a zone has colons too, but begins with its sign.
        rest.len() < word.len() && (rest.starts_with(':') || is_am_or_pm(suffix))
    })
}

/// Parses a time zone: `Z`, `+01:00`, `+01`, `UTC`, `Europe/Berlin`.
fn parse_zone(word: &str) -> Option<TimeZone> {
    if word.eq_ignore_ascii_case("z") {
        return Some(TimeZone::UTC);
    }
    if word.starts_with(['+', '-']) {
        // The offset is parsed as a part of an arbitrary time. It is the distance of the result
        // from the same time in UTC.
        const START_OF_2000_SECONDS: i64 = 946_684_800;
        return format!("2000-01-01T00:00{word}").parse::<Timestamp>().ok().map(|at| {
            let seconds = START_OF_2000_SECONDS - at.as_second();
            TimeZone::fixed(Offset::from_seconds(seconds as i32).unwrap_or(Offset::UTC))
        });
    }
    TimeZone::get(word).ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    /// A Friday, at 16:00 in Vienna.
    fn now() -> Time {
        Time::parse("2026-12-18T15:00:00Z").unwrap()
    }

    fn read(text: &str) -> Result<String> {
        let vienna = TimeZone::get("Europe/Vienna").unwrap();
        parse(text, now(), Some(&vienna)).map(|at| format_zoned(&at))
    }

    #[test]
    fn moments_as_people_write_them() {
        for (text, at) in [
            // The formats of tables, schedule previews, messages and the dashboard.
            ("2026-12-18 15:34:40", "2026-12-18 15:34:40 Europe/Vienna"),
            ("Fri 2026-12-18 15:34 +01:00", "2026-12-18 15:34:00 +01:00"),
            ("2026-12-18T14:34:40.123456Z", "2026-12-18 14:34:40 UTC"),
            ("15:34 today", "2026-12-18 15:34:00 Europe/Vienna"),
            ("Tue 15:34", "2026-12-15 15:34:00 Europe/Vienna"),
            ("20 Nov 2026, 03:14", "2026-11-20 03:14:00 Europe/Vienna"),
            ("2 Sept 2026, 03:14", "2026-09-02 03:14:00 Europe/Vienna"),
            ("2026/11/20 03:14", "2026-11-20 03:14:00 Europe/Vienna"),
            ("2026-11-20 02:14:07 UTC", "2026-11-20 02:14:07 UTC"),
            ("2026-12-18 15:34:40 Europe/Berlin", "2026-12-18 15:34:40 Europe/Berlin"),
            ("2026-12-18 14:34:40+00", "2026-12-18 14:34:40 UTC"),
            ("2026-12-18T15:34", "2026-12-18 15:34:00 Europe/Vienna"),
            ("14:05", "2026-12-18 14:05:00 Europe/Vienna"),
            ("9:05", "2026-12-18 09:05:00 Europe/Vienna"),
            ("14:05 UTC", "2026-12-18 14:05:00 UTC"),
            ("20.11.2026 14:05", "2026-11-20 14:05:00 Europe/Vienna"),
            ("11/20/2026 2:05 PM", "2026-11-20 14:05:00 Europe/Vienna"),
            ("2026-11-20 12:05am UTC", "2026-11-20 00:05:00 UTC"),
            ("yesterday 14:05", "2026-12-17 14:05:00 Europe/Vienna"),
            ("Yesterday 14:05 +05:30", "2026-12-17 14:05:00 +05:30"),
            ("3am", "2026-12-18 03:00:00 Europe/Vienna"),
            ("yesterday 3 PM", "2026-12-17 15:00:00 Europe/Vienna"),
            ("20 Nov 2026 12am America/New_York", "2026-11-20 00:00:00 America/New_York"),
            ("now", "2026-12-18 16:00:00 Europe/Vienna"),
            ("5 minutes ago", "2026-12-18 15:55:00 Europe/Vienna"),
            ("1h 30m ago", "2026-12-18 14:30:00 Europe/Vienna"),
            ("2 days ago", "2026-12-16 16:00:00 Europe/Vienna"),
        ] {
            assert_eq!(read(text).as_deref(), Ok(at), "{text}");
        }
    }

    #[test]
    fn what_is_no_one_moment_is_refused_with_the_cause() {
        for (text, cause) in [
            ("", "is not a valid time"),
            ("soon", "is not a valid time"),
            ("14:5", "is not a valid time"),
            ("yesterday 3", "is not a valid time"),
            ("13pm", "is not a valid time"),
            ("25:00", "is not a valid time"),
            ("5 minutes", "is not a valid time"),
            ("2026-02-30 14:05", "is not a valid time"),
            ("14:05 Mars/Olympus", "is not a valid time"),
            ("14:05 14:06", "is not a valid time"),
            ("2026-12-17", "is a whole day"),
            ("yesterday", "is a whole day"),
            ("12/10/2026 14:05", "order of day and month"),
            ("1.2.2026 14:05", "order of day and month"),
            ("13/13/2026 14:05", "is not a valid time"),
            ("2026-11-20 14:05 PM", "is not a valid time"),
            ("Fri 14:05", "today or a week ago"),
            ("Mon 2026-12-18 14:05", "is not a valid time"),
            ("23:30", "in the future"),
            ("2026-10-25 02:30", "exists twice"),
            ("2026-03-29 02:30", "does not exist"),
        ] {
            let e = read(text).unwrap_err();
            assert!(e.message.contains(cause), "{text}: {}", e.message);
            assert!(e.code == "invalid_time", "{text}: {}", e.message);
        }
        assert_eq!(read("2026-10-25 02:30:00 +02:00").as_deref(), Ok("2026-10-25 02:30:00 +02:00"));
    }

    #[test]
    fn a_zone_is_named_where_nobody_knows_who_asks() {
        assert!(
            parse("2026-12-17 14:05", now(), None).unwrap_err().message.contains("Europe/Berlin")
        );
        assert!(parse("2026-12-17 14:05 UTC", now(), None).is_ok());
        assert!(parse("5 min ago", now(), None).is_ok());
    }

    proptest! {
        #[test]
        fn what_is_written_is_read_as_the_same(seconds in 0i64..4_000_000_000, zone in proptest::sample::select(vec!["UTC", "Asia/Kolkata", "America/New_York"])) {
            let at = Timestamp::from_second(seconds).unwrap().to_zoned(TimeZone::get(zone).unwrap());
            match parse(&format_zoned(&at), now(), None) {
                Ok(read) => prop_assert_eq!(read.timestamp(), at.timestamp()),
                Err(e) => prop_assert!(e.message.contains("exists twice")),
            }
        }

        #[test]
        fn no_text_breaks_the_reader(text in "([0-9]{1,4}|[-:./ TZ+]|ago|am|pm|today|mon|UTC|\\PC){0,12}") {
            let _ = parse(&text, now(), Some(&TimeZone::UTC));
        }
    }
}
