//! `mainstay login`: the CLI starts and polls a login, and the user approves or denies it in the
//! browser.

use crate::{
    auth::{self, Visitor},
    body::Json as Body,
    problem::Answer,
    rate::counted,
    shared::ApiState,
};
use axum::{
    Extension, Json,
    extract::State,
    http::{HeaderMap, StatusCode},
    response::IntoResponse,
};
use mainstay_api_types as dto;
use mainstay_control::{
    app::cli_logins::{LIFETIME_SECONDS, PendingLogin},
    requests::people::cli_logins,
};
use mainstay_model::Result;

pub(crate) async fn start(
    State(s): State<ApiState>,
    Extension(v): Extension<Visitor>,
    headers: HeaderMap,
    Body(b): Body<dto::StartCliLogin>,
) -> Answer {
    let (login, secret) = cli_logins::start(&s.app, &b.client, v.peer, counted(v.peer))?;
    on(&v, &login);
    // The address has no code: a link from a stranger must not be enough for an approval.
    let url = format!("{}/cli-login", s.hosts.base(&headers, s.secure));
    let code = cli_logins::shown_code(&login);
    let started = dto::CliLoginStarted {
        code,
        url,
        secret: secret.reveal().into(),
        expires_in: LIFETIME_SECONDS.unsigned_abs(),
    };
    Ok((StatusCode::CREATED, Json(started)).into_response())
}

pub(crate) async fn poll(State(s): State<ApiState>, Body(b): Body<dto::PollCliLogin>) -> Answer {
    let begun = cli_logins::poll(&s.app, &b.secret).await?;
    let session = begun.map(|(user, session, secret)| dto::CliSession {
        token: secret.reveal().into(),
        user: user.name,
        expires_at: session.expires_at,
    });
    Ok(Json(dto::CliLoginState { session }).into_response())
}

pub(crate) async fn look(
    State(s): State<ApiState>,
    Extension(v): Extension<Visitor>,
    Body(b): Body<dto::CliLoginCode>,
) -> Answer {
    v.person()?;
    let login = counting(&s, &v, || cli_logins::find(&s.app, &b.code))?;
    let code = cli_logins::shown_code(&login);
    let view = dto::CliLogin {
        code,
        client: login.client,
        address: login.client_ip.to_string(),
        created_at: login.created_at,
    };
    Ok(Json(view).into_response())
}

pub(crate) async fn approve(
    State(s): State<ApiState>,
    Extension(v): Extension<Visitor>,
    Body(b): Body<dto::CliLoginCode>,
) -> Answer {
    decide(&s, &v, &b.code, true)
}

pub(crate) async fn deny(
    State(s): State<ApiState>,
    Extension(v): Extension<Visitor>,
    Body(b): Body<dto::CliLoginCode>,
) -> Answer {
    decide(&s, &v, &b.code, false)
}

fn decide(s: &ApiState, v: &Visitor, code: &str, approves: bool) -> Answer {
    let person = v.person()?;
    let login = counting(s, v, || cli_logins::decide(&s.app, person, code, approves))?;
    on(v, &login);
    Ok(StatusCode::NO_CONTENT.into_response())
}

/// Wrong codes count like wrong passwords.
fn counting(
    s: &ApiState,
    v: &Visitor,
    find: impl FnOnce() -> Result<PendingLogin>,
) -> Answer<PendingLogin> {
    let address = counted(v.peer);
    if let Some(wait) = s.tries.note(address) {
        return Err(auth::too_many(wait).into());
    }
    let login = find()?;
    s.tries.forgive(&address);
    Ok(login)
}

/// The audit entry leaves out the code, with which a reader of the log could decide first.
fn on(v: &Visitor, login: &PendingLogin) {
    v.on(
        "cli-login",
        &login.secret_hash[..12],
        &format!("{} from {}", login.client, login.client_ip),
    );
}
