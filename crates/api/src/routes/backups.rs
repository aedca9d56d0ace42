//! Backups.

use crate::{
    auth::Caller,
    body::{Json as Body, Query},
    kit,
    problem::Answer,
    routes::{
        answers::{DryRunPlan, accepted, etag, still, warned, with_etag},
        on_cluster::find,
    },
    shared::ApiState,
    views,
};
use axum::{
    Extension, Json,
    body::Body as Stream,
    extract::{Path, State},
    http::{HeaderMap, header},
    response::IntoResponse,
};
use mainstay_api_types as dto;
use mainstay_control::{
    ops::backups::{
        back_up, back_up_with_stop::BackUpWithStop, copy_backup, delete_backup, restore_test,
        verify,
    },
    requests::{
        self,
        backups::{self, retention},
    },
    services::{
        self,
        backups::{DEFAULT_RETENTION_DAYS, cold, new_backup::NewBackup},
    },
};
use mainstay_model::{Error, ErrorCode, Result, backup::Backup, cluster::Cluster, text};
use mainstay_store::backups::BackupFilter;

async fn get(s: &ApiState, c: &Caller, id: &str) -> Result<Backup> {
    let backup = backups::resolve(&s.app, &c.project.id, id).await?;
    c.on_part(
        &backup.cluster,
        "backup",
        backup.id.as_str(),
        &format!("{} {}", backup.cluster_name, backup.created_at),
    );
    Ok(backup)
}

/// ETag of a backup: changes with everything that matters for a decision about it.
fn tag(b: &Backup) -> String {
    let copies: Vec<_> =
        b.copies.iter().map(|c| (&c.storage, c.status, &c.snapshot, c.expires_at)).collect();
    etag(&(&b.id, b.status, b.verification, b.pinned, b.expires_at, copies))
}

async fn filtered(s: &ApiState, c: &Caller, q: &Query, cluster: Option<Cluster>) -> Answer {
    let filter = BackupFilter {
        project: Some(c.project.id.clone()),
        recovered_from: cluster.as_ref().and_then(|cluster| cluster.setup.recovered_from.clone()),
        cluster: cluster.map(|cluster| cluster.id),
        status: q.word("status")?,
        kind: q.word("kind")?,
        ..Default::default()
    };
    let found = backups::list(&s.app, &filter, &q.paging()?).await?;
    let why = retention::explain(&s.app, &found.items).await?;
    let items = found.items.into_iter().zip(why).map(|(b, why)| views::backup(b, why)).collect();
    Ok(Json(dto::List { items, next: found.next }).into_response())
}

pub(crate) async fn list(
    State(s): State<ApiState>,
    Extension(c): Extension<Caller>,
    q: Query,
) -> Answer {
    let cluster = match q.get("cluster") {
        Some(name) => Some(find(&s, &c, name).await?),
        None => None,
    };
    filtered(&s, &c, &q, cluster).await
}

pub(crate) async fn of_cluster(
    State(s): State<ApiState>,
    Extension(c): Extension<Caller>,
    Path(id): Path<String>,
    q: Query,
) -> Answer {
    let cluster = find(&s, &c, &id).await?;
    filtered(&s, &c, &q, Some(cluster)).await
}

pub(crate) fn new_backup(b: dto::CreateBackup) -> Result<NewBackup> {
    if b.keep && b.retention_days.is_some() {
        return Err(Error::invalid(
            "keep",
            "a backup is kept either without a time limit or for a number of days; choose one",
        ));
    }
    let by_policy = !b.keep && b.retention_days.is_none();
    let retention_days =
        if b.keep { None } else { Some(b.retention_days.unwrap_or(DEFAULT_RETENTION_DAYS)) };
    let description = b.description;
    let storages = b.storages;
    let dual_region = b.dual_region;
    let copy_retention = b.copy_retention;
    let stop_nodes = b.stop_nodes;
    Ok(NewBackup {
        description,
        retention_days,
        by_policy,
        storages,
        dual_region,
        copy_retention,
        stop_nodes,
    })
}

pub(crate) async fn create(
    State(s): State<ApiState>,
    Extension(c): Extension<Caller>,
    Path(id): Path<String>,
    q: Query,
    Body(b): Body<dto::CreateBackup>,
) -> Answer {
    let cluster = find(&s, &c, &id).await?;
    let new = new_backup(b)?;
    let retention_days = new.retention_days;
    let is_running = services::clusters::running(&cluster).is_ok();
    let stop = match is_running && backups::is_cold(&s.app, &cluster, &new).await? {
        true => Some(cold::expected_stop(&s.app, &cluster.id).await?),
        false => None,
    };
    let note = match &stop {
        Some(stop) => Some(stop.sentence.clone()),
        None => services::hosts::engines::backup_note(&s.app, &cluster.engine)
            .await?
            .filter(|_| is_running),
    };
    if q.is_true("dry_run") {
        backups::may_create(&s.app, &cluster).await?;
        let kept = match new.by_policy {
            true => retention::manual_default(&s.app, &cluster.id).await?,
            false => retention_days
                .map_or("until it is deleted".into(), |days| text::pluralize(days, "day")),
        };
        let summary =
            format!("cluster {} will be backed up; the backup will be kept {kept}", cluster.name);
        let would = match stop {
            Some(stop) => DryRunPlan::of::<BackUpWithStop>(summary)
                .locking(cluster.id.as_str())
                .number("stop_seconds", Some(stop.seconds)),
            None => DryRunPlan::of::<back_up::BackUp>(summary),
        };
        return would.warning(Vec::from_iter(note)).planned(&s).await;
    }
    let (backup, operation) = backups::create(&s.app, &c.actor, &cluster, new).await?;
    Ok(super::answers::warned(
        accepted(&s, &operation, Some(("backup", backup.id.as_str()))).await?,
        note,
    ))
}

pub(crate) async fn copy(
    State(s): State<ApiState>,
    Extension(c): Extension<Caller>,
    Path(id): Path<String>,
    q: Query,
    Body(b): Body<dto::CopyBackup>,
) -> Answer {
    let backup = get(&s, &c, &id).await?;
    if q.is_true("dry_run") {
        let storage = services::backups::copies::resolve_target(&s.app, &backup, &b.storage).await?;
        let summary = format!(
            "backup {} of {} will be copied to storage {}",
            backup.id, backup.cluster_name, storage.name
        );
        return DryRunPlan::of::<copy_backup::CopyBackup>(summary)
            .locking(backup.id.as_str())
            .planned(&s)
            .await;
    }
    accepted(
        &s,
        &requests::backups::copy_to_storage::add(&s.app, &c.actor, &backup, &b.storage).await?,
        Some(("backup", backup.id.as_str())),
    )
    .await
}

async fn shown(s: &ApiState, backup: Backup) -> Answer {
    let why =
        retention::explain(&s.app, std::slice::from_ref(&backup)).await?.pop().unwrap_or_default();
    Ok(with_etag(&tag(&backup), Json(views::backup(backup, why))))
}

pub(crate) async fn show(
    State(s): State<ApiState>,
    Extension(c): Extension<Caller>,
    Path(id): Path<String>,
) -> Answer {
    let backup = get(&s, &c, &id).await?;
    shown(&s, backup).await
}

pub(crate) async fn latest(
    State(s): State<ApiState>,
    Extension(c): Extension<Caller>,
    Path(id): Path<String>,
) -> Answer {
    let cluster = find(&s, &c, &id).await?;
    shown(&s, backups::latest(&s.app, &cluster.id, None).await?).await
}

pub(crate) async fn delete(
    State(s): State<ApiState>,
    Extension(c): Extension<Caller>,
    Path(id): Path<String>,
    q: Query,
    headers: HeaderMap,
    Body(b): Body<dto::Confirm>,
) -> Answer {
    let backup = get(&s, &c, &id).await?;
    still(&headers, &[&tag(&backup)])?;
    if q.is_true("dry_run") {
        backups::unread(&s.app, &backup).await?;
        let would = DryRunPlan::of::<delete_backup::DeleteBackup>(format!(
            "backup {} of {} will be deleted",
            backup.id, backup.cluster_name
        ));
        let last = backups::is_last_good(&s.app, &backup)
            .await?
            .then(|| backups::last_good_warning(&backup));
        let part = retention::whole_of(&s.app, &backup).await?.map(|whole| {
            let group = whole.group_name;
            let at = whole.created_at.format_utc();
            format!("the backup is part of the backup of group {group} from {at}, which cannot be restored without it")
        });
        return would
            .warning(last.into_iter().chain(part).collect())
            .locking(backup.id.as_str())
            .planned(&s)
            .await;
    }
    confirmed(b.confirm.as_deref(), "id", backup.id.as_str())?;
    let last = backups::is_last_good(&s.app, &backup).await?;
    let answer = accepted(&s, &backups::delete(&s.app, &c.actor, &backup).await?, None).await?;
    Ok(warned(answer, last.then(|| backups::last_good_warning(&backup))))
}

/// Checks the confirmation.
pub(crate) fn confirmed(typed: Option<&str>, what: &str, name: &str) -> Result<()> {
    if typed == Some(name) || mainstay_store::dry_run::is_active() {
        return Ok(());
    }
    Err(Error::invalid("confirm", format!("type the {what} \"{name}\" to confirm"))
        .with_code(ErrorCode::ConfirmationMismatch))
}

pub(crate) async fn verify(
    State(s): State<ApiState>,
    Extension(c): Extension<Caller>,
    Path(id): Path<String>,
    q: Query,
    headers: HeaderMap,
) -> Answer {
    let backup = get(&s, &c, &id).await?;
    still(&headers, &[&tag(&backup)])?;
    if q.is_true("dry_run") {
        let would = DryRunPlan::of::<verify::Verify>(format!(
            "all data of backup {} will be read and checked",
            backup.id
        ));
        return would.locking(backup.id.as_str()).planned(&s).await;
    }
    accepted(&s, &backups::verify(&s.app, &c.actor, &backup).await?, None).await
}

pub(crate) async fn drill(
    State(s): State<ApiState>,
    Extension(c): Extension<Caller>,
    Path(id): Path<String>,
    q: Query,
    headers: HeaderMap,
) -> Answer {
    let backup = get(&s, &c, &id).await?;
    still(&headers, &[&tag(&backup)])?;
    if q.is_true("dry_run") {
        let would = DryRunPlan::of::<restore_test::Drill>(format!(
            "backup {} will be restored into a temporary instance and checked",
            backup.id
        ));
        return would.locking(backup.id.as_str()).planned(&s).await;
    }
    accepted(&s, &backups::drill(&s.app, &c.actor, &backup).await?, None).await
}

pub(crate) async fn undelete(
    State(s): State<ApiState>,
    Extension(c): Extension<Caller>,
    Path(id): Path<String>,
) -> Answer {
    let backup = retention::undelete(&s.app, &get(&s, &c, &id).await?).await?;
    shown(&s, backup).await
}

pub(crate) async fn pin_it(
    State(s): State<ApiState>,
    Extension(c): Extension<Caller>,
    Path(id): Path<String>,
) -> Answer {
    pinned(&s, &c, &id, true).await
}

pub(crate) async fn unpin(
    State(s): State<ApiState>,
    Extension(c): Extension<Caller>,
    Path(id): Path<String>,
) -> Answer {
    pinned(&s, &c, &id, false).await
}

async fn pinned(s: &ApiState, c: &Caller, id: &str, pinned: bool) -> Answer {
    let backup = backups::set_pinned(&s.app, &get(s, c, id).await?, pinned).await?;
    shown(s, backup).await
}

/// The file name consists of the cluster name and an ID. Nothing in it needs escaping.
pub(crate) async fn download(
    State(s): State<ApiState>,
    Extension(c): Extension<Caller>,
    Path(id): Path<String>,
) -> Answer {
    let backup = get(&s, &c, &id).await?;
    let name = backups::file_name(&s.app, &backup).await?;
    let chunks = backups::download(&s.app, &backup).await?;
    let headers = [
        (header::CONTENT_TYPE, "application/octet-stream".to_string()),
        (header::CONTENT_DISPOSITION, format!("attachment; filename=\"{name}\"")),
    ];
    Ok((headers, Stream::from_stream(chunks)).into_response())
}

pub(crate) async fn commands(
    State(s): State<ApiState>,
    Extension(c): Extension<Caller>,
    Path(id): Path<String>,
) -> Answer {
    let backup = get(&s, &c, &id).await?;
    let copies: Vec<_> =
        backups::commands(&s.app, &backup).await?.into_iter().map(kit::commands).collect();
    let commands =
        copies.iter().find(|c| c.error.is_none()).map(|c| c.commands.clone()).unwrap_or_default();
    Ok(Json(dto::Commands { backup: backup.id.to_string(), commands, copies }).into_response())
}
