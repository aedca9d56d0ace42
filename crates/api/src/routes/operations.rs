//! Operations.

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
use mainstay_model::{ActionKind, Error, OperationId, OptionalExtension, Result};
use mainstay_operations::{ExecutionStatus, OperationFilter, OperationView};
use std::{convert::Infallible, time::Duration};

async fn get(s: &ApiState, c: &Caller, id: &str) -> Result<OperationView> {
    let missing = || Error::no_such_id("operation", id, ActionKind::ShowOperations.action());
    let view = s
        .app
        .runner
        .get(&OperationId::parse(id).ok_or_else(missing)?)
        .await
        .optional()?
        .ok_or_else(missing)?;
    let is_here = match &view.project {
        Some(project) => project == c.project.id.as_str(),
        None => c.actor.administrator,
    };
    // A limited token does not see the backup of the source that its request has started.
    let is_hidden = c.actor.copy_scope.as_deref().is_some_and(|scope| {
        view.requested_by != scope.requester()
            || view.cluster_key.as_deref() == Some(scope.source.as_str())
    });
    if !is_here || is_hidden {
        return Err(missing());
    }
    c.on("operation", view.id.as_str(), &view.kind);
    Ok(redact_operation(&c.actor, view))
}

/// ETag of an operation: changes with its status and steps, not with its progress.
fn tag(v: &OperationView) -> String {
    etag(&(&v.id, v.status, v.steps.iter().map(|s| s.status).collect::<Vec<_>>()))
}

fn respond_with(view: OperationView) -> Answer {
    Ok(with_etag(&tag(&view), Json(views::operation(view))))
}

pub(crate) async fn list(
    State(s): State<ApiState>,
    Extension(c): Extension<Caller>,
    q: Query,
) -> Answer {
    let cluster_key = match q.get("cluster") {
        Some(name) => Some(find(&s, &c, name).await?.id.to_string()),
        None => None,
    };
    let filter = OperationFilter {
        project: Some(c.project.id.to_string()),
        cluster_key,
        kind: q.get("kind").map(String::from),
        status: q.word::<ExecutionStatus>("status")?,
        active_only: q.is_true("active"),
    };
    let paging = q.paging()?;
    let found = s.app.runner.list(filter, paging.cursor.as_deref(), paging.limit as usize).await?;
    Ok(Json(dto::List {
        items: found.items.into_iter().map(views::operation).collect(),
        next: found.next,
    })
    .into_response())
}

pub(crate) async fn show(
    State(s): State<ApiState>,
    Extension(c): Extension<Caller>,
    Path(id): Path<String>,
) -> Answer {
    let view = get(&s, &c, &id).await?;
    Ok(with_etag(&tag(&view), Json(with_remedies(&s, &c, view).await)))
}

async fn with_remedies(s: &ApiState, c: &Caller, view: OperationView) -> dto::Operation {
    let remedies = crate::remedies::for_operation(&s.app, &c.actor, &view).await;
    dto::Operation { remedies, ..views::operation(view) }
}

pub(crate) async fn events(
    State(s): State<ApiState>,
    Extension(c): Extension<Caller>,
    Path(id): Path<String>,
) -> Answer {
    let view = get(&s, &c, &id).await?;
    let stream =
        until_over(s.app.runner.watch(&view.id)).take_until(s.shutdown.clone().cancelled_owned());
    let events = stream.then(move |view| {
        let s = s.clone();
        let c = c.clone();
        async move {
            let operation = with_remedies(&s, &c, redact_operation(&c.actor, view)).await;
            Ok::<_, Infallible>(Event::default().json_data(operation).unwrap_or_default())
        }
    });
    Ok(Sse::new(events)
        .keep_alive(KeepAlive::new().interval(Duration::from_secs(15)))
        .into_response())
}

/// Includes the last state: the end of the operation, or `stuck`.
fn until_over(
    stream: impl Stream<Item = OperationView> + Send + 'static,
) -> impl Stream<Item = OperationView> + Send {
    let stream = Box::pin(stream);
    futures::stream::unfold(Some(stream), |state| async move {
        let mut stream = state?;
        let view = stream.next().await?;
        let over = view.status.is_final() || view.status == ExecutionStatus::Stuck;
        Some((view, if over { None } else { Some(stream) }))
    })
}

/// The operation for a decision. Fails if it has changed since the caller read it.
async fn chosen(s: &ApiState, c: &Caller, id: &str, headers: &HeaderMap) -> Answer<OperationId> {
    let view = get(s, c, id).await?;
    still(headers, &[&tag(&view)])?;
    Ok(view.id)
}

pub(crate) async fn cancel(
    State(s): State<ApiState>,
    Extension(c): Extension<Caller>,
    Path(id): Path<String>,
    headers: HeaderMap,
) -> Answer {
    let id = chosen(&s, &c, &id, &headers).await?;
    respond_with(s.app.runner.cancel(&id, &c.actor.name).await?)
}

pub(crate) async fn force_cancel(
    State(s): State<ApiState>,
    Extension(c): Extension<Caller>,
    Path(id): Path<String>,
    headers: HeaderMap,
) -> Answer {
    let id = chosen(&s, &c, &id, &headers).await?;
    let view = s.app.runner.force_cancel(&id, &c.actor.name).await?;
    Ok(with_etag(&tag(&view), Json(with_remedies(&s, &c, view).await)))
}

pub(crate) async fn retry(
    State(s): State<ApiState>,
    Extension(c): Extension<Caller>,
    Path(id): Path<String>,
    headers: HeaderMap,
) -> Answer {
    let id = chosen(&s, &c, &id, &headers).await?;
    respond_with(s.app.runner.retry(&id, &c.actor.name).await?)
}

pub(crate) async fn skip(
    State(s): State<ApiState>,
    Extension(c): Extension<Caller>,
    Path(id): Path<String>,
    headers: HeaderMap,
) -> Answer {
    let id = chosen(&s, &c, &id, &headers).await?;
    respond_with(s.app.runner.skip(&id, &c.actor.name).await?)
}

pub(crate) async fn abandon(
    State(s): State<ApiState>,
    Extension(c): Extension<Caller>,
    Path(id): Path<String>,
    headers: HeaderMap,
) -> Answer {
    let id = chosen(&s, &c, &id, &headers).await?;
    respond_with(s.app.runner.abandon(&id, &c.actor.name).await?)
}
