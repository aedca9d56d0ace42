//! Inspects the nodes of a cluster: sessions, prepared transactions, top queries, data and logs.

use crate::{
    App,
    plan::monitoring::connections::session_clients,
    requests::nodes,
    services::clusters::{self, gateways, topology},
};
use futures::future::join_all;
use mainstay_drivers::engine::NodePlan;
use mainstay_model::{
    Error, ErrorCode, ErrorKind, Result, Time,
    browse::{DataItems, DataRows, PageRequest},
    cluster::Cluster,
    node::EngineState,
    server_log::{LogEntry, LogFilter, LogSearchResult},
    workload::{DbSession, LargeItem, LargestItems, PreparedTransaction, QueryStats},
};
use mainstay_rpc::{
    ChunkStream, Verb,
    verbs::{
        BrowseItems, BrowseRows, DownloadLogs, EndSession, FoundQueries, GetNodeLogs, ListLargest,
        ListPrepared, ListSessions, ListTopQueries, SearchLogs,
    },
};

/// The most entries that one request for a log returns.
const MAX_LOG_ENTRIES: u64 = 5_000;
const TOP_QUERIES: usize = 50;

/// Sends the verb to every node that is in service. Returns the replies of those that answer,
/// primary first, and a sentence for each of the others. Fails if none answers.
pub(super) async fn call_all_nodes<V: Verb>(
    app: &App,
    cluster: &Cluster,
    verb: impl Fn(NodePlan) -> V,
) -> Result<(Vec<V::Reply>, Vec<String>)> {
    let topology = clusters::load_serving_topology(app, cluster).await?;
    let nodes: Vec<_> = topology.primary_first().filter(|node| node.phase.is_none()).collect();
    let verbs =
        nodes.iter().map(|node| topology.plan(node).map(&verb)).collect::<Result<Vec<V>>>()?;
    let mut replies = vec![];
    let mut failures = vec![];
    for (node, reply) in
        nodes.iter().zip(join_all(verbs.iter().map(|verb| app.agent.call(verb))).await)
    {
        match reply {
            Ok(reply) => replies.push(reply),
            Err(e) => failures.push((&node.name, e)),
        }
    }
    match failures.first().filter(|_| replies.is_empty()) {
        Some((_, e)) => Err(e.clone()),
        None => Ok((
            replies,
            failures.iter().map(|(node, e)| format!("{node} is left out: {}", e.message)).collect(),
        )),
    }
}

/// Lists the sessions, with warnings about nodes and hosts that did not answer.
pub async fn sessions(
    app: &App,
    cluster: &Cluster,
    hides_queries: bool,
) -> Result<(Vec<DbSession>, Vec<String>)> {
    let (replies, warnings) = call_all_nodes(app, cluster, |plan| ListSessions { plan }).await?;
    // The gateways are asked after the nodes, so that they know every session that is still open.
    let (reports, left_out) = gateways::connections(app, &cluster.id).await?;
    let clients = session_clients(&reports);
    let topology = topology::load(app, &cluster.id).await?;
    let client = |session: &DbSession| {
        let node = topology.nodes.iter().find(|node| node.name == session.node)?;
        clients.get(&(node.address.to_string(), session.peer.clone()?)).cloned()
    };
    let for_display = |session: DbSession| DbSession {
        client: client(&session),
        query: session.query.filter(|_| !hides_queries),
        ..session
    };
    Ok((replies.into_iter().flatten().map(for_display).collect(), [warnings, left_out].concat()))
}

/// Lists the prepared transactions of the primaries that answer probes, with warnings about those
/// that could not list them.
pub async fn prepared_transactions(
    app: &App,
    cluster: &Cluster,
) -> Result<(Vec<PreparedTransaction>, Vec<String>)> {
    let topology = clusters::load_serving_topology(app, cluster).await?;
    let primaries: Vec<_> = topology
        .writable()
        .filter(|node| app.observed(&node.id).state == EngineState::Ready)
        .collect();
    let mut all = vec![];
    let mut warnings = vec![];
    for node in primaries {
        match app.agent.call(&ListPrepared { plan: topology.plan(node)? }).await {
            Ok(transactions) => all.extend(transactions),
            Err(e) => warnings.push(format!(
                "the prepared transactions of {} are left out: {}",
                node.name, e.message
            )),
        }
    }
    Ok((all, warnings))
}

/// Cancels the query of a session on this node, or with `terminates` ends the session.
pub async fn end_session(
    app: &App,
    cluster: &Cluster,
    node: &str,
    session: u64,
    terminates: bool,
) -> Result<()> {
    let topology = clusters::load_serving_topology(app, cluster).await?;
    let plan = topology.plan(nodes::find(&topology, node)?)?;
    let no_session = Error::new(
        ErrorKind::NotFound,
        ErrorCode::SessionEnded,
        format!("{} has no client session {session}; it may have ended", plan.name),
    );
    // A dry run ends no session, so it needs this check to be refused too.
    if mainstay_store::dry_run::is_active()
        && app
            .agent
            .call(&ListSessions { plan: plan.clone() })
            .await?
            .iter()
            .all(|known| known.id != session)
    {
        return Err(no_session);
    }
    if app.agent.call(&EndSession { plan, session, terminates }).await? {
        Ok(())
    } else {
        Err(no_session)
    }
}

pub(super) fn validate_period(since: Time, until: Time) -> Result<()> {
    if since >= until {
        return Err(Error::invalid(
            "since",
            "the start of the period must be before its end, and in the past",
        ));
    }
    Ok(())
}

/// Returns the top queries of all nodes together, with warnings about those that did not answer.
pub async fn top_queries(
    app: &App,
    cluster: &Cluster,
    (since, until): (Time, Time),
    hides_queries: bool,
) -> Result<(FoundQueries, Vec<String>)> {
    validate_period(since, until)?;
    let (replies, warnings) =
        call_all_nodes(app, cluster, |plan| ListTopQueries { plan, since, until }).await?;
    // The period from the earliest to the latest moment that any node has figures for.
    let covers =
        replies.iter().filter_map(|reply| reply.covers).reduce(|a, b| (a.0.min(b.0), a.1.max(b.1)));
    let needs_setting = replies.iter().find_map(|reply| reply.needs_setting.clone());
    let mut queries: Vec<QueryStats> = vec![];
    for query in replies.into_iter().flat_map(|reply| reply.queries) {
        match queries.iter_mut().find(|sum| sum.id == query.id) {
            Some(sum) => sum.add(&query),
            None => {
                queries.push(QueryStats { query: query.query.filter(|_| !hides_queries), ..query })
            }
        }
    }
    queries.sort_by(|a, b| b.total_seconds.total_cmp(&a.total_seconds));
    queries.truncate(TOP_QUERIES);
    Ok((FoundQueries { queries, covers, needs_setting }, warnings))
}

/// Lists the largest tables or keys of the primary. `hides_keys` removes the names of all items but
/// tables, as the name of a key can be a secret, such as a session token.
pub async fn list_largest_items(
    app: &App,
    cluster: &Cluster,
    hides_keys: bool,
) -> Result<LargestItems> {
    let mut largest_items =
        app.agent.call(&ListLargest { plan: primary_plan(app, cluster).await? }).await?;
    largest_items
        .items
        .iter_mut()
        .filter(|item| hides_keys && item.kind != LargeItem::TABLE)
        .for_each(|item| item.name = None);
    Ok(largest_items)
}

async fn primary_plan(app: &App, cluster: &Cluster) -> Result<NodePlan> {
    crate::services::nodes::shards::require_unsharded(
        cluster,
        "its keys cannot be listed here",
        "use the terminal, or a cluster client",
    )?;
    clusters::load_serving_topology(app, cluster).await?.primary_plan()
}

pub async fn browse_items(app: &App, cluster: &Cluster, request: PageRequest) -> Result<DataItems> {
    app.agent.call(&BrowseItems { plan: primary_plan(app, cluster).await?, request }).await
}

pub async fn browse_rows(app: &App, cluster: &Cluster, request: PageRequest) -> Result<DataRows> {
    app.agent.call(&BrowseRows { plan: primary_plan(app, cluster).await?, request }).await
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

/// Returns the name of the node, and the matching entries of its log.
pub async fn logs(
    app: &App,
    cluster: &Cluster,
    node: &str,
    filter: LogFilter,
    limit: u64,
    cursor: Option<String>,
) -> Result<(String, LogSearchResult)> {
    if !(1..=MAX_LOG_ENTRIES).contains(&limit) {
        return Err(Error::invalid(
            "lines",
            format!("the number of lines must be 1 to {MAX_LOG_ENTRIES}"),
        ));
    }
    require_filterable_log(app, cluster, &filter).await?;
    let topology = topology::load(app, &cluster.id).await?;
    let node = nodes::find(&topology, node)?;
    // An attached cluster is asked only for the last lines, if the request has no filter and no
    // cursor.
    let is_plain = cursor.is_none()
        && filter == LogFilter { hides_queries: filter.hides_queries, ..LogFilter::default() };
    if is_plain && cluster.setup.attached {
        let lines = app.agent.call(&GetNodeLogs { node: node.id.clone(), lines: limit }).await?;
        let entries: Vec<_> =
            lines.into_iter().map(|text| LogEntry { text, ..LogEntry::default() }).collect();
        return Ok((
            node.name.clone(),
            LogSearchResult { matches: entries.len() as u64, entries, cursor: String::new() },
        ));
    }
    Ok((
        node.name.clone(),
        app.agent.call(&SearchLogs { plan: topology.plan(node)?, filter, limit, cursor }).await?,
    ))
}

/// Returns the name of the node, and its log as a stream.
pub async fn download_logs(
    app: &App,
    cluster: &Cluster,
    node: &str,
    filter: LogFilter,
) -> Result<(String, ChunkStream)> {
    require_filterable_log(app, cluster, &filter).await?;
    let topology = topology::load(app, &cluster.id).await?;
    let plan = topology.plan(nodes::find(&topology, node)?)?;
    Ok((plan.name.clone(), app.agent.call_streaming(&DownloadLogs { plan, filter }).await?))
}
