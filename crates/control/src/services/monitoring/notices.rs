//! Queues notifications in the transaction that changed the state.

use crate::plan::monitoring::notices::Draft;
use mainstay_model::{
    NotificationId, NotifierId, ProjectId, Result, Time, notification::Notification,
};
use mainstay_operations::Tx;
use mainstay_store as store;

pub(crate) fn notice(project: &ProjectId, draft: Draft, at: Time) -> Notification {
    Notification {
        link: None,
        id: NotificationId::new(),
        project: project.clone(),
        kind: draft.kind,
        at,
        cluster: draft.cluster,
        object_kind: draft.object_kind.into(),
        object: draft.object,
        needs_no_action: draft.good,
        title: draft.title,
        text: draft.text,
    }
}

/// Queues the notification for every notifier of the project that wants it, except `except`, which
/// it is about.
pub(crate) async fn post(
    tx: &mut Tx,
    notice: &Notification,
    except: Option<&NotifierId>,
) -> Result<()> {
    let all = store::notifiers::list(tx, &notice.project).await?;
    for notifier in
        all.iter().filter(|n| n.enabled && n.events.includes(notice) && Some(&n.id) != except)
    {
        store::outbox::add(tx, &notifier.id, notice).await?;
    }
    Ok(())
}
