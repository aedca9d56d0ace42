//! Loads changed objects, and sends them to the event stream in the format that their own routes
//! return. A noun is the name of an object type, such as `cluster`.

use crate::{routes, shared::ApiState, views};
use mainstay_control::{
    requests::{
        backups::{self, groups, retention, schedules},
        clusters,
        monitoring::{alerts, notifiers},
        restores,
    },
    services::storages,
};
use mainstay_model::{Error, ErrorKind, OperationId, ProjectId, Result};
use mainstay_operations::OperationFilter;
use serde::Serialize;
use serde_json::Value;

/// Returns the filter for active operations, which may change without a notification.
pub fn active() -> OperationFilter {
    OperationFilter { active_only: true, ..OperationFilter::default() }
}

/// Sends the current state of an operation, if it has a project.
pub(crate) async fn send_operation(shared: &ApiState, id: &OperationId) -> Result<()> {
    let view = shared.app.runner.get(id).await?;
    if let Some(project) = view.project.as_deref().and_then(ProjectId::parse) {
        shared.feed.put("operation", id.as_str(), &project, &to_json(views::operation(view))?);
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
    match object(shared, noun, id, project).await {
        Ok(Some(object)) => shared.feed.put(noun, id, project, &object),
        Ok(None) => {}
        Err(e) if e.kind == ErrorKind::NotFound => shared.feed.remove(noun, id, project),
        Err(e) => return Err(e),
    }
    Ok(())
}

fn to_json(view: impl Serialize) -> Result<Value> {
    serde_json::to_value(view).map_err(Error::internal)
}

/// Loads an object as JSON. Returns `None` for a type that the event stream does not send.
async fn object(
    shared: &ApiState,
    noun: &str,
    id: &str,
    project: &ProjectId,
) -> Result<Option<Value>> {
    let app = &shared.app;
    let rendered = match noun {
        "cluster" => {
            let cluster = clusters::resolve(app, project, id).await?;
            to_json(views::cluster(
                clusters::view_from_last_probes(app, cluster).await?,
                &routes::host(shared).await,
            ))?
        }
        "backup" => {
            let backup = backups::resolve(app, project, id).await?;
            let why = retention::explain(app, std::slice::from_ref(&backup)).await?.remove(0);
            to_json(views::backup(backup, why))?
        }
        "schedule" => {
            let schedule = schedules::resolve(app, project, id).await?;
            to_json(routes::schedule(schedules::view(app, schedule).await?))?
        }
        "restore" => to_json(views::restore(restores::resolve(app, project, id).await?))?,
        "storage" => to_json(views::storage(
            &mainstay_control::requests::storages::health::one_with_uploads(
                app,
                storages::resolve(app, project, id).await?,
            )
            .await?,
        ))?,
        "group" => to_json(views::group(groups::show(app, project, id).await?))?,
        "alert" => to_json(views::alert(alerts::resolve(app, project, id).await?))?,
        "notifier" => {
            let row = notifiers::resolve(app, project, id).await?;
            to_json(routes::notifier(notifiers::view(app, row).await?))?
        }
        "member" => to_json(routes::member(app, project, id).await?)?,
        _ => return Ok(None),
    };
    Ok(Some(rendered))
}
