//! The handlers for members and invitations of a project.

use crate::{
    auth::Caller,
    body::{Json as Body, Query},
    problem::Answer,
    routes::{
        answers::part,
        projects::seen,
        users::{made, plan},
    },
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
    services::people::credentials::{self, Loss},
};
use mainstay_model::{Error, ProjectId, Result, user::OneTimeLink};
use mainstay_store::members::Member;

fn view(member: Member) -> dto::Member {
    dto::Member {
        id: member.user.id.to_string(),
        name: member.user.name,
        email: member.user.email,
        role: member.role.into(),
        direct_role: Some(member.role.into()),
        sso_role: None,
        administrator: member.user.administrator,
        disabled: member.user.disabled_at.is_some(),
        added_at: member.added_at,
        last_seen_at: member.user.last_seen_at,
    }
}

/// The members who were added by hand, and then those who are members only through a group. Such a
/// group belongs to the identity provider of single sign-on. A user who is a member in both ways
/// has the higher role.
async fn all_members(app: &App, project: &ProjectId) -> Result<Vec<dto::Member>> {
    let mut members: Vec<dto::Member> =
        people::list_members(app, project).await?.into_iter().map(view).collect();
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
    all_members(app, project)
        .await?
        .into_iter()
        .find(|member| member.id == id)
        .ok_or_else(|| Error::not_found("member", id))
}

/// Finds a member of the request's project, and sets it as the object for the audit log.
async fn found(shared: &ApiState, caller: &Caller, named: &str) -> Result<Member> {
    let member = people::find_member(&shared.app, &caller.project.id, named).await?;
    caller.on("user", member.user.id.as_str(), &member.user.name);
    Ok(member)
}

pub(crate) async fn list(
    State(shared): State<ApiState>,
    Extension(caller): Extension<Caller>,
    Path(id): Path<String>,
    query: Query,
) -> Answer {
    let project = seen(&shared, &caller, &id).await?;
    let items = all_members(&shared.app, &project.id).await?;
    Ok(part(&query, items, |m: &dto::Member| &m.id)?.into_response())
}

pub(crate) async fn add(
    State(shared): State<ApiState>,
    Extension(caller): Extension<Caller>,
    Body(body): Body<dto::AddMember>,
) -> Answer {
    let project = &caller.project;
    let user =
        people::find_user(&shared.app, &body.user).await.map_err(|e| e.with_field("user"))?;
    caller.on("user", user.id.as_str(), &user.name);
    let member = people::add_member(&shared.app, project, &user, body.role).await?;
    Ok((StatusCode::CREATED, Json(one(&shared.app, &project.id, member.user.id.as_str()).await?))
        .into_response())
}

pub(crate) async fn set_role(
    State(shared): State<ApiState>,
    Extension(caller): Extension<Caller>,
    Path((_, user)): Path<(String, String)>,
    query: Query,
    Body(body): Body<dto::SetRole>,
) -> Answer {
    let project = &caller.project;
    let member = found(&shared, &caller, &user).await?;
    if query.is_true("dry_run") {
        let summary =
            format!("user {} will have the role {}", member.user.name, body.role.as_str());
        let loss = Loss::Role { project: project.id.clone(), kept: Some(body.role) };
        return plan(&shared, summary, &member.user, (body.role < member.role).then_some(loss))
            .await;
    }
    let id = member.user.id.as_str();
    people::set_member_role(&shared.app, project, id, body.role).await?;
    Ok(Json(one(&shared.app, &project.id, id).await?).into_response())
}

pub(crate) async fn remove(
    State(shared): State<ApiState>,
    Extension(caller): Extension<Caller>,
    Path((_, user)): Path<(String, String)>,
    query: Query,
) -> Answer {
    let member = found(&shared, &caller, &user).await?;
    if query.is_true("dry_run") {
        let summary = format!("user {} will be removed from the project", member.user.name);
        let loss = Loss::Role { project: caller.project.id.clone(), kept: None };
        return plan(&shared, summary, &member.user, Some(loss)).await;
    }
    people::remove_member(&shared.app, &caller.project, member.user.id.as_str()).await?;
    Ok(StatusCode::NO_CONTENT.into_response())
}

/// Returns `None` for a link without an e-mail address or a role, which is not an invitation.
fn invitation_view(link: OneTimeLink, suspended: bool) -> Option<dto::Invitation> {
    let email = link.email?;
    let role = link.role?;
    Some(dto::Invitation {
        id: link.id.to_string(),
        email,
        role: role.into(),
        made_by: link.made_by,
        suspended,
        created_at: link.created_at,
        expires_at: link.expires_at,
    })
}

pub(crate) async fn invitations(
    State(shared): State<ApiState>,
    Extension(caller): Extension<Caller>,
    Path(id): Path<String>,
    query: Query,
) -> Answer {
    let project = seen(&shared, &caller, &id).await?;
    let links = people::list_invitations(&shared.app, &project).await?;
    let mut conn = shared.app.store.read().await?;
    let mut items = Vec::new();
    for link in links {
        let works = credentials::link_works(&mut conn, &link, shared.app.now()).await?;
        items.extend(invitation_view(link, !works));
    }
    Ok(part(&query, items, |i: &dto::Invitation| &i.id)?.into_response())
}

pub(crate) async fn invite(
    State(shared): State<ApiState>,
    Extension(caller): Extension<Caller>,
    headers: HeaderMap,
    Body(body): Body<dto::Invite>,
) -> Answer {
    let project = &caller.project;
    let (link, secret) =
        people::invite(&shared.app, &caller.actor, project, &body.email, body.role, body.expires)
            .await?;
    caller.on("invitation", link.id.as_str(), link.email.as_deref().unwrap_or_default());
    Ok((
        StatusCode::CREATED,
        Json(made(&shared, &headers, Some(link.id.as_str()), &secret, Some(link.expires_at))),
    )
        .into_response())
}

pub(crate) async fn withdraw(
    State(shared): State<ApiState>,
    Extension(caller): Extension<Caller>,
    Path((_, invitation)): Path<(String, String)>,
) -> Answer {
    let link = people::revoke_invitation(&shared.app, &caller.project, &invitation).await?;
    caller.on("invitation", link.id.as_str(), link.email.as_deref().unwrap_or_default());
    Ok(StatusCode::NO_CONTENT.into_response())
}
