//! Undoes a restore into an existing cluster.
//!
//! An ordinary restore keeps the replaced files next to the new ones, and its undo swaps them back.
//! A delta restore has overwritten them, so its undo restores the safety backup.

use super::{
    find,
    planning::{PlannedRestore, plan},
    restore_etag,
    source::RestoreRequest,
    start,
};
use crate::{
    Actor, App,
    app::require_confirmation,
    ops::restores::{restore_delta::DeltaRestore, undo_restore},
    plan::backups::damage,
    requests::{
        self,
        call::{Call, Plan, Preview},
    },
    services::{self, clusters::slots, hosts::engines, restores::replaced_data},
};
use mainstay_api_types as dto;
use mainstay_model::{
    Error, ErrorCode, OperationId, OptionalExtension, Result,
    cluster::Cluster,
    restore::{Restore, RestoreStatus},
    text::pluralize,
};

pub async fn undo_restore(call: Call, id: String, request: dto::Confirm) -> Result<Plan> {
    let restore = find(&call, &id).await?;
    call.require_unchanged(&[&restore_etag(&restore)])?;
    let preview = call.preview(preview_undo(&call.app, &restore)).await?;
    Ok(Plan::start(preview.locking(restore.target.as_str()), async move {
        require_confirmation(request.confirm.as_deref(), &restore.target_name)?;
        undo(&call.app, &call.actor, &restore).await
    }))
}

async fn preview_undo(app: &App, restore: &Restore) -> Result<Preview> {
    let undone = if restore.status == RestoreStatus::Undone { "the undo" } else { "the restore" };
    let summary =
        format!("cluster {} will return to the data it had before {undone}", restore.target_name);
    let kept_note = format!(
        "data written since {undone} will be kept for {}; undo again to return to it",
        pluralize(app.options.replaced_data_days, "day")
    );
    if let Some(planned) = plan_undo_by_backup(app, restore).await? {
        return Ok(Preview::of::<DeltaRestore>(summary)
            .also(kept_note)
            .warn(planned.plan.loses)
            .warn(planned.plan.warnings));
    }
    let (_, state) = plan_undo(app, restore).await?;
    let emptied_warning = emptied_tables_warning(app, restore).await?;
    let lost_slots = slots::data_replacement_warning(app, &restore.target).await?;
    Ok(Preview::of::<undo_restore::UndoRestore>(summary)
        .without(&state.idle_steps())
        .also(kept_note)
        .warn(emptied_warning)
        .warn(lost_slots))
}

/// Returns to the data that the restore replaced. Undoing it again returns to the restored data.
pub async fn undo(app: &App, by: &Actor, restore: &Restore) -> Result<OperationId> {
    if let Some(planned) = plan_undo_by_backup(app, restore).await? {
        return Ok(start(app, by, &restore.project, planned).await?.1);
    }
    let (cluster, state) = plan_undo(app, restore).await?;
    requests::submit::guard_stop(app, by, &cluster).await?;
    // In a multi-primary cluster, clients are sent to the node that has the replaced data.
    let to = Some(&state.node).filter(|_| cluster.is_multi_primary());
    requests::submit::submit_and_redirect::<undo_restore::UndoRestore>(
        app, by, &cluster, &state, to,
    )
    .await
}

/// Plans the undo of a delta restore, which is a delta restore of its safety backup. The result is
/// `None` if no backup is kept for an undo.
async fn plan_undo_by_backup(app: &App, restore: &Restore) -> Result<Option<PlannedRestore>> {
    let is_done = restore.status != RestoreStatus::Running;
    let is_kept = restore.previous_until.is_some_and(|until| until > app.now());
    let Some(backup) = restore.previous_backup.as_ref().filter(|_| is_done && is_kept) else {
        return Ok(None);
    };
    let request = RestoreRequest {
        backup: Some(backup.to_string()),
        to: Some(restore.target.to_string()),
        delta: true,
        undoes: Some(restore.id.clone()),
        ..Default::default()
    };
    let planned = plan(app, &restore.project, &request).await;
    planned
        .map(Some)
        .map_err(|e| e.context(format!("an undo needs a delta restore of backup {backup}")))
}

/// A sentence about tables that are empty after an undo, as far as the backup of that data names
/// them.
async fn emptied_tables_warning(app: &App, restore: &Restore) -> Result<Option<String>> {
    // A second undo returns to the restored data, and the first one to that of the safety backup.
    let id = if restore.status == RestoreStatus::Undone {
        Some(&restore.backup)
    } else {
        restore.safety_backup.as_ref()
    };
    let Some(id) = id else { return Ok(None) };
    let backup = services::backups::get(app, id).await.optional()?;
    Ok(backup.and_then(|b| damage::describe_restart_losses(&b.metadata?)))
}

/// The cluster and the operation that an undo needs, or why the restore cannot be undone.
async fn plan_undo(app: &App, restore: &Restore) -> Result<(Cluster, undo_restore::State)> {
    let cannot_undo = |why: &str| {
        Error::conflict(
            ErrorCode::NothingToUndo,
            format!("the restore of {} cannot be undone: {why}", restore.target_name),
        )
    };
    if !restore.in_place {
        return Err(cannot_undo("it created a new cluster; delete that cluster instead"));
    }
    let label_and_node = restore.previous_label.clone().zip(restore.previous_node.clone());
    let backup_hint = restore
        .safety_backup
        .as_ref()
        .map_or(String::new(), |b| format!("; backup {b} was made before the restore"));
    if restore.status == RestoreStatus::Failed && label_and_node.is_none() {
        return Err(cannot_undo(&format!("it failed{backup_hint}")));
    }
    if restore.skipped_safety_backup {
        return Err(cannot_undo(
            "it overwrote the data without a safety backup; restore an earlier backup instead",
        ));
    }
    if restore.status == RestoreStatus::Running {
        return Err(cannot_undo("it has not ended yet"));
    }
    let Some((replaced_label, node)) = label_and_node else {
        return Err(cannot_undo(&format!("the replaced data is no longer kept{backup_hint}")));
    };
    if restore.previous_until.is_some_and(|until| until <= app.now()) {
        return Err(cannot_undo(&format!("the replaced data is no longer kept{backup_hint}")));
    }
    // The replaced data is still kept. It must also fit the cluster as that is now.
    let cluster = app.cluster(&restore.target).await?;
    services::clusters::require_running(&cluster)?;
    if cluster.setup.previous_version.as_ref().is_some_and(|old| old.since > restore.started_at) {
        return Err(cannot_undo(&format!(
            "the cluster was upgraded since, or an upgrade was undone{backup_hint}"
        )));
    }
    if cluster.setup.converted_at.is_some_and(|at| at > restore.started_at) {
        return Err(cannot_undo(&format!("the cluster was sharded since{backup_hint}")));
    }
    if cluster.primary.as_ref() != Some(&node) && !cluster.has_own_failover() {
        return Err(Error::conflict(
            ErrorCode::PrimaryChanged,
            "another node was promoted after the restore; promote the restored node first",
        ));
    }
    // With shards or a quorum, the replaced data is on all nodes, so they must be the same ones.
    let voters = restore.previous_voters.clone();
    if cluster.is_sharded() || services::nodes::multi_primary::needs_quorum(app, &cluster).await? {
        let nodes = app.cluster_nodes(&cluster.id).await?;
        if nodes.len() != voters.len() + 1
            || !nodes.iter().all(|n| n.id == node || voters.contains(&n.id))
        {
            return Err(cannot_undo(&format!(
                "nodes were added or removed since, and the previous data needs the previous nodes{backup_hint}"
            )));
        }
    }
    // An abandoned restore may have ended before it set the data aside.
    let has_switched =
        restore.status != RestoreStatus::Failed && cluster.setup.interrupted_by.is_none();
    if has_switched && replaced_data::is_gone(app, &cluster.id, &node, &replaced_label).await? {
        return Err(cannot_undo(&format!(
            "the replaced data is not on the node's disk{backup_hint}"
        )));
    }
    // The data is kept for a fixed number of days from when it was replaced.
    let replaced_at = restore
        .previous_until
        .map_or(restore.started_at, |until| until.plus_days(-app.options.replaced_data_days));
    let returning = services::restores::db_users::users_added_by_undo(
        app,
        &cluster.id,
        &cluster.engine,
        replaced_at,
    )
    .await?;
    let coverages = Default::default();
    let raises_revision = engines::has_revisions(app, &cluster.engine).await?;
    let state = undo_restore::State {
        cluster: cluster.id.clone(),
        restore: restore.id.clone(),
        node,
        aside: replaced_label,
        voters,
        returning,
        coverages,
        raises_revision,
    };
    Ok((cluster, state))
}
