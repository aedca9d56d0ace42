//! The download of the certificate with which clients verify endpoints.

use crate::handler::Http;
use axum::{
    http::header,
    response::{IntoResponse, Response},
};
use mainstay_model::{Error, ErrorCode, ErrorKind, Result};

pub(crate) async fn show_ca_certificate(http: Http) -> Result<Response> {
    let missing = || {
        Error::new(
            ErrorKind::NotFound,
            ErrorCode::NoCa,
            "this installation has no CA certificate; the log of `mainstay up` says why",
        )
    };
    let pem = http.shared.app.options.ca_certificate.clone().ok_or_else(missing)?;
    let headers = [
        (header::CONTENT_TYPE, "application/x-pem-file"),
        (header::CONTENT_DISPOSITION, "attachment; filename=\"ca.pem\""),
    ];
    Ok((headers, pem).into_response())
}
