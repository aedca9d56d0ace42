//! The handlers for the backup policy and the recycle bin.

use crate::{
    auth::Caller,
    body::{Json as Body, Query},
    problem::Answer,
    routes::{
        answers::{DryRunPlan, accepted, etag, still, with_etag},
        backups::confirmed,
        on_cluster::{find, tag},
    },
    shared::ApiState,
};
use axum::{
    Extension, Json,
    extract::{Path, State},
    http::HeaderMap,
    response::IntoResponse,
};
use mainstay_api_types as dto;
use mainstay_control::{
    ops::{
        backups::first_backup::FIRST_BACKUP, clusters::delete::purge::PurgeCluster,
        restores::undelete_cluster::UndeleteCluster,
    },
    requests::{
        backups::retention::{self, Preview},
        restores::recycle_bin,
    },
};
use mainstay_model::{
    ActionKind, Message, Result, cluster::Cluster, retention::BackupPolicy, text::pluralize,
};

fn policy_view(cluster: &Cluster, policy: &BackupPolicy) -> dto::BackupPolicy {
    dto::BackupPolicy {
        cluster: cluster.name.to_string(),
        manual_keep_last: policy.manual_keep_last,
        manual_limit: policy.manual_limit,
        min_keep: policy.min_keep,
        from: policy.from.into(),
    }
}

fn policy_tag(policy: &BackupPolicy) -> String {
    etag(&(policy.manual_keep_last, policy.manual_limit, policy.min_keep, policy.from))
}

pub(crate) async fn show(
    State(shared): State<ApiState>,
    Extension(caller): Extension<Caller>,
    Path(id): Path<String>,
) -> Answer {
    let cluster = find(&shared, &caller, &id).await?;
    let policy = retention::policy(&shared.app, &cluster.id).await?;
    Ok(with_etag(&policy_tag(&policy), Json(policy_view(&cluster, &policy))))
}

/// Answers a dry run with the backups and copies that would be deleted. The plan has no steps.
fn dry_run_response(summary: String, preview: &Preview) -> Answer {
    let deletions = preview.deletes.iter().map(|(backup, why)| {
        format!("backup {} of {} will be deleted: {why}", backup.id, backup.created_at)
    });
    let copies = preview.copies.iter().map(|(backup, copy)| {
        let expiry = copy.expires_at.map(|t| format!(" {t}")).unwrap_or_default();
        format!(
            "the copy of backup {} in storage {} will be deleted: its retention there \
             ended{expiry}; other copies are kept",
            backup.id, copy.storage_name
        )
    });
    let undelete = ActionKind::UndeleteBackup.action().short();
    let undo_hint = (!preview.is_empty()).then(|| {
        Message::new(
            format!("you can cancel a deletion within 72 hours with {undelete}"),
            [undelete],
        )
    });
    let effects = std::iter::once(summary).chain(deletions).chain(copies).map(Message::from);
    let summary = effects.chain(undo_hint).collect();
    Ok(Json(crate::views::dry_run_plan("backup_policy", summary, vec![])).into_response())
}

fn summarize_deletions(preview: &Preview) -> String {
    let good = preview.deletes.iter().filter(|(b, _)| b.is_good()).count();
    let copies = match preview.copies.len() {
        0 => String::new(),
        n => format!(", and {} of other backups", pluralize(n, "copy")),
    };
    format!(
        "{} will be deleted, including {good} of {} good ones{copies}",
        pluralize(preview.deletes.len(), "backup"),
        preview.of
    )
}

/// Replaces the backup policy. It needs a confirmation only if the new policy deletes something.
pub(crate) async fn set(
    State(shared): State<ApiState>,
    Extension(caller): Extension<Caller>,
    Path(id): Path<String>,
    query: Query,
    headers: HeaderMap,
    Body(body): Body<dto::SetBackupPolicy>,
) -> Answer {
    let cluster = find(&shared, &caller, &id).await?;
    let current = retention::policy(&shared.app, &cluster.id).await?;
    still(&headers, &[&policy_tag(&current)])?;
    let defaults = BackupPolicy::default();
    let min_keep = body.min_keep.unwrap_or(defaults.min_keep);
    let policy = BackupPolicy {
        manual_keep_last: body.manual_keep_last,
        manual_limit: body.manual_limit,
        min_keep,
        from: body.from,
    };
    retention::validate_policy(&policy)?;
    let preview = retention::preview(&shared.app, &cluster.id, &policy).await?;
    if query.is_true("dry_run") {
        return dry_run_response(
            format!("with this policy for {}, {}", cluster.name, summarize_deletions(&preview)),
            &preview,
        );
    }
    if !preview.is_empty() {
        confirmed(body.confirm.as_deref(), "name", cluster.name.as_str())?;
    }
    retention::set_policy(&shared.app, &cluster, &policy).await?;
    Ok(with_etag(&policy_tag(&policy), Json(policy_view(&cluster, &policy))))
}

/// Marks everything for deletion that the policy no longer keeps, even above the deletion limit.
pub(crate) async fn apply(
    State(shared): State<ApiState>,
    Extension(caller): Extension<Caller>,
    Path(id): Path<String>,
    query: Query,
    Body(body): Body<dto::Confirm>,
) -> Answer {
    let cluster = find(&shared, &caller, &id).await?;
    if query.is_true("dry_run") {
        let preview = retention::preview_current_policy(&shared.app, &cluster.id).await?;
        return dry_run_response(
            format!("in cluster {}, {}", cluster.name, summarize_deletions(&preview)),
            &preview,
        );
    }
    confirmed(body.confirm.as_deref(), "name", cluster.name.as_str())?;
    let marked = retention::apply(&shared.app, &cluster).await?;
    let backups = marked.backups as u64;
    let copies = marked.copies as u64;
    Ok(Json(dto::AnnouncedDeletions { cluster: cluster.name.to_string(), backups, copies })
        .into_response())
}

async fn find_deleted(shared: &ApiState, caller: &Caller, id: &str) -> Result<Cluster> {
    let cluster = recycle_bin::resolve(&shared.app, &caller.project.id, id).await?;
    caller.on("cluster", cluster.id.as_str(), cluster.name.as_str());
    Ok(cluster)
}

pub(crate) async fn undelete(
    State(shared): State<ApiState>,
    Extension(caller): Extension<Caller>,
    Path(id): Path<String>,
    query: Query,
    Body(body): Body<dto::UndeleteCluster>,
) -> Answer {
    let cluster = find_deleted(&shared, &caller, &id).await?;
    if query.is_true("dry_run") {
        let name = recycle_bin::choose_name(&shared.app, &cluster, body.r#as.as_deref()).await?;
        let (backup, until) = recycle_bin::choose_source(&shared.app, &cluster).await?;
        let replayed = until.map(|at| format!(", with its WAL until {at}")).unwrap_or_default();
        let summary = format!(
            "cluster {name} will be restored from backup {} of {}{replayed}",
            backup.id, backup.created_at
        );
        let address = &cluster.read_write;
        let dry_run = DryRunPlan::of::<UndeleteCluster>(summary).locking(cluster.id.as_str());
        let dry_run = match recycle_bin::has_first_backup(&shared.app, &backup) {
            true => dry_run,
            false => dry_run.without(&[FIRST_BACKUP]),
        };
        let dry_run = match recycle_bin::keeps_address(&shared.app, &cluster).await? {
            true => dry_run.also(format!("its address will still be {address}")),
            false => dry_run.warning(vec![format!(
                "its address {address} is in use now: the cluster will get a new address, and clients will need the new connection URL"
            )]),
        };
        return dry_run.planned(&shared).await;
    }
    let (cluster, operation) =
        recycle_bin::undelete(&shared.app, &caller.actor, &cluster, body.r#as.as_deref()).await?;
    accepted(&shared, &operation, Some(("cluster", cluster.id.as_str()))).await
}

/// Deletes a cluster in the recycle bin permanently. It is not a handler of its own: that of
/// `DELETE /clusters/{id}` calls it.
pub(crate) async fn purge(
    shared: &ApiState,
    caller: &Caller,
    id: &str,
    query: &Query,
    headers: &HeaderMap,
    body: dto::DeleteCluster,
) -> Answer {
    let cluster = find_deleted(shared, caller, id).await?;
    still(headers, &[&tag(&cluster)])?;
    if query.is_true("dry_run") {
        recycle_bin::require_purgeable(&shared.app, &cluster).await?;
        let dry_run = DryRunPlan::of::<PurgeCluster>(format!(
            "cluster {} and all its backups will be deleted permanently",
            cluster.name
        ));
        return dry_run.locking(cluster.id.as_str()).planned(shared).await;
    }
    accepted(
        shared,
        &recycle_bin::purge(&shared.app, &caller.actor, &cluster, body.confirm.as_deref()).await?,
        None,
    )
    .await
}
