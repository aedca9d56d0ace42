//! Users of the installation. At least one administrator stays enabled.

use crate::{
    App,
    requests::people::{invalid_credentials_error, members, passwords},
    services::people::credentials::{self, Loss},
};
use mainstay_model::{
    Error, ErrorCode, ErrorKind, Result, SessionId, UserId,
    user::{self, User},
};
use mainstay_operations::Tx;
use mainstay_store as store;
use serde_json::{Map, Value};

/// What an administrator can change. `None` changes nothing.
#[derive(Debug, Clone, Default)]
pub struct UserChange {
    pub administrator: Option<bool>,
    pub disabled: Option<bool>,
}

impl UserChange {
    /// The rights that the user loses by this change, if any.
    pub fn loss(&self, user: &User) -> Option<Loss> {
        if self.disabled == Some(true) {
            return Some(Loss::Everything);
        }
        (user.administrator && self.administrator == Some(false)).then_some(Loss::Administrator)
    }
}

/// What users can change about themselves.
#[derive(Debug, Clone, Default)]
pub struct Profile {
    pub name: Option<String>,
    pub email: Option<String>,
    /// Needed to change the e-mail address, so that an unattended browser is not enough to take
    /// over the account.
    pub password: Option<String>,
    pub preferences: Option<Map<String, Value>>,
}

pub async fn list_users(app: &App) -> Result<Vec<User>> {
    store::users::list(&mut *app.store.read().await?).await
}

pub async fn find_user(app: &App, named: &str) -> Result<User> {
    list_users(app)
        .await?
        .into_iter()
        .find(|u| members::matches_user(u, named))
        .ok_or_else(|| Error::not_found("user", named))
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
pub async fn change_user(app: &App, id: &UserId, change: UserChange) -> Result<User> {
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
    if let Some(loss) = change.loss(&before) {
        credentials::end(&mut tx, &before, &loss, app.now()).await?;
    }
    store::users::update(&mut tx, &after).await?;
    store::commit(tx).await?;
    Ok(after)
}

/// Deletes the user with the memberships, sessions and secrets, and revokes the user's tokens and
/// links. The audit log keeps the name.
pub async fn delete_user(app: &App, id: &UserId) -> Result<()> {
    let mut tx = app.store.begin_write().await?;
    let user = store::users::get(&mut tx, id).await?;
    require_other_administrator(&mut tx, &user).await?;
    members::require_not_sole_owner(&mut tx, id).await?;
    credentials::end(&mut tx, &user, &Loss::Everything, app.now()).await?;
    store::secrets::delete_owner(&mut tx, id.as_str()).await?;
    store::users::delete(&mut tx, id).await?;
    store::commit(tx).await
}

pub async fn set_profile(app: &App, id: &UserId, new: Profile) -> Result<User> {
    let before = store::users::get(&mut *app.store.read().await?, id).await?;
    let email = new
        .email
        .as_deref()
        .map(user::parse_email)
        .transpose()?
        .unwrap_or_else(|| before.email.clone());
    if email != before.email {
        let needed =
            || Error::invalid("password", "enter your password to change the e-mail address");
        require_password(app, id, new.password.as_deref().ok_or_else(needed)?).await?;
    }
    let mut tx = app.store.begin_write().await?;
    let current = store::users::get(&mut tx, id).await?;
    let after = User {
        name: new
            .name
            .as_deref()
            .map(user::parse_name)
            .transpose()?
            .unwrap_or_else(|| current.name.clone()),
        email,
        preferences: new
            .preferences
            .map(user::check_preferences)
            .transpose()?
            .unwrap_or_else(|| current.preferences.clone()),
        ..current
    };
    store::users::update(&mut tx, &after).await?;
    store::commit(tx).await?;
    Ok(after)
}

pub(super) async fn require_password(app: &App, id: &UserId, password: &str) -> Result<()> {
    let hash = store::users::password(&mut *app.store.read().await?, id).await?;
    if passwords::verify(password, Some(&hash)).await? {
        Ok(())
    } else {
        Err(invalid_credentials_error())
    }
}

/// Changes the user's password. It ends all sessions but `session`, as someone with the old
/// password may be using one, and returns how many were ended.
pub async fn set_password(
    app: &App,
    id: &UserId,
    session: &SessionId,
    current: &str,
    new: &str,
) -> Result<u64> {
    require_password(app, id, current).await?;
    let user = store::users::get(&mut *app.store.read().await?, id).await?;
    passwords::validate_new(new, &user.name, &user.email)
        .await
        .map_err(|e| if e.field.is_some() { e.with_field("new") } else { e })?;
    let hash = passwords::hash(new).await?;
    let mut tx = app.store.begin_write().await?;
    store::users::set_password(&mut tx, id, &hash).await?;
    let ended = store::sessions::end_of_user(&mut tx, id, Some(session)).await?;
    store::commit(tx).await?;
    Ok(ended)
}
