//! The rights of users, and what the identity provider has confirmed of them.
//!
//! Mapped roles are never stored. They follow from the account's groups and the mappings at each
//! request, so that memberships given by hand stay apart, and so that they end by themselves when
//! the provider no longer confirms the account.

use crate::App;
use mainstay_drivers::egress::EgressPolicy;
use mainstay_identity::oidc::{Identity, IdentityProvider};
use mainstay_model::{
    AuditEntry, Error, ErrorCode, Result, Secret, Time,
    sso::{LinkedAccount, SsoSettings, UserRights},
    user::User,
};
use mainstay_operations::Tx;
use mainstay_store as store;
use serde_json::json;

/// Why a person whose groups the provider does not list has no mapped role.
pub const GROUPS_OMITTED: &str = "the identity provider leaves out the groups, as Entra ID does for \
    more than 200; it must send only the groups that are assigned to the application, or app roles \
    for `--groups-claim roles`";

/// Returns the settings of single sign-on. Fails if it is not set up.
pub async fn settings(conn: &mut Tx) -> Result<SsoSettings> {
    let why = "single sign-on is not set up; an administrator can do that with `mainstay sso set`";
    store::sso::settings(conn).await?.ok_or_else(|| Error::conflict(ErrorCode::SsoNotSet, why))
}

/// Returns the stored settings and the provider, with its current endpoints and keys. A failure to
/// fetch those is also noted in `app.sso_failures`.
pub async fn provider(app: &App) -> Result<(SsoSettings, IdentityProvider)> {
    let mut conn = app.store.read().await?;
    let settings = settings(&mut conn).await?;
    let secret = store::sso::client_secret(&mut conn, app.store.sealer()).await?;
    drop(conn);
    let provider = discover(app, &settings, &secret).await;
    if let Err(e) = &provider {
        app.sso_failures.replace_all([(settings.issuer.clone(), e.message.clone())].into());
    }
    Ok((settings, provider?))
}

/// Fetches the provider's endpoints and keys. Addresses of clusters are allowed, as the provider
/// may run in one of them.
pub async fn discover(
    app: &App,
    settings: &SsoSettings,
    secret: &Secret,
) -> Result<IdentityProvider> {
    let provider = IdentityProvider::discover(
        settings,
        secret,
        EgressPolicy::new(app.options.own_addresses.clone()),
    )
    .await?;
    app.sso_failures.retain(|issuer| *issuer != settings.issuer);
    Ok(provider)
}

/// Fails if single sign-on is required. Call it before a password is accepted.
pub async fn require_passwords_allowed(app: &App) -> Result<()> {
    let settings = store::sso::settings(&mut *app.store.read().await?).await?;
    let Some(settings) = settings.filter(|settings| settings.required) else { return Ok(()) };
    let why = format!(
        "passwords are not accepted, because single sign-on is required; sign in with {}",
        settings.name
    );
    Err(Error::forbidden(why).with_code(ErrorCode::SsoRequired))
}

/// Returns the user's current rights. `None` for a linked account that the provider has not
/// confirmed.
pub async fn current_rights(conn: &mut Tx, user: &User, now: Time) -> Result<Option<UserRights>> {
    let account = store::sso::account(conn, &user.id).await?;
    if account.as_ref().is_some_and(|account| !account.is_confirmed(now)) {
        return Ok(None);
    }
    rights_with(conn, user, account.as_ref()).await.map(Some)
}

/// The rights that were given by hand, and those of the account's last known groups.
pub async fn rights_with(
    conn: &mut Tx,
    user: &User,
    account: Option<&LinkedAccount>,
) -> Result<UserRights> {
    let mut rights = UserRights::default();
    if let Some(account) = account {
        let settings = store::sso::settings(conn).await?;
        rights = settings.map(|settings| settings.mapped_rights(account)).unwrap_or_default();
    }
    rights.administrator |= user.administrator;
    for (project, role) in store::members::of_user(conn, &user.id).await? {
        rights.grant(project, role);
    }
    Ok(rights)
}

/// Finds the account that is linked to this identity, by its subject or else by its object ID.
/// Entra ID gives a person another subject when the client changes, but keeps the object ID.
pub async fn account_of_person(
    conn: &mut Tx,
    issuer: &str,
    identity: &Identity,
) -> Result<Option<LinkedAccount>> {
    let known = store::sso::account_of_subject(conn, issuer, &identity.subject).await?;
    if known.is_some() || identity.object_id.is_none() {
        return Ok(known);
    }
    let accounts = store::sso::accounts(conn).await?;
    Ok(accounts
        .into_iter()
        .find(|account| account.issuer == issuer && account.object_id == identity.object_id))
}

/// Stores the groups that the provider has just named, and returns the user's rights with them. A
/// user who is left without rights is signed out.
pub async fn confirm(
    tx: &mut Tx,
    before: &LinkedAccount,
    identity: &Identity,
    now: Time,
) -> Result<UserRights> {
    let after = LinkedAccount {
        subject: identity.subject.clone(),
        object_id: identity.object_id.clone().or_else(|| before.object_id.clone()),
        groups: identity.groups.clone(),
        confirmed_at: Some(now),
        grace_until: None,
        problem: identity.omits_groups.then(|| GROUPS_OMITTED.to_string()),
        ..before.clone()
    };
    store::sso::put_account(tx, &after).await?;
    let settings = settings(tx).await?;
    let user = store::users::get(tx, &after.user).await?;
    let had = settings.mapped_rights(before);
    let has = settings.mapped_rights(&after);
    if had != has {
        let had = describe(tx, &had).await?;
        let has = describe(tx, &has).await?;
        audit(
            tx,
            "changeSsoRoles",
            &user,
            &format!("the user's groups give {has}; before, they gave {had}"),
            now,
        )
        .await?;
    }
    let rights = rights_with(tx, &user, Some(&after)).await?;
    if rights.is_empty() {
        store::sessions::end_of_user(tx, &user.id, None).await?;
    }
    Ok(rights)
}

/// Ends the user's sessions and mapped roles, and suspends the user's tokens, until the next
/// sign-in.
pub async fn suspend(tx: &mut Tx, account: &LinkedAccount, why: &str, now: Time) -> Result<()> {
    let after = LinkedAccount {
        groups: vec![],
        confirmed_at: None,
        grace_until: None,
        problem: Some(why.into()),
        ..account.clone()
    };
    store::sso::put_account(tx, &after).await?;
    store::sso::delete_refresh_token(tx, &account.user).await?;
    store::sessions::end_of_user(tx, &account.user, None).await?;
    let user = store::users::get(tx, &account.user).await?;
    audit(tx, "suspendSsoAccount", &user, why, now).await
}

/// Turns a linked account back into one with a password. Its tokens are revoked, as the user's
/// groups would no longer limit them.
pub async fn unlink(tx: &mut Tx, user: &User, now: Time) -> Result<()> {
    if !store::sso::delete_account(tx, &user.id).await? {
        return Ok(());
    }
    store::tokens::revoke_made_by(tx, &user.id, now).await?;
    audit(
        tx,
        "unlinkSsoAccount",
        user,
        "the user set a password with a link; mapped roles and API tokens have ended",
        now,
    )
    .await
}

/// Lists the rights in words, for the audit log.
async fn describe(tx: &mut Tx, rights: &UserRights) -> Result<String> {
    let mut parts = Vec::new();
    if rights.administrator {
        parts.push("administrator".to_string());
    }
    for (project, role) in &rights.roles {
        let project = store::projects::get(tx, project).await?;
        parts.push(format!("{} in {}", role.as_str(), project.name));
    }
    Ok(if parts.is_empty() { "no role".into() } else { parts.join(", ") })
}

/// Records what happened to a user's account.
pub async fn audit(tx: &mut Tx, action: &str, user: &User, message: &str, now: Time) -> Result<()> {
    let entry = AuditEntry::new(now, action, json!({ "message": message })).with_object(
        "user",
        user.id.as_str(),
        &user.name,
    );
    store::audit::append(tx, &entry).await
}
