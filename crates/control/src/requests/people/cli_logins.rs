//! `mainstay login`: a signed-in user approves a short code, and the command line that shows it
//! gets a session of that user.

use crate::{
    App,
    app::cli_logins::{LIFETIME_SECONDS, LoginDecision, PendingLogin},
    requests::{
        call::Visitor,
        people::{sessions, tokens},
    },
};
use mainstay_api_types as dto;
use mainstay_model::{Error, ErrorCode, ErrorKind, Result, SessionId, user::UserSession};
use mainstay_store as store;
use std::net::IpAddr;

/// The prefix of the secrets of command-line sessions, which are sent as `Authorization: Bearer`.
pub const SESSION_PREFIX: &str = "msc_";
/// The prefix of the secret with which the command line polls for the decision.
const POLL_PREFIX: &str = "msd_";
/// Consonants, which spell no words and look like no digits (RFC 8628).
const ALPHABET: &[u8] = b"BCDFGHJKLMNPQRSTVWXZ";
const CODE_LENGTH: usize = 8;
/// The most characters that are kept of the name that the command line gives itself.
const CLIENT_MAX: usize = 100;

/// Starts a login. `network` is the address by which the pending logins of one network are limited.
pub fn start(
    visitor: &Visitor,
    client: &str,
    network: IpAddr,
    base_url: &str,
) -> Result<dto::CliLoginStarted> {
    let app = &visitor.app;
    let secret = tokens::generate_secret(POLL_PREFIX);
    let code = (0..CODE_LENGTH)
        .map(|_| char::from(ALPHABET[rand::random_range(0..ALPHABET.len())]))
        .collect();
    // A stranger writes this text, and a user reads it: it has no room for sentences or links.
    let client = client
        .chars()
        .filter(|c| c.is_alphanumeric() || "@.-_".contains(*c))
        .take(CLIENT_MAX)
        .collect();
    let login = PendingLogin {
        code,
        secret_hash: tokens::hash(secret.reveal()),
        client,
        client_ip: visitor.peer,
        network,
        created_at: app.now(),
        decision: None,
    };
    app.cli_logins.add(login.clone())?;
    set_audit_object(visitor, &login);
    Ok(dto::CliLoginStarted {
        code: shown_code(&login),
        // The address has no code: a link from a stranger must not be enough for an approval.
        url: format!("{base_url}/cli-login"),
        secret: secret.reveal().into(),
        expires_in: LIFETIME_SECONDS.unsigned_abs(),
    })
}

/// The code in two halves, as people read it.
fn shown_code(login: &PendingLogin) -> String {
    let (first, second) = login.code.split_at(CODE_LENGTH / 2);
    format!("{first}-{second}")
}

/// Shows which client has started the login with the code that the user has typed.
pub fn find(app: &App, typed: &str) -> Result<dto::CliLogin> {
    let login =
        app.cli_logins.find_pending(&normalized(typed), app.now()).ok_or_else(unknown_code)?;
    Ok(dto::CliLogin {
        code: shown_code(&login),
        client: login.client,
        address: login.client_ip.to_string(),
        created_at: login.created_at,
    })
}

/// Approves or denies the pending login with the code that the user has typed.
pub fn decide(visitor: &Visitor, typed: &str, decision: LoginDecision) -> Result<()> {
    let login = visitor.app.cli_logins.decide(&normalized(typed), decision, visitor.app.now());
    set_audit_object(visitor, &login.ok_or_else(unknown_code)?);
    Ok(())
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

/// Returns a new session once the login is approved, and none while nobody has decided. Fails if it
/// was denied or has expired.
pub async fn poll_cli_login(
    visitor: Visitor,
    request: dto::PollCliLogin,
) -> Result<dto::CliLoginState> {
    let app = &visitor.app;
    let login =
        app.cli_logins.poll(&tokens::hash(&request.secret), app.now()).ok_or_else(expired)?;
    let session = match &login.decision {
        None => None,
        Some(LoginDecision::Denied) => {
            let denied = Error::forbidden("the login was denied in the browser");
            return Err(denied.with_code(ErrorCode::LoginDenied));
        }
        Some(LoginDecision::Approved(by)) => Some(begin_session(app, &login, by).await?),
    };
    Ok(dto::CliLoginState { session })
}

/// Starts the session of the command line. It expires with the one that approved it, as one sign-in
/// could otherwise be prolonged for ever.
async fn begin_session(
    app: &App,
    login: &PendingLogin,
    approved_by: &SessionId,
) -> Result<dto::CliSession> {
    let now = app.now();
    let mut tx = app.store.begin_write().await?;
    let approving = store::sessions::get(&mut tx, approved_by).await?;
    let approving = approving
        .filter(|session| sessions::is_active(session, now))
        .ok_or_else(approver_signed_out)?;
    let user = store::users::get(&mut tx, &approving.user).await?;
    let secret = tokens::generate_secret(SESSION_PREFIX);
    let user_agent = format!("Command line of {}", login.client);
    let session = UserSession {
        id: SessionId::new(),
        created_at: now,
        last_seen_at: now,
        from: login.client_ip.to_string(),
        user_agent,
        ..approving
    };
    store::sessions::insert(&mut tx, &session, &tokens::hash(secret.reveal())).await?;
    store::commit(tx).await?;
    Ok(dto::CliSession {
        token: secret.reveal().into(),
        user: user.name,
        expires_at: session.expires_at,
    })
}

fn normalized(typed: &str) -> String {
    typed.chars().filter(|c| c.is_alphanumeric()).map(|c| c.to_ascii_uppercase()).collect()
}

fn unknown_code() -> Error {
    let why =
        "no command line is waiting with this code; check the code, or run `mainstay login` again";
    Error::new(ErrorKind::NotFound, ErrorCode::NotFound, why)
}

fn expired() -> Error {
    let why = "the code has expired, or Mainstay was restarted; run `mainstay login` again";
    Error::new(ErrorKind::NotFound, ErrorCode::LoginExpired, why)
}

fn approver_signed_out() -> Error {
    Error::forbidden("the session that approved the login has ended; run `mainstay login` again")
        .with_code(ErrorCode::LoginDenied)
}
