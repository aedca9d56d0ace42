//! Creates and lists projects, and reads their recovery key.

use crate::{
    Actor, App,
    requests::{
        call::{Call, Reply, Visitor, etag},
        people::lookup,
        storages,
    },
    services::restores::recovery_keys::{self, PROJECT_KEY_SECRET},
};
use mainstay_api_types as dto;
use mainstay_model::{Error, Name, ProjectId, Result, Role, Secret, project::Project};
use mainstay_store as store;

pub async fn list_projects(visitor: Visitor) -> Result<dto::List<dto::Project>> {
    let actor = visitor.known()?;
    let mut items = Vec::new();
    for project in list(&visitor.app).await? {
        if actor.can_see(&project.id) {
            items.push(view(&visitor.app, &project).await?);
        }
    }
    visitor.query.page(items, |project| &project.id)
}

pub async fn show_project(call: Call, _project: String) -> Result<Reply> {
    let project = lookup::project_in_path(&call);
    Reply::tagged(etag(project), view(&call.app, project).await?)
}

pub async fn create_project(call: Call, request: dto::CreateProject) -> Result<dto::Project> {
    let project = create(&call.app, &call.actor, &request.name).await?;
    call.on("project", project.id.as_str(), project.name.as_str());
    view(&call.app, &project).await
}

async fn view(app: &App, project: &Project) -> Result<dto::Project> {
    let exported_at = app.stored_value(&export_marker_key(&project.id)).await?;
    Ok(dto::Project {
        id: project.id.to_string(),
        name: project.name.to_string(),
        created_at: project.created_at,
        recovery_key_exported: exported_at.is_some(),
    })
}

/// Returns the store's key for the time at which the project's recovery key was exported.
pub(crate) fn export_marker_key(project: &ProjectId) -> String {
    format!("recovery_key_exported/{project}")
}

/// Creates the project `default` and its recovery key, unless they exist.
pub(crate) async fn ensure_default(app: &App) -> Result<()> {
    let mut tx = app.store.begin_write().await?;
    let project = store::projects::ensure_default(&mut tx, app.now()).await?;
    ensure_recovery_key(app, &mut tx, &project.id).await?;
    store::commit(tx).await
}

/// Creates a project with its recovery key and its storage `local`. If a signed-in user creates it,
/// that user owns it.
pub async fn create(app: &App, actor: &Actor, name: &str) -> Result<Project> {
    let project = Project { id: ProjectId::new(), name: Name::parse(name)?, created_at: app.now() };
    let mut tx = app.store.begin_write().await?;
    store::projects::insert(&mut tx, &project).await?;
    ensure_recovery_key(app, &mut tx, &project.id).await?;
    storages::insert_local(app, &mut tx, &project).await?;
    if let Some(person) = &actor.signed_in {
        store::members::put(&mut tx, &project.id, person.user_id(), Role::Owner, app.now()).await?;
    }
    store::commit(tx).await?;
    Ok(project)
}

/// Generates the project's recovery key unless it has one. The key is created with the project, so
/// that it opens every repository from the first backup on.
async fn ensure_recovery_key(
    app: &App,
    tx: &mut mainstay_operations::Tx,
    project: &ProjectId,
) -> Result<()> {
    if store::secrets::get(tx, app.store.sealer(), project.as_str(), PROJECT_KEY_SECRET)
        .await?
        .is_none()
    {
        let key = recovery_keys::new_key();
        store::secrets::put(tx, app.store.sealer(), project.as_str(), PROJECT_KEY_SECRET, &key)
            .await?;
    }
    Ok(())
}

pub async fn list(app: &App) -> Result<Vec<Project>> {
    store::projects::list(&mut *app.store.read().await?).await
}

/// The restic password that opens every repository of the project.
pub async fn recovery_key(app: &App, project: &ProjectId) -> Result<Secret> {
    let mut conn = app.store.read().await?;
    let key =
        store::secrets::get(&mut conn, app.store.sealer(), project.as_str(), PROJECT_KEY_SECRET)
            .await?;
    key.ok_or_else(|| Error::internal("the project has no recovery key"))
}
