//! Downloads a table of an opened backup.

use crate::{handler::Http, spreadsheet::escape_formulas};
use axum::{
    body::Body,
    http::header,
    response::{IntoResponse, Response},
};
use mainstay_control::requests::restores::open;
use mainstay_model::{Error, Result, backup_contents::ExportFormat};

/// Streams one table as a CSV or SQL file. `id` is that of the operation that keeps the backup open.
pub(crate) async fn export_table(http: Http, id: String) -> Result<Response> {
    let call = http.call()?;
    let query = &call.query;
    let name = query.get("name").ok_or_else(|| Error::invalid("name", "choose a table"))?;
    let format = query.word("as")?.unwrap_or(ExportFormat::Csv);
    let opened = open::find_audited(&call, &id, query.get("database")).await?;
    let mut chunks = opened.export(&call.app, name.into(), format).await?;
    // A CSV file from the browser may be opened in a spreadsheet, so its formulas are escaped. One
    // from the command line is meant for loading into a database, so its values stay exact.
    let user_agent = http.parts.headers.get(header::USER_AGENT);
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
    Ok((headers, Body::from_stream(chunks)).into_response())
}
