//! The logs of a node's server.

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

fn filter(s: &ApiState, c: &Caller, q: &Query) -> Result<LogFilter> {
    Ok(LogFilter {
        grep: q.get("grep").filter(|text| !text.is_empty()).map(Into::into),
        since: q.time("since", s.app.now())?,
        until: q.time("until", s.app.now())?,
        severity: q.word("severity")?.unwrap_or_default(),
        only_slow: q.is_true("slow"),
        hides_queries: c.is_viewer(),
    })
}

pub(crate) async fn show(
    State(s): State<ApiState>,
    Extension(c): Extension<Caller>,
    Path((id, node)): Path<(String, String)>,
    q: Query,
) -> Answer {
    let cluster = find(&s, &c, &id).await?;
    let limit = q.number("lines")?.unwrap_or(100);
    let (node, found) = inspect::logs(
        &s.app,
        &cluster,
        &node,
        filter(&s, &c, &q)?,
        limit,
        q.get("cursor").map(Into::into),
    )
    .await?;
    let mut lines: Vec<String> =
        found.entries.iter().flat_map(|entry| entry.text.lines()).map(Into::into).collect();
    if LOG_FILTERS.iter().all(|(name, _)| q.get(name).is_none()) && q.get("cursor").is_none() {
        lines.drain(..lines.len().saturating_sub(limit as usize));
    }
    Ok(Json(dto::Logs {
        node,
        lines,
        entries: found.entries,
        matches: found.matches,
        cursor: found.cursor,
    })
    .into_response())
}

pub(crate) async fn download(
    State(s): State<ApiState>,
    Extension(c): Extension<Caller>,
    Path((id, node)): Path<(String, String)>,
    q: Query,
) -> Answer {
    let (node, chunks) =
        inspect::download_logs(&s.app, &find(&s, &c, &id).await?, &node, filter(&s, &c, &q)?)
            .await?;
    let headers = [
        (header::CONTENT_TYPE, "application/octet-stream".into()),
        (header::CONTENT_DISPOSITION, format!("attachment; filename=\"{node}.log\"")),
    ];
    Ok((headers, Body::from_stream(chunks)).into_response())
}
