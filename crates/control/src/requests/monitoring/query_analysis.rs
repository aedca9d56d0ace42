//! Analyzes a cluster's top queries, those that took the most time: the trend and the plan of one
//! query, and advice on indexes.

use super::inspect::{call_all_nodes, parse_period, redact_query, top_queries};
use crate::{
    App,
    plan::monitoring::{index_advice::combine, query_text::QuerySource},
    requests::call::Call,
    services::clusters,
};
use mainstay_api_types as dto;
use mainstay_model::{
    Error, ErrorCode, Result, Role, Time,
    cluster::Cluster,
    query_analysis::{ExplainRequest, IndexAdvice, MAX_STATEMENT_CHARS, NodeTrend, QueryPlan},
    workload::QueryStats,
};
use mainstay_rpc::verbs::{GetIndexAdvice, GetQueryPlan, GetQueryTrend};

/// For how many days the hosts keep top queries.
const HISTORY_DAYS: i64 = 7;

pub async fn show_query_trend(call: Call, id: String, query: String) -> Result<dto::QueryTrend> {
    let cluster = call.cluster(&id).await?;
    let period = parse_period(&call.query, call.app.now())?;
    let mut found = trend(&call.app, &cluster, &query, period).await?;
    found.query.query = redact_query(&call, found.query.query.take(), QuerySource::Statistics);
    Ok(found)
}

/// The query with its figures in the period, its trend on each node that knows it, and warnings
/// about the nodes that did not answer.
async fn trend(
    app: &App,
    cluster: &Cluster,
    id: &str,
    (since, until): (Time, Time),
) -> Result<dto::QueryTrend> {
    let (replies, warnings) =
        call_all_nodes(app, cluster, |plan| GetQueryTrend { plan, id: id.into(), since, until })
            .await?;
    let (figures, nodes): (Vec<QueryStats>, Vec<NodeTrend>) = replies.into_iter().flatten().unzip();
    let sum = figures.into_iter().reduce(|mut sum, more| {
        sum.add(&more);
        sum
    });
    let Some(sum) = sum else {
        let unknown = Error::not_found("query", id)
            .with_hint("it is not among the top queries of this period");
        return Err(warnings.iter().fold(unknown, |error, warning| error.with_hint(warning)));
    };
    Ok(dto::QueryTrend { query: sum, nodes, warnings })
}

/// Plans the top query on the primary, or the request's statement in its place and in its database.
pub async fn explain_query(
    call: Call,
    id: String,
    query: String,
    request: dto::ExplainQuery,
) -> Result<QueryPlan> {
    let app = &call.app;
    let cluster = &call.cluster(&id).await?;
    let dto::ExplainQuery { values, statement } = request;
    // The plan for a value tells whether a row has it, and may show that row's other values.
    if !values.is_empty() || statement.is_some() {
        call.require(Role::Admin)?;
    }
    validate_texts(statement.as_deref(), &values)?;
    require_support(app, cluster).await?;
    let topology = clusters::load_serving_topology(app, cluster).await?;
    let primary = topology.primary()?;
    let now = app.now();
    let query = trend(app, cluster, &query, (now.plus_days(-HISTORY_DAYS), now)).await?.query;
    let request = ExplainRequest {
        database: query.database,
        is_recorded: statement.is_none(),
        statement: statement.or(query.query).unwrap_or_default(),
        values,
        may_see_data: call.may_see_data(),
    };
    let verb = GetQueryPlan { plan: topology.plan(primary)?, request };
    let mut plan = app.agent.call(&verb).await?;
    let planner = &verb.plan.accounts.user.user;
    if let Some(user) = query.user.filter(|user| user != planner) {
        plan.notes.push(format!(
            "the query ran as {user}, but is planned as {planner}, whose settings and row policies may differ"
        ));
    }
    Ok(plan)
}

fn validate_texts(statement: Option<&str>, values: &[String]) -> Result<()> {
    let texts = statement.map(|text| ("statement", text)).into_iter();
    for (field, text) in texts.chain(values.iter().map(|value| ("values", value.as_str()))) {
        if text.contains('\0') || text.chars().count() > MAX_STATEMENT_CHARS {
            let sentence =
                format!("use at most {MAX_STATEMENT_CHARS} characters, and no NUL character");
            return Err(Error::invalid(field, sentence));
        }
    }
    Ok(())
}

async fn require_support(app: &App, cluster: &Cluster) -> Result<()> {
    if app.engine_supports(&cluster.engine, "query_plans").await? {
        return Ok(());
    }
    let sentence =
        format!("the engine of cluster {} has no query plans and no index advice", cluster.name);
    Err(Error::conflict(ErrorCode::NotSupported, sentence))
}

/// Asks all nodes for advice on indexes for the top queries of the last day, and combines it. The
/// advice names the nodes that it lacks.
pub async fn show_index_advice(call: Call, id: String) -> Result<IndexAdvice> {
    let app = &call.app;
    let cluster = &call.cluster(&id).await?;
    require_support(app, cluster).await?;
    let now = app.now();
    let (top, _) = top_queries(app, cluster, (now.plus_days(-1), now)).await?;
    let (replies, mut left_out) =
        call_all_nodes(app, cluster, |plan| GetIndexAdvice { plan, queries: top.queries.clone() })
            .await?;
    let topology = clusters::load_serving_topology(app, cluster).await?;
    let answered =
        Vec::from_iter(replies.iter().flat_map(|reply| &reply.statistics).map(|age| &age.node));
    let silent = Vec::from_iter(
        topology.nodes.iter().map(|node| &node.name).filter(|name| !answered.contains(name)),
    );
    // A node that is fenced, or busy with an operation, was not asked.
    if silent.len() > left_out.len() {
        let names = Vec::from_iter(silent.iter().map(|name| name.as_str())).join(", ");
        left_out.push(format!("not every node is in service; there is no answer from {names}"));
    }
    Ok(combine(&replies, left_out))
}
