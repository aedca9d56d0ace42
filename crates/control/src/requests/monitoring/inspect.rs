//! Inspects the nodes of a cluster: sessions, prepared transactions, top queries and data.

use crate::{
    App,
    plan::monitoring::{
        connections::session_clients,
        query_text::{QuerySource, without_values},
    },
    requests::{
        call::{Call, Query},
        nodes::lookup,
    },
    services::clusters::{self, gateways, topology},
};
use futures::future::join_all;
use mainstay_api_types as dto;
use mainstay_drivers::engine::NodePlan;
use mainstay_model::{
    Error, ErrorCode, ErrorKind, Result, Time,
    browse::{DataItems, DataRows, PageRequest},
    cluster::Cluster,
    node::EngineState,
    row_selection::RowSelection,
    workload::{DbSession, LargeItem, LargestItems, PreparedTransaction, QueryStats},
};
use mainstay_rpc::{
    Verb,
    verbs::{
        BrowseItems, BrowseRows, EndSession, FoundQueries, ListLargest, ListPrepared, ListSessions,
        ListTopQueries,
    },
};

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

/// Returns what the caller may see of a query: a viewer nothing, and only an admin its values.
/// Servers leave values even in their statistics of some statements, such as the password of
/// `CREATE ROLE`.
pub(super) fn redact_query(
    call: &Call,
    query: Option<String>,
    source: QuerySource,
) -> Option<String> {
    let text = query.filter(|_| !call.is_viewer())?;
    Some(if call.may_see_data() { text } else { without_values(&text, source) })
}

/// Lists the sessions, with warnings about nodes and hosts that did not answer.
pub async fn list_db_sessions(call: Call, id: String) -> Result<dto::DbSessions> {
    let app = &call.app;
    let cluster = &call.cluster(&id).await?;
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
        query: redact_query(&call, session.query, QuerySource::Client),
        ..session
    };
    let sessions = replies.into_iter().flatten().map(for_display).collect();
    let (prepared_transactions, unlisted) = prepared_transactions(app, cluster).await?;
    let warnings = [warnings, left_out, unlisted].concat();
    Ok(dto::DbSessions { sessions, prepared_transactions, warnings })
}

/// Lists the prepared transactions of the primaries that answer probes, with warnings about those
/// that could not list them.
async fn prepared_transactions(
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

pub async fn cancel_query(call: Call, id: String, node: String, session: String) -> Result<()> {
    let terminates = false;
    end_session(&call, &id, &node, &session, terminates).await
}

pub async fn terminate_session(
    call: Call,
    id: String,
    node: String,
    session: String,
) -> Result<()> {
    let terminates = true;
    end_session(&call, &id, &node, &session, terminates).await
}

/// Cancels the query of a session on this node, or with `terminates` ends the session.
async fn end_session(
    call: &Call,
    id: &str,
    node: &str,
    session: &str,
    terminates: bool,
) -> Result<()> {
    let app = &call.app;
    let cluster = call.cluster(id).await?;
    let number = session.parse::<i64>().ok().and_then(|number| u64::try_from(number).ok());
    let session = number.ok_or_else(|| Error::not_found("session", session))?;
    let topology = clusters::load_serving_topology(app, &cluster).await?;
    let plan = topology.plan(lookup::find(&topology, node)?)?;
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

/// Returns `since` and `until`. The period ends now at the latest, and lasts an hour by default.
pub(super) fn parse_period(query: &Query, now: Time) -> Result<(Time, Time)> {
    let until = query.time("until", now)?.map_or(now, |until| until.min(now));
    let since = query.time("since", now)?.unwrap_or(until.plus_seconds(-3600));
    if since >= until {
        let why = "the start of the period must be before its end, and in the past";
        return Err(Error::invalid("since", why));
    }
    Ok((since, until))
}

pub async fn show_top_queries(call: Call, id: String) -> Result<dto::TopQueries> {
    let cluster = call.cluster(&id).await?;
    let period = parse_period(&call.query, call.app.now())?;
    let (FoundQueries { mut queries, covers, needs_setting }, warnings) =
        top_queries(&call.app, &cluster, period).await?;
    for stats in &mut queries {
        stats.query = redact_query(&call, stats.query.take(), QuerySource::Statistics);
    }
    let (since, until) = covers.unzip();
    Ok(dto::TopQueries { queries, since, until, needs_setting, warnings })
}

/// Returns the top queries of all nodes together, with warnings about those that did not answer.
pub(super) async fn top_queries(
    app: &App,
    cluster: &Cluster,
    (since, until): (Time, Time),
) -> Result<(FoundQueries, Vec<String>)> {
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
            None => queries.push(query),
        }
    }
    queries.sort_by(|a, b| b.total_seconds.total_cmp(&a.total_seconds));
    queries.truncate(TOP_QUERIES);
    Ok((FoundQueries { queries, covers, needs_setting }, warnings))
}

/// Lists the largest tables or keys of the primary. A viewer gets only the names of tables, as the
/// name of a key can be a secret, such as a session token.
pub async fn show_largest(call: Call, id: String) -> Result<LargestItems> {
    let cluster = call.cluster(&id).await?;
    let plan = primary_plan(&call.app, &cluster).await?;
    let mut largest_items = call.app.agent.call(&ListLargest { plan }).await?;
    largest_items
        .items
        .iter_mut()
        .filter(|item| call.is_viewer() && item.kind != LargeItem::TABLE)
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

fn page_request(query: &Query, name: &str) -> PageRequest {
    PageRequest {
        database: query.get("database").map(Into::into),
        name: name.into(),
        cursor: query.get("cursor").map(Into::into),
        ..PageRequest::default()
    }
}

/// Lists a page of the tables or keys that match `pattern`.
pub async fn browse_data(call: Call, id: String) -> Result<DataItems> {
    let cluster = call.cluster(&id).await?;
    let request = page_request(&call.query, call.query.get("pattern").unwrap_or_default());
    let plan = primary_plan(&call.app, &cluster).await?;
    call.app.agent.call(&BrowseItems { plan, request }).await
}

/// Returns a page of a table's rows, or of a key's value.
pub async fn browse_rows(call: Call, id: String) -> Result<DataRows> {
    let Call { app, query, .. } = &call;
    let cluster = call.cluster(&id).await?;
    let name = query.get("name").ok_or_else(|| Error::invalid("name", "choose a table or key"))?;
    let selection = RowSelection::parse(
        query.get("filter").unwrap_or_default(),
        query.get("sort").unwrap_or_default(),
    )?;
    let request = PageRequest { selection, ..page_request(query, name) };
    app.agent.call(&BrowseRows { plan: primary_plan(app, &cluster).await?, request }).await
}
