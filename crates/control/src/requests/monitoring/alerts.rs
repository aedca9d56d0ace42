//! Alerts: problems that are active now.
//!
//! Tasks report conditions as often as they like. Users are notified only when an alert is raised
//! and when it is cleared.

use crate::{
    App,
    requests::{
        call::Call,
        clusters::{offered_remedies::with_alerts, view},
        monitoring::thresholds::cluster_in_query,
    },
};
use mainstay_api_types as dto;
use mainstay_model::{AlertId, Error, ProjectId, Result, alert::Alert, error::sanitize};
use mainstay_store::{self as store, alerts::AlertFilter};

pub async fn list_alerts(call: Call) -> Result<dto::List<dto::Alert>> {
    let cluster = cluster_in_query(&call).await?.map(|cluster| cluster.id);
    let open = match call.query.get("state") {
        None | Some("open") => Some(true),
        Some("cleared") => Some(false),
        Some("all") => None,
        Some(other) => {
            let why = format!("\"{}\" is not allowed; use open, cleared or all", sanitize(other));
            return Err(Error::invalid("state", why));
        }
    };
    let filter = AlertFilter { project: Some(call.project.id.clone()), cluster, open };
    let paging = call.query.paging()?;
    let page = store::alerts::list(&mut *call.app.store.read().await?, &filter, &paging).await?;
    Ok(dto::List { items: with_alerts(&call.app, page.items).await, next: page.next })
}

pub async fn show_alert(call: Call, id: String) -> Result<Option<dto::Alert>> {
    let alert = find(&call, &id).await?;
    Ok(with_alerts(&call.app, vec![alert]).await.pop())
}

/// Finds an alert by ID, and sets it as the object for the audit log.
async fn find(call: &Call, id: &str) -> Result<Alert> {
    let alert = resolve(&call.app, &call.project.id, id).await?;
    let name = format!("{} of {}", alert.condition.kind.as_str(), alert.condition.object_name);
    match &alert.condition.cluster {
        Some(cluster) => call.on_part(cluster, "alert", alert.id.as_str(), &name),
        None => call.on("alert", alert.id.as_str(), &name),
    }
    Ok(alert)
}

pub async fn resolve(app: &App, project: &ProjectId, id: &str) -> Result<Alert> {
    let missing = || Error::no_such_id("alert", id, "`mainstay alert list`");
    let id = AlertId::parse(id).ok_or_else(missing)?;
    let alert = store::alerts::get(&mut *app.store.read().await?, &id).await?;
    if &alert.condition.project == project { Ok(alert) } else { Err(missing()) }
}

/// Records that a user has seen the alert. It stays open until its condition is over.
pub async fn acknowledge_alert(call: Call, id: String) -> Result<dto::Alert> {
    let alert = find(&call, &id).await?;
    let mut tx = call.app.store.begin_write().await?;
    let mut alert = store::alerts::get(&mut tx, &alert.id).await?;
    if alert.acknowledged_at.is_none() {
        alert.acknowledged_at = Some(call.app.now());
        alert.acknowledged_by = Some(call.actor.name.clone());
        store::alerts::update(&mut tx, &alert).await?;
    }
    store::commit(tx).await?;
    Ok(view::alert(alert))
}
