//! Users of the installation. At least one administrator stays enabled.

use crate::{
    App,
    requests::{
        call::{Call, Plan},
        people::{departures, lookup, members, second_factors, sso_accounts},
    },
    services::people::credentials::{self, Loss},
};
use mainstay_api_types as dto;
use mainstay_model::{Error, ErrorCode, ErrorKind, Result, UserId, user::User};
use mainstay_operations::Tx;
use mainstay_store as store;

pub async fn list_users(call: Call) -> Result<dto::List<dto::User>> {
    let mut items = Vec::new();
    for user in lookup::all_users(&call.app).await? {
        items.push(view(&call.app, user).await?);
    }
    call.query.page(items, |user| &user.id)
}

pub async fn show_user(call: Call, id: String) -> Result<dto::User> {
    view(&call.app, lookup::audited_user(&call, &id).await?).await
}

pub async fn patch_user(call: Call, id: String, request: dto::PatchUser) -> Result<Plan> {
    let user = lookup::audited_user(&call, &id).await?;
    let change = format!("user {} will {}", user.name, describe_change(&request));
    let loss = lost_rights(&request, &user);
    let preview =
        call.preview(departures::preview(&call.app, change, &user, loss.as_ref())).await?;
    Ok(Plan::new(preview, async move {
        view(&call.app, change_user(&call.app, &user.id, &request).await?).await
    }))
}

/// Deletes the user with the memberships, sessions and secrets, and revokes the user's tokens and
/// links. The audit log keeps the name.
pub async fn delete_user(call: Call, id: String, request: dto::Confirm) -> Result<Plan> {
    let user = lookup::audited_user(&call, &id).await?;
    // A dry run needs the name too.
    if request.confirm.as_ref() != Some(&user.name) {
        let message = format!("type the name \"{}\" to confirm", user.name);
        return Err(Error::invalid("confirm", message).with_code(ErrorCode::ConfirmationMismatch));
    }
    let change =
        format!("user {} will be deleted, with all sessions, memberships and tokens", user.name);
    let preview = call
        .preview(departures::preview(&call.app, change, &user, Some(&Loss::Everything)))
        .await?;
    Ok(Plan::new(preview, async move {
        let mut tx = call.app.store.begin_write().await?;
        let user = store::users::get(&mut tx, &user.id).await?;
        require_other_administrator(&mut tx, &user).await?;
        members::require_not_sole_owner(&mut tx, &user.id).await?;
        credentials::end(&mut tx, &user, &Loss::Everything, call.app.now()).await?;
        store::secrets::delete_owner(&mut tx, user.id.as_str()).await?;
        store::users::delete(&mut tx, &user.id).await?;
        store::commit(tx).await
    }))
}

async fn view(app: &App, user: User) -> Result<dto::User> {
    let (administrator, roles) = sso_accounts::all_rights(app, &user).await?;
    let mut conn = app.store.read().await?;
    let second_factor = second_factors::is_enabled(app.store.sealer(), &mut conn, &user.id).await?;
    Ok(dto::User {
        id: user.id.to_string(),
        name: user.name,
        email: user.email,
        administrator,
        second_factor,
        created_at: user.created_at,
        disabled_at: user.disabled_at,
        last_seen_at: user.last_seen_at,
        roles,
    })
}

/// Returns the words that follow "the user will".
fn describe_change(change: &dto::PatchUser) -> String {
    let status =
        change.disabled.map(|disabled| if disabled { "be disabled" } else { "be enabled" });
    let rights = change.administrator.map(|administrator| {
        if administrator {
            "be an administrator, with all rights in all projects"
        } else {
            "no longer be an administrator"
        }
    });
    let parts: Vec<&str> = status.into_iter().chain(rights).collect();
    if parts.is_empty() { "not be changed".into() } else { parts.join(" and ") }
}

/// The rights that the user loses by this change, if any.
fn lost_rights(change: &dto::PatchUser, user: &User) -> Option<Loss> {
    if change.disabled == Some(true) {
        return Some(Loss::Everything);
    }
    (user.administrator && change.administrator == Some(false)).then_some(Loss::Administrator)
}

/// Fails if `leaving` is the last enabled administrator.
async fn require_other_administrator(tx: &mut Tx, leaving: &User) -> Result<()> {
    let users = store::users::list(tx).await?;
    let has_other_administrator =
        users.iter().any(|u| u.administrator && u.disabled_at.is_none() && u.id != leaving.id);
    if !leaving.administrator || leaving.disabled_at.is_some() || has_other_administrator {
        return Ok(());
    }
    Err(Error::new(
        ErrorKind::Conflict,
        ErrorCode::LastAdmin,
        format!(
            "user {} is the last administrator; make another user an administrator first",
            leaving.name
        ),
    ))
}

/// Changes the user, and revokes the tokens and links that need a lost right. Disabling ends the
/// user's sessions, and fails for the only owner of a project.
async fn change_user(app: &App, id: &UserId, change: &dto::PatchUser) -> Result<User> {
    let mut tx = app.store.begin_write().await?;
    let before = store::users::get(&mut tx, id).await?;
    let disabled_at = match change.disabled {
        Some(true) => before.disabled_at.or_else(|| Some(app.now())),
        Some(false) => None,
        None => before.disabled_at,
    };
    let after = User {
        administrator: change.administrator.unwrap_or(before.administrator),
        disabled_at,
        ..before.clone()
    };
    let is_disabled = after.disabled_at.is_some();
    if is_disabled || !after.administrator {
        require_other_administrator(&mut tx, &before).await?;
    }
    if is_disabled {
        members::require_not_sole_owner(&mut tx, id).await?;
        store::sessions::end_of_user(&mut tx, id, None).await?;
    }
    if let Some(loss) = lost_rights(change, &before) {
        credentials::end(&mut tx, &before, &loss, app.now()).await?;
    }
    store::users::update(&mut tx, &after).await?;
    store::commit(tx).await?;
    Ok(after)
}
