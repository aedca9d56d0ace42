//! Raises and clears alerts.
//!
//! A *condition* describes a problem that exists now, and its `sentence` is the text for users.
//! Tasks compute all current conditions and *settle* them: new ones raise an alert, and alerts
//! without a condition are cleared.
//!
//! With several hosts, an alert that the loss of a host can cause *holds* its notification, until
//! the task `unreachable_hosts` has found that no lost host explains it.

use crate::{
    App,
    plan::monitoring::{lost_host, notices::Draft},
    services::monitoring::notices,
};
use mainstay_model::{
    AlertId, HostId, NodeId, OptionalExtension, ProjectId, Result, Time,
    alert::{Alert, AlertCondition, AlertKind, Hold},
    notification::{EventFilter, NotificationKind},
    text::pluralize,
};
use mainstay_operations::Tx;
use mainstay_store::{
    self as store,
    notifiers::NotifierRow,
    outbox::{Delivery, DeliveryStatus},
};
use std::collections::{HashMap, HashSet};

/// The name of an alert in the dashboard and in notifications.
pub(crate) fn title(kind: AlertKind) -> String {
    match kind {
        AlertKind::DrillFailed => "restore test failed".into(),
        AlertKind::DrillOverdue => "restore test overdue".into(),
        AlertKind::RunMissed => "scheduled backup missed".into(),
        AlertKind::StorageUnwell => "storage unhealthy".into(),
        AlertKind::CopyUnreadable => "stored data unreadable".into(),
        AlertKind::LogBehind => "WAL archiving behind".into(),
        AlertKind::ReplayFailed => "WAL replay failed".into(),
        AlertKind::NotifierUnwell => "notification channel unhealthy".into(),
        AlertKind::ControlPlaneLate => "backup of Mainstay's own database overdue".into(),
        AlertKind::ControlPlaneKeyUnsaved => "recovery kit not saved".into(),
        AlertKind::NodeSlow => "node responds slowly".into(),
        AlertKind::SlotBehind => "replication slot behind".into(),
        AlertKind::SlotLost => "replication slot lost".into(),
        AlertKind::MaintenanceRefused => "planned maintenance could not start".into(),
        AlertKind::CpuHigh => "CPU high".into(),
        AlertKind::BackupsOnFirstHost => "backups depend on the first host".into(),
        plain => plain.as_str().replace('_', " "),
    }
}

/// Whether users would see the alert. For the system cluster, they get `control_plane_at_risk`.
fn is_visible(condition: &AlertCondition) -> bool {
    condition.project != ProjectId::SYSTEM
}

/// Raises an alert for the condition, unless it is open already.
pub async fn raise(tx: &mut Tx, now: Time, condition: &AlertCondition) -> Result<()> {
    raise_with_hold(tx, now, condition, None).await
}

async fn raise_with_hold(
    tx: &mut Tx,
    now: Time,
    condition: &AlertCondition,
    hold: Option<Hold>,
) -> Result<()> {
    if !is_visible(condition) {
        return Ok(());
    }
    match store::alerts::open(tx, condition.kind, &condition.object).await? {
        Some(alert) if alert.condition == *condition => Ok(()),
        // Only the sentence has changed, so no notification is sent.
        Some(alert) => {
            store::alerts::update(tx, &Alert { condition: condition.clone(), ..alert }).await
        }
        None => {
            let alert = Alert {
                id: AlertId::new(),
                condition: condition.clone(),
                raised_at: now,
                acknowledged_at: None,
                acknowledged_by: None,
                cleared_at: None,
                hold,
            };
            tracing::warn!(
                "alert {} raised: {}",
                alert.condition.kind.as_str(),
                alert.condition.sentence
            );
            store::alerts::insert(tx, &alert).await?;
            notify(tx, &alert, Event::Raised, now).await
        }
    }
}

/// Raises the alert in place of all others. Those end without a notification, and notifications
/// that still wait are dropped.
pub(crate) async fn raise_exclusively(
    tx: &mut Tx,
    now: Time,
    condition: &AlertCondition,
) -> Result<()> {
    let (same, others): (Vec<_>, Vec<_>) = store::alerts::all_open(tx)
        .await?
        .into_iter()
        .partition(|a| key(&a.condition) == key(condition));
    for alert in others {
        store::alerts::update(tx, &Alert { cleared_at: Some(now), ..alert }).await?;
    }
    for notifier in store::notifiers::waiting(tx).await? {
        let is_kept = |delivery: &Delivery| {
            same.iter().any(|alert| alert.id.as_str() == delivery.notice.object)
        };
        let undelivered = store::outbox::undelivered(tx, &notifier.id, i64::MAX).await?;
        for delivery in undelivered
            .into_iter()
            .filter(|delivery| delivery.status == DeliveryStatus::Pending && !is_kept(delivery))
        {
            let error =
                Some(format!("dropped, because of the alert \"{}\"", title(condition.kind)));
            store::outbox::update(
                tx,
                &Delivery { status: DeliveryStatus::Dead, ended_at: Some(now), error, ..delivery },
            )
            .await?;
        }
    }
    raise(tx, now, condition).await
}

/// Clears the alert, if it is open.
pub async fn clear(tx: &mut Tx, now: Time, kind: AlertKind, object: &str) -> Result<()> {
    let Some(alert) = store::alerts::open(tx, kind, object).await? else { return Ok(()) };
    let alert = Alert { cleared_at: Some(now), ..alert };
    tracing::info!("alert {} cleared: {}", alert.condition.kind.as_str(), alert.condition.sentence);
    store::alerts::update(tx, &alert).await?;
    notify(tx, &alert, Event::Cleared, now).await
}

/// Changes why these alerts hold their notifications. `None` sends the notification.
pub(crate) async fn change_holds(app: &App, changes: Vec<(AlertId, Option<Hold>)>) -> Result<()> {
    if changes.is_empty() {
        return Ok(());
    }
    let mut tx = app.store.begin_write().await?;
    for (id, hold) in changes {
        let before = store::alerts::get(&mut tx, &id).await?;
        if before.cleared_at.is_some() {
            continue;
        }
        let alert = Alert { hold, ..before };
        store::alerts::update(&mut tx, &alert).await?;
        if alert.hold.is_none() {
            notify(&mut tx, &alert, Event::Released, app.now()).await?;
        }
    }
    store::commit(tx).await
}

#[derive(Clone, Copy, PartialEq)]
enum Event {
    Raised,
    /// The alert no longer holds its notification.
    Released,
    Cleared,
}

/// Whether a hold applies to the channel. It does not if the channel has chosen the alert's own
/// kind of notification by name, such as `failover`.
fn is_subject_to_hold(channel: &NotifierRow, kind: AlertKind) -> bool {
    !matches!(channel.events, EventFilter::Only(_))
        || kind.notification_kind() == NotificationKind::AlertRaised
}

/// Queues the notification that the alert was raised or cleared. If the alert is about a
/// notification channel, that channel does not get it. Nor does a channel that was added later, as
/// it has not got the alert.
async fn notify(tx: &mut Tx, alert: &Alert, event: Event, now: Time) -> Result<()> {
    let condition = &alert.condition;
    let is_resolved = event == Event::Cleared;
    let kind = match is_resolved {
        true => NotificationKind::AlertCleared,
        false => condition.kind.notification_kind(),
    };
    let alert_title = title(condition.kind);
    let (title, text) = match is_resolved {
        true => (
            format!("{}: {alert_title} (resolved)", condition.object_name),
            resolution_text(tx, alert, &alert_title).await?,
        ),
        false => (format!("{}: {alert_title}", condition.object_name), condition.sentence.clone()),
    };
    let draft = Draft {
        kind,
        cluster: condition.cluster_name.clone(),
        object_kind: "alert",
        object: alert.id.to_string(),
        good: is_resolved,
        title,
        text,
    };
    let notice = notices::build_notification(&condition.project, draft, now);
    let is_receiver = |channel: &NotifierRow| {
        let has_missed_alert = event != Event::Raised && channel.created_at > alert.raised_at;
        let is_its_turn = match is_subject_to_hold(channel, condition.kind) {
            true => alert.hold.is_none(),
            false => event != Event::Released,
        };
        channel.id.as_str() != condition.object && !has_missed_alert && is_its_turn
    };
    notices::post_to(tx, &notice, is_receiver).await
}

/// Returns the text for a resolved alert. It leaves out the alert's advice, which is of no use now.
async fn resolution_text(tx: &mut Tx, alert: &Alert, alert_title: &str) -> Result<String> {
    let name = &alert.condition.object_name;
    let since = alert.raised_at;
    let text = match alert.condition.kind {
        AlertKind::NodeDown | AlertKind::HostUnreachable
            if is_removed(tx, &alert.condition).await? =>
        {
            format!("{name} was removed.")
        }
        AlertKind::NodeDown => format!("{name} is up again."),
        AlertKind::HostUnreachable => format!("Host {name} answers again."),
        _ => format!("The alert \"{alert_title}\" for {name}, raised at {since}, is resolved."),
    };
    if alert.condition.kind != AlertKind::HostUnreachable {
        return Ok(text);
    }
    let hold = Some(Hold::CausedBy(alert.id.clone()));
    let open = store::alerts::all_open(tx).await?;
    Ok(match open.iter().filter(|other| other.hold == hold).count() {
        0 => text,
        count => format!(
            "{text} Its loss has left {} open. You are notified of any that has not ended in {} \
             minutes.",
            pluralize(count, "alert"),
            lost_host::RECOVERY_MINUTES
        ),
    })
}

/// Whether the node or the host that the condition is about no longer exists.
async fn is_removed(tx: &mut Tx, condition: &AlertCondition) -> Result<bool> {
    // The object of a host's alert has a project's ID and a colon before the host's ID.
    let id = condition.object.rsplit(':').next().unwrap_or_default();
    Ok(match (HostId::parse(id), NodeId::parse(id)) {
        (Some(host), _) => store::hosts::get(tx, &host).await.optional()?.is_none(),
        (_, Some(node)) => store::nodes::get(tx, &node).await.optional()?.is_none(),
        _ => false,
    })
}

/// Two conditions with the same key are the same alert.
fn key(c: &AlertCondition) -> (AlertKind, &str) {
    (c.kind, c.object.as_str())
}

/// Raises and clears alerts of these kinds, so that exactly these conditions are open.
pub async fn settle(app: &App, kinds: &[AlertKind], current: &[AlertCondition]) -> Result<()> {
    settle_where(app, |condition| kinds.contains(&condition.kind), current).await
}

/// Like [`settle`], for the alerts that `is_in_scope` selects.
pub async fn settle_where(
    app: &App,
    is_in_scope: impl Fn(&AlertCondition) -> bool + Send + Sync,
    current: &[AlertCondition],
) -> Result<()> {
    let open = app.active_alerts().await?;
    let active: HashMap<_, &AlertCondition> =
        open.iter().map(|a| (key(&a.condition), &a.condition)).collect();
    let current_keys: HashSet<_> = current.iter().map(key).collect();
    let is_unchanged = |c: &AlertCondition| active.get(&key(c)) == Some(&c);
    let has_ended =
        |a: &&Alert| is_in_scope(&a.condition) && !current_keys.contains(&key(&a.condition));
    let to_raise: Vec<_> = current.iter().filter(|c| is_visible(c) && !is_unchanged(c)).collect();
    let to_clear: Vec<_> = open.iter().filter(has_ended).collect();
    if to_raise.is_empty() && to_clear.is_empty() {
        return Ok(());
    }
    let now = app.now();
    let mut tx = app.store.begin_write().await?;
    for condition in &to_raise {
        let may_wait =
            !app.agent.is_single_host() && lost_host::CONSEQUENCES.contains(&condition.kind);
        raise_with_hold(&mut tx, now, condition, may_wait.then_some(Hold::Undecided)).await?;
    }
    for alert in &to_clear {
        clear(&mut tx, now, alert.condition.kind, &alert.condition.object).await?;
    }
    store::commit(tx).await?;
    // Subscribers learn that the status of these clusters may have changed.
    for condition in to_raise.into_iter().chain(to_clear.into_iter().map(|a| &a.condition)) {
        for cluster in &condition.clusters {
            // Fails if nobody is subscribed.
            let _ = app.probe_changes.send((cluster.clone(), condition.project.clone()));
        }
    }
    Ok(())
}
