//! Output of commands: results go to standard output in the requested format, everything else to
//! standard error. A closed pipe causes no panic, and terminal control characters are never
//! printed, wherever the text came from.

use crate::exit::{Failure, Outcome};
use clap::ValueEnum;
use comfy_table::{ContentArrangement, Table, presets};
use mainstay_model::{Error, Time, text};
use parking_lot::Mutex;
use serde::Serialize;
use std::{
    collections::BTreeSet,
    io::{ErrorKind, Write},
};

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

/// A result that can be printed as text for people, and as JSON or YAML for scripts.
pub trait Show: Serialize {
    fn to_text(&self) -> String;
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

/// An item that is printed as one row of a table.
pub trait Row: Serialize {
    /// The message for an empty list.
    const EMPTY_MESSAGE: &'static str;
    const HEADER: &'static [&'static str];
    fn cells(&self) -> Vec<String>;
}

impl<T: Row> Show for Vec<T> {
    fn to_text(&self) -> String {
        if self.is_empty() {
            note(T::EMPTY_MESSAGE);
            return String::new();
        }
        grid(T::HEADER, self.iter().map(Row::cells))
    }
}

pub fn show<T: Show>(value: &T, format: Format) -> Outcome<()> {
    let text = match format {
        Format::Table => value.to_text(),
        Format::Json => to_json(value)?,
        Format::Yaml => clean(&serde_saphyr::to_string(value).map_err(Error::internal)?),
    };
    write(&text)
}

fn to_json<T: Serialize>(value: &T) -> Outcome<String> {
    Ok(clean_json(&serde_json::to_string_pretty(value).map_err(Error::internal)?))
}

/// Escapes the characters of a JSON text that control a terminal. They can occur only inside
/// strings, so the meaning stays the same.
pub(crate) fn clean_json(json: &str) -> String {
    json.chars()
        .map(|c| if controls_terminal(c) { format!("\\u{:04x}", c as u32) } else { c.to_string() })
        .collect()
}

/// Writes to standard output without the characters that control a terminal, and ends the line.
pub fn write(text: &str) -> Outcome<()> {
    if text.is_empty() {
        return Ok(());
    }
    write_raw(format!("{}\n", clean_keeping_tabs(text.trim_end())))
}

/// Writes to standard output unchanged. The bytes must be safe for a terminal, or not go to one.
pub(crate) fn write_raw(bytes: impl AsRef<[u8]>) -> Outcome<()> {
    let mut out = std::io::stdout().lock();
    let written = out.write_all(bytes.as_ref()).and_then(|()| out.flush());
    written.map_err(|e| match e.kind() {
        ErrorKind::BrokenPipe => Failure::done(),
        _ => Error::from(e).context("standard output").into(),
    })
}

/// Prints a message for people on standard error, with local times. Commands that it suggests get
/// the `--project` that the user gave.
pub fn note(text: impl AsRef<str>) {
    let text = crate::advice::with_project(text.as_ref());
    let _ = writeln!(std::io::stderr().lock(), "{}", clean(&in_local_time(&text)));
}

/// Prints each warning once, as a request repeats those of its plan.
pub(crate) fn note_warnings(warnings: &[String]) {
    static PRINTED: Mutex<BTreeSet<String>> = Mutex::new(BTreeSet::new());
    for warning in warnings.iter().filter(|warning| PRINTED.lock().insert((*warning).clone())) {
        note(format!("warning: {warning}"));
    }
}

/// Replaces the characters that control a terminal. Line breaks stay.
pub fn clean(text: &str) -> String {
    text.chars().map(|c| if controls_terminal(c) { '\u{fffd}' } else { c }).collect()
}

/// Cleans the text but keeps its tabs, which may separate columns.
pub(crate) fn clean_keeping_tabs(text: &str) -> String {
    text.split('\t').map(clean).collect::<Vec<_>>().join("\t")
}

/// Whether the character is a control character other than a line break, a mark that changes the
/// direction of text, or a byte order mark.
fn controls_terminal(c: char) -> bool {
    let reorders = matches!(c, '\u{200e}' | '\u{200f}' | '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}' | '\u{feff}');
    reorders || (c.is_control() && c != '\n')
}

/// Formats text as a single line for a table cell, with local times.
pub fn cell(text: &str) -> String {
    clean(&in_local_time(text)).replace('\n', " ")
}

/// Formats a value from a database. A text gets quotes if it would look like NULL, or like another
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

/// Formats users' data as one line, with tabs and line breaks escaped. Backslashes are doubled only
/// where they would look like such an escape, so `\x01` stays.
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

/// Converts the times in a message of the server from UTC to this machine's zone, in which all
/// other times are printed.
pub fn in_local_time(text: &str) -> String {
    text::reformat_times(text, local_time)
}

/// Formats a table without borders, with local times.
pub fn grid(header: &[&str], rows: impl Iterator<Item = Vec<String>>) -> String {
    verbatim_grid(
        header,
        rows.map(|row| row.iter().map(|text| in_local_time(text)).collect::<Vec<_>>()),
    )
}

/// Formats a table of users' data, in which times stay as they are stored.
pub(crate) fn verbatim_grid(header: &[&str], rows: impl Iterator<Item = Vec<String>>) -> String {
    let mut table = Table::new();
    // Cells are never wrapped, because an ID in two pieces cannot be copied.
    table.load_style(presets::NOTHING).set_content_arrangement(ContentArrangement::Disabled);
    table.set_header(header.iter().map(|title| title.to_uppercase()));
    for row in rows {
        table.add_row(row.iter().map(|text| clean(text).replace('\n', " ")));
    }
    render_trimmed(&table)
}

/// Formats a list inside a longer text. An empty list gives its message.
pub fn table<T: Row>(rows: &[T]) -> String {
    if rows.is_empty() {
        T::EMPTY_MESSAGE.into()
    } else {
        grid(T::HEADER, rows.iter().map(Row::cells))
    }
}

/// Joins lines of text, without control characters and with local times.
pub fn lines(lines: impl IntoIterator<Item = String>) -> String {
    lines.into_iter().map(|line| cell(&line)).collect::<Vec<_>>().join("\n")
}

/// Joins the parts that are not empty with blank lines.
pub fn paragraphs(parts: &[String]) -> String {
    parts.iter().filter(|part| !part.is_empty()).cloned().collect::<Vec<_>>().join("\n\n")
}

/// Formats one object, with one field on each line.
pub fn card(fields: &[(&str, String)]) -> String {
    let width = fields.iter().map(|(name, _)| name.chars().count()).max().unwrap_or(0);
    let line = |(name, value): &(&str, String)| {
        format!("{name:width$}  {}", cell(value)).trim_end().to_string()
    };
    fields.iter().map(line).collect::<Vec<_>>().join("\n")
}

/// Renders the table without the padding at both ends of its lines.
fn render_trimmed(table: &Table) -> String {
    let text = table.to_string();
    let lines: Vec<&str> =
        text.lines().map(|line| line.strip_prefix(' ').unwrap_or(line).trim_end()).collect();
    lines.join("\n")
}

/// Formats a time in this machine's zone, to the second.
pub fn local_time(time: Time) -> String {
    format_in_zone(time, jiff::tz::TimeZone::system())
}

/// Formats a time in the named zone, or in UTC if that zone is unknown.
pub(crate) fn in_zone(time: Time, zone: &str) -> String {
    format_in_zone(time, jiff::tz::TimeZone::get(zone).unwrap_or(jiff::tz::TimeZone::UTC))
}

fn format_in_zone(time: Time, zone: jiff::tz::TimeZone) -> String {
    match jiff::Timestamp::from_microsecond(time.micros()) {
        Ok(timestamp) => timestamp.to_zoned(zone).strftime("%Y-%m-%d %H:%M:%S").to_string(),
        Err(_) => time.to_string(),
    }
}

pub fn bytes(count: u64) -> String {
    bytesize::ByteSize(count).display().iec().to_string()
}

pub fn seconds(seconds: f64) -> String {
    if seconds < 10.0 { format!("{seconds:.2} s") } else { format!("{seconds:.1} s") }
}

/// Formats a value, or a dash if it is unknown. An unknown value must not look like zero.
pub fn or_dash<T>(value: Option<T>, show: impl FnOnce(T) -> String) -> String {
    value.map_or_else(|| "-".into(), show)
}

pub(crate) fn text_or_dash(text: &Option<String>) -> String {
    or_dash(text.as_deref(), String::from)
}

/// Formats a status as `failed: the disk is full`, or alone if it has no reason.
pub(crate) fn with_reason(status: String, reason: &Option<String>) -> String {
    match reason {
        Some(reason) => format!("{status}: {reason}"),
        None => status,
    }
}

/// Returns the name that an enum's variant has in JSON.
pub fn variant_name<T: Serialize>(value: &T) -> String {
    match serde_json::to_value(value) {
        Ok(serde_json::Value::String(name)) => name,
        _ => String::new(),
    }
}

/// Names the status of a backup or restore. The API gives a cancelled one the status `failed`.
pub(crate) fn status_name<T: Serialize>(status: &T, is_cancelled: bool) -> String {
    if is_cancelled { "cancelled".into() } else { variant_name(status) }
}

pub(crate) fn yes_no(value: bool) -> String {
    if value { "yes".into() } else { "no".into() }
}

/// Says whether a check has passed. One that could not run has not failed.
pub(crate) fn check_result(check: &mainstay_model::backup::Check) -> String {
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
        assert_eq!(checks.each_ref().map(check_result), ["yes", "no", "not checked"]);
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
        const EMPTY_MESSAGE: &'static str = "none";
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
            list.to_text(),
            to_json(&list).unwrap(),
            clean(&serde_saphyr::to_string(&list).unwrap()),
            card(&[("name", HOSTILE.into())]),
        ] {
            assert!(!text.chars().any(controls_terminal), "{text:?}");
        }
        assert_eq!(list.to_text().lines().count(), 2, "a line end in a cell makes no new row");
    }

    #[test]
    fn escaped_json_means_the_same() {
        let parsed: serde_json::Value =
            serde_json::from_str(&to_json(&Named { name: HOSTILE }).unwrap()).unwrap();
        assert_eq!(parsed["name"], HOSTILE);
    }

    #[test]
    fn moments_in_sentences_are_local_too() {
        let at: Time = "2026-12-23T09:16:34.463459Z".parse::<jiff::Timestamp>().unwrap().into();
        let message = |time: &str| {
            format!("Recoverable to {time}; written since {time} (at {time}), and bk_01Z.")
        };
        assert_eq!(
            in_local_time(&message("2026-12-23T09:16:34.463459Z")),
            message(&local_time(at))
        );
    }

    #[test]
    fn sizes_and_durations_read_well() {
        assert_eq!(bytes(1536), "1.5 KiB");
        assert_eq!(seconds(1.234), "1.23 s");
        assert_eq!(or_dash(None::<u64>, bytes), "-");
    }
}
