//! The logs of a node's server.

use crate::{
    auth::Caller,
    body::Query,
    endpoint::{Endpoint, Method::*, Noun, VIEWER},
    problem::Answer,
    routes::on_cluster::find,
    shared::Shared,
};
use axum::{
    Extension, Json,
    body::Body,
    extract::{Path, State},
    http::header,
    response::IntoResponse,
};
use mainstay_api_types as dto;
use mainstay_control::requests::inspect;
use mainstay_model::{Result, server_log::LogFilter};

const FILTER: &[(&str, &str)] = &[
    ("grep", "Only entries that contain this text, in upper or lower case."),
    ("since", "Only entries from this time on."),
    ("until", "Only entries up to this time."),
    ("severity", "Only entries of this or a higher severity: `info`, `warning` or `error`."),
    ("slow", "`true`: only slow queries or commands."),
];

pub fn routes() -> Noun {
    let paging = [
        ("lines", "Number of entries, 1 to 5000. Default: 100."),
        ("cursor", "Only entries written since the reply that had this `cursor`."),
    ];
    let show_route = Endpoint::new(Get, "/clusters/{id}/nodes/{node}/logs", "showLogs", "Search the logs of a node", VIEWER);
    let download_route =
        Endpoint::new(Get, "/clusters/{id}/nodes/{node}/logs/download", "downloadLogs", "Download the logs of a node", VIEWER);
    Noun::new("logs")
        .route(show_route.reply::<dto::Logs>().query(&paging).query(FILTER), show)
        .route(download_route.query(FILTER).media("application/octet-stream").audited(), download)
}

fn filter(s: &Shared, c: &Caller, q: &Query) -> Result<LogFilter> {
    Ok(LogFilter {
        grep: q.get("grep").filter(|text| !text.is_empty()).map(Into::into),
        since: q.time("since", s.app.now())?,
        until: q.time("until", s.app.now())?,
        severity: q.word("severity")?.unwrap_or_default(),
        only_slow: q.is_true("slow"),
        hides_queries: c.is_viewer(),
    })
}

async fn show(State(s): State<Shared>, Extension(c): Extension<Caller>, Path((id, node)): Path<(String, String)>, q: Query) -> Answer {
    let (cluster, limit) = (find(&s, &c, &id).await?, q.number("lines")?.unwrap_or(100));
    let (node, found) = inspect::logs(&s.app, &cluster, &node, filter(&s, &c, &q)?, limit, q.get("cursor").map(Into::into)).await?;
    let mut lines: Vec<String> = found.entries.iter().flat_map(|entry| entry.text.lines()).map(Into::into).collect();
    if FILTER.iter().all(|(name, _)| q.get(name).is_none()) && q.get("cursor").is_none() {
        lines.drain(..lines.len().saturating_sub(limit as usize));
    }
    Ok(Json(dto::Logs { node, lines, entries: found.entries, matches: found.matches, cursor: found.cursor }).into_response())
}

async fn download(State(s): State<Shared>, Extension(c): Extension<Caller>, Path((id, node)): Path<(String, String)>, q: Query) -> Answer {
    let (node, chunks) = inspect::download_logs(&s.app, &find(&s, &c, &id).await?, &node, filter(&s, &c, &q)?).await?;
    let headers = [
        (header::CONTENT_TYPE, "application/octet-stream".into()),
        (header::CONTENT_DISPOSITION, format!("attachment; filename=\"{node}.log\"")),
    ];
    Ok((headers, Body::from_stream(chunks)).into_response())
}
