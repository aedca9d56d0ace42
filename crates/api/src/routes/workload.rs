//! Sessions, top queries, sizes and pages of live data.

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
use mainstay_control::requests::monitoring::{inspect, objects, query_analysis};
use mainstay_model::{Error, Result, Role, Time, browse::PageRequest, row_selection::RowSelection};

pub(crate) async fn sessions(
    State(s): State<ApiState>,
    Extension(c): Extension<Caller>,
    Path(id): Path<String>,
) -> Answer {
    let cluster = find(&s, &c, &id).await?;
    let (sessions, warnings) = inspect::sessions(&s.app, &cluster, c.is_viewer()).await?;
    let (prepared_transactions, left_out) =
        inspect::prepared_transactions(&s.app, &cluster).await?;
    Ok(Json(dto::DbSessions {
        sessions,
        prepared_transactions,
        warnings: [warnings, left_out].concat(),
    })
    .into_response())
}

type Session = Path<(String, String, String)>;

pub(crate) async fn cancel(
    State(s): State<ApiState>,
    Extension(c): Extension<Caller>,
    path: Session,
) -> Answer {
    end(&s, &c, path, false).await
}

pub(crate) async fn terminate(
    State(s): State<ApiState>,
    Extension(c): Extension<Caller>,
    path: Session,
) -> Answer {
    end(&s, &c, path, true).await
}

async fn end(
    s: &ApiState,
    c: &Caller,
    Path((id, node, session)): Session,
    terminates: bool,
) -> Answer {
    let cluster = find(s, c, &id).await?;
    let number = session.parse::<i64>().ok().and_then(|number| u64::try_from(number).ok());
    inspect::end_session(
        &s.app,
        &cluster,
        &node,
        number.ok_or_else(|| Error::not_found("session", &session))?,
        terminates,
    )
    .await?;
    Ok(StatusCode::NO_CONTENT.into_response())
}

fn period(q: &Query, now: Time) -> Result<(Time, Time)> {
    let until = q.time("until", now)?.map_or(now, |until| until.min(now));
    let since = q.time("since", now)?.unwrap_or(until.plus_seconds(-3600));
    Ok((since, until))
}

pub(crate) async fn top_queries(
    State(s): State<ApiState>,
    Extension(c): Extension<Caller>,
    Path(id): Path<String>,
    q: Query,
) -> Answer {
    let cluster = find(&s, &c, &id).await?;
    let period = period(&q, s.app.now())?;
    let (found, warnings) = inspect::top_queries(&s.app, &cluster, period, c.is_viewer()).await?;
    let (since, until) = found.covers.unzip();
    Ok(Json(dto::TopQueries {
        queries: found.queries,
        since,
        until,
        needs_setting: found.needs_setting,
        warnings,
    })
    .into_response())
}

pub(crate) async fn query_trend(
    State(s): State<ApiState>,
    Extension(c): Extension<Caller>,
    Path((id, query)): Path<(String, String)>,
    q: Query,
) -> Answer {
    let cluster = find(&s, &c, &id).await?;
    let period = period(&q, s.app.now())?;
    let (query, nodes, warnings) =
        query_analysis::trend(&s.app, &cluster, &query, period, c.is_viewer()).await?;
    Ok(Json(dto::QueryTrend { query, nodes, warnings }).into_response())
}

pub(crate) async fn explain(
    State(s): State<ApiState>,
    Extension(c): Extension<Caller>,
    Path((id, query)): Path<(String, String)>,
    body::Json(request): body::Json<dto::ExplainQuery>,
) -> Answer {
    let cluster = find(&s, &c, &id).await?;
    let dto::ExplainQuery { values, statement } = request;
    // The plan for a value tells whether a row has it, and may show that row's other values.
    if !values.is_empty() || statement.is_some() {
        c.require(Role::Admin)?;
    }
    let may_see_data = c.require(Role::Admin).is_ok();
    let plan =
        query_analysis::explain(&s.app, &cluster, &query, statement, values, may_see_data).await?;
    Ok(Json(plan).into_response())
}

pub(crate) async fn index_advice(
    State(s): State<ApiState>,
    Extension(c): Extension<Caller>,
    Path(id): Path<String>,
) -> Answer {
    let cluster = find(&s, &c, &id).await?;
    Ok(Json(query_analysis::index_advice(&s.app, &cluster).await?).into_response())
}

pub(crate) async fn largest(
    State(s): State<ApiState>,
    Extension(c): Extension<Caller>,
    Path(id): Path<String>,
) -> Answer {
    Ok(Json(inspect::largest(&s.app, &find(&s, &c, &id).await?, c.is_viewer()).await?)
        .into_response())
}

pub(crate) async fn list_objects(
    State(s): State<ApiState>,
    Extension(c): Extension<Caller>,
    Path(id): Path<String>,
    q: Query,
) -> Answer {
    let cluster = find(&s, &c, &id).await?;
    let filter = q.get("filter").unwrap_or_default();
    Ok(Json(objects::list(&s.app, &cluster, filter).await?).into_response())
}

fn page(q: &Query, name: &str) -> PageRequest {
    PageRequest {
        database: q.get("database").map(Into::into),
        name: name.into(),
        cursor: q.get("cursor").map(Into::into),
        ..PageRequest::default()
    }
}

pub(crate) async fn items(
    State(s): State<ApiState>,
    Extension(c): Extension<Caller>,
    Path(id): Path<String>,
    q: Query,
) -> Answer {
    Ok(Json(
        inspect::items(
            &s.app,
            &find(&s, &c, &id).await?,
            page(&q, q.get("pattern").unwrap_or_default()),
        )
        .await?,
    )
    .into_response())
}

pub(crate) async fn rows(
    State(s): State<ApiState>,
    Extension(c): Extension<Caller>,
    Path(id): Path<String>,
    q: Query,
) -> Answer {
    let cluster = find(&s, &c, &id).await?;
    let name = q.get("name").ok_or_else(|| Error::invalid("name", "choose a table or key"))?;
    let selection = RowSelection::parse(
        q.get("filter").unwrap_or_default(),
        q.get("sort").unwrap_or_default(),
    )?;
    Ok(Json(inspect::rows(&s.app, &cluster, PageRequest { selection, ..page(&q, name) }).await?)
        .into_response())
}
