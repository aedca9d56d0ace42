//! Redacts responses for tokens that are limited to copies of a cluster. Messages from engines,
//! agents and storages can quote rows that are not masked yet, or name other objects, so such a
//! token gets none of these messages.

use crate::problem::{self, Fault};
use axum::response::{IntoResponse, Response};
use mainstay_api_types as dto;
use mainstay_control::Actor;
use mainstay_model::{Error, ErrorCode, ErrorKind};
use mainstay_operations::OperationView;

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

/// Replaces the message with a fixed one. `details_in` says where an admin finds the original.
fn redact_error(error: &Error, details_in: &str) -> Error {
    let summary = match &error.code {
        ErrorCode::ScriptFailed => "the masking script failed",
        ErrorCode::OperationInProgress | ErrorCode::ClusterChanged => {
            "another operation is running, so try again later"
        }
        ErrorCode::DoesNotFit => "the plan is too small for this copy",
        _ => "the reason is hidden from a limited token",
    };
    Error::new(
        error.kind,
        error.code.clone(),
        format!("{summary}; an admin of the project finds the details in {details_in}"),
    )
}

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

/// Removes the errors, progress texts and most results of an operation for a limited token. Other
/// callers get the operation unchanged.
pub fn redact_operation(actor: &Actor, mut view: OperationView) -> OperationView {
    if actor.copy_scope.is_none() {
        return view;
    }
    for error in
        view.steps.iter_mut().filter_map(|step| step.error.as_mut()).chain(view.error.as_mut())
    {
        *error = redact_error(error, "the list of operations");
    }
    let step = view.steps.iter().find(|step| Some(&step.name) == view.step.as_ref());
    view.sentence = step.map(|step| step.title.clone()).unwrap_or_default();
    view.facts = serde_json::Value::Null;
    if let Some(output) = view.output.as_object_mut() {
        output.retain(|name, _| name == "cluster" || name == "restore");
    }
    view
}

/// Removes the reasons, notes, warnings and alerts of a cluster for a limited token. Other callers
/// get the cluster unchanged.
pub fn redact_cluster(actor: &Actor, mut cluster: dto::Cluster) -> dto::Cluster {
    if actor.copy_scope.is_none() {
        return cluster;
    }
    cluster.allow_list.iter_mut().for_each(|entry| entry.note.clear());
    for node in &mut cluster.nodes {
        (node.status_reason, node.status_reason_actions, node.status_reason_times) =
            Default::default();
    }
    dto::Cluster {
        status_reason: None,
        status_reason_actions: vec![],
        status_reason_times: vec![],
        status_alert_kinds: vec![],
        last_maintenance: None,
        host_failover: None,
        warnings: vec![],
        warning_messages: vec![],
        notes: vec![],
        note_messages: vec![],
        alerts: vec![],
        ..cluster
    }
}
