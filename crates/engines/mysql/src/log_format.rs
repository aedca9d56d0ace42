//! Parses and redacts the error log and the slow query log. A line of the error log looks like
//! `2026-12-29  8:31:50 0 [Note] text`; MySQL writes its times as in RFC 3339.

use crate::MariaDb;
use mainstay_drivers::server_log::{LogFormat, LogLine, REDACTED};
use mainstay_model::{Time, server_log::LogSeverity};

/// The start of an entry in the slow query log. The `# Time:` line before it cannot serve as that,
/// because the server omits it if the time has not changed.
const SLOW_ENTRY_START: &str = "# User@Host: ";

/// Parses the time at the start of a line of the error log.
pub(super) fn parse_time(line: &str) -> Option<Time> {
    let mut words = line.split_whitespace();
    let first =
        words.next().filter(|first| line.starts_with(first) && first.get(4..5) == Some("-"))?;
    if first.ends_with('Z') {
        Time::parse(first)
    } else {
        // MariaDB writes the hour without a leading zero.
        Time::parse(&format!("{first}T{:0>8}Z", words.next()?))
    }
}

impl LogFormat for MariaDb {
    /// Says whether a line begins an entry, continues one, or is a heading. An entry of the slow
    /// query log gets its time from its later line `SET timestamp=…`.
    fn parse_line(&self, line: &str) -> LogLine {
        if line.starts_with(SLOW_ENTRY_START) {
            return LogLine::Begins { at: None, severity: LogSeverity::Info, is_slow: true };
        }
        let is_heading = line.ends_with("started with:")
            || line.starts_with("Time") && line.ends_with("Argument");
        if is_heading || line.starts_with("# Time: ") || line.starts_with("Tcp port: ") {
            return LogLine::Ignored;
        }
        let Some(at) = parse_time(line) else {
            let seconds = line
                .strip_prefix("SET timestamp=")
                .and_then(|rest| rest.trim_end_matches(';').parse().ok());
            return LogLine::Continues(
                seconds.map(|seconds| Time::default().plus_seconds(seconds)),
            );
        };
        let severity = match line.split_once('[').and_then(|(_, rest)| rest.split_once(']')) {
            Some(("ERROR", _)) => LogSeverity::Error,
            Some(("Warning", _)) => LogSeverity::Warning,
            _ => LogSeverity::Info,
        };
        LogLine::Begins { at: Some(at), severity, is_slow: false }
    }

    /// Removes the parts of an entry that may contain data. A slow query keeps only its user and
    /// its timings. An entry of the error log keeps its first line, up to a quote or a statement.
    fn redact_queries(&self, text: &str) -> String {
        let line = text.lines().next().unwrap_or_default();
        if line.starts_with(SLOW_ENTRY_START) {
            // Without timings, this is no entry: the line is part of a value in an earlier
            // statement.
            return match text.lines().take(3).find(|line| line.starts_with("# Query_time: ")) {
                Some(figures) => format!("{line}\n{figures}\n{REDACTED}"),
                None => REDACTED.into(),
            };
        }
        // A line without a time and a level is part of such a value too.
        if parse_time(line).is_none() || !line.contains(" [") {
            return REDACTED.into();
        }
        match ["'", "\"", "Query:", "Statement:"].iter().filter_map(|mark| line.find(mark)).min() {
            Some(query_start) => format!("{}{REDACTED}", &line[..query_start]),
            None if line.len() < text.len() => format!("{line}\n{REDACTED}"),
            None => line.into(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_and_severities_of_both_servers_are_read() {
        let begins = |severity| LogLine::Begins {
            at: Time::parse("2026-12-29T08:31:50Z"),
            severity,
            is_slow: false,
        };
        assert_eq!(
            MariaDb.parse_line("2026-12-29  8:31:50 0 [Warning] Aborted [ERROR]"),
            begins(LogSeverity::Warning)
        );
        assert_eq!(
            MariaDb.parse_line("2026-12-29T08:31:50.000000Z 0 [ERROR] [MY-010119] [Server] no"),
            begins(LogSeverity::Error)
        );
        assert_eq!(
            MariaDb.parse_line("SET timestamp=60;"),
            LogLine::Continues(Time::parse("1970-01-01T00:01:00Z"))
        );
        assert_eq!(MariaDb.parse_line("größe-ä 8"), LogLine::Continues(None));
    }

    #[test]
    fn no_value_is_left_without_queries() {
        for entry in [
            "# User@Host: app[app] @  [127.0.0.1]\n# Query_time: 2.0  Lock_time: 0\nSET timestamp=60;\n# secret\nSELECT 'secret';",
            "2026-12-29  8:31:50 0 [ERROR] Slave SQL: Duplicate entry 'secret' for key",
            "2026-12-29  8:31:50 0 [Note] InnoDB: deadlock\nUPDATE t SET a = secret",
            "WHERE secret",
            "# User@Host: secret\n');",
            "2026-12-29 08:31:50 secret",
        ] {
            let redacted = MariaDb.redact_queries(entry);
            assert!(redacted.ends_with(REDACTED), "{redacted}");
            assert!(!redacted.contains("secret"), "{redacted}");
        }
    }
}
