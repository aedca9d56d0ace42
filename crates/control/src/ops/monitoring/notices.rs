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
            extract, fresh_backup, recover_cluster, restore_delta, restore_in_place, restore_new,
            undelete_cluster, undo_restore,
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

/// An error here is logged and does not affect the operation: only what was written here is rolled
/// back.
pub(crate) async fn send(ended: &EndedOperation<'_>, app: &App, tx: &mut Tx) -> Result<()> {
    app.signals.backup_alerts_due.notify_one();
    let mut inner = tx.begin().await.map_err(store::error)?;
    match notify(ended, app, &mut inner).await {
        Ok(()) => inner.commit().await.map_err(store::error),
        // The whole transaction is repeated.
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
    // Staging copies are created for each pull request and refreshed as often as every hour.
    if is_restored && is_about_staging_copy(ended, tx).await? {
        return services::monitoring::notices::post_routine(tx, &notice).await;
    }
    services::monitoring::notices::post(tx, &notice, None).await
}

async fn is_about_staging_copy(ended: &EndedOperation<'_>, tx: &mut Tx) -> Result<bool> {
    let Some(id) = ended.lock_key.and_then(ClusterId::parse) else { return Ok(false) };
    let cluster = store::clusters::get(tx, &id).await.optional()?;
    Ok(cluster.is_some_and(|cluster| cluster.setup.copy.is_some()))
}

/// Adds the sentence about tables that are empty now.
fn with_emptied(draft: Draft, ended: &EndedOperation<'_>) -> Draft {
    match ended
        .state
        .get("emptied")
        .and_then(|v| v.as_str())
        .filter(|_| matches!(ended.outcome, OperationOutcome::Succeeded))
    {
        Some(emptied) => Draft { text: format!("{}\n{emptied}.", draft.text), ..draft },
        None => draft,
    }
}

/// The notification for this end, if there is one. This lists all operations that send
/// notifications.
async fn draft_notice(ended: &EndedOperation<'_>, tx: &mut Tx) -> Result<Option<Draft>> {
    let kind = ended.kind;
    let end = ended.outcome;
    let cluster = ended.cluster.unwrap_or_default();
    let id = ended.lock_key.unwrap_or_default();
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
            let action = "restore from the recycle bin";
            plan::monitoring::notices::operation_draft(
                NotificationKind::RestoreDone,
                cluster,
                id,
                action,
                end,
            )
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
        | shards::promote::PromoteInShard::KIND => plan::monitoring::notices::operation_draft(
            NotificationKind::PromotionDone,
            cluster,
            id,
            &promotion(ended, tx).await?,
            end,
        ),
        extract::Extract::KIND => {
            let action = format!(
                "restore of {}",
                ended.state["part"]["name"]
                    .as_str()
                    .map_or("a database".into(), mainstay_model::error::sanitize)
            );
            plan::monitoring::notices::operation_draft(
                NotificationKind::RestoreDone,
                cluster,
                id,
                &action,
                end,
            )
        }
        resize::Resize::KIND => plan::monitoring::notices::operation_draft(
            NotificationKind::UpgradeDone,
            cluster,
            id,
            "resize",
            end,
        ),
        shards::reshard::Reshard::KIND | shards::convert::ConvertToShards::KIND => {
            plan::monitoring::notices::operation_draft(
                NotificationKind::UpgradeDone,
                cluster,
                id,
                "change of shards",
                end,
            )
        }
        migrate::Migrate::KIND => plan::monitoring::notices::operation_draft(
            NotificationKind::MigrationDone,
            cluster,
            id,
            "migration",
            end,
        ),
        resync::Resync::KIND | resync_node::ResyncNode::KIND => {
            plan::monitoring::notices::operation_draft(
                NotificationKind::ResyncDone,
                cluster,
                id,
                "resync",
                end,
            )
        }
        major::UpgradeCluster::KIND => plan::monitoring::notices::operation_draft(
            NotificationKind::UpgradeDone,
            cluster,
            id,
            &upgrade_name(ended.state),
            end,
        ),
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

async fn promotion(ended: &EndedOperation<'_>, tx: &mut Tx) -> Result<String> {
    let node = id_from_state(ended.state, "node", ended, mainstay_model::NodeId::parse)?;
    let node = store::nodes::get(tx, &node).await.optional()?;
    Ok(node.map_or("promotion".into(), |node| format!("promotion of {}", node.name)))
}
