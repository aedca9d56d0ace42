//! Activity and statistics of a running server. Only the planning of a query may wait for a lock
//! that a client holds, and not for long. No other call waits for such a lock.

use crate::{Result, node::Node};
use async_trait::async_trait;
use mainstay_model::{
    query_analysis::{ExplainRequest, IndexAdvice, QueryPlan},
    workload::{DbSession, LargestItems, QueryStats},
};

pub use mainstay_model::workload::ActivityCounters;

/// Reads the sessions, query statistics and sizes of a running server.
#[async_trait]
pub trait WorkloadInspector: Send + Sync {
    /// Lists the client sessions, without those of Mainstay or of other nodes.
    async fn sessions(&self, node: &Node) -> Result<Vec<DbSession>>;
    /// Cancels a client session's query, or with `terminates` ends the session. Returns `false` if
    /// there is no such session.
    async fn end_session(&self, node: &Node, id: u64, terminates: bool) -> Result<bool>;
    /// Reads the server's cumulative statistics for each statement, or how to turn them on.
    async fn statement_stats(&self, node: &Node) -> Result<StatementStats>;
    /// Lists the largest tables or keys.
    async fn largest(&self, node: &Node) -> Result<LargestItems>;
    /// Reads the server's cumulative counters, such as operations and cache hits.
    async fn counters(&self, node: &Node) -> Result<ActivityCounters>;
    /// The size of all databases, without the server's logs.
    async fn data_bytes(&self, node: &Node) -> Result<u64>;
}

/// Finds out why queries are slow.
#[async_trait]
pub trait QueryAnalyzer: Send + Sync {
    /// Reads the text of a query that [`WorkloadInspector::statement_stats`] has cut. `None` if the
    /// server does not have a longer text.
    async fn full_text(&self, _node: &Node, _id: &str) -> Result<Option<String>> {
        Ok(None)
    }
    /// Plans a statement as the cluster's user, without running it and without changing data.
    async fn explain(&self, node: &Node, request: &ExplainRequest) -> Result<QueryPlan>;
    /// Judges indexes and scanned tables by this node's counters alone. The texts of `queries` may
    /// suggest an index for a scanned table.
    async fn index_advice(&self, node: &Node, queries: &[QueryStats]) -> Result<IndexAdvice>;
}

/// A server's statistics for each statement.
pub enum StatementStats {
    /// Cumulative totals, which only grow until the server discards them.
    Recorded { all: Vec<QueryStats>, uptime_seconds: f64 },
    /// Recording is off. It needs this `NAME=VALUE` setting and a restart.
    Off { setting: &'static str },
}
