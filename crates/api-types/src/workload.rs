//! Sessions and top queries.

use mainstay_model::Time;
pub use mainstay_model::{
    browse::{DataItem, DataItems, DataRows},
    objects::ClusterObjects,
    query_analysis::{
        IndexAdvice, IndexFinding, IndexProblem, NodeTrend, QueryPlan, QueryPlanStep, TrendPoint,
    },
    workload::{
        DbSession, DbSessionState, LargeItem, LargestItems, PreparedTransaction, QueryStats,
    },
};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// The client sessions of a cluster.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct DbSessions {
    /// Sessions of each node, at most 500 per node. Those that block others come first, idle ones
    /// last.
    pub sessions: Vec<DbSession>,
    /// Prepared transactions, oldest first, at most 100 per primary. They have no session.
    #[serde(default)]
    pub prepared_transactions: Vec<PreparedTransaction>,
    /// Nodes and hosts that did not answer, one sentence each.
    pub warnings: Vec<String>,
}

/// The queries that took the most time in a period, on all nodes together.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct TopQueries {
    /// At most 50 queries, by total time.
    pub queries: Vec<QueryStats>,
    /// Start of the period that the figures cover. They are recorded in steps of five minutes, so
    /// it can be before the requested start. `null` if nothing was recorded.
    #[schema(value_type = Option<String>, format = DateTime)]
    pub since: Option<Time>,
    /// End of the period that the figures cover. `null` if nothing was recorded.
    #[schema(value_type = Option<String>, format = DateTime)]
    pub until: Option<Time>,
    /// The setting that turns recording on after a restart, as `NAME=VALUE`. `null` if queries are
    /// recorded.
    pub needs_setting: Option<String>,
    /// Nodes that did not answer, one sentence each.
    pub warnings: Vec<String>,
}

/// One top query over time.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct QueryTrend {
    /// The query, with its figures in the whole period on all nodes together.
    pub query: QueryStats,
    /// The nodes that have a record of the query.
    pub nodes: Vec<NodeTrend>,
    /// Nodes that did not answer, one sentence each.
    pub warnings: Vec<String>,
}

/// Request for the plan of a top query. Both fields need the role `admin`, because a plan can
/// reveal data.
#[derive(Debug, Clone, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct ExplainQuery {
    /// One value for each of the plan's `parameters`. Numbers, `NULL`, `TRUE` and `FALSE` are taken
    /// as such, and anything else as text; single quotes around a value make it text too. Default:
    /// none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub values: Vec<String>,
    /// A statement to plan in the query's database, in place of the recorded text. Default: that
    /// text.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub statement: Option<String>,
}
