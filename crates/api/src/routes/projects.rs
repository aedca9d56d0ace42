//! The handlers for projects and their recovery keys.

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

/// Returns the store's key for the time at which the project's recovery key was exported.
fn export_marker_key(project: &ProjectId) -> String {
    format!("recovery_key_exported/{project}")
}

async fn mark_exported(shared: &ApiState, project: &ProjectId) -> Result<()> {
    let mut tx = shared.app.store.begin_write().await?;
    store::kv::put(&mut tx, &export_marker_key(project), &shared.app.now().to_string()).await?;
    store::commit(tx).await
}

async fn view(shared: &ApiState, project: Project) -> Result<dto::Project> {
    let mark = shared.app.stored_value(&export_marker_key(&project.id)).await?;
    Ok(views::project(project, mark.is_some()))
}

pub(crate) async fn create(
    State(shared): State<ApiState>,
    Extension(caller): Extension<Caller>,
    Body(body): Body<dto::CreateProject>,
) -> Answer {
    let project = projects::create(&shared.app, &caller.actor, &body.name).await?;
    caller.on("project", project.id.as_str(), project.name.as_str());
    Ok((StatusCode::CREATED, Json(view(&shared, project).await?)).into_response())
}

pub(crate) async fn list(
    State(shared): State<ApiState>,
    Extension(visitor): Extension<Visitor>,
    query: Query,
) -> Answer {
    let actor = visitor.known()?;
    let mut items = Vec::new();
    for project in projects::list(&shared.app).await? {
        if actor.can_see(&project.id) {
            items.push(view(&shared, project).await?);
        }
    }
    Ok(part(&query, items, |p| &p.id)?.into_response())
}

/// Finds a project that the caller can access, and sets it as the object for the audit log.
pub(crate) async fn seen(shared: &ApiState, caller: &Caller, id: &str) -> Result<Project> {
    let project = auth::seen(&shared.app, &caller.actor, id).await?;
    caller.on("project", project.id.as_str(), project.name.as_str());
    Ok(project)
}

pub(crate) async fn show(
    State(shared): State<ApiState>,
    Extension(caller): Extension<Caller>,
    Path(id): Path<String>,
) -> Answer {
    let project = seen(&shared, &caller, &id).await?;
    Ok(with_etag(&etag(&project), Json(view(&shared, project).await?)))
}

/// Returns the secret recovery key, and records that it was exported.
pub(crate) async fn recovery_key(
    State(shared): State<ApiState>,
    Extension(caller): Extension<Caller>,
    Path(id): Path<String>,
) -> Answer<Response> {
    let project = seen(&shared, &caller, &id).await?;
    let key = projects::recovery_key(&shared.app, &project.id).await?;
    mark_exported(&shared, &project.id).await?;
    Ok(Json(dto::RecoveryKey { project: project.name.to_string(), key: key.reveal().into() })
        .into_response())
}

pub(crate) async fn export_kit(
    State(shared): State<ApiState>,
    Extension(caller): Extension<Caller>,
    Path(id): Path<String>,
) -> Answer<Response> {
    let project = seen(&shared, &caller, &id).await?;
    let contents = recovery_kit::make(&shared.app, &project).await?;
    services::restores::recovery_keys::note_kit_exported(
        &shared.app,
        &project.id,
        contents.made_at,
    )
    .await?;
    mark_exported(&shared, &project.id).await?;
    Ok(Json(kit::project_kit(&project, contents)).into_response())
}

/// Lists the names of the recovery keys, without their secrets.
pub(crate) async fn keys(
    State(shared): State<ApiState>,
    Extension(caller): Extension<Caller>,
    Path(id): Path<String>,
) -> Answer {
    let project = seen(&shared, &caller, &id).await?;
    let view = requests::restores::recovery_keys::view(&shared.app, &project.id).await?;
    let kit = requests::monitoring::doctor::project_kit_facts(&shared.app, &project.id).await?;
    let response = dto::RecoveryKeys {
        kit_saved_at: kit.saved_at,
        kit_missing_storages: kit.missing_storages(),
        items: view
            .names
            .into_iter()
            .map(|(name, created_at)| dto::NamedKey { name, created_at })
            .collect(),
        in_place: view.in_place,
        check: view.checked.map(|check| dto::RecoveryCheck {
            at: check.at,
            ok: check.ok,
            detail: check.detail,
        }),
    };
    Ok(Json(response).into_response())
}

fn new_key_response(
    project: &Project,
    name: &str,
    (key, operation): (Secret, OperationId),
) -> Response {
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
    State(shared): State<ApiState>,
    Extension(caller): Extension<Caller>,
    Path(id): Path<String>,
    Body(body): Body<dto::AddRecoveryKey>,
) -> Answer {
    let project = seen(&shared, &caller, &id).await?;
    Ok(new_key_response(
        &project,
        &body.name,
        requests::restores::recovery_keys::add(&shared.app, &caller.actor, &project, &body.name)
            .await?,
    ))
}

pub(crate) async fn rotate_key(
    State(shared): State<ApiState>,
    Extension(caller): Extension<Caller>,
    Path(id): Path<String>,
) -> Answer {
    let project = seen(&shared, &caller, &id).await?;
    let rotated =
        requests::restores::recovery_keys::rotate(&shared.app, &caller.actor, &project).await?;
    mark_exported(&shared, &project.id).await?;
    Ok(new_key_response(&project, services::restores::recovery_keys::DEFAULT_KEY_NAME, rotated))
}

pub(crate) async fn remove_key(
    State(shared): State<ApiState>,
    Extension(caller): Extension<Caller>,
    Path((id, name)): Path<(String, String)>,
) -> Answer {
    let project = seen(&shared, &caller, &id).await?;
    accepted(
        &shared,
        &requests::restores::recovery_keys::remove(&shared.app, &caller.actor, &project, &name)
            .await?,
        None,
    )
    .await
}
