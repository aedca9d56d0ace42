//! Clusters that run without Mainstay, which only backs them up.

use crate::endpoint::Method::*;
use crate::{
    auth::Caller,
    body::{Json as Body, Query},
    endpoint::{Endpoint, Need, Noun, VIEWER},
    problem::Answer,
    routes::{
        answers::{Would, accepted, warned},
        schedules,
    },
    shared::Shared,
};
use axum::{
    Extension, Json,
    extract::{Path, State},
    response::IntoResponse,
};
use mainstay_api_types as dto;
use mainstay_control::{
    ops::attach::AttachCluster,
    requests::{
        backups,
        clusters::attach::{self, Attachment},
    },
    state::engines,
};
use mainstay_model::{Error, Secret};

pub fn routes() -> Noun {
    // It makes Mainstay read directories of its host, which belong to no project.
    let attaching =
        Endpoint::new(Post, "/attachments", "attachCluster", "Attach a cluster that runs without Mainstay", Need::Administrator);
    let steps = Endpoint::new(Get, "/backups/{id}/steps", "showRestoreSteps", "Show the steps to restore an attached cluster", VIEWER);
    Noun::new("clusters")
        .route(attaching.body::<dto::AttachCluster>().operation().dry(), attach)
        .route(steps.reply::<dto::RestoreSteps>(), restore_steps)
}

async fn attach(State(s): State<Shared>, Extension(c): Extension<Caller>, q: Query, Body(b): Body<dto::AttachCluster>) -> Answer {
    if b.user.is_some() != b.password.is_some() {
        return Err(Error::invalid("user", "give both user and password, or neither").into());
    }
    let (login, schedule) = (b.user.zip(b.password.map(Secret::new)), schedules::wish(b.schedule.unwrap_or_default())?);
    let wish = Attachment { name: b.name, engine: b.engine, settings: b.settings, login, schedule };
    let warnings = Vec::from_iter(engines::get(&s.app, &wish.engine).await.ok().and_then(|entry| entry.experimental_note()));
    if q.is_true("dry_run") {
        let (found, is_new) = attach::examine(&s.app, &c.project, &wish).await?;
        let (cluster, what) = (found.cluster, if is_new { "can be attached" } else { "can get these settings" });
        let summary = format!("{} cluster {} at {} answers and {what}", cluster.engine, cluster.name, cluster.read_write);
        return Would::of::<AttachCluster>(summary).warning(warnings).planned(&s).await;
    }
    let (attached, operation) = attach::attach(&s.app, &c.actor, &c.project, wish).await?;
    c.on("cluster", attached.cluster.id.as_str(), attached.cluster.name.as_str());
    Ok(warned(accepted(&s, &operation, Some(("cluster", attached.cluster.id.as_str()))).await?, warnings))
}

async fn restore_steps(State(s): State<Shared>, Extension(c): Extension<Caller>, Path(id): Path<String>) -> Answer {
    let backup = backups::resolve(&s.app, &c.project.id, &id).await?;
    Ok(Json(dto::RestoreSteps { backup: backup.id.to_string(), steps: backups::restore_steps(&s.app, &backup).await? }).into_response())
}
