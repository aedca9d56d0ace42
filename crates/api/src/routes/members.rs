//! Members and invitations of a project.

use crate::{
    auth::Caller,
    body::{Json as Body, Query},
    problem::Answer,
    routes::{answers::part, projects::seen, users::made},
    shared::ApiState,
};
use axum::{
    Extension, Json,
    extract::{Path, State},
    http::{HeaderMap, StatusCode},
    response::IntoResponse,
};
use mainstay_api_types as dto;
use mainstay_control::{
    App,
    requests::people::{self, sso_accounts},
};
use mainstay_model::{Error, Project, ProjectId, Result, user::OneTimeLink};
use mainstay_store::members::Member;

fn view(m: Member) -> dto::Member {
    dto::Member {
        id: m.user.id.to_string(),
        name: m.user.name,
        email: m.user.email,
        role: m.role.into(),
        direct_role: Some(m.role.into()),
        sso_role: None,
        administrator: m.user.administrator,
        disabled: m.user.disabled_at.is_some(),
        added_at: m.added_at,
        last_seen_at: m.user.last_seen_at,
    }
}

/// The members who were added by hand, and then those who are members only through a group.
async fn all(app: &App, project: &ProjectId) -> Result<Vec<dto::Member>> {
    let mut members: Vec<dto::Member> =
        people::members(app, project).await?.into_iter().map(view).collect();
    for mapped in sso_accounts::mapped_members(app, project).await? {
        let sso_role = Some(mapped.role.into());
        match members.iter_mut().find(|member| member.id == mapped.user.id.as_str()) {
            Some(member) => {
                member.role = member.role.max(mapped.role.into());
                member.administrator = mapped.user.administrator;
                member.sso_role = sso_role;
            }
            None => members.push(dto::Member { direct_role: None, sso_role, ..view(mapped) }),
        }
    }
    Ok(members)
}

pub(crate) async fn one(app: &App, project: &ProjectId, id: &str) -> Result<dto::Member> {
    all(app, project)
        .await?
        .into_iter()
        .find(|member| member.id == id)
        .ok_or_else(|| Error::not_found("member", id))
}

pub(crate) async fn list(
    State(s): State<ApiState>,
    Extension(c): Extension<Caller>,
    Path(id): Path<String>,
    q: Query,
) -> Answer {
    let project = seen(&s, &c, &id).await?;
    let items = all(&s.app, &project.id).await?;
    Ok(part(&q, items, |m: &dto::Member| &m.id)?.into_response())
}

pub(crate) async fn add(
    State(s): State<ApiState>,
    Extension(c): Extension<Caller>,
    Path(id): Path<String>,
    Body(b): Body<dto::AddMember>,
) -> Answer {
    let project = seen(&s, &c, &id).await?;
    let user = people::find(&s.app, &b.user).await.map_err(|e| e.with_field("user"))?;
    let member = people::add(&s.app, &project, &user, b.role).await?;
    Ok((StatusCode::CREATED, Json(one(&s.app, &project.id, member.user.id.as_str()).await?))
        .into_response())
}

pub(crate) async fn set_role(
    State(s): State<ApiState>,
    Extension(c): Extension<Caller>,
    Path((id, user)): Path<(String, String)>,
    Body(b): Body<dto::SetRole>,
) -> Answer {
    let project = seen(&s, &c, &id).await?;
    let member = people::set_role(&s.app, &project, &user, b.role).await?;
    Ok(Json(one(&s.app, &project.id, member.user.id.as_str()).await?).into_response())
}

pub(crate) async fn remove(
    State(s): State<ApiState>,
    Extension(c): Extension<Caller>,
    Path((id, user)): Path<(String, String)>,
) -> Answer {
    let project = seen(&s, &c, &id).await?;
    people::remove(&s.app, &project, &user).await?;
    Ok(StatusCode::NO_CONTENT.into_response())
}

fn invitation(l: OneTimeLink) -> Option<dto::Invitation> {
    let email = l.email?;
    let role = l.role?;
    Some(dto::Invitation {
        id: l.id.to_string(),
        email,
        role: role.into(),
        made_by: l.made_by,
        created_at: l.created_at,
        expires_at: l.expires_at,
    })
}

pub(crate) async fn invitations(
    State(s): State<ApiState>,
    Extension(c): Extension<Caller>,
    Path(id): Path<String>,
    q: Query,
) -> Answer {
    let project = seen(&s, &c, &id).await?;
    let items =
        people::invitations(&s.app, &project).await?.into_iter().filter_map(invitation).collect();
    Ok(part(&q, items, |i: &dto::Invitation| &i.id)?.into_response())
}

pub(crate) async fn invite(
    State(s): State<ApiState>,
    Extension(c): Extension<Caller>,
    headers: HeaderMap,
    Path(id): Path<String>,
    Body(b): Body<dto::Invite>,
) -> Answer {
    let project: Project = seen(&s, &c, &id).await?;
    let (link, secret) =
        people::invite(&s.app, &c.actor, &project, &b.email, b.role, b.expires).await?;
    Ok((
        StatusCode::CREATED,
        Json(made(&s, &headers, Some(link.id.as_str()), &secret, Some(link.expires_at))),
    )
        .into_response())
}

pub(crate) async fn withdraw(
    State(s): State<ApiState>,
    Extension(c): Extension<Caller>,
    Path((id, invitation)): Path<(String, String)>,
) -> Answer {
    let project = seen(&s, &c, &id).await?;
    people::withdraw(&s.app, &project, &invitation).await?;
    Ok(StatusCode::NO_CONTENT.into_response())
}
