//! The text logs of a node's server, as opposed to its WAL.

use crate::{Time, open_enum::OpenEnum};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// Severity of a log entry: `info`, `warning` or `error`.
#[derive(
    Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ToSchema,
)]
#[serde(rename_all = "snake_case")]
pub enum LogSeverity {
    #[default]
    Info,
    Warning,
    Error,
}

/// An entry of a node's log.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct LogEntry {
    /// When it was written. `null` if unknown.
    #[schema(value_type = Option<String>, format = DateTime)]
    pub at: Option<Time>,
    /// Severity of the entry.
    #[schema(value_type = LogSeverity)]
    pub severity: OpenEnum<LogSeverity>,
    /// Whether it records a slow query or command.
    pub slow: bool,
    /// The entry as the server wrote it, in one or several lines. A long entry is cut and ends with
    /// `…`.
    pub text: String,
}

/// A filter for log entries.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogFilter {
    /// A text that the entries must contain, ignoring case.
    pub grep: Option<String>,
    /// Only entries from this time on match. `None` sets no limit.
    pub since: Option<Time>,
    /// Only entries up to this time match. `None` sets no limit.
    pub until: Option<Time>,
    /// The minimum severity.
    pub severity: LogSeverity,
    /// Whether only entries about slow queries or commands match.
    pub only_slow: bool,
    /// Whether queries and their values are removed from the entries. That happens first, so they
    /// are not searched either.
    pub hides_queries: bool,
}

/// The entries of a node's server log that match a filter.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogSearchResult {
    /// The newest matching entries, oldest first.
    pub entries: Vec<LogEntry>,
    /// The total number of matching entries.
    pub matches: u64,
    /// A cursor for the current end of the logs, from which a later search can continue.
    pub cursor: String,
}
