//! Opened backups: listing their contents, running queries, and exporting tables.
//!
//! An opened backup runs as a temporary instance. The `id` in the paths is that of the operation
//! that keeps it open.

use crate::{
    auth::Caller,
    body::{Json as Body, Query},
    problem::Answer,
    routes::{
        answers::{DryRunPlan, accepted, warned},
        operations::set_audit_object,
    },
    shared::ApiState,
    spreadsheet::escape_formulas,
};
use axum::{
    Extension, Json,
    body::Body as Stream,
    extract::{Path, State},
    http::{HeaderMap, header},
    response::IntoResponse,
};
use mainstay_api_types as dto;
use mainstay_control::{
    ops::restores::open_backup::OpenBackup,
    requests::restores::{
        RestoreRequest,
        open::{self, OPEN_SECONDS, RestoreSubset},
        source::time_warning,
    },
};
use mainstay_model::{Error, backup_contents::ExportFormat};

pub(crate) async fn open(
    State(shared): State<ApiState>,
    Extension(caller): Extension<Caller>,
    query: Query,
    Body(body): Body<dto::OpenBackup>,
) -> Answer {
    let dto::OpenBackup { backup, until, from_cluster, storage, table, more_tables, to, database } =
        body;
    let tables: Vec<String> = table.into_iter().chain(more_tables).collect();
    if tables.is_empty() && database.is_some() {
        return Err(
            Error::invalid("database", "choose a table of this database, or give neither").into()
        );
    }
    let subset = (!tables.is_empty()).then(|| RestoreSubset::new(database, tables));
    let request =
        RestoreRequest { backup, until, from_cluster, to, storage, ..RestoreRequest::default() };
    if query.is_true("dry_run") {
        let (_, state) =
            open::plan(&shared.app, &caller.project.id, &request, subset, OPEN_SECONDS).await?;
        let moment = state.until.map(|until| format!(", as of {until}")).unwrap_or_default();
        let summary = format!("backup {} will be opened{moment}", state.backup);
        return DryRunPlan::of::<OpenBackup>(summary).planned(&shared).await;
    }
    let (cluster, operation) =
        open::open(&shared.app, &caller.actor, &caller.project.id, &request, subset, OPEN_SECONDS)
            .await?;
    caller.on("cluster", cluster.id.as_str(), cluster.name.as_str());
    let precision_warning = time_warning(&shared.app, &cluster.engine, &request).await;
    Ok(warned(accepted(&shared, &operation, None).await?, precision_warning))
}

pub(crate) async fn contents(
    State(shared): State<ApiState>,
    Extension(caller): Extension<Caller>,
    Path(id): Path<String>,
    query: Query,
) -> Answer {
    let opened =
        open::find_opened(&shared.app, &caller.project.id, &id, query.get("database")).await?;
    Ok(Json(opened.contents(&shared.app).await?).into_response())
}

pub(crate) async fn query(
    State(shared): State<ApiState>,
    Extension(caller): Extension<Caller>,
    Path(id): Path<String>,
    Body(body): Body<dto::QueryBackup>,
) -> Answer {
    let opened =
        open::find_opened(&shared.app, &caller.project.id, &id, body.database.as_deref()).await?;
    set_audit_object(&caller, &shared.app.runner.get(&opened.operation).await?);
    Ok(Json(dto::QueryResult { text: opened.query(&shared.app, body.query).await? })
        .into_response())
}

/// Streams one table as a CSV or SQL file.
pub(crate) async fn file(
    State(shared): State<ApiState>,
    Extension(caller): Extension<Caller>,
    Path(id): Path<String>,
    request_headers: HeaderMap,
    query: Query,
) -> Answer {
    let name = query.get("name").ok_or_else(|| Error::invalid("name", "choose a table"))?;
    let format = query.word("as")?.unwrap_or(ExportFormat::Csv);
    let opened =
        open::find_opened(&shared.app, &caller.project.id, &id, query.get("database")).await?;
    set_audit_object(&caller, &shared.app.runner.get(&opened.operation).await?);
    let mut chunks = opened.export(&shared.app, name.into(), format).await?;
    // The files of the command line are for loading.
    let user_agent = request_headers.get(header::USER_AGENT);
    let is_cli = user_agent.is_some_and(|agent| agent.as_bytes().starts_with(b"Mainstay/"));
    if format == ExportFormat::Csv && !is_cli && !query.is_true("exact") {
        chunks = escape_formulas(chunks);
    }
    let extension = if format == ExportFormat::Csv { "csv" } else { "sql" };
    // The name of a table may have characters that a header or a file cannot have.
    let file_name: String = name
        .chars()
        .map(|c| if c.is_ascii_alphanumeric() || "._-".contains(c) { c } else { '_' })
        .collect();
    let headers = [
        (header::CONTENT_TYPE, "application/octet-stream".to_string()),
        (header::CONTENT_DISPOSITION, format!("attachment; filename=\"{file_name}.{extension}\"")),
    ];
    Ok((headers, Stream::from_stream(chunks)).into_response())
}
