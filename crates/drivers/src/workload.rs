//! What a running server is doing. None of this waits for a lock that a client holds.

use crate::{Result, node::Node};
use async_trait::async_trait;
use mainstay_model::workload::{DbSession, Largest, QueryStats};

pub use mainstay_model::workload::Counters;

#[async_trait]
pub trait Workload: Send + Sync {
    /// Of clients: not those of Mainstay or of other nodes.
    async fn sessions(&self, node: &Node) -> Result<Vec<DbSession>>;
    /// Cancels the query of one of those, or with `terminates` ends the session. `false` if there is no such session.
    async fn end_session(&self, node: &Node, id: u64, terminates: bool) -> Result<bool>;
    async fn statements(&self, node: &Node) -> Result<Statements>;
    async fn largest(&self, node: &Node) -> Result<Largest>;
    async fn counters(&self, node: &Node) -> Result<Counters>;
    /// Of all databases, without the server's logs.
    async fn data_bytes(&self, node: &Node) -> Result<u64>;
}

pub enum Statements {
    /// Totals that only grow, until the server forgets them.
    Recorded { all: Vec<QueryStats>, uptime_seconds: f64 },
    /// They are recorded with this `NAME=VALUE`, after a restart.
    Off { setting: &'static str },
}
