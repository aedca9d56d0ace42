//! The single sign-on settings: the identity provider, the mappings of its groups, and whether it
//! is required.

use crate::{
    App,
    app::require_confirmation,
    requests::{
        call::{Call, Visitor},
        people::lookup,
    },
    services::people::{projects, sso},
};
use mainstay_api_types as dto;
use mainstay_model::{
    Error, ErrorCode, ErrorKind, ProjectId, Result,
    error::sanitize,
    sso::{GroupGrant, GroupMapping, SsoSettings},
};
use mainstay_operations::Tx;
use mainstay_store as store;

const MAPPINGS_MAX: usize = 500;
const TEXT_MAX: usize = 255;
const SCOPES_MAX: usize = 20;

/// The page of the dashboard to which the identity provider sends the browser.
pub fn redirect_uri(base_url: &str) -> String {
    format!("{base_url}/sign-in/sso")
}

pub async fn show_sso(call: Call) -> Result<dto::Sso> {
    let mut view = dto::Sso {
        redirect_uri: redirect_uri(&call.base_url),
        provider: None,
        required: false,
        mappings: vec![],
    };
    if let Some(settings) = get(&call.app).await? {
        for mapping in settings.mappings {
            view.mappings.push(mapping_view(&call.app, mapping).await?);
        }
        view.required = settings.required;
        view.provider = Some(dto::SsoProvider {
            name: settings.name,
            issuer: settings.issuer,
            client_id: settings.client_id,
            scopes: settings.scopes,
            groups_claim: settings.groups_claim,
            ca: settings.ca,
        });
    }
    Ok(view)
}

async fn mapping_view(app: &App, mapping: GroupMapping) -> Result<dto::SsoMapping> {
    let GroupGrant::Member { project, role } = mapping.grant else {
        return Ok(dto::SsoMapping {
            group: mapping.group,
            project: None,
            role: None,
            administrator: true,
        });
    };
    let project = projects::resolve(app, project.as_str()).await?;
    Ok(dto::SsoMapping {
        group: mapping.group,
        project: Some(project.name.to_string()),
        role: Some(role.into()),
        administrator: false,
    })
}

/// Tells the sign-in page whether there is single sign-on, and whether it is required.
pub async fn show_sso_offer(visitor: Visitor) -> Result<dto::SsoOffer> {
    let settings = get(&visitor.app).await?;
    let required = settings.as_ref().is_some_and(|settings| settings.required);
    Ok(dto::SsoOffer { name: settings.map(|settings| settings.name), required })
}

async fn get(app: &App) -> Result<Option<SsoSettings>> {
    store::sso::settings(&mut *app.store.read().await?).await
}

/// Saves the provider if its configuration can be read from the issuer. Another issuer or client
/// suspends all linked accounts.
pub async fn set_sso(call: Call, change: dto::SetSso) -> Result<dto::Sso> {
    let app = &call.app;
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
    store::commit(tx).await?;
    show_sso(call).await
}

/// Reports a provider that cannot be reached as a mistake in the field `issuer`.
fn as_invalid_issuer(e: Error) -> Error {
    if e.is_transient() { Error::invalid("issuer", &e).with_code(e.code) } else { e }
}

fn apply_change(before: Option<&SsoSettings>, change: &dto::SetSso) -> Result<SsoSettings> {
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

/// Removes single sign-on, and suspends all linked accounts. The accounts stay linked, so that they
/// work again if the same issuer is set up again.
pub async fn remove_sso(call: Call, request: dto::Confirm) -> Result<()> {
    let mut tx = call.app.store.begin_write().await?;
    let settings = sso::settings(&mut tx).await?;
    require_confirmation(request.confirm.as_deref(), &settings.name)?;
    suspend_all(&call.app, &mut tx, "single sign-on was removed").await?;
    store::sso::delete_settings(&mut tx).await?;
    store::commit(tx).await
}

/// Sets whether single sign-on is required. Requiring it signs out every user without a linked
/// account, and fails unless an administrator has one. Neither direction asks the provider, which
/// may be down.
pub async fn require_sso(call: Call, request: dto::RequireSso) -> Result<dto::Sso> {
    let app = &call.app;
    let required = request.required;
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
    store::commit(tx).await?;
    show_sso(call).await
}

/// Maps a group of the provider to a role. It replaces the role that the group had in the same
/// project.
pub async fn map_sso_group(call: Call, request: dto::MapGroup) -> Result<dto::Sso> {
    let grant = match mapped_project(&call, &request).await? {
        Some(project) => GroupGrant::Member {
            project,
            role: request.role.ok_or_else(|| Error::invalid("role", "this field is required"))?,
        },
        None => GroupGrant::Administrator,
    };
    let mapping = GroupMapping { group: parse_line("group", &request.group)?, grant };
    let mut tx = call.app.store.begin_write().await?;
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
    store::commit(tx).await?;
    show_sso(call).await
}

/// Removes the group's mapping in this project or, without a project, its mapping to administrator.
pub async fn unmap_sso_group(call: Call, request: dto::MapGroup) -> Result<dto::Sso> {
    let project = mapped_project(&call, &request).await?;
    let mut tx = call.app.store.begin_write().await?;
    let mut settings = sso::settings(&mut tx).await?;
    let Some(at) = settings
        .mappings
        .iter()
        .position(|old| old.group == request.group && old.grant.project() == project.as_ref())
    else {
        let target = if project.is_some() { "a role in this project" } else { "administrator" };
        let why = format!(
            "the group \"{}\" is not mapped to {target}; `mainstay sso show` lists the mappings",
            sanitize(&request.group)
        );
        return Err(Error::new(ErrorKind::NotFound, ErrorCode::NotFound, why));
    };
    settings.mappings.remove(at);
    store::sso::put_settings(&mut tx, &settings).await?;
    store::commit(tx).await?;
    show_sso(call).await
}

/// Returns the project that a group of the identity provider is mapped to, or `None` if its members
/// become administrators.
async fn mapped_project(call: &Call, mapping: &dto::MapGroup) -> Result<Option<ProjectId>> {
    match (&mapping.project, mapping.administrator) {
        (Some(name), false) => {
            let project = lookup::visible_project(&call.app, &call.actor, name).await;
            Ok(Some(project.map_err(|e| e.with_field("project"))?.id))
        }
        (None, true) if mapping.role.is_none() => Ok(None),
        _ => Err(Error::invalid("project", "give either a project and a role, or administrator")),
    }
}
