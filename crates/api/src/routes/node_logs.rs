//! The download of the log of a node's server.

use crate::handler::Http;
use axum::{
    body::Body,
    http::header,
    response::{IntoResponse, Response},
};
use mainstay_control::requests::monitoring::node_logs;
use mainstay_model::Result;

pub(crate) async fn download_logs(http: Http, id: String, node: String) -> Result<Response> {
    let (node, chunks) = node_logs::open_log(&http.call()?, &id, &node).await?;
    let headers = [
        (header::CONTENT_TYPE, "application/octet-stream".into()),
        (header::CONTENT_DISPOSITION, format!("attachment; filename=\"{node}.log\"")),
    ];
    Ok((headers, Body::from_stream(chunks)).into_response())
}
