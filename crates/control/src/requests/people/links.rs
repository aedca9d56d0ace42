//! Links that a user can use once: for the first administrator, an invitation, or a new password.

use crate::{
    Actor, App,
    requests::{
        call::Call,
        people::{invalid_credentials_error, lookup, passwords, second_factors, sessions, tokens},
    },
    services::people::{credentials, projects, sso},
};
use mainstay_api_types as dto;
use mainstay_model::{
    Error, ErrorCode, ErrorKind, LinkId, Result, Role, Secret, Time, UserId,
    user::{self, LinkKind, OneTimeLink, User, UserSession},
};
use mainstay_operations::Tx;
use mainstay_store as store;
use std::net::IpAddr;

const PREFIX: &str = "msl_";
/// How long the link for the first administrator is valid. It is short, as the user who starts
/// Mainstay uses it right away.
const FIRST_LINK_SECONDS: i64 = 3600;
const PASSWORD_LINK_SECONDS: i64 = 24 * 3600;
const INVITATION_DAYS: i64 = 7;

fn link_used_error() -> Error {
    let why = "this link was already used, was revoked or has expired; ask for a new one. The link for the first administrator is printed by \
               `mainstay up` on the host";
    Error::new(ErrorKind::NotFound, ErrorCode::LinkUsed, why)
}

/// The error for a user who needs a second factor while single sign-on is required. The sign-in
/// that would ask for that factor is refused, so using the link would only lock the user out.
fn cannot_sign_in_error() -> Error {
    let why = "this link cannot sign you in, because you need a second factor and single sign-on is required. The link stays valid; ask \
               an administrator to accept passwords with `mainstay sso require off`";
    Error::forbidden(why).with_code(ErrorCode::SsoRequired)
}

/// Stores the link with the hash of a new secret, and returns that secret.
async fn store_link(tx: &mut Tx, link: &OneTimeLink) -> Result<Secret> {
    let secret = tokens::generate_secret(PREFIX);
    store::links::insert(tx, link, &tokens::hash(secret.reveal())).await?;
    Ok(secret)
}

fn new_link(app: &App, kind: LinkKind, seconds: i64, made_by: &str) -> OneTimeLink {
    let now = app.now();
    OneTimeLink {
        id: LinkId::new(),
        kind,
        project: None,
        role: None,
        email: None,
        user: None,
        created_at: now,
        expires_at: now.plus_seconds(seconds),
        made_by: made_by.into(),
        creator: None,
        token: None,
    }
}

/// Returns a link that works only as long as the actor has the rights to create it.
async fn new_link_by(
    app: &App,
    kind: LinkKind,
    seconds: i64,
    actor: &Actor,
) -> Result<OneTimeLink> {
    let creator = credentials::creator(&mut *app.store.read().await?, actor).await?;
    let token = actor.token.clone();
    Ok(OneTimeLink { creator, token, ..new_link(app, kind, seconds, &actor.name) })
}

/// A link for the first administrator, if there is no user yet. It replaces the previous link.
pub async fn ensure_first_link(app: &App) -> Result<Option<Secret>> {
    let mut tx = app.store.begin_write().await?;
    if store::users::count(&mut tx).await? > 0 {
        return Ok(None);
    }
    for old in
        store::links::without_project(&mut tx).await?.iter().filter(|l| l.kind == LinkKind::First)
    {
        store::links::remove(&mut tx, &old.id).await?;
    }
    let secret =
        store_link(&mut tx, &new_link(app, LinkKind::First, FIRST_LINK_SECONDS, "mainstay"))
            .await?;
    store::commit(tx).await?;
    Ok(Some(secret))
}

pub async fn create_first_link(call: Call) -> Result<dto::LinkMade> {
    let users_exist = || {
        Error::conflict(
            ErrorCode::UsersExist,
            "there are users already; ask an administrator for an invitation or a link to set a new password",
        )
    };
    let secret = ensure_first_link(&call.app).await?.ok_or_else(users_exist)?;
    Ok(new_link_view(&call, None, &secret, call.app.now().plus_seconds(FIRST_LINK_SECONDS)))
}

/// The secret is in the fragment, which browsers do not send and proxies do not log.
fn new_link_view(
    call: &Call,
    id: Option<&LinkId>,
    secret: &Secret,
    expires_at: Time,
) -> dto::LinkMade {
    let path = format!("/welcome#token={}", secret.reveal());
    let url = format!("{}{path}", call.base_url);
    dto::LinkMade { id: id.map(ToString::to_string), path, url, expires_at: Some(expires_at) }
}

pub async fn invite_member(
    call: Call,
    _project: String,
    request: dto::Invite,
) -> Result<dto::LinkMade> {
    let Call { app, actor, project, .. } = &call;
    let days = request.expires.unwrap_or(INVITATION_DAYS);
    if !(1..=30).contains(&days) {
        return Err(Error::invalid("expires", "1 to 30 days"));
    }
    let link = OneTimeLink {
        project: Some(project.id.clone()),
        role: Some(request.role),
        email: Some(user::parse_email(&request.email)?),
        ..new_link_by(app, LinkKind::Invitation, days * 86_400, actor).await?
    };
    let mut tx = app.store.begin_write().await?;
    // A new invitation replaces the previous one for the same address.
    for old in store::links::of_project(&mut tx, &project.id, app.now()).await? {
        if old.email.as_deref().map(user::lookup_key) == link.email.as_deref().map(user::lookup_key)
        {
            store::links::remove(&mut tx, &old.id).await?;
        }
    }
    let secret = store_link(&mut tx, &link).await?;
    store::commit(tx).await?;
    call.on("invitation", link.id.as_str(), link.email.as_deref().unwrap_or_default());
    Ok(new_link_view(&call, Some(&link.id), &secret, link.expires_at))
}

/// Unused invitations to a project.
pub async fn list_invitations(call: Call, _project: String) -> Result<dto::List<dto::Invitation>> {
    let project = lookup::project_in_path(&call);
    let now = call.app.now();
    let mut conn = call.app.store.read().await?;
    let mut items = Vec::new();
    for link in store::links::of_project(&mut conn, &project.id, now).await? {
        let works = credentials::link_works(&mut conn, &link, now).await?;
        items.extend(invitation_view(link, !works));
    }
    call.query.page(items, |invitation| &invitation.id)
}

/// Returns `None` for a link without an e-mail address or a role, which is not an invitation.
fn invitation_view(link: OneTimeLink, suspended: bool) -> Option<dto::Invitation> {
    let email = link.email?;
    let role = link.role?;
    Some(dto::Invitation {
        id: link.id.to_string(),
        email,
        role: role.into(),
        made_by: link.made_by,
        suspended,
        created_at: link.created_at,
        expires_at: link.expires_at,
    })
}

pub async fn withdraw_invitation(call: Call, _project: String, id: String) -> Result<()> {
    let Call { app, project, .. } = &call;
    let missing = || Error::not_found("invitation", &id);
    let id = LinkId::parse(&id).ok_or_else(missing)?;
    let mut tx = app.store.begin_write().await?;
    let invitation = store::links::of_project(&mut tx, &project.id, app.now())
        .await?
        .into_iter()
        .find(|l| l.id == id)
        .ok_or_else(missing)?;
    store::links::remove(&mut tx, &id).await?;
    store::commit(tx).await?;
    call.on("invitation", id.as_str(), invitation.email.as_deref().unwrap_or_default());
    Ok(())
}

/// A link for a user who forgot the password. The old password works until the link is used.
pub async fn create_password_link(call: Call, id: String) -> Result<dto::LinkMade> {
    let Call { app, actor, .. } = &call;
    let user = lookup::audited_user(&call, &id).await?;
    let link = OneTimeLink {
        user: Some(user.id.clone()),
        email: Some(user.email.clone()),
        ..new_link_by(app, LinkKind::Password, PASSWORD_LINK_SECONDS, actor).await?
    };
    let mut tx = app.store.begin_write().await?;
    for old in store::links::without_project(&mut tx)
        .await?
        .iter()
        .filter(|l| l.user.as_ref() == Some(&user.id))
    {
        store::links::remove(&mut tx, &old.id).await?;
    }
    let secret = store_link(&mut tx, &link).await?;
    store::commit(tx).await?;
    Ok(new_link_view(&call, Some(&link.id), &secret, link.expires_at))
}

/// Shows what a link is for, without using it up.
pub async fn link_info(app: &App, token: &str) -> Result<dto::LinkShown> {
    let mut conn = app.store.read().await?;
    let link = credentials::working_link(&mut conn, &tokens::hash(token), app.now())
        .await?
        .ok_or_else(link_used_error)?;
    let project = match &link.project {
        Some(id) => Some(store::projects::get(&mut conn, id).await?.name.to_string()),
        None => None,
    };
    let known = match (&link.kind, &link.email) {
        (LinkKind::Invitation, Some(email)) => {
            store::users::named(&mut conn, email).await?.is_some()
        }
        _ => false,
    };
    drop(conn);
    let first_host = app.first_host_description().await;
    Ok(dto::LinkShown {
        kind: link.kind.into(),
        host: first_host.map_or_else(|_| "this machine".into(), |host| host.host_name),
        project,
        role: link.role.map(Into::into),
        email: link.email,
        known,
    })
}

/// Uses the link up: it creates the user, sets the new password, or adds an existing user to a
/// project. Returns the user and a new session, or no session if the user needs a second factor.
/// `agent` is the browser's `User-Agent`.
pub async fn accept_link(
    app: &App,
    form: &dto::AcceptLink,
    from: IpAddr,
    agent: &str,
) -> Result<(User, Option<(UserSession, Secret)>)> {
    let token_hash = tokens::hash(&form.token);
    let link = credentials::working_link(&mut *app.store.read().await?, &token_hash, app.now())
        .await?
        .ok_or_else(link_used_error)?;
    // The other links come from administrators, and are the way in if the identity provider fails.
    if link.kind == LinkKind::Invitation {
        sso::require_passwords_allowed(app).await?;
    }
    let existing_user = match (&link.kind, &link.email) {
        (LinkKind::Invitation, Some(email)) => {
            store::users::named(&mut *app.store.read().await?, email).await?
        }
        _ => None,
    };
    // An invited user who exists enters the current password. Everybody else chooses a new one.
    if let Some((user, hash)) = &existing_user {
        if !passwords::verify(&form.password, Some(hash)).await? || user.disabled_at.is_some() {
            return Err(invalid_credentials_error());
        }
    } else {
        validate_new_password(app, &link, form).await?;
    }
    let hash = if existing_user.is_some() {
        String::new()
    } else {
        passwords::hash(&form.password).await?
    };
    let mut tx = app.store.begin_write().await?;
    // If the link is used twice at the same time, the second one fails.
    if !store::links::remove(&mut tx, &link.id).await? {
        return Err(link_used_error());
    }
    let user = match (link.kind, existing_user) {
        (LinkKind::Invitation, Some((user, _))) => user,
        (LinkKind::Password, _) => reset_password(&mut tx, &link, &hash).await?,
        _ => create_user(app, &mut tx, &link, form, &hash).await?,
    };
    if link.kind == LinkKind::Password {
        sso::unlink(&mut tx, &user, app.now()).await?;
    }
    grant_role(app, &mut tx, &link, &user).await?;
    let session = match second_factors::is_needed(app, &mut tx, &user.id).await? {
        true if store::sso::settings(&mut tx).await?.is_some_and(|settings| settings.required) => {
            return Err(cannot_sign_in_error());
        }
        true => None,
        false => Some(sessions::begin(app, &mut tx, &user.id, from, agent).await?),
    };
    store::commit(tx).await?;
    Ok((user, session))
}

/// Checks the new password against the name and the e-mail address of its user, who may not exist
/// yet.
async fn validate_new_password(
    app: &App,
    link: &OneTimeLink,
    form: &dto::AcceptLink,
) -> Result<()> {
    let Some(id) = &link.user else {
        let email = link.email.as_deref().or(form.email.as_deref());
        return passwords::validate_new(
            &form.password,
            form.name.as_deref().unwrap_or_default(),
            email.unwrap_or_default(),
        )
        .await;
    };
    let user = store::users::get(&mut *app.store.read().await?, id).await?;
    passwords::validate_new(&form.password, &user.name, &user.email).await
}

async fn create_user(
    app: &App,
    tx: &mut Tx,
    link: &OneTimeLink,
    form: &dto::AcceptLink,
    hash: &str,
) -> Result<User> {
    let needed = |field: &str| Error::invalid(field, "this field is required");
    if link.kind == LinkKind::First && store::users::count(tx).await? > 0 {
        return Err(link_used_error());
    }
    // An invitation is valid for one e-mail address.
    let email = match &link.email {
        Some(email) => email.clone(),
        None => user::parse_email(form.email.as_deref().ok_or_else(|| needed("email"))?)?,
    };
    let user = User {
        id: UserId::new(),
        name: user::parse_name(form.name.as_deref().ok_or_else(|| needed("name"))?)?,
        email,
        administrator: link.kind == LinkKind::First,
        created_at: app.now(),
        disabled_at: None,
        last_seen_at: Some(app.now()),
        preferences: Default::default(),
        signed_in_at: None,
        signed_in_from: vec![],
    };
    store::users::insert(tx, &user, hash).await?;
    Ok(user)
}

/// Sets the new password of the link's user, and ends all sessions of that user.
async fn reset_password(tx: &mut Tx, link: &OneTimeLink, hash: &str) -> Result<User> {
    let id = link.user.as_ref().ok_or_else(link_used_error)?;
    let user = store::users::get(tx, id).await?;
    if user.disabled_at.is_some() {
        return Err(link_used_error());
    }
    store::users::set_password(tx, id, hash).await?;
    store::sessions::end_of_user(tx, id, None).await?;
    Ok(user)
}

/// Gives the user the role that the link promises. The first administrator owns the first project.
/// An invitation never takes rights away.
pub(super) async fn grant_role(
    app: &App,
    tx: &mut Tx,
    link: &OneTimeLink,
    user: &User,
) -> Result<()> {
    let (project, role) = match (link.kind, &link.project, link.role) {
        (LinkKind::First, ..) => {
            (store::projects::by_name(tx, projects::DEFAULT).await?.id, Role::Owner)
        }
        (LinkKind::Invitation, Some(project), Some(role)) => (project.clone(), role),
        _ => return Ok(()),
    };
    let current_role = store::members::of_user(tx, &user.id)
        .await?
        .into_iter()
        .find(|(p, _)| p == &project)
        .map(|(_, role)| role);
    store::members::put(
        tx,
        &project,
        &user.id,
        current_role.map_or(role, |current_role| current_role.max(role)),
        app.now(),
    )
    .await
}
