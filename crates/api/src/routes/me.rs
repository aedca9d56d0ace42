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
    requests::people::{self, IDLE_SECONDS, Profile, projects},
};
use mainstay_model::{
    Error, ErrorCode, ErrorKind, Result, SessionId,
    user::{User, UserSession},
};
use std::net::IpAddr;

pub(crate) async fn view(s: &ApiState, actor: &Actor, peer: IpAddr) -> Result<dto::Me> {
    let mut roles = Vec::new();
    for project in projects::list(&s.app).await? {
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
        id: person.map_or(token, |p| p.user.id.to_string()),
        name: person.map_or_else(
            || actor.name.trim_start_matches("token:").into(),
            |p| p.user.name.clone(),
        ),
        email: person.map(|p| p.user.email.clone()),
        administrator: actor.administrator,
        roles,
        preferences: person.map(|p| p.user.preferences.clone()).unwrap_or_default(),
        session: person.map(|p| session(&p.session, p)),
        address: peer.to_string(),
        server_time: s.app.now(),
        version: env!("CARGO_PKG_VERSION").into(),
    })
}

/// A user who has accepted a link, and has no rights before signing in with a second factor.
pub(super) fn without_session(s: &ApiState, user: User, peer: IpAddr) -> dto::Me {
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
        server_time: s.app.now(),
        version: env!("CARGO_PKG_VERSION").into(),
    }
}

fn session(of: &UserSession, person: &SignedInUser) -> dto::Session {
    dto::Session {
        id: of.id.to_string(),
        current: of.id == person.session.id,
        address: of.from.clone(),
        browser: of.user_agent.clone(),
        created_at: of.created_at,
        last_seen_at: of.last_seen_at,
        expires_at: of.expires_at,
        idle_until: of.last_seen_at.plus_seconds(IDLE_SECONDS),
    }
}

pub(crate) async fn show(State(s): State<ApiState>, Extension(v): Extension<Visitor>) -> Answer {
    Ok(Json(view(&s, v.known()?, v.peer).await?).into_response())
}

pub(super) fn on(v: &Visitor, person: &SignedInUser) {
    v.on("user", person.user_id().as_str(), &person.user.name);
}

/// Password attempts are limited as for signing in.
pub(super) async fn counting<T>(
    s: &ApiState,
    v: &Visitor,
    work: impl Future<Output = Result<T>>,
) -> Answer<T> {
    let address = counted(v.peer);
    if let Some(wait) = s.tries.note(address) {
        return Err(auth::too_many(wait).into());
    }
    let done = work.await;
    if !done.as_ref().is_err_and(|e| e.kind == ErrorKind::Unauthenticated) {
        s.tries.forgive(&address);
    }
    // The user is signed in, so a wrong password or code is not a 401, which would end the session.
    Ok(done.map_err(|e| match e.code {
        ErrorCode::WrongPassword => Error::invalid("password", "wrong password"),
        ErrorCode::WrongCode | ErrorCode::CodeUsed => {
            Error::invalid("code", e.message).with_code(e.code)
        }
        _ => e,
    })?)
}

pub(crate) async fn patch(
    State(s): State<ApiState>,
    Extension(v): Extension<Visitor>,
    Body(b): Body<dto::PatchMe>,
) -> Answer {
    let person = v.person()?;
    on(&v, person);
    let new =
        Profile { name: b.name, email: b.email, password: b.password, preferences: b.preferences };
    let user = counting(&s, &v, people::set_profile(&s.app, person.user_id(), new)).await?;
    let mut actor = v.known()?.clone();
    if let Some(person) = &mut actor.signed_in {
        person.user = user;
    }
    Ok(Json(view(&s, &actor, v.peer).await?).into_response())
}

pub(crate) async fn password(
    State(s): State<ApiState>,
    Extension(v): Extension<Visitor>,
    Body(b): Body<dto::ChangePassword>,
) -> Answer {
    let person = v.person()?;
    on(&v, person);
    let set =
        people::set_password(&s.app, person.user_id(), person.session_id(), &b.current, &b.new);
    let ended = counting(&s, &v, set).await.map_err(|e| match e.0.field.as_deref() {
        Some("password") => e.0.with_field("current").into(),
        _ => e,
    })?;
    Ok(Json(dto::SessionsEnded { ended }).into_response())
}

pub(crate) async fn sessions(
    State(s): State<ApiState>,
    Extension(v): Extension<Visitor>,
    q: Query,
) -> Answer {
    let person = v.person()?;
    let all = people::sessions(&s.app, person.user_id()).await?;
    let items = all.iter().map(|of| session(of, person)).collect();
    Ok(part(&q, items, |s: &dto::Session| &s.id)?.into_response())
}

pub(crate) async fn end_others(
    State(s): State<ApiState>,
    Extension(v): Extension<Visitor>,
) -> Answer {
    let person = v.person()?;
    on(&v, person);
    let ended = people::end_others(&s.app, person.user_id(), Some(person.session_id())).await?;
    Ok(Json(dto::SessionsEnded { ended }).into_response())
}

pub(crate) async fn end(
    State(s): State<ApiState>,
    Extension(v): Extension<Visitor>,
    Path(id): Path<String>,
) -> Answer {
    let person = v.person()?;
    on(&v, person);
    let id = SessionId::parse(&id).ok_or_else(|| Error::not_found("session", &id))?;
    people::end(&s.app, person.user_id(), &id).await?;
    Ok(StatusCode::NO_CONTENT.into_response())
}
