//! Recovery with a recovery key, and backups of Mainstay's own data.

use crate::{
    auth::Caller,
    body::{Json as Body, Query},
    kit,
    problem::Answer,
    routes::{
        answers::{DryRunPlan, accepted},
        storages,
    },
    shared::ApiState,
    views,
};
use axum::{Extension, Json, extract::State, response::IntoResponse};
use mainstay_api_types as dto;
use mainstay_control::{
    ops::restores::recover_cluster::RecoverCluster,
    requests::{
        monitoring::doctor,
        restores::{
            control_plane_kit,
            recovery::{self, RecoverySource, Request},
        },
        storages::deleted,
    },
    services,
    tasks::backups::self_backup,
};
use mainstay_model::{
    Error, Result, amount::approximate_size, cluster::ClusterMode, secret::parse_recovery_key,
    text::pluralize,
};

/// Returns where to search for backups: a `storage` of the project, or another location (`place`).
async fn resolve_source(
    shared: &ApiState,
    caller: &Caller,
    storage: Option<String>,
    place: Option<dto::AddStorage>,
) -> Result<RecoverySource> {
    match (storage, place) {
        (Some(name), None) => {
            let row = services::storages::resolve(&shared.app, &caller.project.id, &name)
                .await
                .map_err(|e| e.with_field("storage"))?;
            Ok(RecoverySource::Storage(Box::new(row)))
        }
        (None, Some(body)) => {
            Ok(RecoverySource::Place(Box::new(storages::chosen(shared, caller, body).await?)))
        }
        _ => Err(Error::invalid(
            "storage",
            "set either storage (a storage of the project) or place (another location)",
        )),
    }
}

/// With a `time`, returns the source as it was then, which needs a bucket with versioning.
async fn source_as_of(
    shared: &ApiState,
    from: RecoverySource,
    time: Option<String>,
) -> Result<RecoverySource> {
    match time {
        Some(time) => {
            from.as_of(&shared.app, deleted::parse_past_time(&time, shared.app.now())?).await
        }
        None => Ok(from),
    }
}

/// Lists the times at which backups in a bucket were deleted or overwritten.
pub(crate) async fn deletions(
    State(shared): State<ApiState>,
    Extension(caller): Extension<Caller>,
    Body(body): Body<dto::LookForDeletions>,
) -> Answer {
    let incidents = recovery::list_incidents(
        &shared.app,
        &resolve_source(&shared, &caller, body.storage, body.place).await?,
    )
    .await?;
    let items = incidents
        .into_iter()
        .map(|incident| dto::StorageDeletion { as_of: incident.as_of, detail: incident.detail })
        .collect();
    Ok(Json(dto::StorageDeletions { items }).into_response())
}

/// Searches a storage for repositories and backups with a recovery key.
pub(crate) async fn look(
    State(shared): State<ApiState>,
    Extension(caller): Extension<Caller>,
    Body(body): Body<dto::LookForBackups>,
) -> Answer {
    let from = source_as_of(
        &shared,
        resolve_source(&shared, &caller, body.storage, body.place).await?,
        body.as_of,
    )
    .await?;
    let repositories = recovery::list(&shared.app, &from, &parse_recovery_key(&body.key)?).await?;
    Ok(Json(dto::FoundRepositories { items: repositories.into_iter().map(views::found).collect() })
        .into_response())
}

/// Restores a backup that the recovery key opens to a new cluster.
pub(crate) async fn recover(
    State(shared): State<ApiState>,
    Extension(caller): Extension<Caller>,
    query: Query,
    Body(body): Body<dto::Recover>,
) -> Answer {
    let request = Request {
        use_installed: body.use_installed,
        from: source_as_of(
            &shared,
            resolve_source(&shared, &caller, body.storage, body.place).await?,
            body.as_of,
        )
        .await?,
        key: parse_recovery_key(&body.key)?,
        cluster: body.cluster,
        backup: body.backup.filter(|backup| !mainstay_model::restore::is_latest(backup)),
        replays_wal: body.replay_wal,
        name: body.name,
    };
    if query.is_true("dry_run") {
        return plan_recovery(&shared, request).await;
    }
    let (restore, operation) =
        recovery::recover(&shared.app, &caller.actor, &caller.project.id, request).await?;
    caller.on("cluster", restore.target.as_str(), &restore.target_name);
    accepted(&shared, &operation, Some(("restore", restore.id.as_str()))).await
}

/// Answers the dry run of a recovery with the chosen backup, and a warning if its engine must be
/// installed first.
async fn plan_recovery(shared: &ApiState, request: Request) -> Answer {
    let repositories = recovery::list(&shared.app, &request.from, &request.key).await?;
    let (repository, backup) =
        recovery::choose(&repositories, &request.cluster, request.backup.as_deref())?;
    let name = request.name.unwrap_or_else(|| repository.name.clone());
    let summary = format!(
        "backup {} of {}, made {}, will be restored to a new cluster {name}",
        backup.backup, repository.name, backup.created_at
    );
    let import_note = format!(
        "{} of that cluster will be added to the project",
        pluralize(
            repository.backups.iter().filter(|backup| backup.error.is_none()).count(),
            "backup"
        )
    );
    if !request.use_installed {
        services::hosts::found_builds::learn_from_backup(&shared.app, &backup.facts).await?;
    }
    let engine = &backup.facts.engine;
    let version = backup.facts.pinned_version();
    // A missing engine is only a warning if Mainstay can offer to install it.
    let install = match services::hosts::engines::choose_for_data(
        &shared.app,
        engine,
        &version,
        ClusterMode::Single,
        request.use_installed,
    )
    .await
    {
        Ok(_) => None,
        Err(e) => Some(e.install.clone().ok_or(e)?),
    };
    let install = install.map(|offer| {
        format!(
            "{} must be installed first: {} to download",
            offer.label(),
            approximate_size(offer.download_bytes())
        )
    });
    DryRunPlan::of::<RecoverCluster>(summary)
        .also(import_note)
        .warning(Vec::from_iter(install))
        .planned(shared)
        .await
}

/// Lists the state of Mainstay's own backups in each storage.
pub(crate) async fn copies(State(shared): State<ApiState>) -> Answer {
    let items = self_backup::list(&shared.app).await?.into_iter().map(backup_view).collect();
    let kit = doctor::control_plane_kit_facts(&shared.app).await?;
    let response = dto::ControlPlaneBackups {
        items,
        key_saved_at: kit.saved_at,
        kit_missing_storages: kit.missing_storages(),
    };
    Ok(Json(response).into_response())
}

/// Deletes Mainstay's own backups from before the recovery kit.
pub(crate) async fn delete_earlier(State(shared): State<ApiState>) -> Answer {
    control_plane_kit::delete_earlier_backups(&shared.app).await?;
    copies(State(shared)).await
}

/// Wakes the task that backs up Mainstay's own data. The response does not wait for that backup.
pub(crate) async fn copy_now(State(shared): State<ApiState>) -> Answer {
    shared.app.signals.control_plane_changed.notify_one();
    copies(State(shared)).await
}

pub(crate) async fn export_kit(State(shared): State<ApiState>) -> Answer {
    let (project, made) = control_plane_kit::make(&shared.app).await?;
    Ok(Json(kit::control_plane_kit(&project, made)).into_response())
}

pub(crate) async fn confirm_kit(
    State(shared): State<ApiState>,
    Body(body): Body<dto::ConfirmControlPlaneKit>,
) -> Answer {
    control_plane_kit::confirm_saved(&shared.app, &parse_recovery_key(&body.key)?).await?;
    copies(State(shared)).await
}

pub(crate) async fn rotate_key(
    State(shared): State<ApiState>,
    Extension(caller): Extension<Caller>,
) -> Answer {
    accepted(&shared, &control_plane_kit::rotate_key(&shared.app, &caller.actor).await?, None).await
}

fn backup_view(backup: self_backup::CopyView) -> dto::ControlPlaneBackup {
    dto::ControlPlaneBackup {
        storage: backup.storage_name,
        late: backup.late,
        last_at: backup.last.as_ref().map(|last| last.at),
        snapshot: backup.last.as_ref().map(|last| last.snapshot.clone()),
        data_bytes: backup.last.as_ref().map(|last| last.data_bytes),
        tried_at: backup.tried_at,
        error: backup.error,
    }
}
