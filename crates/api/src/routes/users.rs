//! Users of the installation, for administrators.

use crate::{
    auth::Caller,
    body::{Json as Body, Query},
    problem::{Answer, Fault},
    routes::answers::part,
    shared::ApiState,
};
use axum::{
    Extension, Json,
    extract::{Path, State},
    http::{HeaderMap, StatusCode},
    response::IntoResponse,
};
use mainstay_api_types as dto;
use mainstay_control::requests::people::{self, UserChange, second_factors, sso_accounts};
use mainstay_model::{Error, ErrorCode, Project, Result, Role, Secret, Time, user::User};

async fn view(s: &ApiState, user: User) -> Result<dto::User> {
    let (administrator, roles) = sso_accounts::all_rights(&s.app, &user).await?;
    let second_factor = second_factors::status(&s.app, &user.id).await?.enabled;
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

pub(crate) async fn list(State(s): State<ApiState>, q: Query) -> Answer {
    let mut items = Vec::new();
    for user in people::list(&s.app).await? {
        items.push(view(&s, user).await?);
    }
    Ok(part(&q, items, |u: &dto::User| &u.id)?.into_response())
}

pub(super) async fn found(s: &ApiState, c: &Caller, id: &str) -> Result<User> {
    let user = people::find(&s.app, id).await?;
    c.on("user", user.id.as_str(), &user.name);
    Ok(user)
}

pub(crate) async fn show(
    State(s): State<ApiState>,
    Extension(c): Extension<Caller>,
    Path(id): Path<String>,
) -> Answer {
    let user = found(&s, &c, &id).await?;
    Ok(Json(view(&s, user).await?).into_response())
}

pub(crate) async fn patch(
    State(s): State<ApiState>,
    Extension(c): Extension<Caller>,
    Path(id): Path<String>,
    Body(b): Body<dto::PatchUser>,
) -> Answer {
    let user = found(&s, &c, &id).await?;
    let change = UserChange { administrator: b.administrator, disabled: b.disabled };
    let user = people::change(&s.app, &user.id, change).await?;
    Ok(Json(view(&s, user).await?).into_response())
}

pub(crate) async fn delete(
    State(s): State<ApiState>,
    Extension(c): Extension<Caller>,
    Path(id): Path<String>,
    Body(b): Body<dto::Confirm>,
) -> Answer {
    let user = found(&s, &c, &id).await?;
    if b.confirm.as_deref() != Some(&user.name) {
        let why = format!("type the name \"{}\" to confirm", user.name);
        return Err(Fault(
            Error::invalid("confirm", why).with_code(ErrorCode::ConfirmationMismatch),
        ));
    }
    people::delete(&s.app, &user.id).await?;
    Ok(StatusCode::NO_CONTENT.into_response())
}

/// The secret is in the fragment, which browsers do not send and proxies do not log.
pub(crate) fn made(
    s: &ApiState,
    headers: &HeaderMap,
    id: Option<&str>,
    secret: &Secret,
    expires_at: Option<Time>,
) -> dto::LinkMade {
    let path = format!("/welcome#token={}", secret.reveal());
    let url = format!("{}{path}", s.hosts.base(headers, s.secure));
    dto::LinkMade { id: id.map(Into::into), path, url, expires_at }
}

pub(crate) async fn password_link(
    State(s): State<ApiState>,
    Extension(c): Extension<Caller>,
    headers: HeaderMap,
    Path(id): Path<String>,
) -> Answer {
    let user = found(&s, &c, &id).await?;
    let (link, secret) = people::password_link(&s.app, &c.actor, &user).await?;
    Ok((
        StatusCode::CREATED,
        Json(made(&s, &headers, Some(link.id.as_str()), &secret, Some(link.expires_at))),
    )
        .into_response())
}

pub(crate) async fn first_link(State(s): State<ApiState>, headers: HeaderMap) -> Answer {
    let taken = || {
        Error::conflict(
            ErrorCode::UsersExist,
            "there are users already; ask an administrator for an invitation or a link to set a new password",
        )
    };
    let secret = people::ensure_first_link(&s.app).await?.ok_or_else(taken)?;
    let until = s.app.now().plus_seconds(people::FIRST_SECONDS);
    Ok((StatusCode::CREATED, Json(made(&s, &headers, None, &secret, Some(until)))).into_response())
}
