//! Clusters that run without Mainstay, which only backs them up.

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

pub(crate) async fn attach(
    State(s): State<ApiState>,
    Extension(c): Extension<Caller>,
    q: Query,
    Body(b): Body<dto::AttachCluster>,
) -> Answer {
    if b.user.is_some() != b.password.is_some() {
        return Err(Error::invalid("user", "give both user and password, or neither").into());
    }
    let login = b.user.zip(b.password.map(Secret::new));
    let schedule = schedules::wish(b.schedule.unwrap_or_default())?;
    let wish = Attachment { name: b.name, engine: b.engine, settings: b.settings, login, schedule };
    let warnings = Vec::from_iter(
        engines::get(&s.app, &wish.engine).await.ok().and_then(|entry| entry.experimental_note()),
    );
    if q.is_true("dry_run") {
        let (found, is_new) = attach::examine(&s.app, &c.project, &wish).await?;
        let cluster = found.cluster;
        let what = if is_new { "can be attached" } else { "can get these settings" };
        let summary = format!(
            "the {} cluster {} at {} answers and {what}",
            cluster.engine, cluster.name, cluster.read_write
        );
        return DryRunPlan::of::<AttachCluster>(summary).warning(warnings).planned(&s).await;
    }
    let (attached, operation) = attach::attach(&s.app, &c.actor, &c.project, wish).await?;
    c.on("cluster", attached.cluster.id.as_str(), attached.cluster.name.as_str());
    Ok(warned(
        accepted(&s, &operation, Some(("cluster", attached.cluster.id.as_str()))).await?,
        warnings,
    ))
}

pub(crate) async fn restore_steps(
    State(s): State<ApiState>,
    Extension(c): Extension<Caller>,
    Path(id): Path<String>,
) -> Answer {
    let backup = backups::resolve(&s.app, &c.project.id, &id).await?;
    Ok(Json(dto::RestoreSteps {
        backup: backup.id.to_string(),
        steps: backups::restore_steps(&s.app, &backup).await?,
    })
    .into_response())
}
