//! Sessions of signed-in users. The store has only a hash of the browser's secret.

use crate::{
    Actor, App,
    app::SignedInUser,
    requests::{
        call::Visitor,
        people::{
            passwords,
            second_factors::{self, CodeKind},
            tokens,
        },
    },
    services::people::{credentials, sso},
};
use mainstay_api_types as dto;
use mainstay_model::{
    Error, ErrorCode, ErrorKind, Result, Role, Secret, SessionId, Time, UserId,
    user::{User, UserSession},
};
use mainstay_store as store;
use std::net::IpAddr;

const PREFIX: &str = "mss_";
/// A session ends if it was not used for this long.
pub const SESSION_IDLE_SECONDS: i64 = 12 * 3600;
/// A session ends after this many days at the latest.
const MAX_SESSION_DAYS: i64 = 7;
/// How much of the browser's name is stored.
const MAX_USER_AGENT_CHARS: usize = 200;

/// Signs a user in with a password. Returns the user, the session and its secret, which is not
/// stored, and the kind of code if a second factor was needed. `agent` is the browser's
/// `User-Agent`.
pub async fn sign_in(
    app: &App,
    request: &dto::SignIn,
    from: IpAddr,
    agent: &str,
) -> Result<((User, UserSession, Secret), Option<CodeKind>)> {
    sso::require_passwords_allowed(app).await?;
    let user = passwords::user_with_password(app, &request.user, &request.password).await?;
    let code = request.code.as_deref();
    let mut tx = app.store.begin_write().await?;
    let proof = match second_factors::verify_at_sign_in(app, &mut tx, &user.id, code).await? {
        Ok(proof) => proof,
        // The commit counts the wrong code.
        Err(refusal) => return store::commit(tx).await.and(Err(refusal)),
    };
    let (session, secret) = begin(app, &mut tx, &user.id, from, agent).await?;
    store::commit(tx).await?;
    Ok(((user, session, secret), proof))
}

/// Starts a session in the caller's transaction.
pub(crate) async fn begin(
    app: &App,
    tx: &mut mainstay_operations::Tx,
    user: &UserId,
    from: IpAddr,
    agent: &str,
) -> Result<(UserSession, Secret)> {
    let secret = tokens::generate_secret(PREFIX);
    let now = app.now();
    let session = UserSession {
        id: SessionId::new(),
        user: user.clone(),
        created_at: now,
        last_seen_at: now,
        expires_at: now.plus_days(MAX_SESSION_DAYS),
        from: from.to_string(),
        user_agent: agent.chars().filter(|c| !c.is_control()).take(MAX_USER_AGENT_CHARS).collect(),
    };
    store::sessions::insert(tx, &session, &tokens::hash(secret.reveal())).await?;
    let mut user = store::users::get(tx, user).await?;
    user.record_sign_in(from, now);
    store::users::update(tx, &user).await?;
    Ok((session, secret))
}

pub(super) fn is_active(session: &UserSession, now: Time) -> bool {
    now < session.expires_at && now < session.last_seen_at.plus_seconds(SESSION_IDLE_SECONDS)
}

/// Returns the actor for the session with this secret. Its field `role` is only the lowest one: for
/// the role in a project, see [`Actor::role_in`].
pub async fn authenticate(app: &App, secret: &str, client_ip: Option<IpAddr>) -> Result<Actor> {
    let ended = || {
        Error::new(
            ErrorKind::Unauthenticated,
            ErrorCode::SessionEnded,
            "the session has ended; sign in again",
        )
    };
    let mut conn = app.store.read().await?;
    let session = store::sessions::by_hash(&mut conn, &tokens::hash(secret)).await?;
    let session = session.filter(|s| is_active(s, app.now())).ok_or_else(ended)?;
    let user = store::users::get(&mut conn, &session.user).await?;
    if user.disabled_at.is_some() {
        return Err(ended());
    }
    let rights = sso::current_rights(&mut conn, &user, app.now()).await?.ok_or_else(ended)?;
    let memberships = rights.roles.into_iter().collect();
    Ok(Actor {
        name: format!("user:{}", user.name),
        token: None,
        administrator: rights.administrator,
        project: None,
        role: Role::Viewer,
        client_ip,
        signed_in: Some(Box::new(SignedInUser { user, session, memberships })),
        copy_scope: None,
        allows_data_loss: false,
    })
}

/// Whether an open stream or terminal of this actor may continue. A token must still work. A
/// session must not have ended, and its user must still have the role `needed`.
pub async fn is_still_authorized(
    app: &App,
    actor: &Actor,
    project: &mainstay_model::ProjectId,
    needed: Role,
) -> Result<bool> {
    let mut conn = app.store.read().await?;
    if let Some(token) = &actor.token {
        let Some(row) = credentials::find_token(&mut conn, token).await? else { return Ok(false) };
        return credentials::token_works(&mut conn, &row, app.now()).await;
    }
    let Some(person) = &actor.signed_in else { return Ok(false) };
    let Some(session) = store::sessions::get(&mut conn, &person.session.id).await? else {
        return Ok(false);
    };
    let user = store::users::get(&mut conn, &session.user).await?;
    let covers = sso::current_rights(&mut conn, &user, app.now())
        .await?
        .is_some_and(|rights| rights.covers(project, needed));
    // An open stream counts as use, so only the end of the session matters.
    Ok(user.disabled_at.is_none() && covers && app.now() < session.expires_at)
}

/// The addresses from which the user has signed in before.
pub async fn known_addresses(app: &App, name: &str) -> Result<Vec<IpAddr>> {
    let stored = store::users::named(&mut *app.store.read().await?, name).await?;
    Ok(stored.map(|(user, _)| user.signed_in_from).unwrap_or_default())
}

/// Records that the session was used.
pub async fn touch_session(app: &App, session: &SessionId) -> Result<()> {
    let now = app.now();
    let mut tx = app.store.begin_write().await?;
    if let Some(stored) = store::sessions::get(&mut tx, session).await? {
        store::sessions::touch(&mut tx, session, now).await?;
        let user = store::users::get(&mut tx, &stored.user).await?;
        store::users::update(&mut tx, &User { last_seen_at: Some(now), ..user }).await?;
    }
    store::commit(tx).await
}

/// Active sessions, newest first.
pub async fn list_sessions(visitor: Visitor) -> Result<dto::List<dto::Session>> {
    let app = &visitor.app;
    let person = visitor.person()?;
    let all = store::sessions::of_user(&mut *app.store.read().await?, person.user_id()).await?;
    let active = all.iter().filter(|session| is_active(session, app.now()));
    let items: Vec<_> = active.map(|session| view(session, person)).collect();
    visitor.query.page(items, |item| &item.id)
}

pub(super) fn view(session: &UserSession, person: &SignedInUser) -> dto::Session {
    dto::Session {
        id: session.id.to_string(),
        current: session.id == person.session.id,
        address: session.from.clone(),
        browser: session.user_agent.clone(),
        created_at: session.created_at,
        last_seen_at: session.last_seen_at,
        expires_at: session.expires_at,
        idle_until: session.last_seen_at.plus_seconds(SESSION_IDLE_SECONDS),
    }
}

pub async fn end_session(visitor: Visitor, id: String) -> Result<()> {
    let person = visitor.audited_person()?;
    let id = SessionId::parse(&id).ok_or_else(|| Error::not_found("session", &id))?;
    let mut tx = visitor.app.store.begin_write().await?;
    match store::sessions::get(&mut tx, &id).await? {
        Some(stored) if &stored.user == person.user_id() => {
            store::sessions::end(&mut tx, &id).await?
        }
        _ => return Err(Error::not_found("session", id.as_str())),
    }
    store::commit(tx).await
}

pub async fn end_other_sessions(visitor: Visitor) -> Result<dto::SessionsEnded> {
    let person = visitor.audited_person()?;
    let mut tx = visitor.app.store.begin_write().await?;
    let ended =
        store::sessions::end_of_user(&mut tx, person.user_id(), Some(person.session_id())).await?;
    store::commit(tx).await?;
    Ok(dto::SessionsEnded { ended })
}

/// Deletes sessions that have ended, and one-time links that have expired.
pub async fn prune_sessions(app: &App) -> Result<()> {
    let now = app.now();
    let mut tx = app.store.begin_write().await?;
    store::sessions::forget_ended(&mut tx, now, now.plus_seconds(-SESSION_IDLE_SECONDS)).await?;
    store::links::forget_expired(&mut tx, now).await?;
    store::commit(tx).await
}
