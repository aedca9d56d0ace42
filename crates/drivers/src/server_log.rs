//! Parsing of an engine's server logs. For an engine without a `LogFormat`, each line is an entry
//! without a time.

use crate::{Result, node::Node};
use async_trait::async_trait;
use mainstay_model::{
    Time,
    server_log::{LogEntry, LogSeverity},
};

#[async_trait]
pub trait LogFormat: Send + Sync {
    fn parse_line(&self, line: &str) -> LogLine;
    /// Redacts queries and their values from the text of an entry.
    fn redact_queries(&self, text: &str) -> String;
    /// Reads the slow log that the running server keeps in memory, oldest first. The entries'
    /// numbers grow until the server restarts.
    async fn slow_entries(&self, _node: &Node) -> Result<Vec<(u64, LogEntry)>> {
        Ok(vec![])
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LogLine {
    Begins {
        at: Option<Time>,
        severity: LogSeverity,
        is_slow: bool,
    },
    /// The line continues the previous entry, and may carry its time.
    Continues(Option<Time>),
    Ignored,
}

/// The placeholder for a redacted query.
pub const REDACTED: &str = "[hidden]";
