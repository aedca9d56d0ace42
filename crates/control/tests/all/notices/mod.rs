//! Tests of alerts and notifications. The control plane, agent and store are real. The notification
//! channels are fakes that accept, refuse, hang or are unreachable.

mod alerts;
mod engine_warnings;
mod full_disk;
mod health;
mod lost_host;
mod outbox;
mod tasks;
use mainstay_api_types as dto;
use mainstay_control::{App, requests::monitoring::notifiers};
use mainstay_model::notification::{Notification, NotificationKind};
use mainstay_store::notifiers::NotifierRow;
use mainstay_world::{ControlPlane, call, project};
use std::{sync::Arc, time::Duration};

/// Adds a fake notifier. `behavior` is `ok`, `refuses` or `hangs`.
async fn notifier(app: &App, name: &str, behavior: &str, events: &[&str]) -> NotifierRow {
    let request = dto::AddNotifier {
        name: name.into(),
        kind: "webhook".into(),
        url: Some(behavior.into()),
        secret: Some("0123456789abcdef".into()),
        events: Some(events.iter().map(ToString::to_string).collect()),
        ..Default::default()
    };
    notifiers::add_notifier(call(app).await.unwrap(), request).await.unwrap();
    notifiers::resolve(app, &project(app).await.unwrap().id, name).await.unwrap()
}

/// Delivers the notifications that are due, and returns the kinds that the notifier received.
async fn delivered_kinds(
    world: &mainstay_world::World,
    control: &ControlPlane,
    name: &str,
) -> Vec<NotificationKind> {
    control.deliver().await.unwrap();
    world.notifiers.sent(name).iter().map(|n| n.kind).collect()
}

async fn view(app: &Arc<App>, row: &NotifierRow) -> dto::Notifier {
    let row = notifiers::resolve(app, &row.project, row.id.as_str()).await.unwrap();
    notifiers::view(app, row).await.unwrap()
}

/// How often in a row the notifier has failed, if it is failing.
async fn failures(app: &App, row: &NotifierRow) -> Option<u32> {
    let row = notifiers::resolve(app, &row.project, row.id.as_str()).await.unwrap();
    row.failing.map(|failing| failing.failures)
}

fn ids(notices: &[Notification]) -> Vec<&str> {
    notices.iter().map(|n| n.id.as_str()).collect()
}
