//! Converts an operation for the API and names it in the audit log. Also hides its details from a
//! *limited token*, which is a token that is limited to copies of clusters.

use crate::{
    Actor,
    requests::{call::Call, text_fields::optional_text},
};
use mainstay_api_types as dto;
use mainstay_model::{ActionKind, ClusterId, Error, ErrorCode, Message};
use mainstay_operations::{ExecutionStatus, OperationView};

/// Sets the operation as the object for the audit log.
pub(crate) fn set_audit_object(call: &Call, view: &OperationView) {
    let name = match &view.cluster {
        Some(subject) => format!("{} of {subject}", view.kind),
        None => view.kind.clone(),
    };
    match view.cluster_key.as_deref().and_then(ClusterId::parse) {
        Some(cluster) => call.on_part(&cluster, "operation", view.id.as_str(), &name),
        None => call.on("operation", view.id.as_str(), &name),
    }
}

pub fn operation(view: OperationView) -> dto::Operation {
    let wording = view.title().map(|title| dto::OperationWording {
        name: view.name(),
        title: title.into(),
        doing: view.doing_phrase(),
        done: view.done_phrase(),
    });
    let (failure, failure_actions, failure_times) = optional_text(view.failure_message());
    // The progress text of a migration may name the cutover command, so that is a candidate too.
    // `quoting` keeps only the actions whose command is in the text.
    let mut advised = view.actions();
    advised.extend(view.cluster.iter().map(|cluster| ActionKind::CutOver.on(cluster)));
    let Message { text: sentence, actions, times } =
        Message::quoting(view.sentence, &advised).with_times();
    let steps: Vec<_> = view.steps.into_iter().filter(|step| step.is_shown()).collect();
    let current_step = view.step.filter(|name| steps.iter().any(|step| step.name == *name));
    dto::Operation {
        wording,
        failure,
        failure_actions,
        failure_times,
        id: view.id.to_string(),
        kind: view.kind,
        cluster: view.cluster,
        status: status(view.status).into(),
        step: current_step,
        percent: view.percent,
        sentence,
        actions,
        times,
        cutover: serde_json::from_value(view.facts).ok(),
        requested_by: view.requested_by,
        created_at: view.created_at,
        finished_at: view.finished_at,
        error: view.error.map(operation_error),
        steps: steps.into_iter().map(step).collect(),
        parent: view.parent.map(|p| p.to_string()),
        output: view.output,
        point_of_no_return_passed: view.point_of_no_return_passed,
        object: None,
        remedies: vec![],
    }
}

fn operation_error(e: Error) -> dto::OperationError {
    let Message { text: message, actions, times } = Message::from(&e).with_times();
    dto::OperationError { code: e.code.to_string(), message, actions, times, kind: e.kind.into() }
}

fn step(view: mainstay_operations::StepView) -> dto::Step {
    let status = serde_json::to_value(view.status)
        .ok()
        .and_then(|v| v.as_str().map(String::from))
        .unwrap_or_default();
    let (error, error_actions, error_times) = optional_text(view.error);
    dto::Step {
        name: view.name,
        title: view.title,
        status,
        started_at: view.started_at,
        finished_at: view.finished_at,
        error,
        error_actions,
        error_times,
    }
}

fn status(execution_status: ExecutionStatus) -> dto::OperationStatus {
    match execution_status {
        ExecutionStatus::Queued => dto::OperationStatus::Queued,
        ExecutionStatus::Running => dto::OperationStatus::Running,
        ExecutionStatus::RollingBack => dto::OperationStatus::Unwinding,
        ExecutionStatus::Succeeded => dto::OperationStatus::Succeeded,
        ExecutionStatus::Failed => dto::OperationStatus::Failed,
        ExecutionStatus::Stuck => dto::OperationStatus::Stuck,
        ExecutionStatus::Cancelled => dto::OperationStatus::Cancelled,
    }
}

/// Replaces the message with a fixed one. `details_in` says where an admin finds the original.
pub fn redact_error(error: &Error, details_in: &str) -> Error {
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
