//! Opened backups: listing their contents, running queries, and exporting tables.

use crate::{
    auth::Caller,
    body::{Json as Body, Query},
    problem::Answer,
    routes::answers::{accepted, warned},
    shared::ApiState,
};
use axum::{
    Extension, Json,
    body::Body as Stream,
    extract::{Path, State},
    http::header,
    response::IntoResponse,
};
use mainstay_api_types as dto;
use mainstay_control::requests::restores::{
    RestoreRequest,
    open::{self, OPEN_SECONDS, RestoreSubset},
    source::time_warning,
};
use mainstay_model::{Error, backup_contents::ExportFormat};

pub(crate) async fn open(
    State(s): State<ApiState>,
    Extension(c): Extension<Caller>,
    Body(b): Body<dto::OpenBackup>,
) -> Answer {
    let dto::OpenBackup { backup, until, from_cluster, storage, table, database } = b;
    if table.is_none() && database.is_some() {
        return Err(
            Error::invalid("database", "choose a table of this database, or give neither").into()
        );
    }
    let subset = table.is_some().then_some(RestoreSubset { database, table });
    let request =
        RestoreRequest { backup, until, from_cluster, storage, ..RestoreRequest::default() };
    let (cluster, operation) =
        open::open(&s.app, &c.actor, &c.project.id, &request, subset, OPEN_SECONDS).await?;
    c.on("cluster", cluster.id.as_str(), cluster.name.as_str());
    let inexact = time_warning(&s.app, &cluster.engine, &request).await;
    Ok(warned(accepted(&s, &operation, None).await?, inexact))
}

pub(crate) async fn contents(
    State(s): State<ApiState>,
    Extension(c): Extension<Caller>,
    Path(id): Path<String>,
    q: Query,
) -> Answer {
    let opened = open::opened(&s.app, &c.project.id, &id, q.get("database")).await?;
    Ok(Json(opened.contents(&s.app).await?).into_response())
}

pub(crate) async fn query(
    State(s): State<ApiState>,
    Extension(c): Extension<Caller>,
    Path(id): Path<String>,
    Body(b): Body<dto::QueryBackup>,
) -> Answer {
    let opened = open::opened(&s.app, &c.project.id, &id, b.database.as_deref()).await?;
    c.on("operation", &id, "open_backup");
    Ok(Json(dto::QueryResult { text: opened.query(&s.app, b.query).await? }).into_response())
}

pub(crate) async fn file(
    State(s): State<ApiState>,
    Extension(c): Extension<Caller>,
    Path(id): Path<String>,
    q: Query,
) -> Answer {
    let name = q.get("name").ok_or_else(|| Error::invalid("name", "choose a table"))?;
    let format = q.word("as")?.unwrap_or(ExportFormat::Csv);
    let opened = open::opened(&s.app, &c.project.id, &id, q.get("database")).await?;
    c.on("operation", &id, "open_backup");
    let chunks = opened.export(&s.app, name.into(), format).await?;
    let extension = if format == ExportFormat::Csv { "csv" } else { "sql" };
    // The name of a table may have characters that a header or a file cannot have.
    let plain: String = name
        .chars()
        .map(|c| if c.is_ascii_alphanumeric() || "._-".contains(c) { c } else { '_' })
        .collect();
    let headers = [
        (header::CONTENT_TYPE, "application/octet-stream".to_string()),
        (header::CONTENT_DISPOSITION, format!("attachment; filename=\"{plain}.{extension}\"")),
    ];
    Ok((headers, Stream::from_stream(chunks)).into_response())
}
