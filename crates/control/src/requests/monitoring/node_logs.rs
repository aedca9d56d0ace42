//! The logs of a node's server.

use crate::{
    App,
    requests::{call::Call, nodes::lookup::find},
    services::clusters::topology,
};
use mainstay_api_types::{self as dto, routes::parameters::LOG_FILTERS};
use mainstay_model::{
    Error, Result,
    cluster::Cluster,
    server_log::{LogEntry, LogFilter, LogSearchResult},
};
use mainstay_rpc::{
    ChunkStream,
    verbs::{DownloadLogs, GetNodeLogs, SearchLogs},
};

/// The most entries that one request for a log returns.
const MAX_LOG_ENTRIES: u64 = 5_000;

pub async fn show_logs(call: Call, id: String, node: String) -> Result<dto::Logs> {
    let Call { app, query, .. } = &call;
    let cluster = call.cluster(&id).await?;
    let limit = query.number("lines")?.unwrap_or(100);
    let filter = parse_filter(&call)?;
    let cursor = query.get("cursor").map(String::from);
    if !(1..=MAX_LOG_ENTRIES).contains(&limit) {
        let why = format!("the number of lines must be 1 to {MAX_LOG_ENTRIES}");
        return Err(Error::invalid("lines", why));
    }
    require_filterable_log(app, &cluster, &filter).await?;
    let topology = topology::load(app, &cluster.id).await?;
    let node = find(&topology, &node)?;
    // An attached cluster is one that Mainstay only backs up. Without a filter and a cursor, its
    // log is not searched: the last lines are returned as they are.
    let is_plain = cursor.is_none()
        && filter == LogFilter { hides_queries: filter.hides_queries, ..LogFilter::default() };
    let LogSearchResult { entries, matches, cursor } = if is_plain && cluster.setup.attached {
        let lines = app.agent.call(&GetNodeLogs { node: node.id.clone(), lines: limit }).await?;
        let entries: Vec<_> =
            lines.into_iter().map(|text| LogEntry { text, ..LogEntry::default() }).collect();
        LogSearchResult { matches: entries.len() as u64, entries, cursor: String::new() }
    } else {
        app.agent.call(&SearchLogs { plan: topology.plan(node)?, filter, limit, cursor }).await?
    };
    let mut lines: Vec<String> =
        entries.iter().flat_map(|entry| entry.text.lines()).map(Into::into).collect();
    // Unlike `is_plain`, this is false even for a filter parameter that has its default value.
    let is_unfiltered = LOG_FILTERS.iter().all(|(name, _)| query.get(name).is_none())
        && query.get("cursor").is_none();
    if is_unfiltered {
        // The limit has counted entries, which can have several lines. Only the last lines stay.
        lines.drain(..lines.len().saturating_sub(limit as usize));
    }
    Ok(dto::Logs { node: node.name.clone(), lines, entries, matches, cursor })
}

/// Returns the name of the node, and its log as a stream.
pub async fn open_log(call: &Call, id: &str, node: &str) -> Result<(String, ChunkStream)> {
    let app = &call.app;
    let cluster = call.cluster(id).await?;
    let filter = parse_filter(call)?;
    require_filterable_log(app, &cluster, &filter).await?;
    let topology = topology::load(app, &cluster.id).await?;
    let plan = topology.plan(find(&topology, node)?)?;
    Ok((plan.name.clone(), app.agent.call_streaming(&DownloadLogs { plan, filter }).await?))
}

fn parse_filter(call: &Call) -> Result<LogFilter> {
    let Call { app, query, .. } = call;
    Ok(LogFilter {
        grep: query.get("grep").filter(|text| !text.is_empty()).map(Into::into),
        since: query.time("since", app.now())?,
        until: query.time("until", app.now())?,
        severity: query.word("severity")?.unwrap_or_default(),
        only_slow: query.is_true("slow"),
        hides_queries: !call.may_see_data(),
    })
}

/// Fails if queries and values are to be hidden in a log whose format Mainstay does not know.
async fn require_filterable_log(app: &App, cluster: &Cluster, filter: &LogFilter) -> Result<()> {
    if !filter.hides_queries
        || (!cluster.setup.attached && app.engine_supports(&cluster.engine, "log_filters").await?)
    {
        return Ok(());
    }
    let name = &cluster.name;
    Err(Error::forbidden(format!(
        "the logs of cluster {name} need the role admin, because Mainstay cannot hide queries and data in them"
    )))
}
