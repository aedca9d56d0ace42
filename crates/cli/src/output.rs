//! Output of commands: results go to standard output in the requested format, everything else to
//! standard error. A closed pipe causes no panic, and terminal control characters are never
//! printed, wherever the text came from.

use crate::exit::{Failure, Outcome};
use clap::ValueEnum;
use comfy_table::{ContentArrangement, Table, presets};
use mainstay_model::{Error, Time, text};
use serde::Serialize;
use std::io::{ErrorKind, Write};

#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, ValueEnum)]
pub enum Format {
    /// Text, with times in the local time zone
    #[default]
    Table,
    /// JSON, with times in UTC
    Json,
    /// YAML, with times in UTC
    Yaml,
}

/// Something that can be shown to people as well as to scripts.
pub trait Show: Serialize {
    fn people(&self) -> String;
}

/// A value with paths into the manual. People get them as links to the server that was asked, and
/// scripts get the value unchanged.
#[derive(Serialize)]
#[serde(transparent)]
pub(crate) struct WithLinks<'a, T> {
    pub value: T,
    #[serde(skip)]
    pub server: &'a str,
}

/// One line of a list.
pub trait Row: Serialize {
    /// What an empty list says.
    const NONE: &'static str;
    const HEADER: &'static [&'static str];
    fn cells(&self) -> Vec<String>;
}

impl<T: Row> Show for Vec<T> {
    fn people(&self) -> String {
        if self.is_empty() {
            note(T::NONE);
            return String::new();
        }
        grid(T::HEADER, self.iter().map(Row::cells))
    }
}

pub fn show<T: Show>(value: &T, format: Format) -> Outcome<()> {
    let text = match format {
        Format::Table => value.people(),
        Format::Json => json(value)?,
        Format::Yaml => clean(&serde_saphyr::to_string(value).map_err(Error::internal)?),
    };
    write(&text)
}

/// Control characters can only be inside a string there, where JSON has a way to write them.
fn json<T: Serialize>(value: &T) -> Outcome<String> {
    let text = serde_json::to_string_pretty(value).map_err(Error::internal)?;
    Ok(text
        .chars()
        .map(|c| if steers(c) { format!("\\u{:04x}", c as u32) } else { c.to_string() })
        .collect())
}

/// To standard output, with a line end.
pub fn write(text: &str) -> Outcome<()> {
    if text.is_empty() {
        return Ok(());
    }
    write_raw(format!("{}\n", text.trim_end()))
}

/// To standard output as it is; it has been made fit for a terminal, or goes to none.
pub(crate) fn write_raw(bytes: impl AsRef<[u8]>) -> Outcome<()> {
    let mut out = std::io::stdout().lock();
    let written = out.write_all(bytes.as_ref()).and_then(|()| out.flush());
    written.map_err(|e| match e.kind() {
        ErrorKind::BrokenPipe => Failure::nobody_reads(),
        _ => Error::from(e).context("standard output").into(),
    })
}

/// A message for people, on standard error.
pub fn note(text: impl AsRef<str>) {
    let text = crate::advice::with_project(text.as_ref());
    let _ = writeln!(std::io::stderr().lock(), "{}", clean(&in_local_time(&text)));
}

/// Text without what steers a terminal; lines stay.
pub fn clean(text: &str) -> String {
    text.chars().map(|c| if steers(c) { '\u{fffd}' } else { c }).collect()
}

fn steers(c: char) -> bool {
    let reorders = matches!(c, '\u{200e}' | '\u{200f}' | '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}' | '\u{feff}');
    reorders || (c.is_control() && c != '\n')
}

/// One line, for a cell.
pub fn cell(text: &str) -> String {
    clean(&in_local_time(text)).replace('\n', " ")
}

/// A value of a database. A text gets quotes if it would look like a missing value, or like another
/// text that got quotes.
pub(crate) fn nullable(value: Option<&str>) -> String {
    match value {
        None => "NULL".into(),
        Some(text) if text.trim_matches(|c: char| c == '\'' || c.is_whitespace()) == "NULL" => {
            format!("'{text}'")
        }
        Some(text) => text.into(),
    }
}

/// The data of users in one line, where tabs and line ends can be told from spaces.
/// Backslashes are doubled only where they would look like such an escape, so `\x01` stays.
pub(crate) fn escaped(text: &str) -> String {
    let mut shown = String::with_capacity(text.len());
    let mut backslashes = 0;
    for c in text.chars() {
        if matches!(c, 'n' | 'r' | 't' | '\n' | '\r' | '\t') {
            shown.extend(std::iter::repeat_n('\\', backslashes));
        }
        backslashes = if c == '\\' { backslashes + 1 } else { 0 };
        shown.push(c);
    }
    clean(&shown.replace('\n', "\\n").replace('\r', "\\r").replace('\t', "\\t"))
}

/// Sentences of the server name moments in UTC, and everything else that is printed is in this
/// machine's zone.
pub fn in_local_time(text: &str) -> String {
    text::reformat_times(text, local)
}

pub fn grid(header: &[&str], rows: impl Iterator<Item = Vec<String>>) -> String {
    verbatim_grid(
        header,
        rows.map(|row| row.iter().map(|text| in_local_time(text)).collect::<Vec<_>>()),
    )
}

/// This grid is for the data of users, in which times stay as they are stored.
pub(crate) fn verbatim_grid(header: &[&str], rows: impl Iterator<Item = Vec<String>>) -> String {
    let mut table = Table::new();
    // Never broken into the terminal's width: an id in two pieces cannot be copied.
    table.load_style(presets::NOTHING).set_content_arrangement(ContentArrangement::Disabled);
    table.set_header(header.iter().map(|h| h.to_uppercase()));
    for row in rows {
        table.add_row(row.iter().map(|text| clean(text).replace('\n', " ")));
    }
    trimmed(&table)
}

pub fn table<T: Row>(rows: &[T]) -> String {
    if rows.is_empty() { T::NONE.into() } else { grid(T::HEADER, rows.iter().map(Row::cells)) }
}

/// Lines of text, without control characters and with local times.
pub fn lines(lines: impl IntoIterator<Item = String>) -> String {
    lines.into_iter().map(|line| cell(&line)).collect::<Vec<_>>().join("\n")
}

pub fn paragraphs(parts: &[String]) -> String {
    parts.iter().filter(|part| !part.is_empty()).cloned().collect::<Vec<_>>().join("\n\n")
}

/// One object, a field a line.
pub fn card(fields: &[(&str, String)]) -> String {
    let width = fields.iter().map(|(name, _)| name.chars().count()).max().unwrap_or(0);
    let line = |(name, value): &(&str, String)| {
        format!("{name:width$}  {}", cell(value)).trim_end().to_string()
    };
    fields.iter().map(line).collect::<Vec<_>>().join("\n")
}

fn trimmed(table: &Table) -> String {
    let text = table.to_string();
    let lines: Vec<&str> =
        text.lines().map(|l| l.strip_prefix(' ').unwrap_or(l).trim_end()).collect();
    lines.join("\n")
}

/// In the zone of this machine, to the second.
pub fn local(time: Time) -> String {
    on_the_wall(time, jiff::tz::TimeZone::system())
}

/// In the time zone of the schedule.
pub(crate) fn in_zone(time: Time, zone: &str) -> String {
    on_the_wall(time, jiff::tz::TimeZone::get(zone).unwrap_or(jiff::tz::TimeZone::UTC))
}

fn on_the_wall(time: Time, zone: jiff::tz::TimeZone) -> String {
    match jiff::Timestamp::from_microsecond(time.micros()) {
        Ok(t) => t.to_zoned(zone).strftime("%Y-%m-%d %H:%M:%S").to_string(),
        Err(_) => time.to_string(),
    }
}

pub fn bytes(n: u64) -> String {
    bytesize::ByteSize(n).display().iec().to_string()
}

pub fn seconds(s: f64) -> String {
    if s < 10.0 { format!("{s:.2} s") } else { format!("{s:.1} s") }
}

/// Unknown is shown as such, never as a good-looking zero.
pub fn or_dash<T>(value: Option<T>, show: impl FnOnce(T) -> String) -> String {
    value.map_or_else(|| "-".into(), show)
}

/// A word of an enum as it is written in JSON.
pub fn word<T: Serialize>(value: &T) -> String {
    match serde_json::to_value(value) {
        Ok(serde_json::Value::String(s)) => s,
        _ => String::new(),
    }
}

/// The API gives a cancelled backup or restore the status `failed`.
pub(crate) fn status_word<T: Serialize>(status: &T, is_cancelled: bool) -> String {
    if is_cancelled { "cancelled".into() } else { word(status) }
}

pub(crate) fn yes_no(value: bool) -> String {
    if value { "yes".into() } else { "no".into() }
}

/// A check that could not run has not failed.
pub(crate) fn passed(check: &mainstay_model::backup::Check) -> String {
    if check.ok || check.failed() { yes_no(check.ok) } else { "not checked".into() }
}

#[cfg(test)]
mod tests {
    use super::*;
    use mainstay_model::backup::Check;

    #[test]
    fn what_could_not_be_checked_is_not_shown_as_failed() {
        let checks =
            [Check::new("a", true, ""), Check::new("b", false, ""), Check::skipped("c", "")];
        assert_eq!(checks.each_ref().map(passed), ["yes", "no", "not checked"]);
    }

    #[test]
    fn a_backslash_is_not_taken_for_an_escape() {
        let shown = ["a\nb", r"a\nb", "a\\\nb", r"\\t", r"\x01"].map(escaped);
        assert_eq!(shown, [r"a\nb", r"a\\nb", r"a\\\nb", r"\\\\t", r"\x01"]);
    }

    #[derive(Serialize)]
    struct Named {
        name: &'static str,
    }
    impl Row for Named {
        const NONE: &'static str = "none";
        const HEADER: &'static [&'static str] = &["name"];
        fn cells(&self) -> Vec<String> {
            vec![self.name.into()]
        }
    }

    const HOSTILE: &str = "a\x1b[31mb\u{9b}c\u{202e}d\ne";

    #[test]
    fn nothing_steers_the_terminal() {
        let list = vec![Named { name: HOSTILE }];
        for text in [
            list.people(),
            json(&list).unwrap(),
            clean(&serde_saphyr::to_string(&list).unwrap()),
            card(&[("name", HOSTILE.into())]),
        ] {
            assert!(!text.chars().any(steers), "{text:?}");
        }
        assert_eq!(list.people().lines().count(), 2, "a line end in a cell makes no new row");
    }

    #[test]
    fn escaped_json_means_the_same() {
        let back: serde_json::Value =
            serde_json::from_str(&json(&Named { name: HOSTILE }).unwrap()).unwrap();
        assert_eq!(back["name"], HOSTILE);
    }

    #[test]
    fn moments_in_sentences_are_local_too() {
        let at: Time = "2026-12-23T09:16:34.463459Z".parse::<jiff::Timestamp>().unwrap().into();
        let said = |time: &str| {
            format!("Recoverable to {time}; written since {time} (at {time}), and bk_01Z.")
        };
        assert_eq!(in_local_time(&said("2026-12-23T09:16:34.463459Z")), said(&local(at)));
    }

    #[test]
    fn sizes_and_durations_read_well() {
        assert_eq!(bytes(1536), "1.5 KiB");
        assert_eq!(seconds(1.234), "1.23 s");
        assert_eq!(or_dash(None::<u64>, bytes), "-");
    }
}
