//! Parsing of an engine's server logs. For an engine without a `LogFormat`, each line is an entry
//! without a time.

use crate::{Result, node::Node};
use async_trait::async_trait;
use mainstay_model::{
    Time,
    server_log::{LogEntry, LogSeverity},
};

/// Parses and redacts the server log of one engine.
#[async_trait]
pub trait LogFormat: Send + Sync {
    /// Classifies a line of the log: it begins an entry, continues one, or is ignored.
    fn parse_line(&self, line: &str) -> LogLine;
    /// Redacts queries and their values from the text of an entry.
    fn redact_queries(&self, text: &str) -> String;
    /// Reads the slow log that the running server keeps in memory, oldest first. The entries'
    /// numbers grow until the server restarts.
    async fn slow_entries(&self, _node: &Node) -> Result<Vec<(u64, LogEntry)>> {
        Ok(vec![])
    }
}

/// The role of one line in a server log, whose entries may span several lines.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LogLine {
    /// The line begins a new log entry.
    Begins {
        /// The entry's timestamp, if the line has one.
        at: Option<Time>,
        severity: LogSeverity,
        /// Whether the entry reports a slow query.
        is_slow: bool,
    },
    /// The line continues the previous entry, and may carry its time.
    Continues(Option<Time>),
    /// The line belongs to no entry and is dropped, such as a heading of the log file.
    Ignored,
}

/// The placeholder for a redacted query.
pub const REDACTED: &str = "[hidden]";
