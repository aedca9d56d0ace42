//! Sends notifications about the end of operations.

use crate::{
    App,
    ops::{
        backups::{back_up, back_up_group, back_up_with_stop, restore_test, verify},
        clusters::{migrate, resize, upgrade::major},
        nodes::{
            promote::{self, forced},
            resync, resync_node, shards,
        },
        restores::{
            extract, fresh_backup, missing_rows, recover_cluster, restore_delta, restore_in_place,
            restore_new, undelete_cluster, undo_change, undo_drop, undo_restore,
        },
    },
    plan::{self, monitoring::notices::Draft},
    services,
};
use mainstay_model::{
    BackupId, ClusterId, Error, GroupBackupId, OptionalExtension, ProjectId, RestoreId, Result,
    notification::NotificationKind,
};
use mainstay_operations::{EndedOperation, Operation, OperationOutcome, Tx};
use mainstay_store as store;
use sqlx::Connection;

/// Queues the notification about an operation that has ended, in a savepoint of the operation's
/// transaction. An error that is not transient is only logged, and rolls back only that savepoint.
pub(crate) async fn send(ended: &EndedOperation<'_>, app: &App, tx: &mut Tx) -> Result<()> {
    app.signals.backup_alerts_due.notify_one();
    let mut inner = tx.begin().await.map_err(store::error)?;
    match notify(ended, app, &mut inner).await {
        Ok(()) => inner.commit().await.map_err(store::error),
        // The runner then repeats the whole transaction.
        Err(e) if e.is_transient() => Err(e),
        Err(e) => {
            tracing::error!(operation = %ended.id, inside = e.internal_detail, "no notification was sent about how {} ended: {e}", ended.kind);
            inner.rollback().await.map_err(store::error)
        }
    }
}

async fn notify(ended: &EndedOperation<'_>, app: &App, tx: &mut Tx) -> Result<()> {
    let Some(project) = ended.project.and_then(ProjectId::parse) else { return Ok(()) };
    if store::notifiers::list(tx, &project).await?.is_empty() {
        return Ok(());
    }
    let Some(draft) = draft_notice(ended, tx).await? else { return Ok(()) };
    let is_restored = draft.good && draft.kind == NotificationKind::RestoreDone;
    let notice = services::monitoring::notices::build_notification(
        &project,
        with_emptied(draft, ended),
        app.now(),
    );
    // Staging copies are created for each pull request and refreshed as often as every hour, so
    // their success is only routine news.
    if is_restored && is_about_staging_copy(ended, tx).await? {
        return services::monitoring::notices::post_routine(tx, &notice).await;
    }
    services::monitoring::notices::post(tx, &notice).await
}

async fn is_about_staging_copy(ended: &EndedOperation<'_>, tx: &mut Tx) -> Result<bool> {
    let Some(id) = ended.lock_key.and_then(ClusterId::parse) else { return Ok(false) };
    let cluster = store::clusters::get(tx, &id).await.optional()?;
    Ok(cluster.is_some_and(|cluster| cluster.setup.copy.is_some()))
}

/// If the operation has succeeded and its state has the field `emptied`, a sentence about tables
/// that are empty now, adds that to the text.
fn with_emptied(draft: Draft, ended: &EndedOperation<'_>) -> Draft {
    if !matches!(ended.outcome, OperationOutcome::Succeeded) {
        return draft;
    }
    match ended.state.get("emptied").and_then(|v| v.as_str()) {
        Some(emptied) => Draft { text: format!("{}\n{emptied}.", draft.text), ..draft },
        None => draft,
    }
}

/// Returns the notification for this end, if there is one. This lists all operations that send
/// notifications. The order of the arms matters: only the kinds above the arm for child operations
/// also notify as children. An operation's state is read as JSON, by the names of its fields.
async fn draft_notice(ended: &EndedOperation<'_>, tx: &mut Tx) -> Result<Option<Draft>> {
    let kind = ended.kind;
    let end = ended.outcome;
    let cluster = ended.cluster.unwrap_or_default();
    let id = ended.lock_key.unwrap_or_default();
    let simple_draft = |notification: NotificationKind, action: &str| {
        plan::monitoring::notices::operation_draft(notification, cluster, id, action, end)
    };
    Ok(match kind {
        // If a member of a group failed only because of the others, the notification is about the
        // group, which may try again.
        back_up::BackUp::KIND
            if ended.parent.is_some()
                && plan::monitoring::notices::failed_because_of_group(end) =>
        {
            None
        }
        back_up::BackUp::KIND | back_up_with_stop::BackUpWithStop::KIND => {
            plan::monitoring::notices::backup_draft(&load_backup(ended, tx).await?, end)
        }
        restore_in_place::RestoreInPlace::KIND
        | restore_delta::DeltaRestore::KIND
        | restore_new::RestoreNew::KIND
        | fresh_backup::CopyLatest::KIND
        | fresh_backup::RefreshLatest::KIND
        | undo_restore::UndoRestore::KIND => draft_restore_notice(ended, tx).await?,
        // Other child operations send no notification of their own.
        _ if ended.parent.is_some() => None,
        recover_cluster::RecoverCluster::KIND => {
            let restore = id_from_state(&ended.state["new"], "restore", ended, RestoreId::parse)?;
            plan::monitoring::notices::restore(
                &store::restores::get(tx, &restore).await?,
                false,
                end,
            )
        }
        undelete_cluster::UndeleteCluster::KIND => {
            simple_draft(NotificationKind::RestoreDone, "restore from the recycle bin")
        }
        back_up_group::BackUpGroup::KIND => {
            let group_backup = store::groups::backup(
                tx,
                &id_from_state(ended.state, "backup", ended, GroupBackupId::parse)?,
            )
            .await?;
            plan::monitoring::notices::group_backup_draft(cluster, id, &group_backup, end)
        }
        verify::Verify::KIND => {
            plan::monitoring::notices::verification_draft(&load_backup(ended, tx).await?, end)
        }
        restore_test::Drill::KIND => {
            plan::monitoring::notices::restore_test_draft(&load_backup(ended, tx).await?, end)
        }
        // The alert about the failover is enough.
        forced::ForcePromote::KIND
            if ended.state["automatic"] == true && matches!(end, OperationOutcome::Succeeded) =>
        {
            None
        }
        promote::Promote::KIND
        | forced::ForcePromote::KIND
        | shards::promote::PromoteInShard::KIND => {
            let action = promotion_name(ended, tx).await?;
            simple_draft(NotificationKind::PromotionDone, &action)
        }
        extract::Extract::KIND => {
            let action = format!(
                "restore of {}",
                ended.state["part"]["name"]
                    .as_str()
                    .map_or("a database".into(), mainstay_model::error::sanitize)
            );
            simple_draft(NotificationKind::RestoreDone, &action)
        }
        missing_rows::AddMissingRows::KIND if ended.state["count_only"] == false => {
            simple_draft(NotificationKind::RestoreDone, "restore of missing rows")
        }
        undo_change::UndoChange::KIND | undo_drop::UndoDrop::KIND
            if ended.state["count_only"] != true =>
        {
            simple_draft(NotificationKind::RestoreDone, "undo of a change")
        }
        resize::Resize::KIND => simple_draft(NotificationKind::UpgradeDone, "resize"),
        shards::reshard::Reshard::KIND | shards::convert::ConvertToShards::KIND => {
            simple_draft(NotificationKind::UpgradeDone, "change of shards")
        }
        migrate::Migrate::KIND => simple_draft(NotificationKind::MigrationDone, "migration"),
        resync::Resync::KIND | resync_node::ResyncNode::KIND => {
            simple_draft(NotificationKind::ResyncDone, "resync")
        }
        major::UpgradeCluster::KIND => {
            simple_draft(NotificationKind::UpgradeDone, &upgrade_name(ended.state))
        }
        _ => None,
    })
}

async fn draft_restore_notice(ended: &EndedOperation<'_>, tx: &mut Tx) -> Result<Option<Draft>> {
    let id = id_from_state(ended.state, "restore", ended, RestoreId::parse)?;
    let restore = store::restores::get(tx, &id).await?;
    if ended.kind == fresh_backup::CopyLatest::KIND || ended.state["is_copy"] == true {
        return Ok(plan::monitoring::notices::cluster_copy_draft(&restore, ended.outcome));
    }
    let is_undo = ended.kind == undo_restore::UndoRestore::KIND;
    Ok(plan::monitoring::notices::restore(&restore, is_undo, ended.outcome))
}

/// Reads an ID from the operation's state.
fn id_from_state<T>(
    state: &serde_json::Value,
    field: &str,
    ended: &EndedOperation<'_>,
    parse: impl Fn(&str) -> Option<T>,
) -> Result<T> {
    let id = state.get(field).and_then(|v| v.as_str()).and_then(parse);
    id.ok_or_else(|| Error::internal(format!("{} {} has no {field}", ended.kind, ended.id)))
}

async fn load_backup(
    ended: &EndedOperation<'_>,
    tx: &mut Tx,
) -> Result<mainstay_model::backup::Backup> {
    store::backups::get(tx, &id_from_state(ended.state, "backup", ended, BackupId::parse)?).await
}

fn upgrade_name(state: &serde_json::Value) -> String {
    format!("upgrade to version {}", state["to"]["version"].as_str().unwrap_or_default())
}

async fn promotion_name(ended: &EndedOperation<'_>, tx: &mut Tx) -> Result<String> {
    let node = id_from_state(ended.state, "node", ended, mainstay_model::NodeId::parse)?;
    let node = store::nodes::get(tx, &node).await.optional()?;
    Ok(node.map_or("promotion".into(), |node| format!("promotion of {}", node.name)))
}
