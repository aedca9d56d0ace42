//! The single sign-on settings: the identity provider, the mappings of its groups, and whether it
//! is required.

use crate::{App, app::require_confirmation, services::people::sso};
use mainstay_model::{
    Error, ErrorCode, ErrorKind, ProjectId, Result, Secret,
    error::sanitize,
    sso::{GroupMapping, SsoSettings},
};
use mainstay_operations::Tx;
use mainstay_store as store;

const MAPPINGS_MAX: usize = 500;
const TEXT_MAX: usize = 255;
const SCOPES_MAX: usize = 20;

/// `None` changes nothing.
#[derive(Debug, Clone, Default)]
pub struct ProviderChange {
    pub name: Option<String>,
    pub issuer: Option<String>,
    pub client_id: Option<String>,
    pub client_secret: Option<Secret>,
    /// Without any, Mainstay chooses from those that the provider offers.
    pub scopes: Option<Vec<String>>,
    pub groups_claim: Option<String>,
    /// An empty text removes the certificates.
    pub ca: Option<String>,
}

pub async fn get(app: &App) -> Result<Option<SsoSettings>> {
    store::sso::settings(&mut *app.store.read().await?).await
}

/// Saves the provider if its configuration can be read from the issuer. Another issuer or client
/// suspends all linked accounts.
pub async fn set_provider(app: &App, change: ProviderChange) -> Result<()> {
    let before = get(app).await?;
    let mut after = apply_change(before.as_ref(), &change)?;
    let is_new_client = before
        .as_ref()
        .is_none_or(|before| before.issuer != after.issuer || before.client_id != after.client_id);
    if is_new_client && after.required {
        let why = "another issuer or client could lock everybody out; first allow passwords with `mainstay sso require off`";
        return Err(Error::conflict(ErrorCode::SsoRequired, why));
    }
    // The stored secret is never sent to another provider.
    let secret = match change.client_secret.filter(|secret| !secret.reveal().is_empty()) {
        Some(secret) => secret,
        None if is_new_client => {
            return Err(Error::invalid(
                "client_secret",
                "a new issuer or client ID needs its client secret",
            ));
        }
        None => {
            store::sso::client_secret(&mut *app.store.read().await?, app.store.sealer()).await?
        }
    };
    let provider = sso::discover(app, &after, &secret).await.map_err(as_invalid_issuer)?;
    // The default scopes apply if the list is empty, or if a new client comes without a list.
    if change.scopes.map_or(is_new_client, |scopes| scopes.is_empty()) {
        after.scopes = provider.default_scopes();
    }
    let mut tx = app.store.begin_write().await?;
    if store::sso::settings(&mut tx).await? != before {
        return Err(Error::conflict(
            ErrorCode::Stale,
            "single sign-on was changed by another request; reload and retry",
        ));
    }
    if is_new_client {
        suspend_all(app, &mut tx, "the issuer or client of single sign-on was changed").await?;
    }
    store::sso::put_settings(&mut tx, &after).await?;
    store::sso::put_client_secret(&mut tx, app.store.sealer(), &secret).await?;
    store::commit(tx).await
}

/// Reports a provider that cannot be reached as a mistake in the field `issuer`.
fn as_invalid_issuer(e: Error) -> Error {
    if e.is_transient() { Error::invalid("issuer", &e).with_code(e.code) } else { e }
}

fn apply_change(before: Option<&SsoSettings>, change: &ProviderChange) -> Result<SsoSettings> {
    let mut settings = before.cloned().unwrap_or_else(|| SsoSettings {
        name: "SSO".into(),
        issuer: String::new(),
        client_id: String::new(),
        scopes: vec![],
        groups_claim: "groups".into(),
        ca: None,
        required: false,
        mappings: vec![],
    });
    settings.issuer = parse_line("issuer", change.issuer.as_ref().unwrap_or(&settings.issuer))?;
    settings.client_id =
        parse_line("client_id", change.client_id.as_ref().unwrap_or(&settings.client_id))?;
    settings.name = parse_line("name", change.name.as_ref().unwrap_or(&settings.name))?;
    settings.groups_claim =
        parse_line("groups_claim", change.groups_claim.as_ref().unwrap_or(&settings.groups_claim))?;
    if let Some(scopes) = &change.scopes {
        let is_word = |scope: &String| {
            (1..=TEXT_MAX).contains(&scope.len())
                && scope.bytes().all(|byte| byte.is_ascii_graphic())
        };
        if scopes.len() > SCOPES_MAX || !scopes.iter().all(is_word) {
            return Err(Error::invalid(
                "scopes",
                format!("give at most {SCOPES_MAX} scopes, each of them one word"),
            ));
        }
        settings.scopes = scopes.iter().filter(|scope| *scope != "openid").cloned().collect();
    }
    if let Some(ca) = &change.ca {
        if ca.contains("PRIVATE KEY") {
            return Err(Error::invalid(
                "ca",
                "this contains a private key; give only the certificate of the CA",
            ));
        }
        settings.ca = Some(ca.clone()).filter(|ca| !ca.trim().is_empty());
    }
    Ok(settings)
}

fn parse_line(field: &str, text: &str) -> Result<String> {
    let text = text.trim();
    if text.is_empty() {
        return Err(Error::invalid(field, "this field is required"));
    }
    if text.chars().count() > TEXT_MAX || text.contains(char::is_control) {
        return Err(Error::invalid(
            field,
            format!("must be one line of at most {TEXT_MAX} characters"),
        ));
    }
    Ok(text.into())
}

/// Suspends every linked account that is not suspended yet.
async fn suspend_all(app: &App, tx: &mut Tx, why: &str) -> Result<()> {
    let accounts = store::sso::accounts(tx).await?;
    for account in accounts {
        if account.confirmed_at.is_some() {
            sso::suspend(tx, &account, why, app.now()).await?;
        }
    }
    Ok(())
}

/// Removes single sign-on, and suspends all linked accounts. `typed` is the provider's name, as the
/// confirmation. The accounts stay linked, so that they work again if the same issuer is set up
/// again.
pub async fn remove(app: &App, typed: Option<&str>) -> Result<()> {
    let mut tx = app.store.begin_write().await?;
    let settings = sso::settings(&mut tx).await?;
    require_confirmation(typed, &settings.name)?;
    suspend_all(app, &mut tx, "single sign-on was removed").await?;
    store::sso::delete_settings(&mut tx).await?;
    store::commit(tx).await
}

/// Sets whether single sign-on is required. Requiring it signs out every user without a linked
/// account, and fails unless an administrator has one. Neither direction asks the provider, which
/// may be down.
pub async fn set_required(app: &App, required: bool) -> Result<()> {
    let mut tx = app.store.begin_write().await?;
    let settings = sso::settings(&mut tx).await?;
    if required && !settings.required {
        let mut has_administrator = false;
        for user in store::users::list(&mut tx).await? {
            if store::sso::account(&mut tx, &user.id).await?.is_none() {
                store::sessions::end_of_user(&mut tx, &user.id, None).await?;
            } else if user.disabled_at.is_none() {
                has_administrator |= sso::current_rights(&mut tx, &user, app.now())
                    .await?
                    .is_some_and(|rights| rights.administrator);
            }
        }
        if !has_administrator {
            let why = format!(
                "an administrator must sign in with {} before it can be required",
                settings.name
            );
            return Err(Error::conflict(ErrorCode::SsoUntested, why));
        }
    }
    store::sso::put_settings(&mut tx, &SsoSettings { required, ..settings }).await?;
    store::commit(tx).await
}

/// Maps a group of the provider to a role. It replaces the role that the group had in the same
/// project.
pub async fn map_group(app: &App, mapping: GroupMapping) -> Result<()> {
    let mapping =
        GroupMapping { group: parse_line("group", &mapping.group)?, grant: mapping.grant };
    let mut tx = app.store.begin_write().await?;
    let mut settings = sso::settings(&mut tx).await?;
    settings
        .mappings
        .retain(|old| old.group != mapping.group || old.grant.project() != mapping.grant.project());
    if settings.mappings.len() >= MAPPINGS_MAX {
        return Err(Error::invalid(
            "group",
            format!("there can be at most {MAPPINGS_MAX} mappings; remove one first"),
        ));
    }
    settings.mappings.push(mapping);
    store::sso::put_settings(&mut tx, &settings).await?;
    store::commit(tx).await
}

/// Removes the group's mapping in this project or, without a project, its mapping to administrator.
pub async fn unmap_group(app: &App, group: &str, project: Option<&ProjectId>) -> Result<()> {
    let mut tx = app.store.begin_write().await?;
    let mut settings = sso::settings(&mut tx).await?;
    let Some(at) = settings
        .mappings
        .iter()
        .position(|old| old.group == group && old.grant.project() == project)
    else {
        let target = if project.is_some() { "a role in this project" } else { "administrator" };
        let why = format!(
            "the group \"{}\" is not mapped to {target}; `mainstay sso show` lists the mappings",
            sanitize(group)
        );
        return Err(Error::new(ErrorKind::NotFound, ErrorCode::NotFound, why));
    };
    settings.mappings.remove(at);
    store::sso::put_settings(&mut tx, &settings).await?;
    store::commit(tx).await
}
