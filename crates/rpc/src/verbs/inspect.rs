//! Verbs that inspect a node's sessions, queries, data and logs.

use super::{Done, FoundQueries, Verb};
use mainstay_drivers::engine::NodePlan;
use mainstay_model::{
    NodeId, Time,
    browse::{DataItems, DataRows, PageRequest},
    server_log::{LogFilter, LogSearchResult},
    size_plan::SizePlan,
    workload::{DbSession, LargestItems, PreparedTransaction},
};
use serde::{Deserialize, Serialize};

verbs! {
    ListSessions { plan: NodePlan } -> Vec<DbSession> where on plan.id;
    /// Lists the prepared (two-phase) transactions, oldest first.
    ListPrepared { plan: NodePlan } -> Vec<PreparedTransaction> where on plan.id;
    /// Cancels the session's query, or ends the session. `false` if there is no such session.
    EndSession { plan: NodePlan, session: u64, terminates: bool } -> bool where on plan.id;
    /// The queries that took the most time in a period.
    ListTopQueries as "TopQueries" { plan: NodePlan, since: Time, until: Time } -> FoundQueries where on plan.id;
    /// Lists the largest tables or keys.
    ListLargest { plan: NodePlan } -> LargestItems where on plan.id;
    BrowseItems { plan: NodePlan, request: PageRequest } -> DataItems where on plan.id;
    BrowseRows { plan: NodePlan, request: PageRequest } -> DataRows where on plan.id;
    /// Returns the newest `limit` entries that match. With the `cursor` of an earlier reply, only
    /// entries written since then.
    SearchLogs { plan: NodePlan, filter: LogFilter, limit: u64, cursor: Option<String> } -> LogSearchResult where on plan.id;
    /// Streams all entries that match as text (chunks).
    DownloadLogs { plan: NodePlan, filter: LogFilter } -> Done where on plan.id;
    /// An error unless the data of the running node, and the settings of its plan, fit into a node
    /// of this size.
    CheckSize { plan: NodePlan, size: SizePlan } -> Done where on plan.id;
}
