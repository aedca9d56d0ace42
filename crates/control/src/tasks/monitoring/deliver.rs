//! Delivers queued notifications, at least once.
//!
//! Each notifier has its own queue, so that a slow or broken one does not delay the others. A
//! notification is marked as delivered afterwards. If Mainstay stops in between, it is sent again
//! with the same ID. While the mark cannot be written, as on a full disk, the delivery is
//! remembered in memory.

use crate::{
    App,
    plan::monitoring::delivery::{self, RetryDecision},
    requests::monitoring::notifiers,
    services::monitoring::alerts,
    tasks::supervisor::{catch_panic, run_supervised},
};
use mainstay_model::{
    Error, ErrorKind, NotificationId, NotifierId, Result,
    alert::{AlertCondition, AlertKind},
};
use mainstay_store::{
    self as store,
    notifiers::{FailureStreak, NotifierRow},
    outbox::{Delivery, DeliveryStatus},
};
use parking_lot::Mutex;
use std::{collections::HashMap, sync::Arc, time::Duration};
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

pub(crate) const NAME: &str = "deliver";
const PERIOD: Duration = Duration::from_secs(1);
/// Longer than the time limit of any channel.
const SEND_TIMEOUT: Duration = Duration::from_secs(60);
/// How long a notifier waits after a failure that could not be recorded with its time for a retry.
const UNRECORDED_RETRY: Duration = Duration::from_secs(30);
/// How long finished notifications are kept.
const DELIVERY_HISTORY_DAYS: i64 = 14;
/// How long cleared alerts are kept.
const CLEARED_ALERTS_DAYS: i64 = 90;

/// Notifications that were delivered while the store could not be written.
#[derive(Default, Clone)]
pub struct UnsavedDeliveries(Arc<Mutex<Vec<Delivery>>>);

pub async fn run(app: Arc<App>, shutdown: CancellationToken) {
    let unsaved = UnsavedDeliveries::default();
    let mut senders: HashMap<NotifierId, JoinHandle<()>> = HashMap::new();
    let mut tick = tokio::time::interval(PERIOD);
    tick.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    loop {
        tokio::select! {
            () = shutdown.cancelled() => break,
            _ = tick.tick() => {}
        }
        senders.retain(|_, task| !task.is_finished());
        for id in run_supervised(&app, NAME, due_notifiers(&app)).await.unwrap_or_default() {
            senders
                .entry(id.clone())
                .or_insert_with(|| tokio::spawn(drain(app.clone(), unsaved.clone(), id)));
        }
    }
    // Notifications that are cut off here are sent again after the next start.
    senders.into_values().for_each(|task| task.abort());
}

/// Sends everything that is due now.
pub async fn once(app: &Arc<App>, unsaved: &UnsavedDeliveries) -> Result<()> {
    let tasks: Vec<_> = due_notifiers(app)
        .await?
        .into_iter()
        .map(|id| tokio::spawn(drain(app.clone(), unsaved.clone(), id)))
        .collect();
    for task in tasks {
        task.await.map_err(Error::internal)?;
    }
    Ok(())
}

/// Deletes old notifications and old cleared alerts.
pub async fn prune_deliveries(app: &App) -> Result<()> {
    let mut tx = app.store.begin_write().await?;
    store::outbox::prune(&mut tx, app.now().plus_days(-DELIVERY_HISTORY_DAYS)).await?;
    store::alerts::prune(&mut tx, app.now().plus_days(-CLEARED_ALERTS_DAYS)).await?;
    store::commit(tx).await
}

async fn due_notifiers(app: &App) -> Result<Vec<NotifierId>> {
    let waiting = store::notifiers::waiting(&mut *app.store.read().await?).await?;
    Ok(waiting.into_iter().filter(|row| is_due(app, row)).map(|row| row.id).collect())
}

fn is_due(app: &App, row: &NotifierRow) -> bool {
    row.enabled && row.failing.as_ref().is_none_or(|f| f.next_at <= app.now())
}

/// Sends the notifier's notifications in order, until none is due or a result cannot be saved.
async fn drain(app: Arc<App>, unsaved: UnsavedDeliveries, id: NotifierId) {
    loop {
        match catch_panic(&app, NAME, send_next(&app, &unsaved, &id)).await {
            Ok(true) => {}
            Ok(false) => return,
            // The notifier was deleted in the meantime.
            Err(e) if e.kind == ErrorKind::NotFound => return,
            Err(e) => {
                return tracing::warn!(
                    inside = e.internal_detail,
                    "the result of a message to notification channel {id} was not saved: {e}"
                );
            }
        }
    }
}

/// Sends the notifier's next notification. Returns `false` if there is none.
async fn send_next(app: &App, unsaved: &UnsavedDeliveries, id: &NotifierId) -> Result<bool> {
    let delivered = save_remembered(app, unsaved, id).await;
    let (row, head) = {
        let mut conn = app.store.read().await?;
        (
            store::notifiers::get(&mut conn, id).await?,
            store::outbox::head_except(&mut conn, id, &delivered).await?,
        )
    };
    let Some(delivery) = head.filter(|_| is_due(app, &row)) else { return Ok(false) };
    let sent = tokio::time::timeout(SEND_TIMEOUT, notifiers::send(app, id, &delivery.notice)).await;
    let sent = sent.unwrap_or_else(|_| {
        Err(Error::timed_out(format!("no result within {} s", SEND_TIMEOUT.as_secs())))
    });
    let is_delivered = sent.is_ok();
    match record_attempt(app, delivery.clone(), sent).await {
        Err(e) if e.kind != ErrorKind::NotFound && is_delivered => {
            tracing::warn!(
                inside = e.internal_detail,
                "the delivery of message {} is saved later: {e}",
                delivery.notice.id
            );
            unsaved.0.lock().push(delivery);
        }
        Err(e) if e.kind == ErrorKind::NoSpace => {
            tokio::time::sleep(UNRECORDED_RETRY).await;
            return Err(e);
        }
        saved => saved?,
    }
    Ok(true)
}

/// Saves the notifier's deliveries that are only in memory. Returns those that still are.
async fn save_remembered(
    app: &App,
    unsaved: &UnsavedDeliveries,
    id: &NotifierId,
) -> Vec<NotificationId> {
    let remembered: Vec<Delivery> =
        unsaved.0.lock().iter().filter(|d| d.notifier == *id).cloned().collect();
    let mut still_unsaved = vec![];
    for delivery in remembered {
        match record_attempt(app, delivery.clone(), Ok(String::new())).await {
            Err(e) if e.kind != ErrorKind::NotFound => still_unsaved.push(delivery.notice.id),
            _ => unsaved.0.lock().retain(|other| *other != delivery),
        }
    }
    still_unsaved
}

/// Stores the result of one attempt in the delivery and its notifier. A failure sets the time of
/// the retry or gives up, and may raise the notifier's alert; a success clears that.
async fn record_attempt(app: &App, mut delivery: Delivery, sent: Result<String>) -> Result<()> {
    let now = app.now();
    let mut tx = app.store.begin_write().await?;
    let mut row = store::notifiers::get(&mut tx, &delivery.notifier).await?;
    delivery.tries += 1;
    match sent {
        Ok(_) => {
            delivery.status = DeliveryStatus::Delivered;
            delivery.ended_at = Some(now);
            delivery.error = None;
            row.delivered_at = Some(now);
            row.failing = None;
            alerts::clear(&mut tx, now, AlertKind::NotifierUnwell, row.id.as_str()).await?;
        }
        Err(e) => {
            let (since, failures) =
                row.failing.as_ref().map_or((now, 1), |f| (f.since, f.failures.saturating_add(1)));
            let next_at = match delivery::after_failure(
                &delivery.notice,
                delivery.tries,
                failures,
                e.is_transient(),
                now,
            ) {
                RetryDecision::Again(at) => at,
                RetryDecision::GiveUp => {
                    delivery.status = DeliveryStatus::Dead;
                    delivery.ended_at = Some(now);
                    now
                }
            };
            tracing::warn!(
                inside = e.internal_detail,
                "notification channel {} did not accept message {} ({} tries): {e}",
                row.name,
                delivery.notice.id,
                delivery.tries
            );
            delivery.error = Some(e.message.clone());
            row.failing = Some(FailureStreak { since, failures, error: e.message, next_at });
            if failures >= delivery::ALERT_AFTER_FAILURES || delivery.status == DeliveryStatus::Dead
            {
                alerts::raise(&mut tx, now, &failing_channel_condition(&row)).await?;
            }
        }
    }
    store::outbox::update(&mut tx, &delivery).await?;
    store::notifiers::update(&mut tx, &row).await?;
    store::commit(tx).await
}

pub(crate) fn failing_channel_condition(row: &NotifierRow) -> AlertCondition {
    let failing = row.failing.as_ref();
    let since = failing.map(|f| f.since.to_string()).unwrap_or_default();
    let why = failing.map(|f| f.error.clone()).unwrap_or_default();
    let message =
        format!("messages to notification channel {} have failed since {since}: {why}", row.name);
    AlertCondition::for_object(
        &row.project,
        AlertKind::NotifierUnwell,
        ("notifier", row.id.as_str(), row.name.as_str()),
        message,
    )
}
