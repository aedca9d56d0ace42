//! Removes from responses what their caller may not see.
//!
//! A message has its sensitive parts between two marks (see [`sensitive`]), and only admins get
//! those parts. A token that is limited to copies of a cluster gets no messages from engines,
//! agents and storages at all, as they can quote rows that are not masked yet, or name other
//! objects.

use crate::{
    audit::AuditedRequest,
    problem::{self, Fault},
};
use axum::{
    body::{Body, Bytes, HttpBody},
    http::{HeaderValue, header},
    response::{IntoResponse, Response},
};
use futures::TryStreamExt;
use mainstay_control::{Actor, requests::operation_view::redact_error};
use mainstay_model::{ErrorCode, ErrorKind, Role, sensitive};

/// The header with a warning about a request that has succeeded.
pub(crate) const WARNING_HEADER: &str = "x-mainstay-warning";

/// The routes whose replies are rows or keys. They stay exact, even if a value looks like a mark.
const DATA_ROUTES: [&str; 3] = ["browseData", "browseRows", "queryBackup"];

/// What happens to the sensitive text of a response. A response without this extension loses it.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum Disclosure {
    #[default]
    Hide,
    Reveal,
    Unchanged,
}

impl Disclosure {
    pub(crate) fn for_response(audited: &AuditedRequest<'_>, response: &Response) -> Disclosure {
        let is_data = DATA_ROUTES.contains(&audited.endpoint.id.as_str());
        match may_see_data(audited) {
            false => Disclosure::Hide,
            true if is_data && response.status().is_success() => Disclosure::Unchanged,
            true => Disclosure::Reveal,
        }
    }

    /// Rewrites a JSON body, each event of a stream, and the warnings. Files are not changed.
    pub(crate) async fn apply(self, response: Response) -> Response {
        if self == Disclosure::Unchanged {
            return response;
        }
        let (mut parts, body) = response.into_parts();
        if let header::Entry::Occupied(mut warnings) = parts.headers.entry(WARNING_HEADER) {
            for warning in warnings.iter_mut() {
                let text = Bytes::copy_from_slice(warning.as_bytes());
                let shown = HeaderValue::from_bytes(&self.rewrite(text, sensitive::hide));
                *warning = shown.unwrap_or(HeaderValue::from_static(sensitive::HIDDEN));
            }
        }
        let media = parts.headers.get(header::CONTENT_TYPE).and_then(|kind| kind.to_str().ok());
        let is_events = media.is_some_and(|kind| kind.starts_with("text/event-stream"));
        let is_json = media.is_some_and(|kind| kind.contains("json"));
        let is_file = parts.headers.contains_key(header::CONTENT_DISPOSITION);
        if is_events {
            // Each chunk is a whole event.
            let events = body
                .into_data_stream()
                .map_ok(move |event| self.rewrite(event, sensitive::hide_in_json));
            return Response::from_parts(parts, Body::from_stream(events));
        }
        if !is_json || is_file || body.size_hint().exact().is_none() {
            return Response::from_parts(parts, body);
        }
        let json = axum::body::to_bytes(body, usize::MAX).await.unwrap_or_default();
        let shown = self.rewrite(json.clone(), sensitive::hide_in_json);
        if shown.len() != json.len() {
            parts.headers.remove(header::CONTENT_LENGTH);
        }
        Response::from_parts(parts, Body::from(shown))
    }

    fn rewrite(self, bytes: Bytes, hide: fn(&str) -> String) -> Bytes {
        let marked = std::str::from_utf8(&bytes).ok().filter(|text| sensitive::is_marked(text));
        let rewritten = marked.map(|text| match self {
            Disclosure::Hide => hide(text),
            Disclosure::Reveal | Disclosure::Unchanged => sensitive::reveal(text),
        });
        rewritten.map_or(bytes, Bytes::from)
    }
}

/// Whether the caller is an admin of the request's project, and so may see data and passwords.
pub(crate) fn may_see_data(audited: &AuditedRequest<'_>) -> bool {
    let Some(actor) = &audited.actor else { return false };
    // The doctor's report may cover projects in which the caller has a lower role.
    let project = audited.project.as_ref().filter(|_| audited.endpoint.id != "runDoctor");
    let role = project.and_then(|project| actor.role_in(&project.id));
    actor.copy_scope.is_none()
        && (actor.administrator || role.is_some_and(|role| role.covers(Role::Admin)))
}

/// The conflicts that are shown unredacted, as they are about the request or the token's own copy.
const OWN_CONFLICTS: [ErrorCode; 8] = [
    ErrorCode::ClusterCreating,
    ErrorCode::ClusterDeleted,
    ErrorCode::ClusterStopped,
    ErrorCode::DeletionProtected,
    ErrorCode::IdempotencyInProgress,
    ErrorCode::NameTaken,
    ErrorCode::NoBackup,
    ErrorCode::TooManyCopies,
];

/// Hides the reason of an error from a limited token, unless it is about the request itself. Call
/// it only after the audit log has got the whole reason.
pub fn redact_refusal(actor: Option<&Actor>, response: Response) -> Response {
    let is_limited = actor.is_some_and(|actor| actor.copy_scope.is_some());
    let Some(error) = problem::fault(&response).filter(|_| is_limited) else { return response };
    let is_about_request = match error.kind {
        ErrorKind::Malformed
        | ErrorKind::Forbidden
        | ErrorKind::NotFound
        | ErrorKind::Stale
        | ErrorKind::PreconditionRequired
        | ErrorKind::TooLarge
        | ErrorKind::Internal => true,
        ErrorKind::Invalid => error.code != ErrorCode::DoesNotFit,
        _ => OWN_CONFLICTS.contains(&error.code),
    };
    if is_about_request {
        response
    } else {
        Fault(redact_error(error, "the audit log").with_internal_detail(error)).into_response()
    }
}
