//! Operations: list and follow them, and intervene in one that runs or is stuck.

use crate::requests::{
    call::{Call, Reply, etag},
    clusters::offered_remedies,
    operation_view::{operation, redact_operation, set_audit_object},
};
use futures::{Stream, StreamExt, stream::BoxStream};
use mainstay_api_types as dto;
use mainstay_model::{ActionKind, Error, OperationId, OptionalExtension, ProjectId, Result};
use mainstay_operations::{ExecutionStatus, OperationFilter, OperationView};

pub async fn list_operations(call: Call) -> Result<dto::List<dto::Operation>> {
    let query = &call.query;
    let cluster_key = match query.get("cluster") {
        Some(name) => Some(call.cluster(name).await?.id.to_string()),
        None => None,
    };
    let filter = OperationFilter {
        project: Some(call.project.id.to_string()),
        cluster_key,
        kind: query.get("kind").map(String::from),
        status: query.word::<ExecutionStatus>("status")?,
        active_only: query.is_true("active"),
    };
    let paging = query.paging()?;
    let page =
        call.app.runner.list(filter, paging.cursor.as_deref(), paging.limit as usize).await?;
    Ok(dto::List { items: page.items.into_iter().map(operation).collect(), next: page.next })
}

pub async fn show_operation(call: Call, id: String) -> Result<Reply> {
    let view = find(&call, &id).await?;
    Reply::tagged(operation_etag(&view), with_remedies(&call, view).await)
}

/// Streams the operation whenever it changes.
pub async fn watch(call: Call, id: &str) -> Result<BoxStream<'static, dto::Operation>> {
    let id = find(&call, id).await?.id;
    let changes = until_ended(call.app.runner.watch(&id));
    let views = changes.then(move |view| {
        let call = call.clone();
        async move { with_remedies(&call, redact_operation(&call.actor, view)).await }
    });
    Ok(views.boxed())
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

pub async fn cancel_operation(call: Call, id: String) -> Result<Reply> {
    let id = find_unchanged(&call, &id).await?;
    reply(call.app.runner.cancel(&id, &call.actor.name).await?)
}

pub async fn force_cancel_operation(call: Call, id: String) -> Result<Reply> {
    let id = find_unchanged(&call, &id).await?;
    let view = call.app.runner.force_cancel(&id, &call.actor.name).await?;
    Reply::tagged(operation_etag(&view), with_remedies(&call, view).await)
}

pub async fn retry_operation(call: Call, id: String) -> Result<Reply> {
    let id = find_unchanged(&call, &id).await?;
    reply(call.app.runner.retry(&id, &call.actor.name).await?)
}

pub async fn skip_operation(call: Call, id: String) -> Result<Reply> {
    let id = find_unchanged(&call, &id).await?;
    reply(call.app.runner.skip(&id, &call.actor.name).await?)
}

pub async fn abandon_operation(call: Call, id: String) -> Result<Reply> {
    let id = find_unchanged(&call, &id).await?;
    reply(call.app.runner.abandon(&id, &call.actor.name).await?)
}

/// Finds an operation that the caller may see, and redacts it for a token that is limited to
/// copies. Only administrators see operations without a project, and those of the system cluster.
async fn find(call: &Call, id: &str) -> Result<OperationView> {
    let missing = || Error::no_such_id("operation", id, ActionKind::ShowOperations.action());
    let view = call
        .app
        .runner
        .get(&OperationId::parse(id).ok_or_else(missing)?)
        .await
        .optional()?
        .ok_or_else(missing)?;
    let is_in_project = match &view.project {
        Some(project) if project != ProjectId::SYSTEM.as_str() => {
            project == call.project.id.as_str()
        }
        _ => call.actor.administrator,
    };
    // A limited token does not see the backup of the source that its request has started.
    let is_hidden = call.actor.copy_scope.as_deref().is_some_and(|scope| {
        view.requested_by != scope.requester()
            || view.cluster_key.as_deref() == Some(scope.source.as_str())
    });
    if !is_in_project || is_hidden {
        return Err(missing());
    }
    set_audit_object(call, &view);
    Ok(redact_operation(&call.actor, view))
}

/// Returns the ID of the operation. Fails if the operation has changed since the caller read it.
async fn find_unchanged(call: &Call, id: &str) -> Result<OperationId> {
    let view = find(call, id).await?;
    call.require_unchanged(&[&operation_etag(&view)])?;
    Ok(view.id)
}

/// ETag of an operation: changes with its status and steps, not with its progress.
fn operation_etag(view: &OperationView) -> String {
    etag(&(&view.id, view.status, view.steps.iter().map(|step| step.status).collect::<Vec<_>>()))
}

fn reply(view: OperationView) -> Result<Reply> {
    Reply::tagged(operation_etag(&view), operation(view))
}

async fn with_remedies(call: &Call, view: OperationView) -> dto::Operation {
    let remedies = offered_remedies::for_operation(&call.app, &call.actor, &view).await;
    dto::Operation { remedies, ..operation(view) }
}
