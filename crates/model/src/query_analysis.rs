//! Why a query is slow: its trend, its plan, and advice on indexes.

use crate::{Time, open_enum::OpenEnum};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// The longest statement that is planned.
pub const MAX_STATEMENT_CHARS: usize = 100_000;

/// The figures of one query on one node over time.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct NodeTrend {
    /// Name of the node.
    pub node: String,
    /// At most 300 intervals, oldest first. Nothing was recorded in a gap between two of them.
    pub points: Vec<TrendPoint>,
}

/// The figures of one query in one interval.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct TrendPoint {
    /// Start of the interval.
    #[schema(value_type = String, format = DateTime)]
    pub since: Time,
    /// End of the interval.
    #[schema(value_type = String, format = DateTime)]
    pub until: Time,
    /// Number of executions. `null` if it is unknown, because other queries took more time.
    pub calls: Option<u64>,
    /// Time of all executions together, in seconds. `null` if it is unknown.
    pub total_seconds: Option<f64>,
}

/// A statement to plan.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ExplainRequest {
    pub database: Option<String>,
    pub statement: String,
    /// Whether the text comes from the engine's statistics, which may have cut it.
    pub is_recorded: bool,
    /// One for each parameter, or none.
    pub values: Vec<String>,
    /// Whether the caller may see the values of rows, which some engines put into their plans.
    pub may_see_data: bool,
}

impl ExplainRequest {
    /// Whether Mainstay has recorded only the beginning of the statement.
    pub fn is_cut(&self) -> bool {
        self.is_recorded && self.statement.ends_with('…')
    }
}

/// How the engine would run a query. All figures are its estimates.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct QueryPlan {
    /// Name of the node that made the plan.
    pub node: String,
    /// The placeholders of the query, in the order in which `values` fills them.
    pub parameters: Vec<QueryParameter>,
    /// Whether the engine cannot plan the query without `values`. There are no steps then.
    pub needs_values: bool,
    /// The steps as a tree: each is followed by its inputs, whose `depth` is one higher.
    pub steps: Vec<QueryPlanStep>,
    /// Statements that create an index for a table that the plan reads in full.
    pub suggested_indexes: Vec<String>,
    /// How the plan may differ from what the application gets, one sentence each.
    pub notes: Vec<String>,
}

/// A placeholder in a query.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct QueryParameter {
    /// The placeholder with the text before it, such as `WHERE customer = $1`.
    pub label: String,
    /// Whether it stands for several values, which are separated by commas.
    pub is_list: bool,
}

/// One step of a query plan.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct QueryPlanStep {
    /// Level in the tree. The last step to run has 0.
    pub depth: u32,
    /// What the step does, such as `Seq Scan on orders`.
    pub operation: String,
    /// Its conditions and sort keys. `null` if it has none, or if `operation` has them.
    pub detail: Option<String>,
    /// Estimated rows, each time that the step runs. `null` if unknown.
    pub rows: Option<f64>,
    /// Its share of the estimated cost, without its inputs. `null` if the plan has no costs.
    pub cost_percent: Option<f64>,
    /// Whether it is the step with the highest share.
    pub is_costliest: bool,
}

/// What is wrong: `scanned` (a large table is often read in full), `invalid` (the build of an index
/// has failed), `duplicate` (another index serves the same queries) or `unused` (no node has read
/// the index).
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum IndexProblem {
    Scanned,
    Invalid,
    Duplicate,
    Unused,
}

/// An index that can be dropped or has to be rebuilt, or a table that may lack one.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct IndexFinding {
    /// What is wrong.
    #[schema(value_type = IndexProblem)]
    pub problem: OpenEnum<IndexProblem>,
    /// Database in which to run the statement.
    pub database: String,
    /// Name of the table.
    pub table: String,
    /// Name of the index. `null` for a scanned table.
    pub index: Option<String>,
    /// Size of the index, or of the scanned table. `null` if unknown.
    pub size_bytes: Option<u64>,
    /// For a duplicate, the index that serves its queries.
    pub covered_by: Option<String>,
    /// For a scanned table, the rows that its scans have read.
    pub rows_read: Option<u64>,
    /// For a scanned table, the IDs of top queries of the last day that name it.
    pub queries: Vec<String>,
    /// For how many seconds scans or uses were counted, on the node with the shortest time.
    pub counted_seconds: Option<u64>,
    /// The statement that solves the problem. `null` for a scanned table if the texts of its
    /// queries suggest no index; their plans may.
    pub statement: Option<String>,
}

/// The age of a node's statistics.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct StatisticsAge {
    /// Name of the node.
    pub node: String,
    /// For how many seconds it has counted scans and uses. `null` if it does not count them.
    pub counted_seconds: Option<u64>,
}

/// Indexes and tables that need attention.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct IndexAdvice {
    /// The findings by problem, largest first.
    pub findings: Vec<IndexFinding>,
    /// The age of the statistics of each node that answered.
    pub statistics: Vec<StatisticsAge>,
    /// Whether every node has told its uses. Otherwise no index is listed as unused.
    pub uses_are_known: bool,
    /// What could not be read, and what to consider before dropping an index, one sentence each.
    pub warnings: Vec<String>,
}
