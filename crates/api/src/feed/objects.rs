//! Sends changed objects to the event stream. A noun is the name of an object type, such as
//! `cluster`.

use crate::shared::ApiState;
use mainstay_control::requests::{live_objects, operation_view::operation};
use mainstay_model::{ErrorKind, OperationId, ProjectId, Result};
use mainstay_operations::OperationFilter;

/// Returns the filter for active operations, which may change without a notification.
pub fn active() -> OperationFilter {
    OperationFilter { active_only: true, ..OperationFilter::default() }
}

/// Sends the current state of an operation, if it has a project.
pub(crate) async fn send_operation(shared: &ApiState, id: &OperationId) -> Result<()> {
    let view = shared.app.runner.get(id).await?;
    if let Some(project) = view.project.as_deref().and_then(ProjectId::parse) {
        shared.feed.put(
            "operation",
            id.as_str(),
            &project,
            &live_objects::to_json(operation(view))?,
        );
    }
    Ok(())
}

/// Sends the current state of an object, or its removal if it no longer exists.
pub(crate) async fn send(
    shared: &ApiState,
    noun: &str,
    id: &str,
    project: &ProjectId,
) -> Result<()> {
    match live_objects::load(&shared.app, noun, id, project).await {
        Ok(Some(object)) => shared.feed.put(noun, id, project, &object),
        Ok(None) => {}
        Err(e) if e.kind == ErrorKind::NotFound => shared.feed.remove(noun, id, project),
        Err(e) => return Err(e),
    }
    Ok(())
}
