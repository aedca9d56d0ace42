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
    State(shared): State<ApiState>,
    Extension(visitor): Extension<Visitor>,
    headers: HeaderMap,
    Body(body): Body<dto::StartCliLogin>,
) -> Answer {
    let (login, secret) =
        cli_logins::start(&shared.app, &body.client, visitor.peer, counted(visitor.peer))?;
    set_audit_object(&visitor, &login);
    // The address has no code: a link from a stranger must not be enough for an approval.
    let url = format!("{}/cli-login", shared.hosts.base(&headers, shared.secure));
    let code = cli_logins::shown_code(&login);
    let started = dto::CliLoginStarted {
        code,
        url,
        secret: secret.reveal().into(),
        expires_in: LIFETIME_SECONDS.unsigned_abs(),
    };
    Ok((StatusCode::CREATED, Json(started)).into_response())
}

pub(crate) async fn poll(
    State(shared): State<ApiState>,
    Body(body): Body<dto::PollCliLogin>,
) -> Answer {
    let approved = cli_logins::poll(&shared.app, &body.secret).await?;
    let session = approved.map(|(user, session, secret)| dto::CliSession {
        token: secret.reveal().into(),
        user: user.name,
        expires_at: session.expires_at,
    });
    Ok(Json(dto::CliLoginState { session }).into_response())
}

/// Shows a signed-in user which client has started the login with this code.
pub(crate) async fn look(
    State(shared): State<ApiState>,
    Extension(visitor): Extension<Visitor>,
    Body(body): Body<dto::CliLoginCode>,
) -> Answer {
    visitor.person()?;
    let login =
        with_attempt_limit(&shared, &visitor, || cli_logins::find(&shared.app, &body.code))?;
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
    State(shared): State<ApiState>,
    Extension(visitor): Extension<Visitor>,
    Body(body): Body<dto::CliLoginCode>,
) -> Answer {
    decide(&shared, &visitor, &body.code, true)
}

pub(crate) async fn deny(
    State(shared): State<ApiState>,
    Extension(visitor): Extension<Visitor>,
    Body(body): Body<dto::CliLoginCode>,
) -> Answer {
    decide(&shared, &visitor, &body.code, false)
}

fn decide(shared: &ApiState, visitor: &Visitor, code: &str, approves: bool) -> Answer {
    let person = visitor.person()?;
    let login = with_attempt_limit(shared, visitor, || {
        cli_logins::decide(&shared.app, person, code, approves)
    })?;
    set_audit_object(visitor, &login);
    Ok(StatusCode::NO_CONTENT.into_response())
}

/// Looks up a login by its code. A wrong code counts against the address like a wrong password.
fn with_attempt_limit(
    shared: &ApiState,
    visitor: &Visitor,
    find: impl FnOnce() -> Result<PendingLogin>,
) -> Answer<PendingLogin> {
    let address = counted(visitor.peer);
    if let Some(wait) = shared.tries.note(address) {
        return Err(auth::too_many(wait).into());
    }
    let login = find()?;
    shared.tries.forgive(&address);
    Ok(login)
}

/// Names the login in the audit log by the start of its secret's hash. The entry leaves out the
/// code, with which a reader of the log could approve or deny the login first.
fn set_audit_object(visitor: &Visitor, login: &PendingLogin) {
    visitor.on(
        "cli-login",
        &login.secret_hash[..12],
        &format!("{} from {}", login.client, login.client_ip),
    );
}
