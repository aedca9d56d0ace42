//! The handlers for the logs of a node's server.

use crate::{
    auth::Caller, body::Query, problem::Answer, routes::on_cluster::find, shared::ApiState,
};
use axum::{
    Extension, Json,
    body::Body,
    extract::{Path, State},
    http::header,
    response::IntoResponse,
};
use mainstay_api_types::{self as dto, routes::parameters::LOG_FILTERS};
use mainstay_control::requests::monitoring::inspect;
use mainstay_model::{Result, server_log::LogFilter};

fn parse_filter(shared: &ApiState, caller: &Caller, query: &Query) -> Result<LogFilter> {
    Ok(LogFilter {
        grep: query.get("grep").filter(|text| !text.is_empty()).map(Into::into),
        since: query.time("since", shared.app.now())?,
        until: query.time("until", shared.app.now())?,
        severity: query.word("severity")?.unwrap_or_default(),
        only_slow: query.is_true("slow"),
        hides_queries: !caller.may_see_data(),
    })
}

pub(crate) async fn show(
    State(shared): State<ApiState>,
    Extension(caller): Extension<Caller>,
    Path((id, node)): Path<(String, String)>,
    query: Query,
) -> Answer {
    let cluster = find(&shared, &caller, &id).await?;
    let limit = query.number("lines")?.unwrap_or(100);
    let (node, log_page) = inspect::logs(
        &shared.app,
        &cluster,
        &node,
        parse_filter(&shared, &caller, &query)?,
        limit,
        query.get("cursor").map(Into::into),
    )
    .await?;
    let mut lines: Vec<String> =
        log_page.entries.iter().flat_map(|entry| entry.text.lines()).map(Into::into).collect();
    let is_unfiltered = LOG_FILTERS.iter().all(|(name, _)| query.get(name).is_none())
        && query.get("cursor").is_none();
    if is_unfiltered {
        // The limit has counted entries, which can have several lines. Only the last lines stay.
        lines.drain(..lines.len().saturating_sub(limit as usize));
    }
    Ok(Json(dto::Logs {
        node,
        lines,
        entries: log_page.entries,
        matches: log_page.matches,
        cursor: log_page.cursor,
    })
    .into_response())
}

pub(crate) async fn download(
    State(shared): State<ApiState>,
    Extension(caller): Extension<Caller>,
    Path((id, node)): Path<(String, String)>,
    query: Query,
) -> Answer {
    let (node, chunks) = inspect::download_logs(
        &shared.app,
        &find(&shared, &caller, &id).await?,
        &node,
        parse_filter(&shared, &caller, &query)?,
    )
    .await?;
    let headers = [
        (header::CONTENT_TYPE, "application/octet-stream".into()),
        (header::CONTENT_DISPOSITION, format!("attachment; filename=\"{node}.log\"")),
    ];
    Ok((headers, Body::from_stream(chunks)).into_response())
}
