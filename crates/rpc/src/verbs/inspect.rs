//! Verbs that inspect a node's sessions, queries, data and logs.

use super::{Done, FoundQueries, Verb};
use mainstay_drivers::engine::NodePlan;
use mainstay_model::{
    NodeId, Time,
    browse::{DataItems, DataRows, PageRequest},
    objects::ClusterObjects,
    query_analysis::{ExplainRequest, IndexAdvice, NodeTrend, QueryPlan},
    server_log::{LogFilter, LogSearchResult},
    size_plan::SizePlan,
    workload::{DbSession, LargestItems, PreparedTransaction, QueryStats},
};
use serde::{Deserialize, Serialize};

verbs! {
    /// Lists the node's client sessions, without those of Mainstay or of other nodes.
    ListSessions { plan: NodePlan } -> Vec<DbSession> where on plan.id;
    /// Lists the prepared (two-phase) transactions, oldest first.
    ListPrepared { plan: NodePlan } -> Vec<PreparedTransaction> where on plan.id;
    /// Cancels the session's query, or with `terminates` ends the session. `false` if there is no
    /// such session.
    EndSession { plan: NodePlan, session: u64, terminates: bool } -> bool where on plan.id;
    /// The queries that took the most time in a period.
    ListTopQueries as "TopQueries" { plan: NodePlan, since: Time, until: Time } -> FoundQueries where on plan.id;
    /// One top query with its figures in a period, and in each interval of it. `None` if the node
    /// has no record of the query.
    GetQueryTrend { plan: NodePlan, id: String, since: Time, until: Time } -> Option<(QueryStats, NodeTrend)> where on plan.id;
    /// Plans a statement as the cluster's user, without running it.
    GetQueryPlan { plan: NodePlan, request: ExplainRequest } -> QueryPlan where on plan.id;
    /// Judges indexes and scanned tables by this node's counters. The texts of `queries` may
    /// suggest an index for a scanned table.
    GetIndexAdvice { plan: NodePlan, queries: Vec<QueryStats> } -> IndexAdvice where on plan.id;
    /// Lists the largest tables or keys.
    ListLargest { plan: NodePlan } -> LargestItems where on plan.id;
    /// Lists the topics, queues or indices of the node's cluster that have `filter` in a name.
    ListObjects { plan: NodePlan, filter: String } -> ClusterObjects where on plan.id;
    /// Returns one page of a database's tables or keys, for the data browser.
    BrowseItems { plan: NodePlan, request: PageRequest } -> DataItems where on plan.id;
    /// Returns one page of a table's rows or a key's value, for the data browser.
    BrowseRows { plan: NodePlan, request: PageRequest } -> DataRows where on plan.id;
    /// Returns the newest `limit` entries of the node's server log that match. With the `cursor` of
    /// an earlier reply, only entries written since then.
    SearchLogs { plan: NodePlan, filter: LogFilter, limit: u64, cursor: Option<String> } -> LogSearchResult where on plan.id;
    /// Streams all entries of the node's server log that match, as text (chunks).
    DownloadLogs { plan: NodePlan, filter: LogFilter } -> Done where on plan.id;
    /// An error unless the data of the running node, and the settings of its plan, fit into a node
    /// of this size.
    CheckSize { plan: NodePlan, size: SizePlan } -> Done where on plan.id;
}
