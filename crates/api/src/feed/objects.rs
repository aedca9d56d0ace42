//! Objects in the format of their routes.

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

/// Operations that may change without a notification.
pub fn active() -> OperationFilter {
    OperationFilter { active_only: true, ..OperationFilter::default() }
}

pub(crate) async fn operation(s: &ApiState, id: &OperationId) {
    let Ok(view) = s.app.runner.get(id).await else { return };
    let Some(project) = view.project.as_deref().and_then(ProjectId::parse) else { return };
    if let Ok(object) = value(views::operation(view)) {
        s.feed.put("operation", id.as_str(), &project, &object);
    }
}

/// Sends the current state of an object. If it cannot be read, the next change tries again.
pub(crate) async fn tell(s: &ApiState, noun: &str, id: &str, project: &ProjectId) {
    match object(s, noun, id, project).await {
        Ok(Some(object)) => s.feed.put(noun, id, project, &object),
        Ok(None) => {}
        Err(e) if e.kind == ErrorKind::NotFound => s.feed.remove(noun, id, project),
        Err(e) => tracing::debug!("{noun} {id} could not be shown: {e}"),
    }
}

fn value(of: impl Serialize) -> Result<Value> {
    serde_json::to_value(of).map_err(Error::internal)
}

/// All object types of the event stream. `None` for types that are not sent.
async fn object(s: &ApiState, noun: &str, id: &str, project: &ProjectId) -> Result<Option<Value>> {
    let app = &s.app;
    let shown = match noun {
        "cluster" => {
            let cluster = clusters::resolve(app, project, id).await?;
            value(views::cluster(
                clusters::as_last_seen(app, cluster).await?,
                &routes::host(s).await,
            ))?
        }
        "backup" => {
            let backup = backups::resolve(app, project, id).await?;
            let why = retention::explain(app, std::slice::from_ref(&backup)).await?.remove(0);
            value(views::backup(backup, why))?
        }
        "schedule" => {
            let schedule = schedules::resolve(app, project, id).await?;
            value(routes::schedule(schedules::view(app, schedule).await?))?
        }
        "restore" => value(views::restore(restores::resolve(app, project, id).await?))?,
        "storage" => value(views::storage(
            &mainstay_control::requests::storages::health::one_with_uploads(
                app,
                storages::resolve(app, project, id).await?,
            )
            .await?,
        ))?,
        "group" => value(views::group(groups::show(app, project, id).await?))?,
        "alert" => value(views::alert(alerts::resolve(app, project, id).await?))?,
        "notifier" => {
            let row = notifiers::resolve(app, project, id).await?;
            value(routes::notifier(notifiers::view(app, row).await?))?
        }
        "member" => value(routes::member(app, project, id).await?)?,
        _ => return Ok(None),
    };
    Ok(Some(shown))
}
