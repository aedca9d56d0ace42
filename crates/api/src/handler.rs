//! The one handler of all routes. It calls the route's function, shows the plan for a dry run, and
//! applies it otherwise.
//!
//! A route's row is its line in the table of routes. A [`Visitor`] is the context of any request,
//! and a [`Call`] that of a request with an authorized user or token and a project.

use crate::{
    Endpoint,
    audit::{FailedCheck, StartedOperation},
    body, limits,
    problem::Answer,
    redaction::WARNING_HEADER,
    shared::{ApiState, BASE},
};
use axum::{
    Json,
    body::Bytes,
    extract::{FromRequestParts, Path, Request, State},
    http::{HeaderValue, StatusCode, header, request::Parts},
    response::{IntoResponse, Response},
    routing::{MethodFilter, MethodRouter, on},
};
use futures::future::BoxFuture;
use mainstay_api_types::request::Method;
use mainstay_control::requests::{
    call::{Call, Content, IntoReply, Plan, Preview, Reply, Visitor},
    operation_view::{operation, redact_operation},
};
use mainstay_model::{Error, Result};
use serde::de::DeserializeOwned;
use std::collections::HashMap;

/// A request that `guard` has admitted. The functions in `routes` take it instead of a [`Call`].
#[derive(Clone)]
pub struct Http {
    pub shared: ApiState,
    pub visitor: Visitor,
    pub parts: Parts,
    path: HashMap<String, String>,
    body: Bytes,
}

impl Http {
    /// Fails on a route without a project.
    pub fn call(&self) -> Result<Call> {
        let call = self.parts.extensions.get::<Option<Call>>().cloned().flatten();
        call.ok_or_else(|| Error::internal("this route has no project"))
    }

    pub fn context<T: Context>(&self) -> Result<T> {
        T::from_http(self)
    }

    pub fn path_parameter(&self, name: &str) -> Result<String> {
        let value = self.path.get(name).cloned();
        value.ok_or_else(|| Error::internal(format!("the path has no parameter {name}")))
    }

    /// Parses the request body as `T`. The bound only checks `T` against `Body`, the type in the
    /// route's row: `T` is either `Body`, or `Option<Body>` if the route also accepts `null`.
    pub fn body<Body, T: From<Body> + DeserializeOwned>(&self) -> Result<T> {
        body::read(&self.parts.headers, &self.body)
    }
}

/// The first argument of a route's function.
pub trait Context: Sized {
    fn from_http(http: &Http) -> Result<Self>;
}

impl Context for Call {
    fn from_http(http: &Http) -> Result<Call> {
        http.call()
    }
}

impl Context for Visitor {
    fn from_http(http: &Http) -> Result<Visitor> {
        Ok(http.visitor.clone())
    }
}

impl Context for Http {
    fn from_http(http: &Http) -> Result<Http> {
        Ok(http.clone())
    }
}

/// A route's function with its arguments, before it runs.
pub enum Work {
    Plan(BoxFuture<'static, Result<Plan>>),
    Reply(BoxFuture<'static, Result<Reply>>),
    Response(BoxFuture<'static, Result<Response>>),
}

/// Reads a route's arguments from the request, and passes them to the route's function.
pub type Start = fn(&Http) -> Result<Work>;

/// What a route's function can return. The parameter `Kind` only keeps the implementation for all
/// `IntoReply` types from overlapping with the other two.
pub trait Output<Kind>: Sized {
    fn work(future: impl Future<Output = Result<Self>> + Send + 'static) -> Work;
}

impl Output<Plan> for Plan {
    fn work(future: impl Future<Output = Result<Plan>> + Send + 'static) -> Work {
        Work::Plan(Box::pin(future))
    }
}

impl<T: IntoReply> Output<Reply> for T {
    fn work(future: impl Future<Output = Result<T>> + Send + 'static) -> Work {
        Work::Reply(Box::pin(async { future.await?.into_reply() }))
    }
}

impl Output<Response> for Response {
    fn work(future: impl Future<Output = Result<Response>> + Send + 'static) -> Work {
        Work::Response(Box::pin(future))
    }
}

pub fn into_work<Kind, T: Output<Kind>>(
    future: impl Future<Output = Result<T>> + Send + 'static,
) -> Work {
    T::work(future)
}

/// What the handler needs of a route's row.
#[derive(Clone, Copy)]
struct Route {
    summary: &'static str,
    status: u16,
    start: Start,
}

pub fn method_router(endpoint: &Endpoint, start: Start) -> MethodRouter<ApiState> {
    let filter = match endpoint.method {
        Method::Get => MethodFilter::GET,
        Method::Post => MethodFilter::POST,
        Method::Put => MethodFilter::PUT,
        Method::Patch => MethodFilter::PATCH,
        Method::Delete => MethodFilter::DELETE,
    };
    let route = Route { summary: endpoint.summary, status: endpoint.status, start };
    on(filter, move |State(shared): State<ApiState>, request: Request| {
        handle(route, shared, request)
    })
}

async fn handle(route: Route, shared: ApiState, request: Request) -> Answer {
    let (mut parts, content) = request.into_parts();
    let path = match Path::from_request_parts(&mut parts, &()).await {
        Ok(Path(path)) => path,
        Err(rejection) => return Ok(rejection.into_response()),
    };
    let visitor = parts.extensions.remove::<Visitor>();
    let visitor = visitor.ok_or_else(|| Error::internal("the request was not admitted"))?;
    let body = limits::read_body(content).await?;
    let http = Http { shared, visitor, parts, path, body };
    let is_dry_run = http.visitor.query.is_true("dry_run");
    let plan = match (route.start)(&http)? {
        Work::Plan(plan) => plan.await?,
        // A function without a plan of its own gets one that shows only the route's summary.
        Work::Reply(reply) => Plan::new(Preview::new(route.summary), reply),
        Work::Response(_) if is_dry_run => {
            return Err(Error::internal("this route has no dry run").into());
        }
        Work::Response(response) => return Ok(response.await?),
    };
    if is_dry_run {
        let warnings = plan.header_warnings.clone();
        let mut response = Json(plan.dry_run(&http.shared.app).await?).into_response();
        add_warnings(&mut response, &warnings);
        return Ok(response);
    }
    respond(route, &http.visitor, plan.apply().await?).await
}

async fn respond(route: Route, visitor: &Visitor, reply: Reply) -> Answer {
    let json_type = [(header::CONTENT_TYPE, "application/json")];
    let mut response = match reply.content {
        Content::Json(_) if route.status == 204 => StatusCode::NO_CONTENT.into_response(),
        Content::Json(json) if route.status == 201 => {
            (StatusCode::CREATED, json_type, json).into_response()
        }
        Content::Json(json) => (json_type, json).into_response(),
        Content::Operation(id, object) => {
            let stored = visitor.app.runner.get(&id).await?;
            let mut view = operation(redact_operation(visitor.known()?, stored));
            let made = object.as_ref().map(|object| (object.kind.clone(), object.id.clone()));
            view.object = object;
            let location = [(header::LOCATION, format!("{BASE}/operations/{id}"))];
            let mut response = (StatusCode::ACCEPTED, location, Json(view)).into_response();
            response.extensions_mut().insert(StartedOperation { operation: id.to_string(), made });
            response
        }
    };
    if reply.is_failed_check {
        response.extensions_mut().insert(FailedCheck);
    }
    if let Some(etag) = reply.etag.and_then(|etag| format!("\"{etag}\"").parse().ok()) {
        response.headers_mut().insert(header::ETAG, etag);
    }
    add_warnings(&mut response, &reply.warnings);
    Ok(response)
}

fn add_warnings(response: &mut Response, warnings: &[String]) {
    for warning in warnings {
        // The header is not parsed as a string, because that would lose every warning with an umlaut.
        if let Ok(value) = HeaderValue::from_bytes(warning.as_bytes()) {
            response.headers_mut().append(WARNING_HEADER, value);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn warnings_in_every_language_arrive() {
        let mut response = StatusCode::OK.into_response();
        add_warnings(&mut response, &["größe".into(), "x".into()]);
        let warnings = response.headers().get_all(WARNING_HEADER);
        let found: Vec<&[u8]> = warnings.iter().map(HeaderValue::as_bytes).collect();
        assert_eq!(found, ["größe".as_bytes(), b"x"]);
    }
}
