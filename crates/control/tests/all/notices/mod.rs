//! Tests of alerts and notifications. The control plane, agent and store are real. The notification
//! channels are fakes that accept, refuse, hang or are unreachable.

mod alerts;
mod engine_warnings;
mod full_disk;
mod health;
mod outbox;
mod tasks;
use mainstay_control::{
    App,
    requests::monitoring::notifiers::{self, NewNotifier},
};
use mainstay_drivers::notifier::{NotificationChannel, WebhookChannel};
use mainstay_model::{
    Secret,
    notification::{EventFilter, Notification, NotificationKind},
};
use mainstay_store::notifiers::NotifierRow;
use mainstay_world::{ControlPlane, project};
use std::{sync::Arc, time::Duration};

/// Adds a fake notifier. `behavior` is `ok`, `refuses` or `hangs`.
async fn notifier(app: &App, name: &str, behavior: &str, events: &[&str]) -> NotifierRow {
    let new = NewNotifier {
        name: name.into(),
        channel: NotificationChannel::Webhook(WebhookChannel {
            url: behavior.into(),
            ca: None,
            chat: None,
        }),
        secret: Some(Secret::new("0123456789abcdef")),
        events: EventFilter::parse(&events.iter().map(ToString::to_string).collect::<Vec<_>>())
            .unwrap(),
    };
    notifiers::add(app, &project(app).await.unwrap().id, new).await.unwrap()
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

async fn view(app: &Arc<App>, row: &NotifierRow) -> notifiers::NotifierView {
    let row = notifiers::resolve(app, &row.project, row.id.as_str()).await.unwrap();
    notifiers::view(app, row).await.unwrap()
}

fn ids(notices: &[Notification]) -> Vec<&str> {
    notices.iter().map(|n| n.id.as_str()).collect()
}
