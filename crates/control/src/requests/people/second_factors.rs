//! The second factor of a password. It is asked for where a password starts a session, so a session
//! needs no further checks.
//!
//! A user's state is one encrypted secret. It is read and written in one write transaction, and
//! writers take turns: of two requests with the same code, only one succeeds.

use crate::{
    App,
    app::SignedInUser,
    requests::{
        call::{Call, Visitor},
        people::{lookup, passwords},
    },
    services::people::sso,
};
use mainstay_api_types as dto;
use mainstay_identity::{
    second_factor::{SecondFactor, Setup},
    totp,
};
use mainstay_model::{Error, ErrorCode, Result, Secret, UserId, user::User};
use mainstay_operations::Tx;
use mainstay_store::{self as store, Sealer};

pub use mainstay_identity::second_factor::CodeKind;

const SECRET_KIND: &str = "second_factor";
/// The key exists while every password needs a second factor.
const REQUIRED_KEY: &str = "second_factor_required";

pub async fn show_second_factor(visitor: Visitor) -> Result<dto::SecondFactor> {
    let user = visitor.person()?.user_id();
    let mut conn = visitor.app.store.read().await?;
    let factor = load(&visitor.app, &mut conn, user).await?;
    Ok(dto::SecondFactor {
        enabled: factor.is_enabled(),
        required: is_required(&mut conn).await?,
        has_password: passwords::is_set(&store::users::password(&mut conn, user).await?),
        recovery_codes_left: factor.recovery_codes_left(),
    })
}

/// Whether the user's password is not enough to start a session.
pub(super) async fn is_needed(app: &App, tx: &mut Tx, user: &UserId) -> Result<bool> {
    Ok(is_required(tx).await? || load(app, tx, user).await?.is_enabled())
}

/// The second step of a sign-in with the right password. Returns the kind of the accepted code, or
/// `None` if none was needed. The inner error is the refusal: commit before you return it, or wrong
/// codes are not counted.
pub(super) async fn verify_at_sign_in(
    app: &App,
    tx: &mut Tx,
    user: &UserId,
    code: Option<&str>,
) -> Result<Result<Option<CodeKind>>> {
    let mut factor = load(app, tx, user).await?;
    let required = is_required(tx).await?;
    let verdict = match (factor.is_enabled(), required, non_blank(code)) {
        (false, false, _) => return Ok(Ok(None)),
        (false, true, None) => return Ok(Err(setup_needed())),
        (true, _, None) => return Ok(Err(code_needed())),
        (false, true, Some(code)) => factor.confirm(code, app.now()),
        (true, _, Some(code)) => factor.check(code, app.now()),
    };
    save(app, tx, user, &factor).await?;
    Ok(verdict.map(Some))
}

/// Begins to set up a second factor for a user who gets no session without one. The next sign-in
/// with a code confirms it.
pub async fn set_up_at_sign_in(
    app: &App,
    request: &dto::SetUpAtSignIn,
) -> Result<dto::SecondFactorSetup> {
    sso::require_passwords_allowed(app).await?;
    let user = passwords::user_with_password(app, &request.user, &request.password).await?;
    let mut tx = app.store.begin_write().await?;
    let mut factor = load(app, &mut tx, &user.id).await?;
    if factor.is_enabled() || !is_required(&mut tx).await? {
        return Err(Error::conflict(
            ErrorCode::NotAllowed,
            "no second factor needs to be set up now; sign in again",
        ));
    }
    let setup = factor.set_up(app.now());
    save(app, &mut tx, &user.id, &factor).await?;
    store::commit(tx).await?;
    enrolment(app, &user, setup).await
}

/// Begins to set up a second factor. Replacing one needs one of its codes, and the old one stays in
/// force until [`confirm`].
pub async fn set_up(
    app: &App,
    user: &User,
    request: &dto::ChangeSecondFactor,
) -> Result<dto::SecondFactorSetup> {
    passwords::require_password(app, &user.id, &request.password).await?;
    let code = request.code.as_deref();
    let mut tx = app.store.begin_write().await?;
    let mut factor = load(app, &mut tx, &user.id).await?;
    // A refusal is returned only after the commit, so that a wrong code is counted.
    let setup = verify_if_enabled(app, &mut factor, code).map(|()| factor.set_up(app.now()));
    save(app, &mut tx, &user.id, &factor).await?;
    store::commit(tx).await?;
    enrolment(app, user, setup?).await
}

/// Puts the new second factor in force if the code is right. It ends the user's other sessions,
/// which began without this second factor, and returns how many there were.
pub async fn confirm(app: &App, person: &SignedInUser, code: &str) -> Result<dto::SessionsEnded> {
    let user = person.user_id();
    let mut tx = app.store.begin_write().await?;
    let mut factor = load(app, &mut tx, user).await?;
    let verdict = factor.confirm(code, app.now());
    save(app, &mut tx, user, &factor).await?;
    let ended = if verdict.is_ok() {
        store::sessions::end_of_user(&mut tx, user, Some(person.session_id())).await?
    } else {
        0
    };
    store::commit(tx).await?;
    verdict.map(|_| dto::SessionsEnded { ended })
}

pub async fn disable(app: &App, user: &UserId, request: &dto::ChangeSecondFactor) -> Result<()> {
    passwords::require_password(app, user, &request.password).await?;
    let mut tx = app.store.begin_write().await?;
    if is_required(&mut tx).await? {
        let why =
            "an administrator requires a second factor; you can replace yours, but not disable it";
        return Err(Error::conflict(ErrorCode::SecondFactorRequired, why));
    }
    let mut factor = load(app, &mut tx, user).await?;
    let verdict = verify_if_enabled(app, &mut factor, request.code.as_deref());
    match verdict {
        Ok(()) => delete(&mut tx, user).await?,
        Err(_) => save(app, &mut tx, user, &factor).await?,
    }
    store::commit(tx).await?;
    verdict
}

/// Uses up a code if the user has a second factor. A wrong code is counted.
pub(super) async fn require_code(app: &App, user: &UserId, code: Option<&str>) -> Result<()> {
    let mut tx = app.store.begin_write().await?;
    let mut factor = load(app, &mut tx, user).await?;
    let verdict = verify_if_enabled(app, &mut factor, code);
    save(app, &mut tx, user, &factor).await?;
    store::commit(tx).await?;
    verdict
}

/// Deletes the second factor of a user who has lost the device and the recovery codes. The sessions
/// end too, as one may be on that device.
pub async fn reset_second_factor(call: Call, id: String) -> Result<dto::SessionsEnded> {
    let user = lookup::audited_user(&call, &id).await?;
    let mut tx = call.app.store.begin_write().await?;
    delete(&mut tx, &user.id).await?;
    let ended = store::sessions::end_of_user(&mut tx, &user.id, None).await?;
    store::commit(tx).await?;
    Ok(dto::SessionsEnded { ended })
}

pub async fn show_second_factor_policy(call: Call) -> Result<dto::SecondFactorPolicy> {
    let mut conn = call.app.store.read().await?;
    let required = is_required(&mut conn).await?;
    Ok(policy_view(required, users_without(&call.app, &mut conn).await?))
}

/// Sets whether every password needs a second factor. When the requirement begins, all who could
/// have signed in with a password alone are signed out.
pub async fn set_second_factor_policy(
    call: Call,
    request: dto::SetSecondFactorPolicy,
) -> Result<dto::SecondFactorPolicy> {
    let mut tx = call.app.store.begin_write().await?;
    let without = users_without(&call.app, &mut tx).await?;
    if !request.required {
        store::kv::delete(&mut tx, REQUIRED_KEY).await?;
    } else if !is_required(&mut tx).await? {
        store::kv::put(&mut tx, REQUIRED_KEY, "true").await?;
        for user in &without {
            store::sessions::end_of_user(&mut tx, &user.id, None).await?;
        }
    }
    store::commit(tx).await?;
    Ok(policy_view(request.required, without))
}

fn policy_view(required: bool, without: Vec<User>) -> dto::SecondFactorPolicy {
    let users_without = without.into_iter().map(|user| user.name).collect();
    dto::SecondFactorPolicy { required, users_without }
}

/// The users who have a password and no second factor.
pub(crate) async fn users_without(app: &App, conn: &mut Tx) -> Result<Vec<User>> {
    let mut without = Vec::new();
    for user in store::users::list(conn).await? {
        let has_password = passwords::is_set(&store::users::password(conn, &user.id).await?);
        if has_password && !load(app, conn, &user.id).await?.is_enabled() {
            without.push(user);
        }
    }
    Ok(without)
}

fn verify_if_enabled(app: &App, factor: &mut SecondFactor, code: Option<&str>) -> Result<()> {
    if !factor.is_enabled() {
        return Ok(());
    }
    let code = non_blank(code).ok_or_else(|| Error::invalid("code", ENTER_CODE))?;
    factor.check(code, app.now()).map(drop)
}

/// Returns what an authenticator app needs.
async fn enrolment(app: &App, user: &User, setup: Setup) -> Result<dto::SecondFactorSetup> {
    let host = app.first_host_description().await.map(|first| first.host_name).unwrap_or_default();
    let uri = totp::uri(&setup.secret, &host, &user.email)?;
    Ok(dto::SecondFactorSetup {
        secret: setup.secret.reveal().into(),
        uri: uri.reveal().into(),
        qr_svg: totp::qr_svg(&uri)?.reveal().into(),
        recovery_codes: setup.recovery_codes.iter().map(|code| code.reveal().into()).collect(),
        expires_at: setup.expires_at,
    })
}

pub(crate) async fn is_required(conn: &mut Tx) -> Result<bool> {
    Ok(store::kv::get(conn, REQUIRED_KEY).await?.is_some())
}

pub(crate) async fn is_enabled(sealer: &Sealer, conn: &mut Tx, user: &UserId) -> Result<bool> {
    Ok(unseal(sealer, conn, user).await?.is_enabled())
}

async fn load(app: &App, conn: &mut Tx, user: &UserId) -> Result<SecondFactor> {
    unseal(app.store.sealer(), conn, user).await
}

async fn unseal(sealer: &Sealer, conn: &mut Tx, user: &UserId) -> Result<SecondFactor> {
    let Some(stored) = store::secrets::get(conn, sealer, user.as_str(), SECRET_KIND).await? else {
        return Ok(SecondFactor::default());
    };
    // The parser's message could quote the secret.
    let unreadable = |_| {
        Error::integrity(format!(
            "the second factor of user {user} is not readable; an administrator can reset it"
        ))
    };
    serde_json::from_str(stored.reveal()).map_err(unreadable)
}

async fn save(app: &App, tx: &mut Tx, user: &UserId, factor: &SecondFactor) -> Result<()> {
    let stored = Secret::new(serde_json::to_string(factor).map_err(Error::internal)?);
    store::secrets::put(tx, app.store.sealer(), user.as_str(), SECRET_KIND, &stored).await
}

pub(super) async fn delete(tx: &mut Tx, user: &UserId) -> Result<()> {
    store::secrets::delete(tx, user.as_str(), SECRET_KIND).await
}

fn non_blank(code: Option<&str>) -> Option<&str> {
    code.filter(|code| !code.trim().is_empty())
}

const ENTER_CODE: &str = "enter the code of your authenticator app, or a recovery code";

fn code_needed() -> Error {
    Error::forbidden(ENTER_CODE).with_code(ErrorCode::CodeNeeded)
}

fn setup_needed() -> Error {
    Error::forbidden("an administrator requires a second factor; set one up to sign in")
        .with_code(ErrorCode::SecondFactorRequired)
}
