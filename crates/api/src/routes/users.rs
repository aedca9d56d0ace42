//! Users of the installation, for administrators.

use crate::{
    auth::Caller,
    body::{Json as Body, Query},
    problem::{Answer, Fault},
    routes::answers::part,
    shared::ApiState,
    views,
};
use axum::{
    Extension, Json,
    extract::{Path, State},
    http::{HeaderMap, StatusCode},
    response::IntoResponse,
};
use mainstay_api_types as dto;
use mainstay_control::{
    requests::people::{self, UserChange, departures, second_factors, sso_accounts},
    services::people::credentials::Loss,
};
use mainstay_model::{Error, ErrorCode, Message, Project, Result, Role, Secret, Time, user::User};

async fn view(shared: &ApiState, user: User) -> Result<dto::User> {
    let (administrator, roles) = sso_accounts::all_rights(&shared.app, &user).await?;
    let second_factor = second_factors::status(&shared.app, &user.id).await?.enabled;
    let role = |(project, role): (Project, Role)| dto::ProjectRole {
        project_id: project.id.to_string(),
        project: project.name.to_string(),
        role: role.into(),
    };
    Ok(dto::User {
        id: user.id.to_string(),
        name: user.name,
        email: user.email,
        administrator,
        second_factor,
        created_at: user.created_at,
        disabled_at: user.disabled_at,
        last_seen_at: user.last_seen_at,
        roles: roles.into_iter().map(role).collect(),
    })
}

pub(crate) async fn list(State(shared): State<ApiState>, query: Query) -> Answer {
    let mut items = Vec::new();
    for user in people::list_users(&shared.app).await? {
        items.push(view(&shared, user).await?);
    }
    Ok(part(&query, items, |u: &dto::User| &u.id)?.into_response())
}

/// Finds a user by ID, name or e-mail address, and sets it as the object for the audit log.
pub(super) async fn found(shared: &ApiState, caller: &Caller, id: &str) -> Result<User> {
    let user = people::find_user(&shared.app, id).await?;
    caller.on("user", user.id.as_str(), &user.name);
    Ok(user)
}

pub(crate) async fn show(
    State(shared): State<ApiState>,
    Extension(caller): Extension<Caller>,
    Path(id): Path<String>,
) -> Answer {
    let user = found(&shared, &caller, &id).await?;
    Ok(Json(view(&shared, user).await?).into_response())
}

/// The response to a dry run that changes a user's rights: `change`, what ends with the `loss`, and
/// the secrets that the user has seen.
pub(super) async fn plan(
    shared: &ApiState,
    change: String,
    user: &User,
    loss: Option<Loss>,
) -> Answer {
    let mut summary = vec![change];
    let mut warnings = vec![];
    if let Some(loss) = &loss {
        summary.extend(departures::describe_ending(&shared.app, user, loss).await?);
        warnings = departures::describe_seen_secrets(&shared.app, user, loss).await?;
    }
    let summary = summary.into_iter().map(Message::from).collect();
    let warnings = warnings.into_iter().map(Message::from).collect();
    Ok(Json(views::dry_run_plan("immediate", summary, warnings)).into_response())
}

/// Returns the words that follow "the user will".
fn describe_change(change: &UserChange) -> String {
    let status =
        change.disabled.map(|disabled| if disabled { "be disabled" } else { "be enabled" });
    let rights = change.administrator.map(|administrator| {
        if administrator {
            "be an administrator, with all rights in all projects"
        } else {
            "no longer be an administrator"
        }
    });
    let parts: Vec<&str> = status.into_iter().chain(rights).collect();
    if parts.is_empty() { "not be changed".into() } else { parts.join(" and ") }
}

pub(crate) async fn patch(
    State(shared): State<ApiState>,
    Extension(caller): Extension<Caller>,
    Path(id): Path<String>,
    query: Query,
    Body(body): Body<dto::PatchUser>,
) -> Answer {
    let user = found(&shared, &caller, &id).await?;
    let change = UserChange { administrator: body.administrator, disabled: body.disabled };
    if query.is_true("dry_run") {
        let summary = format!("user {} will {}", user.name, describe_change(&change));
        return plan(&shared, summary, &user, change.loss(&user)).await;
    }
    let user = people::change_user(&shared.app, &user.id, change).await?;
    Ok(Json(view(&shared, user).await?).into_response())
}

pub(crate) async fn delete(
    State(shared): State<ApiState>,
    Extension(caller): Extension<Caller>,
    Path(id): Path<String>,
    query: Query,
    Body(body): Body<dto::Confirm>,
) -> Answer {
    let user = found(&shared, &caller, &id).await?;
    if query.is_true("dry_run") {
        let summary = format!(
            "user {} will be deleted, with all sessions, memberships and tokens",
            user.name
        );
        return plan(&shared, summary, &user, Some(Loss::Everything)).await;
    }
    if body.confirm.as_deref() != Some(&user.name) {
        let message = format!("type the name \"{}\" to confirm", user.name);
        return Err(Fault(
            Error::invalid("confirm", message).with_code(ErrorCode::ConfirmationMismatch),
        ));
    }
    people::delete_user(&shared.app, &user.id).await?;
    Ok(StatusCode::NO_CONTENT.into_response())
}

/// Builds the response for a new one-time link. The secret is in the fragment, which browsers do
/// not send and proxies do not log.
pub(crate) fn made(
    shared: &ApiState,
    headers: &HeaderMap,
    id: Option<&str>,
    secret: &Secret,
    expires_at: Option<Time>,
) -> dto::LinkMade {
    let path = format!("/welcome#token={}", secret.reveal());
    let url = format!("{}{path}", shared.hosts.base(headers, shared.secure));
    dto::LinkMade { id: id.map(Into::into), path, url, expires_at }
}

pub(crate) async fn password_link(
    State(shared): State<ApiState>,
    Extension(caller): Extension<Caller>,
    headers: HeaderMap,
    Path(id): Path<String>,
) -> Answer {
    let user = found(&shared, &caller, &id).await?;
    let (link, secret) = people::create_password_link(&shared.app, &caller.actor, &user).await?;
    Ok((
        StatusCode::CREATED,
        Json(made(&shared, &headers, Some(link.id.as_str()), &secret, Some(link.expires_at))),
    )
        .into_response())
}

/// Creates the link with which the first administrator signs up. Fails once there are users.
pub(crate) async fn first_link(State(shared): State<ApiState>, headers: HeaderMap) -> Answer {
    let users_exist = || {
        Error::conflict(
            ErrorCode::UsersExist,
            "there are users already; ask an administrator for an invitation or a link to set a new password",
        )
    };
    let secret = people::ensure_first_link(&shared.app).await?.ok_or_else(users_exist)?;
    let until = shared.app.now().plus_seconds(people::FIRST_LINK_SECONDS);
    Ok((StatusCode::CREATED, Json(made(&shared, &headers, None, &secret, Some(until))))
        .into_response())
}
