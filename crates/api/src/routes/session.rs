//! Signing in and out, and links.

use crate::{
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
use mainstay_control::requests::people::{self, Accept};
use mainstay_model::{
    ErrorKind, Result, Secret,
    user::{User, UserSession, lookup_key},
};
use std::net::IpAddr;

/// Counted before the password is checked, so that concurrent attempts are limited like sequential
/// ones.
pub(super) async fn counting<T>(
    s: &ApiState,
    v: &Visitor,
    name: &str,
    work: impl Future<Output = Result<T>>,
) -> Answer<T> {
    let address = counted(v.peer);
    let name = lookup_key(name);
    let known = people::known_addresses(&s.app, &name).await?;
    if let Some(wait) = wait(&s.tries, &s.tries_for, address, &name, &known) {
        return Err(auth::too_many(wait).into());
    }
    let done = work.await;
    if !done
        .as_ref()
        .is_err_and(|e| e.kind == ErrorKind::Unauthenticated || e.kind == ErrorKind::NotFound)
    {
        s.tries.forgive(&address);
        s.tries_for.forgive(&name);
    }
    Ok(done?)
}

/// Seconds until the next attempt is allowed. Attempts from other addresses do not lock out a user
/// at an address that the user has signed in from before.
fn wait(
    tries: &Rate<IpAddr>,
    tries_for: &Rate<String>,
    address: IpAddr,
    name: &str,
    known: &[IpAddr],
) -> Option<u64> {
    let is_known = known.iter().any(|from| counted(*from) == address);
    tries.note(address).or_else(|| tries_for.note(name.into()).filter(|_| !is_known))
}

fn agent(headers: &HeaderMap) -> &str {
    headers.get(header::USER_AGENT).and_then(|v| v.to_str().ok()).unwrap_or_default()
}

pub(crate) async fn sign_in(
    State(s): State<ApiState>,
    Extension(v): Extension<Visitor>,
    headers: HeaderMap,
    Body(b): Body<dto::SignIn>,
) -> Answer {
    if let Ok(user) = people::find(&s.app, &b.user).await {
        v.on("user", user.id.as_str(), &user.name);
    }
    let begun =
        people::sign_in(&s.app, &b.user, &b.password, b.code.as_deref(), v.peer, agent(&headers));
    let (begun, proof) = counting(&s, &v, &b.user, begun).await?;
    let mut response = entered(&s, &v, StatusCode::OK, begun).await?;
    if let Some(proof) = proof {
        response.extensions_mut().insert(proof);
    }
    Ok(response)
}

async fn entered(
    s: &ApiState,
    v: &Visitor,
    status: StatusCode,
    (user, session, secret): (User, UserSession, Secret),
) -> Answer {
    let _ = v.became.set(format!("user:{}", user.name));
    v.on("user", user.id.as_str(), &user.name);
    let seconds = (session.expires_at.micros() - s.app.now().micros()) / 1_000_000;
    let actor = people::authenticate(&s.app, secret.reveal(), Some(v.peer)).await?;
    let cookie = cookies::begun(&secret, seconds, s.secure);
    Ok((status, [(header::SET_COOKIE, cookie)], Json(me::view(s, &actor, v.peer).await?))
        .into_response())
}

pub(crate) async fn sign_out(
    State(s): State<ApiState>,
    Extension(v): Extension<Visitor>,
) -> Answer {
    let person = v.person()?;
    v.on("user", person.user_id().as_str(), &person.user.name);
    people::end(&s.app, person.user_id(), person.session_id()).await?;
    Ok((StatusCode::NO_CONTENT, [(header::SET_COOKIE, cookies::ended(s.secure))]).into_response())
}

pub(crate) async fn look(
    State(s): State<ApiState>,
    Extension(v): Extension<Visitor>,
    Body(b): Body<dto::LookAtLink>,
) -> Answer {
    let looked = counting(&s, &v, &v.peer.to_string(), people::link_info(&s.app, &b.token)).await?;
    let host = s
        .app
        .first_host_description()
        .await
        .map_or_else(|_| "this machine".into(), |d| d.host_name);
    let kind = looked.kind;
    let project = looked.project;
    let role = looked.role;
    let email = looked.email;
    let known = looked.known;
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

pub(crate) async fn accept(
    State(s): State<ApiState>,
    Extension(v): Extension<Visitor>,
    headers: HeaderMap,
    Body(b): Body<dto::AcceptLink>,
) -> Answer {
    let answer = Accept {
        name: b.name.as_deref(),
        email: b.email.as_deref(),
        password: &b.password,
        from: v.peer,
        agent: agent(&headers),
    };
    let (user, begun) =
        counting(&s, &v, &v.peer.to_string(), people::accept(&s.app, &b.token, answer)).await?;
    let Some((session, secret)) = begun else {
        let _ = v.became.set(format!("user:{}", user.name));
        v.on("user", user.id.as_str(), &user.name);
        return Ok(
            (StatusCode::CREATED, Json(me::without_session(&s, user, v.peer))).into_response()
        );
    };
    entered(&s, &v, StatusCode::CREATED, (user, session, secret)).await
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
        let wait = |address| wait(&tries, &tries_for, address, "ada", &[home]);
        assert_eq!([one, one, two].map(wait), [None; 3]);
        assert!([two, new].map(wait).iter().all(Option::is_some), "the name was guessed too often");
        assert_eq!([home, home].map(wait), [None; 2]);
        assert!(wait(home).is_some(), "guessing from there is slowed down too");
    }
}
