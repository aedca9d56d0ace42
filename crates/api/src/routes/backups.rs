//! The handlers for backups.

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

async fn find_backup(shared: &ApiState, caller: &Caller, id: &str) -> Result<Backup> {
    let backup = backups::resolve(&shared.app, &caller.project.id, id).await?;
    caller.on_part(
        &backup.cluster,
        "backup",
        backup.id.as_str(),
        &format!("{} {}", backup.cluster_name, backup.created_at),
    );
    Ok(backup)
}

/// ETag of a backup: changes with everything that matters for a decision about it.
fn tag(backup: &Backup) -> String {
    let copies: Vec<_> = backup
        .copies
        .iter()
        .map(|copy| (&copy.storage, copy.status, &copy.snapshot, copy.expires_at))
        .collect();
    etag(&(
        &backup.id,
        backup.status,
        backup.verification,
        backup.pinned,
        backup.expires_at,
        copies,
    ))
}

async fn list_filtered(
    shared: &ApiState,
    caller: &Caller,
    query: &Query,
    cluster: Option<Cluster>,
) -> Answer {
    let filter = BackupFilter {
        project: Some(caller.project.id.clone()),
        recovered_from: cluster.as_ref().and_then(|cluster| cluster.setup.recovered_from.clone()),
        cluster: cluster.map(|cluster| cluster.id),
        status: query.word("status")?,
        kind: query.word("kind")?,
        ..Default::default()
    };
    let page = backups::list(&shared.app, &filter, &query.paging()?).await?;
    let retention_reason = retention::explain(&shared.app, &page.items).await?;
    let items = page
        .items
        .into_iter()
        .zip(retention_reason)
        .map(|(backup, reason)| views::backup(backup, reason))
        .collect();
    Ok(Json(dto::List { items, next: page.next }).into_response())
}

pub(crate) async fn list(
    State(shared): State<ApiState>,
    Extension(caller): Extension<Caller>,
    query: Query,
) -> Answer {
    let cluster = match query.get("cluster") {
        Some(name) => Some(find(&shared, &caller, name).await?),
        None => None,
    };
    list_filtered(&shared, &caller, &query, cluster).await
}

pub(crate) async fn of_cluster(
    State(shared): State<ApiState>,
    Extension(caller): Extension<Caller>,
    Path(id): Path<String>,
    query: Query,
) -> Answer {
    let cluster = find(&shared, &caller, &id).await?;
    list_filtered(&shared, &caller, &query, Some(cluster)).await
}

/// Converts the request. If it gives no retention, `by_policy` lets the cluster's backup policy
/// replace the default number of days.
pub(crate) fn new_backup(body: dto::CreateBackup) -> Result<NewBackup> {
    if body.keep && body.retention_days.is_some() {
        return Err(Error::invalid(
            "keep",
            "a backup is kept either without a time limit or for a number of days; choose one",
        ));
    }
    let by_policy = !body.keep && body.retention_days.is_none();
    let retention_days =
        if body.keep { None } else { Some(body.retention_days.unwrap_or(DEFAULT_RETENTION_DAYS)) };
    let description = body.description;
    let storages = body.storages;
    let dual_region = body.dual_region;
    let copy_retention = body.copy_retention;
    let stop_nodes = body.stop_nodes;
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
    State(shared): State<ApiState>,
    Extension(caller): Extension<Caller>,
    Path(id): Path<String>,
    query: Query,
    Body(body): Body<dto::CreateBackup>,
) -> Answer {
    let cluster = find(&shared, &caller, &id).await?;
    let new = new_backup(body)?;
    let retention_days = new.retention_days;
    let is_running = services::clusters::require_running(&cluster).is_ok();
    // A cold backup reads the nodes while they are stopped. `stop` forecasts that downtime.
    let stop = match is_running && backups::is_cold(&shared.app, &cluster, &new).await? {
        true => Some(cold::expected_stop(&shared.app, &cluster.id).await?),
        false => None,
    };
    // The user is warned of the downtime, or else of what a backup of running nodes lacks.
    let note = match &stop {
        Some(stop) => Some(stop.sentence.clone()),
        None => services::hosts::engines::backup_note(&shared.app, &cluster.engine)
            .await?
            .filter(|_| is_running),
    };
    if query.is_true("dry_run") {
        backups::require_can_back_up(&shared.app, &cluster).await?;
        let retention_text = match new.by_policy {
            true => retention::describe_manual_default(&shared.app, &cluster.id).await?,
            false => retention_days
                .map_or("until it is deleted".into(), |days| text::pluralize(days, "day")),
        };
        let summary = format!(
            "cluster {} will be backed up; the backup will be kept {retention_text}",
            cluster.name
        );
        let dry_run = match stop {
            Some(stop) => DryRunPlan::of::<BackUpWithStop>(summary)
                .locking(cluster.id.as_str())
                .number("stop_seconds", Some(stop.seconds)),
            None => DryRunPlan::of::<back_up::BackUp>(summary),
        };
        return dry_run.warning(Vec::from_iter(note)).planned(&shared).await;
    }
    let (backup, operation) = backups::create(&shared.app, &caller.actor, &cluster, new).await?;
    Ok(super::answers::warned(
        accepted(&shared, &operation, Some(("backup", backup.id.as_str()))).await?,
        note,
    ))
}

pub(crate) async fn copy(
    State(shared): State<ApiState>,
    Extension(caller): Extension<Caller>,
    Path(id): Path<String>,
    query: Query,
    Body(body): Body<dto::CopyBackup>,
) -> Answer {
    let backup = find_backup(&shared, &caller, &id).await?;
    if query.is_true("dry_run") {
        let storage =
            services::backups::copies::resolve_target(&shared.app, &backup, &body.storage).await?;
        let summary = format!(
            "backup {} of {} will be copied to storage {}",
            backup.id, backup.cluster_name, storage.name
        );
        return DryRunPlan::of::<copy_backup::CopyBackup>(summary)
            .locking(backup.id.as_str())
            .planned(&shared)
            .await;
    }
    accepted(
        &shared,
        &requests::backups::copy_to_storage::add(
            &shared.app,
            &caller.actor,
            &backup,
            &body.storage,
        )
        .await?,
        Some(("backup", backup.id.as_str())),
    )
    .await
}

async fn respond_with(shared: &ApiState, backup: Backup) -> Answer {
    let retention_reason = retention::explain(&shared.app, std::slice::from_ref(&backup))
        .await?
        .pop()
        .unwrap_or_default();
    Ok(with_etag(&tag(&backup), Json(views::backup(backup, retention_reason))))
}

pub(crate) async fn show(
    State(shared): State<ApiState>,
    Extension(caller): Extension<Caller>,
    Path(id): Path<String>,
) -> Answer {
    let backup = find_backup(&shared, &caller, &id).await?;
    respond_with(&shared, backup).await
}

pub(crate) async fn latest(
    State(shared): State<ApiState>,
    Extension(caller): Extension<Caller>,
    Path(id): Path<String>,
) -> Answer {
    let cluster = find(&shared, &caller, &id).await?;
    respond_with(&shared, backups::latest(&shared.app, &cluster.id, None).await?).await
}

pub(crate) async fn delete(
    State(shared): State<ApiState>,
    Extension(caller): Extension<Caller>,
    Path(id): Path<String>,
    query: Query,
    headers: HeaderMap,
    Body(body): Body<dto::Confirm>,
) -> Answer {
    let backup = find_backup(&shared, &caller, &id).await?;
    still(&headers, &[&tag(&backup)])?;
    if query.is_true("dry_run") {
        backups::require_not_in_use(&shared.app, &backup).await?;
        let dry_run = DryRunPlan::of::<delete_backup::DeleteBackup>(format!(
            "backup {} of {} will be deleted",
            backup.id, backup.cluster_name
        ));
        let last_good = backups::is_last_good(&shared.app, &backup)
            .await?
            .then(|| backups::last_good_warning(&backup));
        let group_warning = retention::restorable_group_backup(&shared.app, &backup).await?.map(|group_backup| {
            let group = group_backup.group_name;
            let at = group_backup.created_at.format_utc();
            format!("the backup is part of the backup of group {group} from {at}, which cannot be restored without it")
        });
        return dry_run
            .warning(last_good.into_iter().chain(group_warning).collect())
            .locking(backup.id.as_str())
            .planned(&shared)
            .await;
    }
    confirmed(body.confirm.as_deref(), "id", backup.id.as_str())?;
    let last_good = backups::is_last_good(&shared.app, &backup).await?;
    let answer =
        accepted(&shared, &backups::delete(&shared.app, &caller.actor, &backup).await?, None)
            .await?;
    Ok(warned(answer, last_good.then(|| backups::last_good_warning(&backup))))
}

/// Fails unless the user has typed `name` to confirm. A dry run needs no confirmation.
pub(crate) fn confirmed(confirmation: Option<&str>, noun: &str, name: &str) -> Result<()> {
    if confirmation == Some(name) || mainstay_store::dry_run::is_active() {
        return Ok(());
    }
    Err(Error::invalid("confirm", format!("type the {noun} \"{name}\" to confirm"))
        .with_code(ErrorCode::ConfirmationMismatch))
}

pub(crate) async fn verify(
    State(shared): State<ApiState>,
    Extension(caller): Extension<Caller>,
    Path(id): Path<String>,
    query: Query,
    headers: HeaderMap,
) -> Answer {
    let backup = find_backup(&shared, &caller, &id).await?;
    still(&headers, &[&tag(&backup)])?;
    if query.is_true("dry_run") {
        let dry_run = DryRunPlan::of::<verify::Verify>(format!(
            "all data of backup {} will be read and checked",
            backup.id
        ));
        return dry_run.locking(backup.id.as_str()).planned(&shared).await;
    }
    accepted(&shared, &backups::verify(&shared.app, &caller.actor, &backup).await?, None).await
}

/// Starts a restore test of the backup.
pub(crate) async fn drill(
    State(shared): State<ApiState>,
    Extension(caller): Extension<Caller>,
    Path(id): Path<String>,
    query: Query,
    headers: HeaderMap,
) -> Answer {
    let backup = find_backup(&shared, &caller, &id).await?;
    still(&headers, &[&tag(&backup)])?;
    if query.is_true("dry_run") {
        let dry_run = DryRunPlan::of::<restore_test::Drill>(format!(
            "backup {} will be restored into a temporary instance and checked",
            backup.id
        ));
        return dry_run.locking(backup.id.as_str()).planned(&shared).await;
    }
    accepted(
        &shared,
        &backups::start_restore_test(&shared.app, &caller.actor, &backup).await?,
        None,
    )
    .await
}

pub(crate) async fn undelete(
    State(shared): State<ApiState>,
    Extension(caller): Extension<Caller>,
    Path(id): Path<String>,
) -> Answer {
    let backup =
        retention::undelete(&shared.app, &find_backup(&shared, &caller, &id).await?).await?;
    respond_with(&shared, backup).await
}

pub(crate) async fn pin_it(
    State(shared): State<ApiState>,
    Extension(caller): Extension<Caller>,
    Path(id): Path<String>,
) -> Answer {
    set_pinned(&shared, &caller, &id, true).await
}

pub(crate) async fn unpin(
    State(shared): State<ApiState>,
    Extension(caller): Extension<Caller>,
    Path(id): Path<String>,
) -> Answer {
    set_pinned(&shared, &caller, &id, false).await
}

async fn set_pinned(shared: &ApiState, caller: &Caller, id: &str, pinned: bool) -> Answer {
    let backup =
        backups::set_pinned(&shared.app, &find_backup(shared, caller, id).await?, pinned).await?;
    respond_with(shared, backup).await
}

/// Streams the backup as one file. The file name consists of the cluster name and an ID. Nothing in
/// it needs escaping.
pub(crate) async fn download(
    State(shared): State<ApiState>,
    Extension(caller): Extension<Caller>,
    Path(id): Path<String>,
) -> Answer {
    let backup = find_backup(&shared, &caller, &id).await?;
    let name = backups::download_file_name(&shared.app, &backup).await?;
    let chunks = backups::download(&shared.app, &backup).await?;
    let headers = [
        (header::CONTENT_TYPE, "application/octet-stream".to_string()),
        (header::CONTENT_DISPOSITION, format!("attachment; filename=\"{name}\"")),
    ];
    Ok((headers, Stream::from_stream(chunks)).into_response())
}

/// Returns the commands that restore each copy of the backup without Mainstay. The field `commands`
/// repeats those of the first copy without an error.
pub(crate) async fn commands(
    State(shared): State<ApiState>,
    Extension(caller): Extension<Caller>,
    Path(id): Path<String>,
) -> Answer {
    let backup = find_backup(&shared, &caller, &id).await?;
    let copies: Vec<_> = backups::manual_restore_commands(&shared.app, &backup)
        .await?
        .into_iter()
        .map(kit::commands)
        .collect();
    let commands = copies
        .iter()
        .find(|copy| copy.error.is_none())
        .map(|copy| copy.commands.clone())
        .unwrap_or_default();
    Ok(Json(dto::Commands { backup: backup.id.to_string(), commands, copies }).into_response())
}
