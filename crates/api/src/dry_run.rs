//! A dry run is refused whenever the request itself would be: its handler also runs without
//! `dry_run`, up to its first effect.

use crate::{Endpoint, problem, views};
use axum::{
    Json,
    body::{Body, Bytes},
    extract::Request,
    http::request::Parts,
    response::{IntoResponse, Response},
};

use mainstay_model::{Error, ErrorCode, ErrorKind, Result};
use mainstay_store::dry_run::until_effect;

pub(crate) async fn answer<F>(
    endpoint: &Endpoint,
    mut parts: Parts,
    body: Bytes,
    handler: impl Fn(Request) -> F,
) -> Result<Response>
where
    F: Future<Output = Response>,
{
    let plan = match endpoint.has_plan {
        true => handler(Request::from_parts(parts.clone(), Body::from(body.clone()))).await,
        false => immediate(endpoint),
    };
    if !plan.status().is_success() {
        return Ok(plan);
    }
    let others = parts.uri.query().unwrap_or_default().split('&').filter(|pair| !is_dry_run(pair));
    parts.uri = format!("{}?{}", parts.uri.path(), others.collect::<Vec<_>>().join("&"))
        .parse()
        .map_err(Error::internal)?;
    let real = until_effect(handler(Request::from_parts(parts, Body::from(body)))).await;
    let is_refusal = |e: &Error| {
        e.kind != ErrorKind::PreconditionRequired
            && !(endpoint.has_plan && e.code == ErrorCode::OperationInProgress)
    };
    // A plan has its own warning about another operation, which may be over when the request comes.
    Ok(real.filter(|response| problem::fault(response).is_some_and(is_refusal)).unwrap_or(plan))
}

fn is_dry_run(pair: &str) -> bool {
    let uri = format!("/?{pair}").parse();
    uri.is_ok_and(|uri| {
        crate::body::Query::read(&uri).is_ok_and(|query| query.get("dry_run").is_some())
    })
}

fn immediate(endpoint: &Endpoint) -> Response {
    Json(views::dry_run_plan("immediate", vec![endpoint.summary.into()], vec![])).into_response()
}
