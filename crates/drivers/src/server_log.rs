//! How an engine's logs are read. Without this, each line is an entry of unknown time.

use crate::{Result, node::Node};
use async_trait::async_trait;
use mainstay_model::{
    Time,
    server_log::{LogEntry, LogSeverity},
};

#[async_trait]
pub trait LogFormat: Send + Sync {
    fn read_line(&self, line: &str) -> LogLine;
    /// The text of an entry without queries and the values in them.
    fn without_queries(&self, text: &str) -> String;
    /// A slow log that the running server has in memory, oldest first, with numbers that grow until it restarts.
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
    /// Belongs to the entry before it, and may have its time.
    Continues(Option<Time>),
    Ignored,
}

/// In place of a query.
pub const HIDDEN: &str = "[hidden]";
