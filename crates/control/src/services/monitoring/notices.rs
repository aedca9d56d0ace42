//! Queues notifications in the transaction that changed the state.

use crate::plan::monitoring::notices::Draft;
use mainstay_model::{
    NotificationId, ProjectId, Result, Time,
    notification::{EventFilter, Notification},
    sensitive,
};
use mainstay_operations::Tx;
use mainstay_store::{self as store, notifiers::NotifierRow};

/// Anybody may read a notification, so it has no sensitive text.
pub(crate) fn build_notification(project: &ProjectId, draft: Draft, at: Time) -> Notification {
    Notification {
        link: None,
        manual_link: None,
        id: NotificationId::new(),
        project: project.clone(),
        kind: draft.kind,
        at,
        cluster: draft.cluster,
        object_kind: draft.object_kind.into(),
        object: draft.object,
        needs_no_action: draft.good,
        title: sensitive::hide(&draft.title),
        text: sensitive::hide(&draft.text),
    }
}

/// Queues the notification for every notifier of the project that wants it.
pub(crate) async fn post(tx: &mut Tx, notice: &Notification) -> Result<()> {
    post_to(tx, notice, |_| true).await
}

/// Queues good news that nobody waits for. Notifiers with the default events do not get it.
pub(crate) async fn post_routine(tx: &mut Tx, notice: &Notification) -> Result<()> {
    post_to(tx, notice, |notifier| notifier.events != EventFilter::Problems).await
}

/// Queues the notification for the notifiers that want it, and that `is_receiver` selects.
pub(crate) async fn post_to(
    tx: &mut Tx,
    notice: &Notification,
    is_receiver: impl Fn(&NotifierRow) -> bool,
) -> Result<()> {
    let mut receivers = store::notifiers::list(tx, &notice.project).await?;
    receivers.retain(|n| n.enabled && n.events.includes(notice) && is_receiver(n));
    for notifier in &receivers {
        store::outbox::add(tx, &notifier.id, notice).await?;
    }
    Ok(())
}
