//! Parses the server's log, with lines like `17:M 29 Dec 2026 08:31:50.123 * text`, and reads
//! `SLOWLOG`.

use crate::{
    RedisFamily,
    browse::{preview, text_or_escaped},
    connect::admin_session_if_running,
};
use async_trait::async_trait;
use jiff::{civil::DateTime, tz::TimeZone};
use mainstay_drivers::{
    Result,
    engine::Node,
    server_log::{LogFormat, LogLine, REDACTED},
};
use mainstay_model::{
    Time,
    server_log::{LogEntry, LogSeverity},
};
use redis::{FromRedisValue, Value, cmd};

/// The text between the duration and the command in an entry of the slow log.
const COMMAND_LABEL: &str = " ms  command: ";

/// Parses a line that starts a log entry.
fn parse_entry_start(line: &str) -> Option<LogLine> {
    // The time follows the process ID and role, and has 24 characters. `#` marks a warning.
    let (time, rest) = line.split_once(' ')?.1.split_at_checked(24)?;
    let at = DateTime::strptime("%d %b %Y %H:%M:%S%.f", time)
        .ok()?
        .to_zoned(TimeZone::UTC)
        .ok()?
        .timestamp()
        .into();
    let severity = if rest.starts_with(" # ") { LogSeverity::Warning } else { LogSeverity::Info };
    Some(LogLine::Begins { at: Some(at), severity, is_slow: false })
}

#[async_trait]
impl LogFormat for RedisFamily {
    fn parse_line(&self, line: &str) -> LogLine {
        parse_entry_start(line).unwrap_or(LogLine::Continues(None))
    }

    /// Keeps only the first line: of a slow command its name, and of any other entry the text
    /// before the first quote. A line that starts no entry is redacted whole, because a crash
    /// report has the arguments of the last command.
    fn redact_queries(&self, text: &str) -> String {
        let line = text.lines().next().unwrap_or_default();
        match (line.split_once(COMMAND_LABEL), line.find(['\'', '"'])) {
            (Some((head, command)), _) => format!(
                "{head}{COMMAND_LABEL}{} {REDACTED}",
                command.split(' ').next().unwrap_or_default()
            ),
            _ if parse_entry_start(line).is_none() => REDACTED.into(),
            (None, Some(first_quote)) => format!("{}{REDACTED}", &line[..first_quote]),
            (None, None) => line.into(),
        }
    }

    async fn slow_entries(&self, node: &Node) -> Result<Vec<(u64, LogEntry)>> {
        let Some(mut session) = admin_session_if_running(node).await? else { return Ok(vec![]) };
        let entries: Vec<Vec<Value>> =
            session.query("reading the slow log", cmd("SLOWLOG").arg("GET").arg(10_000)).await?;
        let entry = |fields: Vec<Value>| {
            let [Value::Int(id), Value::Int(seconds), Value::Int(micros), words, ..] = &fields[..]
            else {
                return None;
            };
            let words = Vec::<Vec<u8>>::from_redis_value_ref(words).ok()?;
            let at = Time::default().plus_seconds(*seconds);
            let command = preview(&words.join(&b" "[..]), text_or_escaped);
            let text = format!(
                "{} duration: {:.1}{COMMAND_LABEL}{command}",
                at.format_utc(),
                *micros as f64 / 1000.0
            );
            Some((
                id.unsigned_abs(),
                LogEntry { at: Some(at), severity: LogSeverity::Info.into(), slow: true, text },
            ))
        };
        Ok(entries.into_iter().rev().filter_map(entry).collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn entries_have_their_time_and_lose_their_values() {
        let at = Time::parse("2026-12-09T08:31:50.123Z");
        let line =
            RedisFamily::REDIS.parse_line("17:M 09 Dec 2026 08:31:50.123 # Memory overcommit");
        assert_eq!(line, LogLine::Begins { at, severity: LogSeverity::Warning, is_slow: false });
        for entry in [
            "17:M 09 Dec 2026 08:31:50.123 # key 'secret' found",
            "argv[1]: secret",
            "now duration: 12.0 ms  command: GET secret",
        ] {
            assert!(!RedisFamily::REDIS.redact_queries(entry).contains("secret"), "{entry}");
        }
    }
}
