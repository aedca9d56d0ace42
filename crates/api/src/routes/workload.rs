//! The handlers for sessions, top queries, sizes and pages of live data.

use crate::{
    auth::Caller,
    body::{self, Query},
    problem::Answer,
    routes::on_cluster::find,
    shared::ApiState,
};
use axum::{
    Extension, Json,
    extract::{Path, State},
    http::StatusCode,
    response::IntoResponse,
};
use mainstay_api_types as dto;
use mainstay_control::{
    plan::monitoring::query_text::{QuerySource, without_values},
    requests::monitoring::{inspect, objects, query_analysis},
};
use mainstay_model::{Error, Result, Role, Time, browse::PageRequest, row_selection::RowSelection};

/// Removes the values from a query, unless the caller may see data. Servers leave them even in their
/// statistics of some statements, such as the password of `CREATE ROLE`.
fn hide_values(caller: &Caller, query: &mut Option<String>, source: QuerySource) {
    if !caller.may_see_data() {
        *query = query.as_deref().map(|text| without_values(text, source));
    }
}

pub(crate) async fn sessions(
    State(shared): State<ApiState>,
    Extension(caller): Extension<Caller>,
    Path(id): Path<String>,
) -> Answer {
    let cluster = find(&shared, &caller, &id).await?;
    let (mut sessions, warnings) =
        inspect::sessions(&shared.app, &cluster, caller.is_viewer()).await?;
    for session in &mut sessions {
        hide_values(&caller, &mut session.query, QuerySource::Client);
    }
    let (prepared_transactions, left_out) =
        inspect::prepared_transactions(&shared.app, &cluster).await?;
    Ok(Json(dto::DbSessions {
        sessions,
        prepared_transactions,
        warnings: [warnings, left_out].concat(),
    })
    .into_response())
}

/// The cluster, the node and the number of the database session in the path.
type Session = Path<(String, String, String)>;

pub(crate) async fn cancel(
    State(shared): State<ApiState>,
    Extension(caller): Extension<Caller>,
    path: Session,
) -> Answer {
    end(&shared, &caller, path, false).await
}

pub(crate) async fn terminate(
    State(shared): State<ApiState>,
    Extension(caller): Extension<Caller>,
    path: Session,
) -> Answer {
    end(&shared, &caller, path, true).await
}

/// Cancels the session's running query, or with `terminates` closes the session.
async fn end(
    shared: &ApiState,
    caller: &Caller,
    Path((id, node, session)): Session,
    terminates: bool,
) -> Answer {
    let cluster = find(shared, caller, &id).await?;
    let number = session.parse::<i64>().ok().and_then(|number| u64::try_from(number).ok());
    inspect::end_session(
        &shared.app,
        &cluster,
        &node,
        number.ok_or_else(|| Error::not_found("session", &session))?,
        terminates,
    )
    .await?;
    Ok(StatusCode::NO_CONTENT.into_response())
}

/// Returns `since` and `until`. The period ends now at the latest, and lasts an hour by default.
fn parse_period(query: &Query, now: Time) -> Result<(Time, Time)> {
    let until = query.time("until", now)?.map_or(now, |until| until.min(now));
    let since = query.time("since", now)?.unwrap_or(until.plus_seconds(-3600));
    Ok((since, until))
}

pub(crate) async fn top_queries(
    State(shared): State<ApiState>,
    Extension(caller): Extension<Caller>,
    Path(id): Path<String>,
    query: Query,
) -> Answer {
    let cluster = find(&shared, &caller, &id).await?;
    let period = parse_period(&query, shared.app.now())?;
    let (mut report, warnings) =
        inspect::top_queries(&shared.app, &cluster, period, caller.is_viewer()).await?;
    for stats in &mut report.queries {
        hide_values(&caller, &mut stats.query, QuerySource::Statistics);
    }
    let (since, until) = report.covers.unzip();
    Ok(Json(dto::TopQueries {
        queries: report.queries,
        since,
        until,
        needs_setting: report.needs_setting,
        warnings,
    })
    .into_response())
}

pub(crate) async fn query_trend(
    State(shared): State<ApiState>,
    Extension(caller): Extension<Caller>,
    Path((id, query)): Path<(String, String)>,
    params: Query,
) -> Answer {
    let cluster = find(&shared, &caller, &id).await?;
    let period = parse_period(&params, shared.app.now())?;
    let (mut query, nodes, warnings) =
        query_analysis::trend(&shared.app, &cluster, &query, period, caller.is_viewer()).await?;
    hide_values(&caller, &mut query.query, QuerySource::Statistics);
    Ok(Json(dto::QueryTrend { query, nodes, warnings }).into_response())
}

pub(crate) async fn explain(
    State(shared): State<ApiState>,
    Extension(caller): Extension<Caller>,
    Path((id, query)): Path<(String, String)>,
    body::Json(request): body::Json<dto::ExplainQuery>,
) -> Answer {
    let cluster = find(&shared, &caller, &id).await?;
    let dto::ExplainQuery { values, statement } = request;
    // The plan for a value tells whether a row has it, and may show that row's other values.
    if !values.is_empty() || statement.is_some() {
        caller.require(Role::Admin)?;
    }
    let may_see_data = caller.may_see_data();
    let plan =
        query_analysis::explain(&shared.app, &cluster, &query, statement, values, may_see_data)
            .await?;
    Ok(Json(plan).into_response())
}

pub(crate) async fn index_advice(
    State(shared): State<ApiState>,
    Extension(caller): Extension<Caller>,
    Path(id): Path<String>,
) -> Answer {
    let cluster = find(&shared, &caller, &id).await?;
    Ok(Json(query_analysis::index_advice(&shared.app, &cluster).await?).into_response())
}

pub(crate) async fn largest(
    State(shared): State<ApiState>,
    Extension(caller): Extension<Caller>,
    Path(id): Path<String>,
) -> Answer {
    Ok(Json(
        inspect::list_largest_items(
            &shared.app,
            &find(&shared, &caller, &id).await?,
            caller.is_viewer(),
        )
        .await?,
    )
    .into_response())
}

pub(crate) async fn list_objects(
    State(shared): State<ApiState>,
    Extension(caller): Extension<Caller>,
    Path(id): Path<String>,
    query: Query,
) -> Answer {
    let cluster = find(&shared, &caller, &id).await?;
    let filter = query.get("filter").unwrap_or_default();
    Ok(Json(objects::list(&shared.app, &cluster, filter).await?).into_response())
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
pub(crate) async fn items(
    State(shared): State<ApiState>,
    Extension(caller): Extension<Caller>,
    Path(id): Path<String>,
    query: Query,
) -> Answer {
    Ok(Json(
        inspect::browse_items(
            &shared.app,
            &find(&shared, &caller, &id).await?,
            page_request(&query, query.get("pattern").unwrap_or_default()),
        )
        .await?,
    )
    .into_response())
}

/// Returns a page of a table's rows, or of a key's value.
pub(crate) async fn rows(
    State(shared): State<ApiState>,
    Extension(caller): Extension<Caller>,
    Path(id): Path<String>,
    query: Query,
) -> Answer {
    let cluster = find(&shared, &caller, &id).await?;
    let name = query.get("name").ok_or_else(|| Error::invalid("name", "choose a table or key"))?;
    let selection = RowSelection::parse(
        query.get("filter").unwrap_or_default(),
        query.get("sort").unwrap_or_default(),
    )?;
    Ok(Json(
        inspect::browse_rows(
            &shared.app,
            &cluster,
            PageRequest { selection, ..page_request(&query, name) },
        )
        .await?,
    )
    .into_response())
}
