//! Checks of every request (host, origin, authentication, permissions, idempotency) and common
//! response headers.
//!
//! A request passes these functions in order: `outermost` (host and origin), `guard` (finds the
//! route), `guarded` (audit log), `admit` (all other checks), and then its handler.

use crate::{
    Endpoint, RouteAccess,
    audit::{self, AuditOutcome, AuditedRequest},
    auth, body, dashboard, docs, endpoint, exposition, feed, idempotency, limits, problem,
    rate::counted,
    redaction::{self, Disclosure},
    revocation,
    shared::{ApiState, BASE},
    table,
    tls::Peer,
};
use axum::{
    Router,
    body::Body,
    extract::{ConnectInfo, MatchedPath, Request, State},
    http::{HeaderMap, HeaderValue, Method, header, request::Parts},
    middleware::{Next, from_fn_with_state},
    response::{IntoResponse, Response},
    routing::get,
};
use futures::FutureExt;
use mainstay_control::{
    Actor,
    requests::{
        call::{Call, Query, Visitor},
        hosts::disks,
        people::{lookup, projects},
    },
};
use mainstay_model::{AuditEntry, Error, ErrorCode, ErrorKind, OperationId, Result};
use std::{
    collections::HashMap,
    net::{IpAddr, Ipv4Addr},
    panic::AssertUnwindSafe,
    sync::Arc,
};

/// Routes by method and path template.
struct Table(HashMap<(Method, String), Endpoint>);

impl Table {
    /// A route that is not in the table is refused for everybody.
    fn row(&self, method: &Method, template: &str) -> Result<&Endpoint> {
        let method = if method == Method::HEAD { Method::GET } else { method.clone() };
        let missing = || Error::forbidden("no permissions are defined for this route");
        self.0.get(&(method, template.to_string())).ok_or_else(missing)
    }
}

#[derive(Clone)]
struct GuardState {
    shared: ApiState,
    table: Arc<Table>,
}

pub fn router(shared: ApiState) -> Router {
    let endpoints = table::nouns().into_iter().flat_map(|noun| noun.endpoints);
    let table =
        Table(endpoints.map(|e| ((e.http_method(), format!("{BASE}{}", e.path)), e)).collect());
    let guarded = GuardState { shared: shared.clone(), table: Arc::new(table) };
    let api = table::router().route_layer(from_fn_with_state(guarded, guard));
    Router::new()
        .nest(BASE, api)
        .merge(docs::router())
        .route("/metrics", get(exposition::show))
        .route("/healthz", get(async || "ok\n"))
        .route("/readyz", get(ready))
        .merge(dashboard::router())
        .method_not_allowed_fallback(async || {
            problem::Fault(Error::new(
                ErrorKind::Invalid,
                ErrorCode::MethodNotAllowed,
                "this route does not support the method; see /api/docs",
            ))
        })
        .layer(from_fn_with_state(shared.clone(), outermost))
        .with_state(shared)
}

/// Ready when operations of the previous process are resumed and both the store and the agent
/// respond.
async fn ready(State(shared): State<ApiState>) -> problem::Answer<&'static str> {
    shared.app.leadership.require_active().map_err(|e| Error::unavailable(e.code.clone(), e))?;
    if !shared.app.runner.has_recovered() {
        let message = "operations of the previous process are being resumed; try again in a moment";
        return Err(Error::unavailable(ErrorCode::Recovering, message).into());
    }
    projects::list(&shared.app).await?;
    shared.app.agent.call(&mainstay_rpc::verbs::ListRouteStatuses {}).await?;
    Ok("ready\n")
}

// ---- every answer ----

const SECURITY_HEADERS: [(&str, &str); 5] = [
    ("x-content-type-options", "nosniff"),
    (
        "content-security-policy",
        "default-src 'self'; frame-ancestors 'none'; base-uri 'none'; form-action 'self'",
    ),
    ("cross-origin-opener-policy", "same-origin"),
    ("referrer-policy", "no-referrer"),
    ("cross-origin-resource-policy", "same-origin"),
];

/// Checks the host and the origin of every request. It turns errors into problem documents,
/// removes sensitive text, and adds the request ID and the security headers to every response.
async fn outermost(State(shared): State<ApiState>, request: Request, next: Next) -> Response {
    let id = hex::encode(rand::random::<[u8; 8]>());
    let answer = match shared.hosts.check(request.method(), request.uri(), request.headers()) {
        Ok(()) => next.run(request).await,
        Err(e) => {
            let peer = peer_of(&request);
            let is_recorded = shared.strangers.note(counted(peer)).is_none();
            let entry = is_recorded.then(|| audit::turned_away(&shared.app, &request, peer, &e));
            turned_away(&shared, entry, e).await
        }
    };
    let disclosure = answer.extensions().get::<Disclosure>().copied().unwrap_or_default();
    let mut response = disclosure.apply(problem::render(answer, &id)).await;
    let headers = response.headers_mut();
    for (name, value) in SECURITY_HEADERS {
        // The dashboard sets its own policy.
        headers.entry(name).or_insert(HeaderValue::from_static(value));
    }
    headers.entry(header::CACHE_CONTROL).or_insert(HeaderValue::from_static("no-store"));
    if let Ok(value) = HeaderValue::from_str(&id) {
        headers.insert("x-request-id", value);
    }
    response
}

/// Writes the audit entry of a request with a wrong host or origin, and returns the refusal.
/// `entry` is `None` if the address has sent too many such requests to record them all.
async fn turned_away(shared: &ApiState, entry: Option<AuditEntry>, e: Error) -> Response {
    let Some(entry) = entry else { return error_response(e) };
    match audit::append(&shared.app, &entry).await {
        Ok(()) => error_response(e),
        Err(write_error) => {
            error_response(write_error.context("the refusal could not be written to the audit log"))
        }
    }
}

fn peer_of(request: &Request) -> IpAddr {
    request
        .extensions()
        .get::<ConnectInfo<Peer>>()
        .map_or(IpAddr::V4(Ipv4Addr::LOCALHOST), |c| c.0.0.ip())
}

// ---- every route of the API ----

/// Finds the route's entry in the table, and handles the request. Runs in a separate task, so that
/// a client that disconnects leaves neither a missing audit log entry nor an idempotency key in
/// progress.
async fn guard(
    State(guard_state): State<GuardState>,
    matched: MatchedPath,
    request: Request,
    next: Next,
) -> Response {
    let work = async move {
        let endpoint = match guard_state.table.row(request.method(), matched.as_str()) {
            Ok(endpoint) => endpoint,
            Err(e) => return error_response(e),
        };
        guarded(&guard_state.shared, endpoint, request, next).await
    };
    tokio::spawn(work).await.unwrap_or_else(|e| {
        error_response(Error::internal(format!("a handler did not end well: {e}")))
    })
}

/// Handles the request, and writes its audit entry before the response is sent. A successful dry
/// run is not recorded.
async fn guarded(shared: &ApiState, endpoint: &Endpoint, request: Request, next: Next) -> Response {
    let peer = peer_of(&request);
    let mut audited = AuditedRequest::new(endpoint, request.uri().path(), peer);
    let (parts, content) = request.into_parts();
    let response =
        admit(shared, &mut audited, parts, content, next).await.unwrap_or_else(error_response);
    let response = crate::remedies::add_to_refusal(&shared.app, &audited, response).await;
    let mut response = revocation::while_allowed(&shared.app, &audited, response);
    let disclosure = Disclosure::for_response(&audited, &response);
    response.extensions_mut().insert(disclosure);
    let is_accepted_dry_run = audited.is_dry_run && response.status().is_success();
    // Unauthenticated clients cannot fill the audit log: only the first requests of a flood are
    // recorded.
    let is_anonymous = audited.actor.is_none() && audited.became.get().is_none();
    let is_flood =
        endpoint.audited && is_anonymous && shared.strangers.note(counted(peer)).is_some();
    if !endpoint.audited || is_accepted_dry_run || is_flood {
        return redaction::redact_refusal(audited.actor.as_ref(), response);
    }
    let outcome = AuditOutcome::of(&audited, &response);
    match audit::write(&shared.app, &audited, outcome).await {
        Ok(()) => redaction::redact_refusal(audited.actor.as_ref(), response),
        Err(e) => error_response(e.context("the request could not be written to the audit log")),
    }
}

/// Authenticates, authorizes and validates the request, and then runs its handler. It adds what
/// becomes known to `audited`, so that a refusal is recorded with it.
async fn admit(
    shared: &ApiState,
    audited: &mut AuditedRequest<'_>,
    mut parts: Parts,
    content: Body,
    next: Next,
) -> Result<Response> {
    let endpoint = audited.endpoint;
    let actor = match endpoint.need {
        RouteAccess::Open => {
            auth::no_forgery(&parts.method, &parts.headers)?;
            None
        }
        _ => Some(auth::authenticated(shared, &parts.method, &parts.headers, audited.peer).await?),
    };
    audited.actor = actor.clone();
    let query = body::read_query(&parts.uri)?;
    audited.is_dry_run = query.is_true("dry_run");
    audited.allows_data_loss = query.is_true("allow_data_loss");
    // Routes for any known user have no project, so their handlers get only a `Visitor`.
    let call = match actor.clone() {
        Some(actor) if !matches!(endpoint.need, RouteAccess::Known) => {
            Some(authorize(shared, audited, actor, &query, &parts.headers).await?)
        }
        _ => None,
    };
    if let Some(scope) = actor.as_ref().and_then(|actor| actor.copy_scope.as_deref())
        && !endpoint.allows_copy_tokens
    {
        return Err(scope.out_of_scope_error());
    }
    if !is_served_when_replaced(endpoint) {
        shared.app.leadership.require_active()?;
    }
    body::check_query(&query, endpoint)?;
    let bytes = if endpoint.method == endpoint::Method::Get {
        Default::default()
    } else {
        limits::read_body(content).await?
    };
    if endpoint.body.is_none() {
        body::nothing(&parts.headers, &bytes)?;
    }
    // The handler reports a body that is not JSON.
    let json = serde_json::from_slice(&bytes).unwrap_or_default();
    if !endpoint.discreet {
        audited.asked = body::shown(&json);
    }
    limits::check(&json)?;
    let key = match &actor {
        Some(actor) if parts.method == Method::POST => idempotency::key(&parts, &bytes, actor)?,
        _ => None,
    };
    parts.extensions.insert(Visitor {
        app: shared.app.clone(),
        actor,
        peer: audited.peer,
        query,
        object: audited.object.clone(),
        became: audited.became.clone(),
    });
    parts.extensions.insert(call);
    let request = Request::from_parts(parts, Body::from(bytes));
    if audited.is_dry_run {
        return Ok(run(next, request).await);
    }
    if audited.actor.is_some() && endpoint.audited && endpoint.method != endpoint::Method::Get {
        disks::make_room_for_request(&shared.app).await;
    }
    let Some(key) = key else { return Ok(run_with_version(shared, next, request).await) };
    match key.begin(&shared.app).await? {
        // A repeated response is old, so it gets no version.
        Some(answer) => Ok(answer),
        None => key.finish(&shared.app, run_with_version(shared, next, request).await).await,
    }
}

/// Whether the route still works after another control plane has taken over from this one. Users
/// can then still sign in and read.
fn is_served_when_replaced(endpoint: &Endpoint) -> bool {
    endpoint.method == endpoint::Method::Get
        || matches!(endpoint.need, RouteAccess::Open | RouteAccess::Known)
        || ["takeOver", "acknowledgeAlert"].contains(&endpoint.id.as_str())
}

/// Finds the project of the request, and fails unless the actor has the required role in it.
async fn authorize(
    shared: &ApiState,
    audited: &mut AuditedRequest<'_>,
    mut actor: Actor,
    query: &Query,
    headers: &HeaderMap,
) -> Result<Call> {
    // Routes below `/projects/{id}` have the project in their path.
    let in_path =
        audited.endpoint.path.starts_with("/projects/{id}").then(|| audited.named()).flatten();
    let operation_project = match audited.endpoint.path.starts_with("/operations/{id}")
        && query.get("project").is_none()
    {
        true => project_of_operation(shared, audited, &actor).await,
        false => None,
    };
    let named = in_path.as_deref().or(query.get("project")).or(operation_project.as_deref());
    let project = lookup::project_of_request(&shared.app, &actor, named).await?;
    actor.role = actor.role_in(&project.id).unwrap_or(actor.role);
    actor.allows_data_loss = audited.allows_data_loss;
    audited.project = Some(project.clone());
    // A limited token has no role. `admit` keeps it to the routes that allow it.
    if actor.copy_scope.is_none() {
        auth::permitted(&actor, audited.endpoint.need)?;
    }
    Ok(Call {
        app: shared.app.clone(),
        actor,
        project,
        query: query.clone(),
        if_match: if_match(headers),
        base_url: shared.base_url(headers),
        object: audited.object.clone(),
    })
}

/// The ETags in `If-Match`, without quotes. Weak ETags never match, and neither does `?`, which
/// stands for a header that is not text.
fn if_match(headers: &HeaderMap) -> Option<Vec<String>> {
    let text = headers.get(header::IF_MATCH)?.to_str().unwrap_or("?");
    Some(text.split(',').map(|etag| etag.trim().trim_matches('"').to_string()).collect())
}

/// Returns the project of the operation in the path, so that an operation can be requested by its
/// ID alone. It is `None` if the caller cannot access that project.
async fn project_of_operation(
    shared: &ApiState,
    audited: &AuditedRequest<'_>,
    actor: &Actor,
) -> Option<String> {
    let id = OperationId::parse(&audited.named()?)?;
    let project = shared.app.runner.get(&id).await.ok()?.project?;
    lookup::visible_project(&shared.app, actor, &project).await.ok().map(|p| p.id.to_string())
}

/// Runs the handler, and adds the version by which a client orders responses and events.
async fn run_with_version(shared: &ApiState, next: Next, request: Request) -> Response {
    let version = shared.feed.next_version();
    let mut response = run(next, request).await;
    response.headers_mut().insert(feed::VERSION_HEADER, HeaderValue::from(version));
    response
}

/// Runs the handler. A panic in a handler is an internal error.
async fn run(next: Next, request: Request) -> Response {
    let run = AssertUnwindSafe(next.run(request)).catch_unwind();
    run.await.unwrap_or_else(|_| error_response(Error::internal("a handler panicked")))
}

fn error_response(error: Error) -> Response {
    problem::Fault(error).into_response()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_has_no_row_is_nobodys() {
        let table = Table(
            table::nouns()
                .into_iter()
                .flat_map(|n| n.endpoints)
                .map(|e| ((e.http_method(), e.path.into()), e))
                .collect(),
        );
        assert!(table.row(&Method::GET, "/clusters").is_ok());
        assert!(table.row(&Method::HEAD, "/clusters").is_ok());
        for (method, path) in
            [(Method::GET, "/nothing"), (Method::PUT, "/clusters"), (Method::GET, "/clusters/abc")]
        {
            assert_eq!(table.row(&method, path).err().map(|e| e.kind), Some(ErrorKind::Forbidden));
        }
    }
}
