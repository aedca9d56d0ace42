//! Backup policy and recycle bin.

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
    ops::{clusters::delete::purge::PurgeCluster, restores::undelete_cluster::UndeleteCluster},
    requests::{
        backups::retention::{self, Preview},
        restores::recycle_bin,
    },
};
use mainstay_model::{
    ActionKind, Message, Result, cluster::Cluster, retention::BackupPolicy, text::pluralize,
};

fn policy_view(cluster: &Cluster, p: &BackupPolicy) -> dto::BackupPolicy {
    dto::BackupPolicy {
        cluster: cluster.name.to_string(),
        manual_keep_last: p.manual_keep_last,
        manual_limit: p.manual_limit,
        min_keep: p.min_keep,
        from: p.from.into(),
    }
}

fn policy_tag(p: &BackupPolicy) -> String {
    etag(&(p.manual_keep_last, p.manual_limit, p.min_keep, p.from))
}

pub(crate) async fn show(
    State(s): State<ApiState>,
    Extension(c): Extension<Caller>,
    Path(id): Path<String>,
) -> Answer {
    let cluster = find(&s, &c, &id).await?;
    let policy = retention::policy(&s.app, &cluster.id).await?;
    Ok(with_etag(&policy_tag(&policy), Json(policy_view(&cluster, &policy))))
}

/// Dry run: backups that are deleted. There are no steps.
fn planned(summary: String, preview: &Preview) -> Answer {
    let going = preview
        .deletes
        .iter()
        .map(|(b, why)| format!("backup {} of {} will be deleted: {why}", b.id, b.created_at));
    let copies = preview.copies.iter().map(|(b, c)| {
        let over = c.expires_at.map(|t| format!(" {t}")).unwrap_or_default();
        format!(
            "the copy of backup {} in storage {} will be deleted: its retention there \
             ended{over}; other copies are kept",
            b.id, c.storage_name
        )
    });
    let undelete = ActionKind::UndeleteBackup.action().short();
    let way_back = (!preview.is_empty()).then(|| {
        Message::new(
            format!("you can cancel a deletion within 72 hours with {undelete}"),
            [undelete],
        )
    });
    let effects = std::iter::once(summary).chain(going).chain(copies).map(Message::from);
    let summary = effects.chain(way_back).collect();
    Ok(Json(crate::views::dry_run_plan("backup_policy", summary, vec![])).into_response())
}

fn how_many(preview: &Preview) -> String {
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

pub(crate) async fn set(
    State(s): State<ApiState>,
    Extension(c): Extension<Caller>,
    Path(id): Path<String>,
    q: Query,
    headers: HeaderMap,
    Body(b): Body<dto::SetBackupPolicy>,
) -> Answer {
    let cluster = find(&s, &c, &id).await?;
    let today = retention::policy(&s.app, &cluster.id).await?;
    still(&headers, &[&policy_tag(&today)])?;
    let defaults = BackupPolicy::default();
    let min_keep = b.min_keep.unwrap_or(defaults.min_keep);
    let policy = BackupPolicy {
        manual_keep_last: b.manual_keep_last,
        manual_limit: b.manual_limit,
        min_keep,
        from: b.from,
    };
    retention::check(&policy)?;
    let preview = retention::preview(&s.app, &cluster.id, &policy).await?;
    if q.is_true("dry_run") {
        return planned(
            format!("with this policy for {}, {}", cluster.name, how_many(&preview)),
            &preview,
        );
    }
    if !preview.is_empty() {
        confirmed(b.confirm.as_deref(), "name", cluster.name.as_str())?;
    }
    retention::set_policy(&s.app, &cluster, &policy).await?;
    Ok(with_etag(&policy_tag(&policy), Json(policy_view(&cluster, &policy))))
}

pub(crate) async fn apply(
    State(s): State<ApiState>,
    Extension(c): Extension<Caller>,
    Path(id): Path<String>,
    q: Query,
    Body(b): Body<dto::Confirm>,
) -> Answer {
    let cluster = find(&s, &c, &id).await?;
    if q.is_true("dry_run") {
        let preview = retention::due(&s.app, &cluster.id).await?;
        return planned(format!("in cluster {}, {}", cluster.name, how_many(&preview)), &preview);
    }
    confirmed(b.confirm.as_deref(), "name", cluster.name.as_str())?;
    let marked = retention::apply(&s.app, &cluster).await?;
    let backups = marked.backups as u64;
    let copies = marked.copies as u64;
    Ok(Json(dto::AnnouncedDeletions { cluster: cluster.name.to_string(), backups, copies })
        .into_response())
}

async fn deleted(s: &ApiState, c: &Caller, id: &str) -> Result<Cluster> {
    let cluster = recycle_bin::resolve(&s.app, &c.project.id, id).await?;
    c.on("cluster", cluster.id.as_str(), cluster.name.as_str());
    Ok(cluster)
}

pub(crate) async fn undelete(
    State(s): State<ApiState>,
    Extension(c): Extension<Caller>,
    Path(id): Path<String>,
    q: Query,
    Body(b): Body<dto::UndeleteCluster>,
) -> Answer {
    let cluster = deleted(&s, &c, &id).await?;
    if q.is_true("dry_run") {
        let name = recycle_bin::name(&s.app, &cluster, b.r#as.as_deref()).await?;
        let backup = recycle_bin::source(&s.app, &cluster).await?;
        let summary = format!(
            "cluster {name} will be restored from backup {} of {}",
            backup.id, backup.created_at
        );
        let address = &cluster.read_write;
        let would = DryRunPlan::of::<UndeleteCluster>(summary).locking(cluster.id.as_str());
        let would = match recycle_bin::keeps_address(&s.app, &cluster).await? {
            true => would.also(format!("its address will still be {address}")),
            false => would.warning(vec![format!(
                "its address {address} is in use now: the cluster will get a new address, and clients will need the new connection URL"
            )]),
        };
        return would.planned(&s).await;
    }
    let (cluster, operation) =
        recycle_bin::undelete(&s.app, &c.actor, &cluster, b.r#as.as_deref()).await?;
    accepted(&s, &operation, Some(("cluster", cluster.id.as_str()))).await
}

/// `DELETE /clusters/{id}` of a cluster in the recycle bin.
pub(crate) async fn purge(
    s: &ApiState,
    c: &Caller,
    id: &str,
    q: &Query,
    headers: &HeaderMap,
    b: dto::DeleteCluster,
) -> Answer {
    let cluster = deleted(s, c, id).await?;
    still(headers, &[&tag(&cluster)])?;
    if q.is_true("dry_run") {
        recycle_bin::may_purge(&s.app, &cluster).await?;
        let would = DryRunPlan::of::<PurgeCluster>(format!(
            "cluster {} and all its backups will be deleted permanently",
            cluster.name
        ));
        return would.locking(cluster.id.as_str()).planned(s).await;
    }
    accepted(s, &recycle_bin::purge(&s.app, &c.actor, &cluster, b.confirm.as_deref()).await?, None)
        .await
}
