//! Signing in and out, and using one-time links: invitations, the setup of the first administrator,
//! and new passwords.

use crate::{attempts::limit_anonymous, audit, cookies, handler::Http};
use axum::{
    Json,
    http::{HeaderValue, StatusCode, header},
    response::{IntoResponse, Response},
};
use mainstay_api_types as dto;
use mainstay_control::requests::{
    call::Visitor,
    people::{self, links, profile, sessions},
};
use mainstay_model::{
    Result, Secret,
    user::{User, UserSession},
};

pub(crate) async fn sign_in(http: Http, request: dto::SignIn) -> Result<Response> {
    let Http { shared, visitor, .. } = &http;
    let named = audited_user(visitor, &request.user).await;
    let attempt = sessions::sign_in(&shared.app, &request, visitor.peer, user_agent(&http));
    let result = limit_anonymous(&http, &request.user, attempt).await;
    // If only the second factor is missing, the password was right. The audit log then names the
    // user as the actor, although the request fails.
    if let (Err(e), Some(user)) = (&result, &named)
        && audit::asks_for_second_factor(e)
    {
        visitor.identify_as(user);
    }
    let ((user, session, secret), proof) = result?;
    visitor.identify_as(&user);
    let mut response = respond_signed_in(&http, StatusCode::OK, &session, &secret).await?;
    // The audit log records which kind of second factor was used.
    if let Some(proof) = proof {
        response.extensions_mut().insert(proof);
    }
    Ok(response)
}

pub(crate) async fn sign_out(http: Http) -> Result<Response> {
    let session = http.visitor.person()?.session_id().to_string();
    sessions::end_session(http.visitor, session).await?;
    let cookie = cookies::ended(http.shared.secure);
    Ok((StatusCode::NO_CONTENT, [(header::SET_COOKIE, cookie)]).into_response())
}

pub(crate) async fn look_at_link(http: Http, request: dto::LookAtLink) -> Result<dto::LinkShown> {
    let attempt = links::link_info(&http.shared.app, &request.token);
    limit_anonymous(&http, &http.visitor.peer.to_string(), attempt).await
}

/// Uses a link, and signs the user in, unless the user has or needs a second factor.
pub(crate) async fn accept_link(http: Http, request: dto::AcceptLink) -> Result<Response> {
    let Http { shared, visitor, .. } = &http;
    let attempt = links::accept_link(&shared.app, &request, visitor.peer, user_agent(&http));
    let (user, new_session) = limit_anonymous(&http, &visitor.peer.to_string(), attempt).await?;
    visitor.identify_as(&user);
    let Some((session, secret)) = new_session else {
        let me = profile::view_without_session(visitor, user);
        return Ok((StatusCode::CREATED, Json(me)).into_response());
    };
    respond_signed_in(&http, StatusCode::CREATED, &session, &secret).await
}

/// Finds the user as whom somebody tries to sign in, and sets it as the object for the audit log.
pub(super) async fn audited_user(visitor: &Visitor, name: &str) -> Option<User> {
    people::find_user(&visitor.app, name).await.ok().inspect(|user| visitor.on_user(user))
}

/// Responds with the user and the session cookie.
async fn respond_signed_in(
    http: &Http,
    status: StatusCode,
    session: &UserSession,
    secret: &Secret,
) -> Result<Response> {
    let Http { shared, visitor, .. } = http;
    let cookie = session_cookie(http, session, secret);
    let actor = people::authenticate(&shared.app, secret.reveal(), Some(visitor.peer)).await?;
    let me = profile::view(visitor, &actor).await?;
    Ok((status, [(header::SET_COOKIE, cookie)], Json(me)).into_response())
}

pub(super) fn session_cookie(http: &Http, session: &UserSession, secret: &Secret) -> HeaderValue {
    let seconds = (session.expires_at.micros() - http.shared.app.now().micros()) / 1_000_000;
    cookies::begun(secret, seconds, http.shared.secure)
}

pub(super) fn user_agent(http: &Http) -> &str {
    let header = http.parts.headers.get(header::USER_AGENT);
    header.and_then(|value| value.to_str().ok()).unwrap_or_default()
}
