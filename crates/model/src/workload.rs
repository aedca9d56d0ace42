//! A database server's workload: its sessions, its queries, and its largest tables or keys.

use crate::{connection::SessionClient, open_enum::OpenEnum};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// Queries are truncated to this many characters. Object mappers name every column before the
/// tables and conditions, which takes several thousand.
pub const MAX_QUERY_CHARS: usize = 8_000;
/// The most sessions of one node that are listed. Idle ones are left out first.
pub const MAX_SESSIONS: usize = 500;
/// The most prepared transactions of one node that are listed.
pub const MAX_PREPARED: usize = 100;
/// How many tables or keys are listed as the largest.
pub const MAX_LARGEST_ITEMS: usize = 20;

/// What a session does: `blocked` (waits for a lock of another session), `active` (runs a query or
/// command), `idle_in_transaction` (does nothing, but may hold locks) or `idle`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum DbSessionState {
    Blocked,
    Active,
    IdleInTransaction,
    Idle,
}

/// A client's connection to a database node.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct DbSession {
    /// Name of the node.
    pub node: String,
    /// Number of the session on its node: the process ID or connection ID.
    pub id: u64,
    /// Database user.
    pub user: String,
    /// Current database. `null` if none is selected.
    pub database: Option<String>,
    /// Name that the client gave itself. `null` if it gave none.
    pub application: Option<String>,
    /// Where the session comes from. `null` if it did not come through an endpoint, or if the host
    /// of that endpoint did not answer.
    #[serde(default)]
    pub client: Option<SessionClient>,
    /// Address and port that the engine sees, and writes to its log. For a client of an endpoint,
    /// they belong to Mainstay. `null` for a Unix socket.
    #[serde(default)]
    pub peer: Option<String>,
    /// What the session does.
    #[schema(value_type = DbSessionState)]
    pub state: OpenEnum<DbSessionState>,
    /// What the session waits for, in the engine's words. `null` if it does not wait.
    pub wait: Option<String>,
    /// Seconds since the query began, or since the session became idle.
    pub seconds: f64,
    /// Seconds since the transaction began. `null` outside of a transaction.
    pub transaction_seconds: Option<f64>,
    /// The running or last query. `null` if it is unknown, and for callers with the role `viewer`.
    /// The role `operator` gets it without its values.
    pub query: Option<String>,
    /// Sessions on the same node that this one waits for.
    pub blocked_by: Vec<u64>,
    /// Whether it waits for a prepared transaction, which has no session. Absent if it does not.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub blocked_by_prepared: bool,
}

/// A transaction that was prepared for a two-phase commit. It keeps its locks until it is committed
/// or rolled back.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct PreparedTransaction {
    /// Name of the node.
    pub node: String,
    /// Name of the transaction as statements take it, with its quotes.
    pub name: String,
    /// Database user that prepared it. `null` if the engine does not record it.
    pub user: Option<String>,
    /// Database. `null` if the engine does not record it.
    pub database: Option<String>,
    /// Age in seconds; where the engine does not record it, the time since Mainstay first saw the
    /// transaction. `null` if unknown.
    pub seconds: Option<u64>,
    /// The statement that rolls it back.
    pub rollback: String,
}

/// How often one kind of query ran, and for how long.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct QueryStats {
    /// Identifier that stays the same for this query, database and user.
    pub id: String,
    /// The query with placeholders for its values, or the name of a command. `null` for callers
    /// with the role `viewer`.
    pub query: Option<String>,
    /// Database. `null` if the engine does not record it.
    pub database: Option<String>,
    /// Database user. `null` if the engine does not record it.
    pub user: Option<String>,
    /// Number of executions.
    pub calls: u64,
    /// Time of all executions together, in seconds.
    pub total_seconds: f64,
    /// Rows that were returned or changed. `null` if the engine does not record it.
    pub rows: Option<u64>,
}

impl QueryStats {
    /// Adds the calls, time and rows of `more` to these. `rows` becomes unknown if either is.
    pub fn add(&mut self, more: &QueryStats) {
        self.calls += more.calls;
        self.total_seconds += more.total_seconds;
        self.rows = self.rows.zip(more.rows).map(|(rows, more)| rows + more);
    }
}

/// The largest tables or keys of a cluster.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[schema(as = Largest)]
pub struct LargestItems {
    /// Tables or keys, largest first.
    pub items: Vec<LargeItem>,
    /// What was not looked at, such as keys beyond a sample. `null` if everything was.
    pub note: Option<String>,
}

/// A large table or key.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct LargeItem {
    /// Database.
    pub database: String,
    /// Name of the table or key. For a key, it is `null` for callers with the role `viewer`.
    pub name: Option<String>,
    /// `table`, or the type of a key.
    pub kind: String,
    /// Size in bytes; of a table with its indexes.
    pub size_bytes: u64,
    /// Estimated number of rows. `null` if unknown.
    pub rows: Option<u64>,
}

impl LargeItem {
    /// The value of `kind` for a table, as opposed to a key.
    pub const TABLE: &str = "table";
}

impl LargestItems {
    /// Sorts the items by size, largest first, and keeps the first `MAX_LARGEST_ITEMS`.
    pub fn keep_largest(&mut self) {
        self.items.sort_by_key(|item| std::cmp::Reverse(item.size_bytes));
        self.items.truncate(MAX_LARGEST_ITEMS);
    }
}

/// A server's recent activity. `None` means unknown.
#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize, Deserialize)]
pub struct ActivityRates {
    /// Transactions, statements or commands per second, depending on the engine.
    pub operations_per_second: Option<f64>,
    /// The share of recent reads that hit the server's cache.
    pub cache_hit_percent: Option<f64>,
    /// Keys per second that were evicted for lack of memory. `None` if it is unknown.
    pub evictions_per_second: Option<f64>,
    /// The size of all databases, without the server's logs.
    pub data_bytes: Option<u64>,
    /// Totals since the node's agent started. They never decrease, even if the server's own
    /// counters do.
    #[serde(default)]
    pub counters: Option<ActivityCounters>,
}

/// A server's cumulative counters. They decrease when it restarts, or when a database is dropped.
/// `None`: the engine does not count it.
#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct ActivityCounters {
    /// The number of transactions, statements or commands, depending on the engine.
    pub operations: u64,
    /// The number of page reads that hit the buffer cache, or of key lookups that found their key.
    pub cache_hits: u64,
    /// The number of page reads that missed the buffer cache, or of key lookups that found no key.
    pub cache_misses: u64,
    /// The number of keys that were evicted for lack of memory.
    pub evictions: Option<u64>,
    /// The number of keys that expired.
    pub expirations: Option<u64>,
    /// The number of transactions that were rolled back.
    pub rollbacks: Option<u64>,
    /// The number of deadlocks that the server detected. `None` if the engine does not count them.
    pub deadlocks: Option<u64>,
    /// The number of waits for a row lock.
    pub lock_waits: Option<u64>,
    /// The bytes that queries wrote to temporary files.
    pub temp_file_bytes: Option<u64>,
    /// The number of connections that the server refused at its connection limit.
    pub rejected_connections: Option<u64>,
}

impl ActivityCounters {
    /// Adds the increase from `before` to `now` to these counters. A counter that decreased adds
    /// nothing.
    pub fn plus_growth(self, before: ActivityCounters, now: ActivityCounters) -> ActivityCounters {
        let add = |field: fn(&ActivityCounters) -> Option<u64>| -> Option<u64> {
            let reading = field(&now)?;
            let growth = reading.saturating_sub(field(&before).unwrap_or(reading));
            Some(field(&self).unwrap_or(0).saturating_add(growth))
        };
        ActivityCounters {
            operations: add(|c| Some(c.operations)).unwrap_or(0),
            cache_hits: add(|c| Some(c.cache_hits)).unwrap_or(0),
            cache_misses: add(|c| Some(c.cache_misses)).unwrap_or(0),
            evictions: add(|c| c.evictions),
            expirations: add(|c| c.expirations),
            rollbacks: add(|c| c.rollbacks),
            deadlocks: add(|c| c.deadlocks),
            lock_waits: add(|c| c.lock_waits),
            temp_file_bytes: add(|c| c.temp_file_bytes),
            rejected_connections: add(|c| c.rejected_connections),
        }
    }
}
