//! The download of a backup.

use crate::handler::Http;
use axum::{
    body::Body,
    http::header,
    response::{IntoResponse, Response},
};
use mainstay_control::requests::backups;
use mainstay_model::Result;

/// Streams the backup as one file. The file name consists of the cluster name and an ID. Nothing in
/// it needs escaping.
pub(crate) async fn download_backup(http: Http, id: String) -> Result<Response> {
    let call = http.call()?;
    let backup = backups::lookup::find(&call, &id).await?;
    let name = backups::download_file_name(&call.app, &backup).await?;
    let chunks = backups::download(&call.app, &backup).await?;
    let headers = [
        (header::CONTENT_TYPE, "application/octet-stream".to_string()),
        (header::CONTENT_DISPOSITION, format!("attachment; filename=\"{name}\"")),
    ];
    Ok((headers, Body::from_stream(chunks)).into_response())
}
