//! Loads objects for the event stream, in the format that their own routes return.

use crate::{
    App,
    requests::{
        backups::{self, groups, retention, schedules},
        clusters,
        monitoring::{alerts, notifiers},
        people::members,
        restores,
        storages::{self, health},
    },
    services,
};
use mainstay_model::{Error, ProjectId, Result};
use serde::Serialize;
use serde_json::Value;

/// `noun` is the name of an object type, such as `cluster`. Returns `None` for a type that the event
/// stream does not send.
pub async fn load(app: &App, noun: &str, id: &str, project: &ProjectId) -> Result<Option<Value>> {
    let rendered = match noun {
        "cluster" => {
            let cluster = clusters::resolve(app, project, id).await?;
            let state = clusters::view_from_last_probes(app, cluster).await?;
            let hosts = clusters::view::all_hosts(app).await;
            to_json(clusters::view::cluster(state, &hosts))
        }
        "backup" => {
            let backup = backups::resolve(app, project, id).await?;
            let why = retention::explain(app, std::slice::from_ref(&backup)).await?.remove(0);
            to_json(backups::view::backup(backup, why))
        }
        "schedule" => {
            let schedule = schedules::resolve(app, project, id).await?;
            to_json(schedules::view(app, &schedule).await?)
        }
        "restore" => to_json(restores::view::restore(restores::resolve(app, project, id).await?)),
        "storage" => {
            let row = services::storages::resolve(app, project, id).await?;
            to_json(storages::view::storage(&health::one_with_uploads(app, row).await?))
        }
        "group" => to_json(groups::view(app, &groups::resolve(app, project, id).await?).await?),
        "alert" => to_json(clusters::view::alert(alerts::resolve(app, project, id).await?)),
        "notifier" => {
            let row = notifiers::resolve(app, project, id).await?;
            to_json(notifiers::view(app, row).await?)
        }
        "member" => to_json(members::view_by_id(app, project, id).await?),
        _ => return Ok(None),
    };
    rendered.map(Some)
}

pub fn to_json(view: impl Serialize) -> Result<Value> {
    serde_json::to_value(view).map_err(Error::internal)
}
