//! `mainstay login` and `mainstay logout`.

use crate::{
    args::{Common, sign_in},
    context::{self, Environment},
    exit::{Exit, Failure, Outcome},
    logins::{self, Login},
    output::{local, note},
    session::Session,
};
use mainstay_api_types::{CliLoginStarted, CliSession, PollCliLogin, StartCliLogin, routes};
use mainstay_client::Client;
use mainstay_model::{Error, ErrorCode, ErrorKind, Result, Secret};
use std::{
    io::IsTerminal,
    path::PathBuf,
    time::{Duration, Instant},
};

const POLL_INTERVAL: Duration = Duration::from_secs(2);
/// Whatever the server says.
const LONGEST_WAIT: Duration = Duration::from_secs(3600);

pub(crate) async fn login(s: &Session, args: sign_in::Login) -> Outcome {
    let environment = Environment::read();
    let file = logins_file(s, &environment)?;
    let ca = context::resolve(&s.common, &environment)?.server_ca;
    let ca = ca.map(std::path::absolute).transpose().map_err(Error::from)?;
    let client = s.client.with_token(None);
    let started = start(&client).await?;
    note(format!("Open {} in a browser and enter the code {}", started.url, started.code));
    if !args.no_browser && has_desktop() {
        mainstay_runtimes::browser::open(&started.url);
    }
    let session = wait_for_approval(&client, &started).await?;
    let login = Login { server: client.server().into(), token: Secret::new(session.token), ca };
    let old = logins::replace(&file, client.server(), Some(login.clone()))?;
    note(format!(
        "signed in to {} as {}, until {} at the latest",
        login.server,
        session.user,
        local(session.expires_at)
    ));
    if let Some(old) = old
        && let Err(e) = end_session(&client, &old).await
    {
        note(format!(
            "warning: the previous session was not ended: {e}; end it under Profile in the dashboard"
        ));
    }
    warn_if_unused(&s.common, &environment, &login)?;
    Ok(Exit::Done)
}

pub(crate) async fn logout(s: &Session) -> Outcome {
    let file = logins_file(s, &Environment::read())?;
    let server = s.client.server();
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
    let ended = end_session(&s.client, login).await;
    logins::replace(&file, server, None)?;
    ended.map_err(|e| e.context("the login was deleted here, but its session is still valid; end it under Profile in the dashboard"))?;
    note(format!("signed out of {server}"));
    Ok(Exit::Done)
}

fn logins_file(s: &Session, environment: &Environment) -> Outcome<PathBuf> {
    if s.is_dry_run() {
        return Err(Failure::usage("`login` and `logout` have no --dry-run"));
    }
    environment.logins_file().ok_or_else(|| {
        Failure::usage("there is no directory for the login; set HOME or XDG_CONFIG_HOME")
    })
}

async fn start(client: &Client) -> Result<CliLoginStarted> {
    let host = rustix::system::uname().nodename().to_string_lossy().into_owned();
    let asking =
        std::env::var("USER").map_or_else(|_| host.clone(), |user| format!("{user}@{host}"));
    client.send(&routes::start_cli_login(&StartCliLogin { client: asking })).await.map_err(|e| {
        match e.code {
            ErrorCode::NoSuchRoute => Error::conflict(
                ErrorCode::VersionTooOld,
                "this server is too old for `mainstay login`; use an API token",
            ),
            _ => e,
        }
    })
}

/// A server that does not answer for a while is asked again.
async fn wait_for_approval(client: &Client, started: &CliLoginStarted) -> Result<CliSession> {
    let deadline = Instant::now() + Duration::from_secs(started.expires_in).min(LONGEST_WAIT);
    let poll = routes::poll_cli_login(&PollCliLogin { secret: started.secret.clone() });
    loop {
        tokio::time::sleep(POLL_INTERVAL).await;
        let failure = match client.send(&poll).await.map(|state| state.session) {
            Ok(Some(session)) => return Ok(session),
            Ok(None) => {
                Error::timed_out("nobody approved the login in time; run `mainstay login` again")
            }
            Err(e) if e.kind == ErrorKind::Unavailable => e,
            Err(e) => return Err(e),
        };
        if Instant::now() >= deadline {
            return Err(failure);
        }
    }
}

/// A session that has ended already is no failure.
async fn end_session(client: &Client, login: &Login) -> Result<()> {
    match client.with_token(Some(login.token.reveal())).send(&routes::sign_out()).await {
        Err(e) if e.kind != ErrorKind::Unauthenticated => Err(e),
        _ => Ok(()),
    }
}

/// Over SSH, a browser would open on the wrong machine.
fn has_desktop() -> bool {
    let is_set = |name: &str| std::env::var_os(name).is_some_and(|value| !value.is_empty());
    std::io::stderr().is_terminal()
        && !is_set("SSH_CONNECTION")
        && (is_set("DISPLAY") || is_set("WAYLAND_DISPLAY"))
}

/// Says so if the next command would choose another server or another token.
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
