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
};

async fn from(
    s: &ApiState,
    c: &Caller,
    storage: Option<String>,
    place: Option<dto::AddStorage>,
) -> Result<RecoverySource> {
    match (storage, place) {
        (Some(name), None) => {
            let row = services::storages::resolve(&s.app, &c.project.id, &name)
                .await
                .map_err(|e| e.with_field("storage"))?;
            Ok(RecoverySource::Storage(Box::new(row)))
        }
        (None, Some(b)) => Ok(RecoverySource::Place(Box::new(storages::chosen(s, c, b).await?))),
        _ => Err(Error::invalid(
            "storage",
            "set either storage (a storage of the project) or place (another location)",
        )),
    }
}

async fn as_of(s: &ApiState, from: RecoverySource, time: Option<String>) -> Result<RecoverySource> {
    match time {
        Some(time) => from.as_of(&s.app, deleted::past_time(&time, s.app.now())?).await,
        None => Ok(from),
    }
}

pub(crate) async fn deletions(
    State(s): State<ApiState>,
    Extension(c): Extension<Caller>,
    Body(b): Body<dto::LookForDeletions>,
) -> Answer {
    let found = recovery::incidents(&s.app, &from(&s, &c, b.storage, b.place).await?).await?;
    let items = found
        .into_iter()
        .map(|incident| dto::StorageDeletion { as_of: incident.as_of, detail: incident.detail })
        .collect();
    Ok(Json(dto::StorageDeletions { items }).into_response())
}

pub(crate) async fn look(
    State(s): State<ApiState>,
    Extension(c): Extension<Caller>,
    Body(b): Body<dto::LookForBackups>,
) -> Answer {
    let from = as_of(&s, from(&s, &c, b.storage, b.place).await?, b.as_of).await?;
    let found = recovery::list(&s.app, &from, &parse_recovery_key(&b.key)?).await?;
    Ok(Json(dto::FoundRepositories { items: found.into_iter().map(views::found).collect() })
        .into_response())
}

pub(crate) async fn recover(
    State(s): State<ApiState>,
    Extension(c): Extension<Caller>,
    q: Query,
    Body(b): Body<dto::Recover>,
) -> Answer {
    let request = Request {
        use_installed: b.use_installed,
        from: as_of(&s, from(&s, &c, b.storage, b.place).await?, b.as_of).await?,
        key: parse_recovery_key(&b.key)?,
        cluster: b.cluster,
        backup: b.backup.filter(|backup| !mainstay_model::restore::is_latest(backup)),
        replays_wal: b.replay_wal,
        name: b.name,
    };
    if q.is_true("dry_run") {
        let found = recovery::list(&s.app, &request.from, &request.key).await?;
        let (repository, backup) =
            recovery::choose(&found, &request.cluster, request.backup.as_deref())?;
        let name = request.name.unwrap_or_else(|| repository.name.clone());
        let summary = format!(
            "backup {} of {}, made {}, will be restored to a new cluster {name}",
            backup.backup, repository.name, backup.created_at
        );
        let also = format!(
            "{} backups of that cluster will be added to the project",
            repository.backups.iter().filter(|b| b.error.is_none()).count()
        );
        if !request.use_installed {
            services::hosts::found_builds::learn_from_backup(&s.app, &backup.facts).await?;
        }
        let engine = &backup.facts.engine;
        let version = backup.facts.pinned_version();
        let install = match services::hosts::engines::choose_for_data(
            &s.app,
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
        return DryRunPlan::of::<RecoverCluster>(summary)
            .also(also)
            .warning(Vec::from_iter(install))
            .planned(&s)
            .await;
    }
    let (restore, operation) = recovery::recover(&s.app, &c.actor, &c.project.id, request).await?;
    c.on("cluster", restore.target.as_str(), &restore.target_name);
    accepted(&s, &operation, Some(("restore", restore.id.as_str()))).await
}

pub(crate) async fn copies(State(s): State<ApiState>) -> Answer {
    let items = self_backup::list(&s.app).await?.into_iter().map(copy).collect();
    let key_saved_at = services::backups::control_plane_key::saved_at(&s.app).await?;
    Ok(Json(dto::ControlPlaneBackups { items, key_saved_at }).into_response())
}

pub(crate) async fn delete_earlier(State(s): State<ApiState>) -> Answer {
    control_plane_kit::delete_earlier_backups(&s.app).await?;
    copies(State(s)).await
}

pub(crate) async fn copy_now(State(s): State<ApiState>) -> Answer {
    s.app.signals.control_plane_changed.notify_one();
    copies(State(s)).await
}

pub(crate) async fn export_kit(State(s): State<ApiState>) -> Answer {
    let (project, made) = control_plane_kit::make(&s.app).await?;
    Ok(Json(kit::control_plane_kit(&project, made)).into_response())
}

pub(crate) async fn confirm_kit(
    State(s): State<ApiState>,
    Body(b): Body<dto::ConfirmControlPlaneKit>,
) -> Answer {
    control_plane_kit::confirm_saved(&s.app, &parse_recovery_key(&b.key)?).await?;
    copies(State(s)).await
}

pub(crate) async fn rotate_key(
    State(s): State<ApiState>,
    Extension(c): Extension<Caller>,
) -> Answer {
    accepted(&s, &control_plane_kit::rotate_key(&s.app, &c.actor).await?, None).await
}

fn copy(c: self_backup::CopyView) -> dto::ControlPlaneBackup {
    dto::ControlPlaneBackup {
        storage: c.storage_name,
        late: c.late,
        last_at: c.last.as_ref().map(|l| l.at),
        snapshot: c.last.as_ref().map(|l| l.snapshot.clone()),
        data_bytes: c.last.as_ref().map(|l| l.data_bytes),
        tried_at: c.tried_at,
        error: c.error,
    }
}
