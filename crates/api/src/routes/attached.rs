//! The handlers for attached clusters: those that run without Mainstay, which only backs them up.

use crate::{
    auth::Caller,
    body::{Json as Body, Query},
    problem::Answer,
    routes::{
        answers::{DryRunPlan, accepted, warned},
        schedules,
    },
    shared::ApiState,
};
use axum::{
    Extension, Json,
    extract::{Path, State},
    response::IntoResponse,
};
use mainstay_api_types as dto;
use mainstay_control::{
    ops::clusters::attach::AttachCluster,
    requests::{
        backups,
        clusters::attach::{self, Attachment},
    },
    services::hosts::engines,
};
use mainstay_model::{Error, Secret};

/// Attaches a cluster, or changes the settings of one that is attached already.
pub(crate) async fn attach(
    State(shared): State<ApiState>,
    Extension(caller): Extension<Caller>,
    query: Query,
    Body(body): Body<dto::AttachCluster>,
) -> Answer {
    if body.user.is_some() != body.password.is_some() {
        return Err(Error::invalid("user", "give both user and password, or neither").into());
    }
    let login = body.user.zip(body.password.map(Secret::new));
    let schedule = schedules::wish(body.schedule.unwrap_or_default())?;
    let attachment = Attachment {
        name: body.name,
        engine: body.engine,
        settings: body.settings,
        login,
        schedule,
    };
    let warnings = Vec::from_iter(
        engines::get(&shared.app, &attachment.engine)
            .await
            .ok()
            .and_then(|entry| entry.experimental_note()),
    );
    if query.is_true("dry_run") {
        let (examined, is_new) =
            attach::plan_attach(&shared.app, &caller.project, &attachment).await?;
        let cluster = examined.cluster;
        let outcome = if is_new { "can be attached" } else { "can get these settings" };
        let summary = format!(
            "the {} cluster {} at {} answers and {outcome}",
            cluster.engine, cluster.name, cluster.read_write
        );
        return DryRunPlan::of::<AttachCluster>(summary).warning(warnings).planned(&shared).await;
    }
    let (attached, operation) =
        attach::attach(&shared.app, &caller.actor, &caller.project, attachment).await?;
    caller.on("cluster", attached.cluster.id.as_str(), attached.cluster.name.as_str());
    Ok(warned(
        accepted(&shared, &operation, Some(("cluster", attached.cluster.id.as_str()))).await?,
        warnings,
    ))
}

/// Returns the steps with which a user restores the backup of an attached cluster.
pub(crate) async fn restore_steps(
    State(shared): State<ApiState>,
    Extension(caller): Extension<Caller>,
    Path(id): Path<String>,
) -> Answer {
    let backup = backups::resolve(&shared.app, &caller.project.id, &id).await?;
    Ok(Json(dto::RestoreSteps {
        backup: backup.id.to_string(),
        steps: backups::restore_steps(&shared.app, &backup).await?,
    })
    .into_response())
}
