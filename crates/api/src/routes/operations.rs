//! The handlers for operations.

use crate::{
    auth::Caller,
    body::Query,
    problem::Answer,
    redaction::redact_operation,
    routes::{
        answers::{etag, still, with_etag},
        on_cluster::find,
    },
    shared::ApiState,
    views,
};
use axum::{
    Extension, Json,
    extract::{Path, State},
    http::HeaderMap,
    response::{
        IntoResponse, Sse,
        sse::{Event, KeepAlive},
    },
};
use futures::{Stream, StreamExt};
use mainstay_api_types as dto;
use mainstay_model::{ActionKind, ClusterId, Error, OperationId, OptionalExtension, Result};
use mainstay_operations::{ExecutionStatus, OperationFilter, OperationView};
use std::{convert::Infallible, time::Duration};

/// Finds an operation that the caller may see, and redacts it for a token that is limited to
/// copies. Only administrators see operations without a project.
async fn find_operation(shared: &ApiState, caller: &Caller, id: &str) -> Result<OperationView> {
    let missing = || Error::no_such_id("operation", id, ActionKind::ShowOperations.action());
    let view = shared
        .app
        .runner
        .get(&OperationId::parse(id).ok_or_else(missing)?)
        .await
        .optional()?
        .ok_or_else(missing)?;
    let is_in_project = match &view.project {
        Some(project) => project == caller.project.id.as_str(),
        None => caller.actor.administrator,
    };
    // A limited token does not see the backup of the source that its request has started.
    let is_hidden = caller.actor.copy_scope.as_deref().is_some_and(|scope| {
        view.requested_by != scope.requester()
            || view.cluster_key.as_deref() == Some(scope.source.as_str())
    });
    if !is_in_project || is_hidden {
        return Err(missing());
    }
    set_audit_object(caller, &view);
    Ok(redact_operation(&caller.actor, view))
}

/// Names the operation in the audit log, with the cluster or group that it works on.
pub(crate) fn set_audit_object(caller: &Caller, view: &OperationView) {
    let name = match &view.cluster {
        Some(subject) => format!("{} of {subject}", view.kind),
        None => view.kind.clone(),
    };
    match view.cluster_key.as_deref().and_then(ClusterId::parse) {
        Some(cluster) => caller.on_part(&cluster, "operation", view.id.as_str(), &name),
        None => caller.on("operation", view.id.as_str(), &name),
    }
}

/// ETag of an operation: changes with its status and steps, not with its progress.
fn tag(view: &OperationView) -> String {
    etag(&(&view.id, view.status, view.steps.iter().map(|step| step.status).collect::<Vec<_>>()))
}

fn respond_with(view: OperationView) -> Answer {
    Ok(with_etag(&tag(&view), Json(views::operation(view))))
}

pub(crate) async fn list(
    State(shared): State<ApiState>,
    Extension(caller): Extension<Caller>,
    query: Query,
) -> Answer {
    let cluster_key = match query.get("cluster") {
        Some(name) => Some(find(&shared, &caller, name).await?.id.to_string()),
        None => None,
    };
    let filter = OperationFilter {
        project: Some(caller.project.id.to_string()),
        cluster_key,
        kind: query.get("kind").map(String::from),
        status: query.word::<ExecutionStatus>("status")?,
        active_only: query.is_true("active"),
    };
    let paging = query.paging()?;
    let page =
        shared.app.runner.list(filter, paging.cursor.as_deref(), paging.limit as usize).await?;
    Ok(Json(dto::List {
        items: page.items.into_iter().map(views::operation).collect(),
        next: page.next,
    })
    .into_response())
}

pub(crate) async fn show(
    State(shared): State<ApiState>,
    Extension(caller): Extension<Caller>,
    Path(id): Path<String>,
) -> Answer {
    let view = find_operation(&shared, &caller, &id).await?;
    Ok(with_etag(&tag(&view), Json(with_remedies(&shared, &caller, view).await)))
}

async fn with_remedies(shared: &ApiState, caller: &Caller, view: OperationView) -> dto::Operation {
    let remedies = crate::remedies::for_operation(&shared.app, &caller.actor, &view).await;
    dto::Operation { remedies, ..views::operation(view) }
}

/// Streams the operation as a server-sent event whenever it changes.
pub(crate) async fn events(
    State(shared): State<ApiState>,
    Extension(caller): Extension<Caller>,
    Path(id): Path<String>,
) -> Answer {
    let view = find_operation(&shared, &caller, &id).await?;
    let stream = until_ended(shared.app.runner.watch(&view.id))
        .take_until(shared.shutdown.clone().cancelled_owned());
    let events = stream.then(move |view| {
        let shared = shared.clone();
        let caller = caller.clone();
        async move {
            let operation =
                with_remedies(&shared, &caller, redact_operation(&caller.actor, view)).await;
            Ok::<_, Infallible>(Event::default().json_data(operation).unwrap_or_default())
        }
    });
    Ok(Sse::new(events)
        .keep_alive(KeepAlive::new().interval(Duration::from_secs(15)))
        .into_response())
}

/// Ends the stream after the state in which the operation has ended or is `stuck`.
fn until_ended(
    stream: impl Stream<Item = OperationView> + Send + 'static,
) -> impl Stream<Item = OperationView> + Send {
    let stream = Box::pin(stream);
    futures::stream::unfold(Some(stream), |state| async move {
        let mut stream = state?;
        let view = stream.next().await?;
        let has_ended = view.status.is_final() || view.status == ExecutionStatus::Stuck;
        Some((view, if has_ended { None } else { Some(stream) }))
    })
}

/// Returns the ID of the operation. Fails if the operation has changed since the caller read it.
async fn find_unchanged(
    shared: &ApiState,
    caller: &Caller,
    id: &str,
    headers: &HeaderMap,
) -> Answer<OperationId> {
    let view = find_operation(shared, caller, id).await?;
    still(headers, &[&tag(&view)])?;
    Ok(view.id)
}

pub(crate) async fn cancel(
    State(shared): State<ApiState>,
    Extension(caller): Extension<Caller>,
    Path(id): Path<String>,
    headers: HeaderMap,
) -> Answer {
    let id = find_unchanged(&shared, &caller, &id, &headers).await?;
    respond_with(shared.app.runner.cancel(&id, &caller.actor.name).await?)
}

pub(crate) async fn force_cancel(
    State(shared): State<ApiState>,
    Extension(caller): Extension<Caller>,
    Path(id): Path<String>,
    headers: HeaderMap,
) -> Answer {
    let id = find_unchanged(&shared, &caller, &id, &headers).await?;
    let view = shared.app.runner.force_cancel(&id, &caller.actor.name).await?;
    Ok(with_etag(&tag(&view), Json(with_remedies(&shared, &caller, view).await)))
}

pub(crate) async fn retry(
    State(shared): State<ApiState>,
    Extension(caller): Extension<Caller>,
    Path(id): Path<String>,
    headers: HeaderMap,
) -> Answer {
    let id = find_unchanged(&shared, &caller, &id, &headers).await?;
    respond_with(shared.app.runner.retry(&id, &caller.actor.name).await?)
}

pub(crate) async fn skip(
    State(shared): State<ApiState>,
    Extension(caller): Extension<Caller>,
    Path(id): Path<String>,
    headers: HeaderMap,
) -> Answer {
    let id = find_unchanged(&shared, &caller, &id, &headers).await?;
    respond_with(shared.app.runner.skip(&id, &caller.actor.name).await?)
}

pub(crate) async fn abandon(
    State(shared): State<ApiState>,
    Extension(caller): Extension<Caller>,
    Path(id): Path<String>,
    headers: HeaderMap,
) -> Answer {
    let id = find_unchanged(&shared, &caller, &id, &headers).await?;
    respond_with(shared.app.runner.abandon(&id, &caller.actor.name).await?)
}
