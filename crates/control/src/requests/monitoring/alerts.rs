//! Alerts: problems that are active now.
//!
//! Tasks report conditions as often as they like. Users are notified only when an alert is raised
//! and when it is cleared.

use crate::{Actor, App};
use mainstay_model::{AlertId, Error, ProjectId, Result, alert::Alert};
use mainstay_store::{self as store, Page, Paging, alerts::AlertFilter};

pub async fn list(app: &App, filter: &AlertFilter, paging: &Paging) -> Result<Page<Alert>> {
    store::alerts::list(&mut *app.store.read().await?, filter, paging).await
}

pub async fn resolve(app: &App, project: &ProjectId, id: &str) -> Result<Alert> {
    let missing = || Error::no_such_id("alert", id, "`mainstay alert list`");
    let id = AlertId::parse(id).ok_or_else(missing)?;
    let alert = store::alerts::get(&mut *app.store.read().await?, &id).await?;
    if &alert.condition.project == project { Ok(alert) } else { Err(missing()) }
}

/// Records that a user has seen the alert. It stays open until its condition is over.
pub async fn acknowledge(app: &App, by: &Actor, alert: &Alert) -> Result<Alert> {
    let mut tx = app.store.begin_write().await?;
    let mut alert = store::alerts::get(&mut tx, &alert.id).await?;
    if alert.acknowledged_at.is_none() {
        alert.acknowledged_at = Some(app.now());
        alert.acknowledged_by = Some(by.name.clone());
        store::alerts::update(&mut tx, &alert).await?;
    }
    store::commit(tx).await?;
    Ok(alert)
}
