//! Signing in at the identity provider.
//!
//! Between its start and its end, a sign-in is kept only by the browser, encrypted. So it is bound
//! to that browser, survives a restart, and sign-ins that are never finished take no room.

use crate::{
    App,
    app::SignedInUser,
    requests::people::{
        links,
        passwords::{self, NO_PASSWORD},
        second_factors, sessions, tokens,
    },
    services::people::{credentials, sso},
};
use mainstay_identity::oidc::{self, Authorization, Identity};
use mainstay_model::{
    Error, ErrorCode, ErrorKind, Result, Secret, SessionId, Time, UserId,
    error::sanitize,
    sso::{LinkedAccount, SsoSettings, check_return_address},
    user::{self, LinkKind, OneTimeLink, User, UserSession},
};
use mainstay_operations::Tx;
use mainstay_store as store;
use serde::{Deserialize, Serialize};
use std::net::IpAddr;

/// How long a person may take at the provider.
pub const PENDING_SECONDS: i64 = 600;
/// The most characters taken from the name at the provider, which leaves room for a number.
const BASE_NAME_CHARS: usize = 56;
const SEAL_OWNER: &str = "sso";
const SEAL_KIND: &str = "pending sign-in";

/// What happens in addition to the sign-in.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub enum Purpose {
    SignIn,
    /// Accepts the invitation whose token has this hash.
    Join(String),
    /// Links the user of this session.
    Link(SessionId),
}

#[derive(Debug, Serialize, Deserialize)]
struct PendingSignIn {
    authorization: Authorization,
    issuer: String,
    started_at: Time,
    next: String,
    purpose: Purpose,
}

/// What the browser brings back from the provider.
#[derive(Debug, Clone)]
pub struct Callback<'a> {
    /// What [`start`] gave the browser.
    pub pending: Option<&'a str>,
    pub state: &'a str,
    pub code: Option<&'a Secret>,
    pub error: Option<&'a str>,
    pub from: IpAddr,
    pub agent: &'a str,
}

#[derive(Debug)]
pub struct SignedIn {
    pub user: User,
    pub session: UserSession,
    pub secret: Secret,
    /// The page to open.
    pub next: String,
}

/// Returns the purpose of a sign-in that accepts the invitation with this token. Fails unless the
/// invitation is valid.
pub async fn join_purpose(app: &App, token: &Secret) -> Result<Purpose> {
    let hash = tokens::hash(token.reveal());
    find_invitation(app, &mut *app.store.read().await?, &hash).await?;
    Ok(Purpose::Join(hash))
}

/// Returns the purpose of a sign-in that links the signed-in user to the provider. Password and
/// second factor are needed, as the link removes both: an unattended browser must not be enough to
/// take over the account.
pub async fn link_purpose(
    app: &App,
    person: &SignedInUser,
    password: &Secret,
    code: Option<&str>,
) -> Result<Purpose> {
    require_not_linked(&mut *app.store.read().await?, &person.user).await?;
    passwords::require_password(app, person.user_id(), password.reveal()).await?;
    second_factors::require_code(app, person.user_id(), code).await?;
    Ok(Purpose::Link(person.session_id().clone()))
}

/// Returns the provider's URL, and what the browser must bring back to [`finish`].
pub async fn start(
    app: &App,
    redirect_uri: &str,
    next: &str,
    purpose: Purpose,
) -> Result<(String, Secret)> {
    check_return_address(next)?;
    let (settings, provider) = sso::provider(app).await?;
    let (url, authorization) = provider.authorize(redirect_uri, "")?;
    let pending = PendingSignIn {
        authorization,
        issuer: settings.issuer,
        started_at: app.now(),
        next: next.into(),
        purpose,
    };
    let plain = serde_json::to_vec(&pending).map_err(Error::internal)?;
    Ok((url, Secret::new(app.store.sealer().seal(SEAL_OWNER, SEAL_KIND, &plain)?)))
}

/// Ends the sign-in when the browser comes back: exchanges the code for the person's identity,
/// finds or creates the user, and starts a session. Fails if the user has no role.
pub async fn finish(app: &App, callback: Callback<'_>) -> Result<SignedIn> {
    let pending = open_pending(app, &callback)?;
    let code = callback
        .code
        .ok_or_else(|| oidc::refused_by_provider(callback.error.unwrap_or("it sent no code")))?;
    let (settings, provider) = sso::provider(app).await?;
    // The code of one provider is never sent to another one.
    if settings.issuer != pending.issuer {
        return Err(start_again_error("the identity provider was changed during this sign-in"));
    }
    let (identity, refresh_token) = provider.sign_in(&pending.authorization, code).await?;
    let mut tx = app.store.begin_write().await?;
    let current = sso::settings(&mut tx).await?;
    if current.issuer != settings.issuer || current.client_id != settings.client_id {
        return Err(start_again_error("the identity provider was changed during this sign-in"));
    }
    let (user, account) = find_account(app, &mut tx, &current, &pending, &identity).await?;
    if let Purpose::Join(hash) = &pending.purpose {
        let link = find_invitation(app, &mut tx, hash).await?;
        store::links::remove(&mut tx, &link.id).await?;
        links::grant_role(app, &mut tx, &link, &user).await?;
    }
    let account = LinkedAccount { signed_in_at: app.now(), ..account };
    let rights = sso::confirm(&mut tx, &account, &identity, app.now()).await?;
    if let Some(token) = &refresh_token {
        store::sso::put_refresh_token(&mut tx, app.store.sealer(), &user.id, token).await?;
    }
    if rights.is_empty() {
        // The loss of the groups is kept, although the sign-in is refused.
        store::commit(tx).await?;
        return Err(no_role_error(&identity, &current));
    }
    let (session, secret) =
        sessions::begin(app, &mut tx, &user.id, callback.from, callback.agent).await?;
    store::commit(tx).await?;
    Ok(SignedIn { user, session, secret, next: pending.next })
}

/// Decrypts the sign-in that the browser has kept. Fails unless it belongs to this callback and has
/// not expired.
fn open_pending(app: &App, callback: &Callback<'_>) -> Result<PendingSignIn> {
    let plain = callback
        .pending
        .and_then(|sealed| app.store.sealer().open(SEAL_OWNER, SEAL_KIND, sealed).ok());
    let pending = plain.and_then(|plain| serde_json::from_slice::<PendingSignIn>(&plain).ok());
    let is_open =
        |pending: &PendingSignIn| app.now() < pending.started_at.plus_seconds(PENDING_SECONDS);
    let pending =
        pending.filter(|pending| pending.authorization.state == callback.state && is_open(pending));
    let minutes = PENDING_SECONDS / 60;
    pending.ok_or_else(|| {
        start_again_error(&format!(
            "this sign-in was not started in this browser, or took more than {minutes} minutes"
        ))
    })
}

/// Finds the person's linked account, only by the provider's IDs. If there is none, it links the
/// signed-in user or creates a new user; the caller stores that new account.
async fn find_account(
    app: &App,
    tx: &mut Tx,
    settings: &SsoSettings,
    pending: &PendingSignIn,
    identity: &Identity,
) -> Result<(User, LinkedAccount)> {
    let known = sso::account_of_person(tx, &settings.issuer, identity).await?;
    if let Some(account) = known {
        let user = store::users::get(tx, &account.user).await?;
        require_usable_account(&user, &account, pending)?;
        return Ok((user, account));
    }
    let has_mapped_role = !settings.rights_of_groups(&identity.groups).is_empty();
    let user = match &pending.purpose {
        Purpose::Link(session) => drop_password(app, tx, session).await?,
        Purpose::SignIn if !has_mapped_role => return Err(no_role_error(identity, settings)),
        Purpose::SignIn | Purpose::Join(_) => create_user(app, tx, identity).await?,
    };
    let message =
        format!("the user is linked to the subject {} of {}", identity.subject, settings.issuer);
    sso::audit(tx, "linkSsoAccount", &user, &message, app.now()).await?;
    // It has no groups yet, so that its first roles are recorded as a change.
    let account = LinkedAccount {
        user: user.id.clone(),
        issuer: settings.issuer.clone(),
        subject: identity.subject.clone(),
        object_id: None,
        groups: vec![],
        signed_in_at: app.now(),
        confirmed_at: None,
        grace_until: None,
        problem: None,
    };
    Ok((user, account))
}

fn require_usable_account(
    user: &User,
    account: &LinkedAccount,
    pending: &PendingSignIn,
) -> Result<()> {
    // This refuses a replay, even if the provider accepts a code twice.
    if pending.started_at < account.signed_in_at {
        return Err(start_again_error(
            "this sign-in was already used, or a later one has replaced it",
        ));
    }
    if matches!(pending.purpose, Purpose::Link(_)) {
        let why = format!(
            "this person is already linked to the user {}; an administrator must remove that user first",
            user.name
        );
        return Err(Error::conflict(ErrorCode::UserTaken, why));
    }
    if user.disabled_at.is_some() {
        return Err(Error::forbidden(format!(
            "the user {} is disabled in Mainstay; ask an administrator",
            user.name
        )));
    }
    Ok(())
}

/// Deletes the password and the second factor of the session's user, ends all sessions, and returns
/// the user. From then on the provider alone decides who gets in as that user.
async fn drop_password(app: &App, tx: &mut Tx, session: &SessionId) -> Result<User> {
    let session =
        store::sessions::get(tx, session).await?.filter(|session| app.now() < session.expires_at);
    let session = session
        .ok_or_else(|| start_again_error("the session that began to link the account has ended"))?;
    let user = store::users::get(tx, &session.user).await?;
    require_not_linked(tx, &user).await?;
    store::users::set_password(tx, &user.id, NO_PASSWORD).await?;
    second_factors::delete(tx, &user.id).await?;
    store::sessions::end_of_user(tx, &user.id, None).await?;
    Ok(user)
}

async fn require_not_linked(conn: &mut Tx, user: &User) -> Result<()> {
    match store::sso::account(conn, &user.id).await? {
        Some(_) => Err(Error::conflict(
            ErrorCode::AlreadyExists,
            format!("the user {} is already linked", user.name),
        )),
        None => Ok(()),
    }
}

/// Creates a user without a password for this person. It fails if a user has the same e-mail
/// address, and does not link them: Mainstay never verified the address of the existing user, who
/// may have claimed somebody else's.
async fn create_user(app: &App, tx: &mut Tx, identity: &Identity) -> Result<User> {
    let id = UserId::new();
    let verified =
        identity.verified_email.as_deref().and_then(|email| user::parse_email(email).ok());
    let email = verified.unwrap_or_else(|| format!("{id}@sso.invalid"));
    if store::users::named(tx, &email).await?.is_some() {
        let why = format!(
            "a user with the address {email} already exists; sign in with its password, and link it under \"Single sign-on\" in your \
             menu. If that is not possible, ask an administrator for a link to set a new password"
        );
        return Err(Error::conflict(ErrorCode::UserTaken, why));
    }
    let user = User {
        id,
        name: free_name(tx, identity).await?,
        email,
        administrator: false,
        created_at: app.now(),
        disabled_at: None,
        last_seen_at: Some(app.now()),
        preferences: Default::default(),
        signed_in_at: None,
        signed_in_from: vec![],
    };
    store::users::insert(tx, &user, NO_PASSWORD).await?;
    Ok(user)
}

/// The person's name at the provider, with a number if it is taken.
async fn free_name(tx: &mut Tx, identity: &Identity) -> Result<String> {
    let wanted: String = identity
        .name
        .as_deref()
        .unwrap_or_default()
        .chars()
        .take_while(|c| *c != '@')
        .take(BASE_NAME_CHARS)
        .collect();
    let base = user::parse_name(&wanted).unwrap_or_else(|_| "user".into());
    let mut name = base.clone();
    let mut number = 1;
    while store::users::named(tx, &name).await?.is_some() {
        number += 1;
        name = format!("{base}-{number}");
    }
    Ok(name)
}

async fn find_invitation(app: &App, conn: &mut Tx, hash: &str) -> Result<OneTimeLink> {
    let link = credentials::working_link(conn, hash, app.now())
        .await?
        .filter(|link| link.kind == LinkKind::Invitation);
    link.ok_or_else(|| {
        Error::new(
            ErrorKind::NotFound,
            ErrorCode::LinkUsed,
            "this invitation was already used, was revoked or has expired; ask for a new one",
        )
    })
}

fn start_again_error(why: &str) -> Error {
    Error::new(
        ErrorKind::Unauthenticated,
        ErrorCode::SsoStateInvalid,
        format!("{why}; start again on the sign-in page"),
    )
}

/// Names some of the groups, so that an administrator sees how the provider spells them.
fn no_role_error(identity: &Identity, settings: &SsoSettings) -> Error {
    let name = sanitize(identity.name.as_ref().unwrap_or(&identity.subject));
    let groups: Vec<String> =
        identity.groups.iter().take(10).map(|group| sanitize(group)).collect();
    let why = if identity.omits_groups {
        sso::GROUPS_OMITTED.to_string()
    } else if groups.is_empty() {
        format!("the identity provider names no groups in the claim \"{}\"", settings.groups_claim)
    } else {
        format!("none of the groups is mapped to a role ({})", groups.join(", "))
    };
    Error::forbidden(format!("user {name} has no role in Mainstay: {why}; ask an administrator"))
        .with_code(ErrorCode::NoProject)
}
