//! Finds the project or the user that a request names.

use crate::{Actor, App, app::SignedInUser, requests::call::Call, services::people::projects};
use mainstay_model::{
    Error, ErrorCode, ErrorKind, Result,
    project::Project,
    user::{User, lookup_key},
};
use mainstay_store as store;

/// The project of a request. A project that the caller cannot access is reported as not found. If
/// the request names none, it is the token's own project, or else the user's default project.
pub async fn project_of_request(app: &App, actor: &Actor, named: Option<&str>) -> Result<Project> {
    let name = match (named, &actor.project, &actor.signed_in) {
        (Some(n), ..) => n.to_string(),
        (None, Some(own), _) => own.to_string(),
        (None, None, Some(person)) if !actor.administrator => {
            default_project_of(app, person).await?
        }
        _ => projects::DEFAULT.to_string(),
    };
    visible_project(app, actor, &name).await
}

/// `default` if the user is a member of it, otherwise the user's oldest project.
async fn default_project_of(app: &App, person: &SignedInUser) -> Result<String> {
    let default = projects::resolve(app, projects::DEFAULT).await?;
    if person.role_in(&default.id).is_some() {
        return Ok(default.id.to_string());
    }
    let first = person.memberships.first().map(|(project, _)| project.to_string());
    first.ok_or_else(|| {
        Error::forbidden(
            "you are not a member of any project; ask a project owner for an invitation",
        )
        .with_code(ErrorCode::NoProject)
    })
}

/// Finds a project by ID or name. A project that `actor` cannot access is reported as not found.
pub async fn visible_project(app: &App, actor: &Actor, name: &str) -> Result<Project> {
    let missing = || Error::not_found("project", name);
    match projects::resolve(app, name).await {
        Ok(project) if actor.can_see(&project.id) => Ok(project),
        Ok(_) => Err(missing()),
        Err(e) if e.kind == ErrorKind::NotFound => Err(missing()),
        Err(e) => Err(e),
    }
}

/// Returns the project of a route below `/projects/{id}`, which the API has found for the call, and
/// sets it as the object for the audit log.
pub(crate) fn project_in_path(call: &Call) -> &Project {
    call.on("project", call.project.id.as_str(), call.project.name.as_str());
    &call.project
}

pub(super) async fn all_users(app: &App) -> Result<Vec<User>> {
    store::users::list(&mut *app.store.read().await?).await
}

/// Finds a user by ID, name or e-mail address.
pub async fn find_user(app: &App, named: &str) -> Result<User> {
    let user = all_users(app).await?.into_iter().find(|user| matches_user(user, named));
    user.ok_or_else(|| Error::not_found("user", named))
}

/// Like [`find_user`], and sets the user as the object for the audit log.
pub(super) async fn audited_user(call: &Call, named: &str) -> Result<User> {
    let user = find_user(&call.app, named).await?;
    call.on("user", user.id.as_str(), &user.name);
    Ok(user)
}

/// Whether `named` is the user's ID, name or e-mail address.
pub(super) fn matches_user(user: &User, named: &str) -> bool {
    let named = lookup_key(named);
    user.id.as_str() == named || lookup_key(&user.name) == named || lookup_key(&user.email) == named
}
