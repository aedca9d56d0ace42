//! Tells a monitoring service that Mainstay runs. Heartbeats are not queued: a late one would say
//! nothing.

use super::deliver;
use crate::{
    App,
    plan::monitoring::{delivery, notices::Draft},
    requests::monitoring::notifiers,
    services::monitoring::{alerts, notices},
};
use mainstay_model::{Result, alert::AlertKind, notification::NotificationKind};
use mainstay_store::{
    self as store,
    notifiers::{FailureStreak, NotifierRow},
};

pub async fn all(app: &App) -> Result<()> {
    let channels = notifiers::subscribed_to(app, NotificationKind::Heartbeat).await?;
    futures::future::join_all(channels.iter().map(|row| send(app, row))).await.into_iter().collect()
}

async fn send(app: &App, row: &NotifierRow) -> Result<()> {
    let title = "heartbeat".into();
    let text = "Mainstay is running.".into();
    let draft = Draft {
        kind: NotificationKind::Heartbeat,
        cluster: None,
        object_kind: "notifier",
        object: row.id.to_string(),
        good: true,
        title,
        text,
    };
    let notice = notices::build_notification(&row.project, draft, app.now());
    let sent = async { notifiers::open(app, &row.id).await?.send(&notice, app.now()).await }.await;
    let mut tx = app.store.begin_write().await?;
    let now = app.now();
    let mut row = store::notifiers::get(&mut tx, &row.id).await?;
    match sent {
        Ok(_) => {
            row.delivered_at = Some(now);
            row.failing = None;
            alerts::clear(&mut tx, now, AlertKind::NotifierUnwell, row.id.as_str()).await?;
        }
        Err(e) => {
            let (since, failures) =
                row.failing.as_ref().map_or((now, 1), |f| (f.since, f.failures.saturating_add(1)));
            row.failing = Some(FailureStreak { since, failures, error: e.message, next_at: now });
            if failures >= delivery::ALERT_AFTER_FAILURES {
                alerts::raise(&mut tx, now, &deliver::failing_channel_condition(&row)).await?;
            }
        }
    }
    store::notifiers::update(&mut tx, &row).await?;
    store::commit(tx).await
}
