//! The current user: profile, password and sessions.

use crate::{
    auth::{self, Visitor},
    body::{Json as Body, Query},
    problem::Answer,
    rate::counted,
    routes::answers::part,
    shared::ApiState,
};
use axum::{
    Extension, Json,
    extract::{Path, State},
    http::StatusCode,
    response::IntoResponse,
};
use mainstay_api_types as dto;
use mainstay_control::{
    Actor,
    app::SignedInUser,
    requests::people::{self, Profile, SESSION_IDLE_SECONDS, projects},
};
use mainstay_model::{
    Error, ErrorCode, ErrorKind, Result, SessionId,
    user::{User, UserSession},
};
use std::net::IpAddr;

pub(crate) async fn view(shared: &ApiState, actor: &Actor, peer: IpAddr) -> Result<dto::Me> {
    let mut roles = Vec::new();
    for project in projects::list(&shared.app).await? {
        if let Some(role) = actor.role_in(&project.id) {
            roles.push(dto::ProjectRole {
                project_id: project.id.to_string(),
                project: project.name.to_string(),
                role: role.into(),
            });
        }
    }
    let person = actor.signed_in.as_deref();
    let token = actor.token.as_ref().map(ToString::to_string).unwrap_or_default();
    Ok(dto::Me {
        kind: if person.is_some() { "user" } else { "token" }.into(),
        id: person.map_or(token, |person| person.user.id.to_string()),
        name: person.map_or_else(
            || actor.name.trim_start_matches("token:").into(),
            |person| person.user.name.clone(),
        ),
        email: person.map(|person| person.user.email.clone()),
        administrator: actor.administrator,
        roles,
        preferences: person.map(|person| person.user.preferences.clone()).unwrap_or_default(),
        session: person.map(|person| session_view(&person.session, person)),
        address: peer.to_string(),
        server_time: shared.app.now(),
        version: env!("CARGO_PKG_VERSION").into(),
    })
}

/// Describes a user who has accepted a link, and has no rights before signing in with a second
/// factor.
pub(super) fn without_session(shared: &ApiState, user: User, peer: IpAddr) -> dto::Me {
    dto::Me {
        kind: "user".into(),
        id: user.id.to_string(),
        name: user.name,
        email: Some(user.email),
        administrator: false,
        roles: vec![],
        preferences: Default::default(),
        session: None,
        address: peer.to_string(),
        server_time: shared.app.now(),
        version: env!("CARGO_PKG_VERSION").into(),
    }
}

fn session_view(user_session: &UserSession, person: &SignedInUser) -> dto::Session {
    dto::Session {
        id: user_session.id.to_string(),
        current: user_session.id == person.session.id,
        address: user_session.from.clone(),
        browser: user_session.user_agent.clone(),
        created_at: user_session.created_at,
        last_seen_at: user_session.last_seen_at,
        expires_at: user_session.expires_at,
        idle_until: user_session.last_seen_at.plus_seconds(SESSION_IDLE_SECONDS),
    }
}

pub(crate) async fn show(
    State(shared): State<ApiState>,
    Extension(visitor): Extension<Visitor>,
) -> Answer {
    Ok(Json(view(&shared, visitor.known()?, visitor.peer).await?).into_response())
}

/// Sets the current user as the object for the audit log.
pub(super) fn on(visitor: &Visitor, person: &SignedInUser) {
    visitor.on("user", person.user_id().as_str(), &person.user.name);
}

/// Runs `work`, which checks a password or code, under the same limit per address as signing in.
/// Only a failed authentication counts as an attempt.
pub(super) async fn counting<T>(
    shared: &ApiState,
    visitor: &Visitor,
    work: impl Future<Output = Result<T>>,
) -> Answer<T> {
    let address = counted(visitor.peer);
    if let Some(wait) = shared.tries.note(address) {
        return Err(auth::too_many(wait).into());
    }
    let result = work.await;
    if !result.as_ref().is_err_and(|e| e.kind == ErrorKind::Unauthenticated) {
        shared.tries.forgive(&address);
    }
    // The user is signed in, so a wrong password or code is not a 401, which would end the session.
    Ok(result.map_err(|e| match e.code {
        ErrorCode::WrongPassword => Error::invalid("password", "wrong password"),
        ErrorCode::WrongCode | ErrorCode::CodeUsed => {
            Error::invalid("code", e.message).with_code(e.code)
        }
        _ => e,
    })?)
}

pub(crate) async fn patch(
    State(shared): State<ApiState>,
    Extension(visitor): Extension<Visitor>,
    Body(body): Body<dto::PatchMe>,
) -> Answer {
    let person = visitor.person()?;
    on(&visitor, person);
    let new = Profile {
        name: body.name,
        email: body.email,
        password: body.password,
        preferences: body.preferences,
    };
    let user = counting(&shared, &visitor, people::set_profile(&shared.app, person.user_id(), new))
        .await?;
    // The actor was loaded before the change, so the response needs the changed user in it.
    let mut actor = visitor.known()?.clone();
    if let Some(person) = &mut actor.signed_in {
        person.user = user;
    }
    Ok(Json(view(&shared, &actor, visitor.peer).await?).into_response())
}

pub(crate) async fn password(
    State(shared): State<ApiState>,
    Extension(visitor): Extension<Visitor>,
    Body(body): Body<dto::ChangePassword>,
) -> Answer {
    let person = visitor.person()?;
    on(&visitor, person);
    let set = people::set_password(
        &shared.app,
        person.user_id(),
        person.session_id(),
        &body.current,
        &body.new,
    );
    // In this request, the field with the old password is called `current`.
    let ended = counting(&shared, &visitor, set).await.map_err(|e| match e.0.field.as_deref() {
        Some("password") => e.0.with_field("current").into(),
        _ => e,
    })?;
    Ok(Json(dto::SessionsEnded { ended }).into_response())
}

pub(crate) async fn sessions(
    State(shared): State<ApiState>,
    Extension(visitor): Extension<Visitor>,
    query: Query,
) -> Answer {
    let person = visitor.person()?;
    let user_sessions = people::list_sessions(&shared.app, person.user_id()).await?;
    let items =
        user_sessions.iter().map(|user_session| session_view(user_session, person)).collect();
    Ok(part(&query, items, |item: &dto::Session| &item.id)?.into_response())
}

pub(crate) async fn end_others(
    State(shared): State<ApiState>,
    Extension(visitor): Extension<Visitor>,
) -> Answer {
    let person = visitor.person()?;
    on(&visitor, person);
    let ended =
        people::end_other_sessions(&shared.app, person.user_id(), Some(person.session_id()))
            .await?;
    Ok(Json(dto::SessionsEnded { ended }).into_response())
}

pub(crate) async fn end(
    State(shared): State<ApiState>,
    Extension(visitor): Extension<Visitor>,
    Path(id): Path<String>,
) -> Answer {
    let person = visitor.person()?;
    on(&visitor, person);
    let id = SessionId::parse(&id).ok_or_else(|| Error::not_found("session", &id))?;
    people::end_session(&shared.app, person.user_id(), &id).await?;
    Ok(StatusCode::NO_CONTENT.into_response())
}
