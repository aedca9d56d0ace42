//! `mainstay login`: the CLI starts and polls a login, and the user approves or denies it in the
//! browser.

use crate::{attempts, handler::Http, rate::counted};
use mainstay_api_types as dto;
use mainstay_control::{app::cli_logins::LoginDecision, requests::people::cli_logins};
use mainstay_model::Result;

pub(crate) async fn start_cli_login(
    http: Http,
    request: dto::StartCliLogin,
) -> Result<dto::CliLoginStarted> {
    let base_url = http.shared.base_url(&http.parts.headers);
    cli_logins::start(&http.visitor, &request.client, counted(http.visitor.peer), &base_url)
}

pub(crate) async fn show_cli_login(
    http: Http,
    request: dto::CliLoginCode,
) -> Result<dto::CliLogin> {
    http.visitor.person()?;
    with_attempt_limit(&http, || cli_logins::find(&http.shared.app, &request.code))
}

pub(crate) async fn approve_cli_login(http: Http, request: dto::CliLoginCode) -> Result<()> {
    let approval = LoginDecision::Approved(http.visitor.person()?.session_id().clone());
    with_attempt_limit(&http, || cli_logins::decide(&http.visitor, &request.code, approval))
}

pub(crate) async fn deny_cli_login(http: Http, request: dto::CliLoginCode) -> Result<()> {
    http.visitor.person()?;
    with_attempt_limit(&http, || {
        cli_logins::decide(&http.visitor, &request.code, LoginDecision::Denied)
    })
}

/// Looks up a login by its code. A wrong code counts against the address like a wrong password.
fn with_attempt_limit<T>(http: &Http, find: impl FnOnce() -> Result<T>) -> Result<T> {
    attempts::count(&http.shared.tries, http.visitor.peer)?;
    let found = find()?;
    http.shared.tries.forgive(&counted(http.visitor.peer));
    Ok(found)
}
