//! The handlers for signing in and out, and for one-time links: invitations, the setup of the first
//! administrator, and new passwords.

use crate::{
    audit,
    auth::{self, Visitor},
    body::Json as Body,
    cookies,
    problem::Answer,
    rate::{Rate, counted},
    routes::me,
    shared::ApiState,
};
use axum::{
    Extension, Json,
    extract::State,
    http::{HeaderMap, StatusCode, header},
    response::IntoResponse,
};
use mainstay_api_types as dto;
use mainstay_control::requests::people::{self, LinkForm};
use mainstay_model::{
    ErrorKind, Result, Secret,
    user::{User, UserSession, lookup_key},
};
use std::net::IpAddr;

/// Runs `work`, which checks a password or link, under the limits per address and per user `name`.
/// The attempt is counted beforehand, so that concurrent attempts are limited like sequential ones.
/// It is taken back unless the credentials were wrong. Links pass the address as `name`.
pub(super) async fn counting<T>(
    shared: &ApiState,
    visitor: &Visitor,
    name: &str,
    work: impl Future<Output = Result<T>>,
) -> Answer<T> {
    let address = counted(visitor.peer);
    let name = lookup_key(name);
    let known = people::known_addresses(&shared.app, &name).await?;
    if let Some(wait) = seconds_to_wait(&shared.tries, &shared.tries_for, address, &name, &known) {
        return Err(auth::too_many(wait).into());
    }
    let result = work.await;
    if !result
        .as_ref()
        .is_err_and(|e| e.kind == ErrorKind::Unauthenticated || e.kind == ErrorKind::NotFound)
    {
        shared.tries.forgive(&address);
        shared.tries_for.forgive(&name);
    }
    Ok(result?)
}

/// Seconds until the next attempt is allowed. Attempts from other addresses do not lock out a user
/// at an address that the user has signed in from before.
fn seconds_to_wait(
    tries: &Rate<IpAddr>,
    tries_for: &Rate<String>,
    address: IpAddr,
    name: &str,
    known: &[IpAddr],
) -> Option<u64> {
    let is_known = known.iter().any(|from| counted(*from) == address);
    tries.note(address).or_else(|| tries_for.note(name.into()).filter(|_| !is_known))
}

fn user_agent(headers: &HeaderMap) -> &str {
    headers.get(header::USER_AGENT).and_then(|value| value.to_str().ok()).unwrap_or_default()
}

pub(crate) async fn sign_in(
    State(shared): State<ApiState>,
    Extension(visitor): Extension<Visitor>,
    headers: HeaderMap,
    Body(body): Body<dto::SignIn>,
) -> Answer {
    let named = people::find_user(&shared.app, &body.user).await.ok();
    if let Some(user) = &named {
        visitor.on("user", user.id.as_str(), &user.name);
    }
    let sign_in_result = people::sign_in(
        &shared.app,
        &body.user,
        &body.password,
        body.code.as_deref(),
        visitor.peer,
        user_agent(&headers),
    );
    let sign_in_result = counting(&shared, &visitor, &body.user, sign_in_result).await;
    if let (Err(fault), Some(user)) = (&sign_in_result, &named)
        && audit::asks_for_second_factor(&fault.0)
    {
        let _ = visitor.became.set(format!("user:{}", user.name));
    }
    let (sign_in_result, proof) = sign_in_result?;
    let mut response = respond_signed_in(&shared, &visitor, StatusCode::OK, sign_in_result).await?;
    // The audit log records which kind of second factor was used.
    if let Some(proof) = proof {
        response.extensions_mut().insert(proof);
    }
    Ok(response)
}

/// Responds with the user and the session cookie, and names the user in the audit log.
async fn respond_signed_in(
    shared: &ApiState,
    visitor: &Visitor,
    status: StatusCode,
    (user, session, secret): (User, UserSession, Secret),
) -> Answer {
    let _ = visitor.became.set(format!("user:{}", user.name));
    visitor.on("user", user.id.as_str(), &user.name);
    let seconds = (session.expires_at.micros() - shared.app.now().micros()) / 1_000_000;
    let actor = people::authenticate(&shared.app, secret.reveal(), Some(visitor.peer)).await?;
    let cookie = cookies::begun(&secret, seconds, shared.secure);
    Ok((
        status,
        [(header::SET_COOKIE, cookie)],
        Json(me::view(shared, &actor, visitor.peer).await?),
    )
        .into_response())
}

pub(crate) async fn sign_out(
    State(shared): State<ApiState>,
    Extension(visitor): Extension<Visitor>,
) -> Answer {
    let person = visitor.person()?;
    visitor.on("user", person.user_id().as_str(), &person.user.name);
    people::end_session(&shared.app, person.user_id(), person.session_id()).await?;
    Ok((StatusCode::NO_CONTENT, [(header::SET_COOKIE, cookies::ended(shared.secure))])
        .into_response())
}

/// Shows what a link is for, without using it up.
pub(crate) async fn look(
    State(shared): State<ApiState>,
    Extension(visitor): Extension<Visitor>,
    Body(body): Body<dto::LookAtLink>,
) -> Answer {
    let link = counting(
        &shared,
        &visitor,
        &visitor.peer.to_string(),
        people::link_info(&shared.app, &body.token),
    )
    .await?;
    let host = shared
        .app
        .first_host_description()
        .await
        .map_or_else(|_| "this machine".into(), |d| d.host_name);
    let kind = link.kind;
    let project = link.project;
    let role = link.role;
    let email = link.email;
    let known = link.known;
    Ok(Json(dto::LinkShown {
        kind: kind.into(),
        host,
        project,
        role: role.map(Into::into),
        email,
        known,
    })
    .into_response())
}

/// Uses a link, and signs the user in, unless the user has or needs a second factor.
pub(crate) async fn accept(
    State(shared): State<ApiState>,
    Extension(visitor): Extension<Visitor>,
    headers: HeaderMap,
    Body(body): Body<dto::AcceptLink>,
) -> Answer {
    let answer = LinkForm {
        name: body.name.as_deref(),
        email: body.email.as_deref(),
        password: &body.password,
        from: visitor.peer,
        agent: user_agent(&headers),
    };
    let (user, new_session) = counting(
        &shared,
        &visitor,
        &visitor.peer.to_string(),
        people::accept_link(&shared.app, &body.token, answer),
    )
    .await?;
    let Some((session, secret)) = new_session else {
        let _ = visitor.became.set(format!("user:{}", user.name));
        visitor.on("user", user.id.as_str(), &user.name);
        return Ok((StatusCode::CREATED, Json(me::without_session(&shared, user, visitor.peer)))
            .into_response());
    };
    respond_signed_in(&shared, &visitor, StatusCode::CREATED, (user, session, secret)).await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn guesses_from_elsewhere_lock_nobody_out_at_a_known_address() {
        let tries = Rate::new(2);
        let tries_for = Rate::new(3);
        let [one, two, home, new]: [IpAddr; 4] =
            ["10.0.0.1", "10.0.0.2", "10.0.0.3", "10.0.0.4"].map(|text| text.parse().unwrap());
        let wait = |address| seconds_to_wait(&tries, &tries_for, address, "ada", &[home]);
        assert_eq!([one, one, two].map(wait), [None; 3]);
        assert!([two, new].map(wait).iter().all(Option::is_some), "the name was guessed too often");
        assert_eq!([home, home].map(wait), [None; 2]);
        assert!(wait(home).is_some(), "guessing from there is slowed down too");
    }
}
