//! `mainstay login` and `mainstay logout`.

use crate::{
    args::{Common, sign_in},
    context::{self, Environment},
    exit::{Exit, Failure, Outcome},
    logins::{self, Login},
    output::{local_time, note},
    session::Session,
};
use mainstay_api_types::{CliLoginStarted, CliSession, PollCliLogin, StartCliLogin, routes};
use mainstay_client::Client;
use mainstay_drivers::wait::Wait;
use mainstay_model::{Error, ErrorCode, ErrorKind, Result, Secret};
use std::{io::IsTerminal, path::PathBuf, time::Duration};

const POLL_INTERVAL: Duration = Duration::from_secs(2);
/// The longest wait for an approval, whatever expiry the server names.
const LONGEST_WAIT: Duration = Duration::from_secs(3600);

/// Has the user approve a login in a browser, stores its token, and ends the session of the
/// previous login to this server.
pub(crate) async fn login(session: &Session, args: sign_in::Login) -> Outcome<()> {
    if session.client.is_of_leader() {
        return Err(Failure::usage("this host does not serve the dashboard; add --server URL"));
    }
    let environment = Environment::read();
    let file = logins_file(session, &environment)?;
    let ca = context::resolve(&session.common, &environment)?.server_ca;
    let ca = ca.map(std::path::absolute).transpose().map_err(Error::from)?;
    let client = session.client.with_token(None);
    let started = start(&client).await?;
    note(format!("Open {} in a browser and enter the code {}", started.url, started.code));
    if !args.no_browser && has_desktop() {
        mainstay_runtimes::browser::open(&started.url);
    }
    let approved = wait_for_approval(&client, &started).await?;
    let login = Login { server: client.server().into(), token: Secret::new(approved.token), ca };
    let old = logins::replace(&file, client.server(), Some(login.clone()))?;
    note(format!(
        "signed in to {} as {}, until {} at the latest",
        login.server,
        approved.user,
        local_time(approved.expires_at)
    ));
    if let Some(old) = old
        && let Err(e) = end_session(&client, &old).await
    {
        note(format!(
            "warning: the previous session was not ended: {e}; end it under Profile in the dashboard"
        ));
    }
    warn_if_unused(&session.common, &environment, &login)?;
    Ok(())
}

pub(crate) async fn logout(session: &Session) -> Outcome<()> {
    let file = logins_file(session, &Environment::read())?;
    let server = session.client.server();
    let stored = logins::read(&file)?;
    let Some(login) = stored.iter().find(|login| login.server == server) else {
        let others: String = stored
            .iter()
            .map(|login| format!("; to sign out of {0}, add --server {0}", login.server))
            .collect();
        return Err(Failure::new(
            Exit::NotFound,
            format!("this command line is not signed in to {server}{others}"),
        ));
    };
    let ended = end_session(&session.client, login).await;
    logins::replace(&file, server, None)?;
    ended.map_err(|e| e.context("the login was deleted here, but its session is still valid; end it under Profile in the dashboard"))?;
    note(format!("signed out of {server}"));
    Ok(())
}

/// Returns the file that stores the logins. It also refuses `--dry-run` for both commands.
fn logins_file(session: &Session, environment: &Environment) -> Outcome<PathBuf> {
    if session.is_dry_run() {
        return Err(Failure::usage("`login` and `logout` have no --dry-run"));
    }
    environment.logins_file().ok_or_else(|| {
        Failure::usage("there is no directory for the login; set HOME or XDG_CONFIG_HOME")
    })
}

async fn start(client: &Client) -> Result<CliLoginStarted> {
    let host = rustix::system::uname().nodename().to_string_lossy().into_owned();
    let requester =
        std::env::var("USER").map_or_else(|_| host.clone(), |user| format!("{user}@{host}"));
    client.send(&routes::start_cli_login(&StartCliLogin { client: requester })).await.map_err(|e| {
        match e.code {
            ErrorCode::NoSuchRoute => Error::conflict(
                ErrorCode::VersionTooOld,
                "this server is too old for `mainstay login`; use an API token",
            ),
            _ => e,
        }
    })
}

/// Polls until the login is approved. A server that does not answer is asked again.
async fn wait_for_approval(client: &Client, started: &CliLoginStarted) -> Result<CliSession> {
    let timeout = Duration::from_secs(started.expires_in).min(LONGEST_WAIT);
    let mut wait = Wait::new(timeout, POLL_INTERVAL);
    let poll = routes::poll_cli_login(&PollCliLogin { secret: started.secret.clone() });
    let mut last_error = None;
    while wait.tick().await {
        last_error = match client.send(&poll).await.map(|state| state.session) {
            Ok(Some(session)) => return Ok(session),
            Ok(None) => None,
            Err(e) if e.kind == ErrorKind::Unavailable => Some(e),
            Err(e) => return Err(e),
        };
    }
    Err(last_error.unwrap_or_else(|| {
        Error::timed_out("nobody approved the login in time; run `mainstay login` again")
    }))
}

/// Signs the login out. A session that has already ended is not an error.
async fn end_session(client: &Client, login: &Login) -> Result<()> {
    match client.with_token(Some(login.token.reveal())).send(&routes::sign_out()).await {
        Err(e) if e.kind != ErrorKind::Unauthenticated => Err(e),
        _ => Ok(()),
    }
}

/// Whether a browser can be opened. Over SSH, it would open on the wrong machine.
fn has_desktop() -> bool {
    let is_set = |name: &str| std::env::var_os(name).is_some_and(|value| !value.is_empty());
    std::io::stderr().is_terminal()
        && !is_set("SSH_CONNECTION")
        && (is_set("DISPLAY") || is_set("WAYLAND_DISPLAY"))
}

/// Warns if the next command would choose another server or another token.
fn warn_if_unused(common: &Common, environment: &Environment, login: &Login) -> Result<()> {
    let default = context::resolve(&Common::default(), environment)?;
    if default.server.trim_end_matches('/') != login.server {
        note(format!(
            "commands go to {} unless you add --server {} or set MAINSTAY_SERVER",
            default.server, login.server
        ));
    }
    let with_server = Common { token: None, ..common.clone() };
    if context::resolve(&with_server, environment)?.token.as_ref() != Some(&login.token) {
        note(
            "warning: commands do not use this login, because MAINSTAY_TOKEN and this machine's admin.token come first",
        );
    }
    Ok(())
}
