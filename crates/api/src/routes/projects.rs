//! Projects and their recovery keys.

use crate::{
    auth::{self, Caller, Visitor},
    body::{Json as Body, Query},
    kit,
    problem::Answer,
    routes::answers::{accepted, etag, part, with_etag},
    shared::ApiState,
    views,
};
use axum::{
    Extension, Json,
    extract::{Path, State},
    http::StatusCode,
    response::{IntoResponse, Response},
};
use mainstay_api_types as dto;
use mainstay_control::{
    requests::{self, people::projects, restores::recovery_kit},
    services,
};
use mainstay_model::{OperationId, ProjectId, Result, Secret, project::Project};
use mainstay_store as store;

fn exported_mark(project: &ProjectId) -> String {
    format!("recovery_key_exported/{project}")
}

async fn mark_exported(s: &ApiState, project: &ProjectId) -> Result<()> {
    let mut tx = s.app.store.begin_write().await?;
    store::kv::put(&mut tx, &exported_mark(project), &s.app.now().to_string()).await?;
    store::commit(tx).await
}

async fn view(s: &ApiState, project: Project) -> Result<dto::Project> {
    let mark = s.app.stored_value(&exported_mark(&project.id)).await?;
    Ok(views::project(project, mark.is_some()))
}

pub(crate) async fn create(
    State(s): State<ApiState>,
    Extension(c): Extension<Caller>,
    Body(b): Body<dto::CreateProject>,
) -> Answer {
    let project = projects::create(&s.app, &c.actor, &b.name).await?;
    c.on("project", project.id.as_str(), project.name.as_str());
    Ok((StatusCode::CREATED, Json(view(&s, project).await?)).into_response())
}

pub(crate) async fn list(
    State(s): State<ApiState>,
    Extension(v): Extension<Visitor>,
    q: Query,
) -> Answer {
    let actor = v.known()?;
    let mut items = Vec::new();
    for project in projects::list(&s.app).await? {
        if actor.can_see(&project.id) {
            items.push(view(&s, project).await?);
        }
    }
    Ok(part(&q, items, |p| &p.id)?.into_response())
}

pub(crate) async fn seen(s: &ApiState, c: &Caller, id: &str) -> Result<Project> {
    let project = auth::seen(&s.app, &c.actor, id).await?;
    c.on("project", project.id.as_str(), project.name.as_str());
    Ok(project)
}

pub(crate) async fn show(
    State(s): State<ApiState>,
    Extension(c): Extension<Caller>,
    Path(id): Path<String>,
) -> Answer {
    let project = seen(&s, &c, &id).await?;
    Ok(with_etag(&etag(&project), Json(view(&s, project).await?)))
}

pub(crate) async fn recovery_key(
    State(s): State<ApiState>,
    Extension(c): Extension<Caller>,
    Path(id): Path<String>,
) -> Answer<Response> {
    let project = seen(&s, &c, &id).await?;
    let key = projects::recovery_key(&s.app, &project.id).await?;
    mark_exported(&s, &project.id).await?;
    Ok(Json(dto::RecoveryKey { project: project.name.to_string(), key: key.reveal().into() })
        .into_response())
}

pub(crate) async fn export_kit(
    State(s): State<ApiState>,
    Extension(c): Extension<Caller>,
    Path(id): Path<String>,
) -> Answer<Response> {
    let project = seen(&s, &c, &id).await?;
    let made = recovery_kit::make(&s.app, &project).await?;
    services::restores::recovery_keys::note_kit_exported(&s.app, &project.id, made.made_at).await?;
    mark_exported(&s, &project.id).await?;
    Ok(Json(kit::project_kit(&project, made)).into_response())
}

pub(crate) async fn keys(
    State(s): State<ApiState>,
    Extension(c): Extension<Caller>,
    Path(id): Path<String>,
) -> Answer {
    let project = seen(&s, &c, &id).await?;
    let view = requests::restores::recovery_keys::view(&s.app, &project.id).await?;
    let shown = dto::RecoveryKeys {
        items: view
            .names
            .into_iter()
            .map(|(name, created_at)| dto::NamedKey { name, created_at })
            .collect(),
        in_place: view.in_place,
        check: view.checked.map(|c| dto::RecoveryCheck { at: c.at, ok: c.ok, detail: c.detail }),
    };
    Ok(Json(shown).into_response())
}

fn made(project: &Project, name: &str, (key, operation): (Secret, OperationId)) -> Response {
    let key = key.reveal().into();
    Json(dto::RecoveryKeyMade {
        project: project.name.to_string(),
        name: name.into(),
        key,
        operation: operation.to_string(),
    })
    .into_response()
}

pub(crate) async fn add_key(
    State(s): State<ApiState>,
    Extension(c): Extension<Caller>,
    Path(id): Path<String>,
    Body(b): Body<dto::AddRecoveryKey>,
) -> Answer {
    let project = seen(&s, &c, &id).await?;
    Ok(made(
        &project,
        &b.name,
        requests::restores::recovery_keys::add(&s.app, &c.actor, &project, &b.name).await?,
    ))
}

pub(crate) async fn rotate_key(
    State(s): State<ApiState>,
    Extension(c): Extension<Caller>,
    Path(id): Path<String>,
) -> Answer {
    let project = seen(&s, &c, &id).await?;
    let rotated = requests::restores::recovery_keys::rotate(&s.app, &c.actor, &project).await?;
    mark_exported(&s, &project.id).await?;
    Ok(made(&project, services::restores::recovery_keys::FIRST, rotated))
}

pub(crate) async fn remove_key(
    State(s): State<ApiState>,
    Extension(c): Extension<Caller>,
    Path((id, name)): Path<(String, String)>,
) -> Answer {
    let project = seen(&s, &c, &id).await?;
    accepted(
        &s,
        &requests::restores::recovery_keys::remove(&s.app, &c.actor, &project, &name).await?,
        None,
    )
    .await
}
