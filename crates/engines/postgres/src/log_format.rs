//! Parses and redacts the server's log, whose lines look like `2026-12-29 08:31:50.123 UTC [17]
//! shop@shop LOG:  text`.

use crate::Postgres;
use mainstay_drivers::server_log::{LogFormat, LogLine, REDACTED};
use mainstay_model::{Time, server_log::LogSeverity};

/// The words that precede a query in a log message.
const QUERY_MARKERS: [&str; 6] = ["statement: ", "execute ", "parse ", "bind ", "plan:", "AUDIT: "];

/// How the server's own notes about a session begin. A function can log any other text.
const SESSION_NOTES: [&str; 7] = [
    "duration: ",
    "connection ",
    "disconnection: ",
    "process ",
    "temporary file: ",
    "could not ",
    "unexpected EOF",
];

/// The fields of the first line of a log entry.
struct LineFields<'a> {
    time: &'a str,
    /// Whether a client session wrote the line.
    is_session: bool,
    level: &'a str,
    message: &'a str,
}

fn split_line(line: &str) -> Option<LineFields<'_>> {
    let (time, rest) = line.split_at_checked("2026-01-01 00:00:00.000".len())?;
    // The later lines of a statement begin with a tab, whatever they look like.
    if time.starts_with('\t') {
        return None;
    }
    let (_, rest) = rest.strip_prefix(" UTC [")?.split_once("] ")?;
    let (head, message) = rest.split_once(":  ")?;
    let level = head.rsplit(' ').next()?;
    Some(LineFields { time, is_session: head.contains('@'), level, message })
}

/// Finds the value in the message about a changed parameter whose name has a dot. It may be a secret
/// of the application.
fn custom_value_start(message: &str) -> Option<usize> {
    let (head, value) = message.split_once("\" changed to ")?;
    head.contains('.').then_some(message.len() - value.len())
}

impl LogFormat for Postgres {
    fn parse_line(&self, line: &str) -> LogLine {
        let Some(LineFields { time, level, message, .. }) = split_line(line) else {
            return LogLine::Continues(None);
        };
        let severity = match level {
            "DETAIL" | "HINT" | "QUERY" | "CONTEXT" | "STATEMENT" | "LOCATION" => {
                return LogLine::Continues(None);
            }
            "ERROR" | "FATAL" | "PANIC" => LogSeverity::Error,
            "WARNING" => LogSeverity::Warning,
            _ => LogSeverity::Info,
        };
        LogLine::Begins {
            at: Time::parse(&format!("{time}Z")),
            severity,
            is_slow: message.starts_with("duration: "),
        }
    }

    /// Replaces the part of a log entry that may hold user data, which includes all lines after the
    /// first. Errors of client sessions and of background workers are redacted completely: they quote
    /// values, and functions can raise any text.
    fn redact_queries(&self, text: &str) -> String {
        let line = text.lines().next().unwrap_or_default();
        let Some(LineFields { is_session, level, message, .. }) = split_line(line) else {
            return REDACTED.into();
        };
        let query_start = QUERY_MARKERS.iter().filter_map(|mark| message.find(mark)).min();
        let is_of_server = !is_session
            && (matches!(level, "LOG" | "FATAL" | "PANIC") || message.starts_with("could not "));
        let is_session_note = SESSION_NOTES.iter().any(|start| message.starts_with(start));
        // This many bytes of the message stay visible, or all of them with `None`. A message of the
        // server is cut at a query or at a value after a colon, and a session's at a query or any
        // quote.
        let visible_length = match level {
            _ if is_of_server && message.starts_with("cron job ") => message.find(':'),
            _ if is_of_server => {
                custom_value_start(message).or(query_start).or(message.find(": \""))
            }
            "LOG" if !is_session_note => Some(0),
            "LOG" | "FATAL" => query_start.into_iter().chain(message.find(['"', '\''])).min(),
            _ => Some(0),
        };
        match visible_length {
            Some(visible_length) => {
                format!("{}{REDACTED}", &line[..line.len() - message.len() + visible_length])
            }
            None if line.len() < text.len() => format!("{line}\n{REDACTED}"),
            None => line.into(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HEAD: &str = "2026-12-29 08:31:50.123 UTC [17] ";

    #[test]
    fn an_entry_has_its_time_its_severity_and_the_lines_that_follow() {
        let read = |rest: &str| Postgres::PLAIN.parse_line(&format!("{HEAD}{rest}"));
        let begins = |severity, is_slow| LogLine::Begins {
            at: Time::parse("2026-12-29T08:31:50.123Z"),
            severity,
            is_slow,
        };
        assert_eq!(
            read("a b@shop LOG:  duration: 1200.1 ms  statement: SELECT 1"),
            begins(LogSeverity::Info, true)
        );
        assert_eq!(read("FATAL:  no"), begins(LogSeverity::Error, false));
        assert_eq!(read("shop@shop STATEMENT:  SELECT"), LogLine::Continues(None));
        assert_eq!(
            Postgres::PLAIN.parse_line("\tFROM größe WHERE ööööööööö"),
            LogLine::Continues(None)
        );
    }

    #[test]
    fn no_value_is_left_without_queries() {
        for entry in [
            "shop@shop LOG:  duration: 1200.1 ms  statement: SELECT 'secret'",
            "shop@shop LOG:  duration: 1200.1 ms  execute s1: SELECT $1\nDETAIL:  parameters: $1 = 'secret'",
            "shop@shop ERROR:  invalid input syntax for type integer: \"secret\"",
            "shop@shop WARNING:  raised secret",
            "shop@shop LOG:  raised secret",
            "ERROR:  a parallel worker raised secret",
            "LOG:  cron job 1 starting: ALTER ROLE web PASSWORD 'secret'",
            "LOG:  parameter \"app.key\" changed to \"secret\"",
            "LOG:  server process (PID 5) was terminated by signal 9\nDETAIL:  Failed process was running: secret",
        ] {
            let redacted = Postgres::PLAIN.redact_queries(&format!("{HEAD}{entry}"));
            assert!(redacted.starts_with(HEAD), "{redacted}");
            assert!(redacted.ends_with(REDACTED), "{redacted}");
            assert!(!redacted.contains("secret"), "{redacted}");
        }
        assert_eq!(Postgres::PLAIN.redact_queries("\tWHERE secret"), REDACTED);
        let plain = format!("{HEAD}LOG:  checkpoint starting: time");
        assert_eq!(Postgres::PLAIN.redact_queries(&plain), plain);
    }
}
