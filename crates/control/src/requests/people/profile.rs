//! The current user's profile and password.

use crate::{
    Actor, App,
    app::SignedInUser,
    requests::{
        call::Visitor,
        people::{passwords, projects, sessions, sso_accounts::project_role},
    },
};
use mainstay_api_types as dto;
use mainstay_model::{
    Error, Result,
    user::{self, User},
};
use mainstay_store as store;

pub async fn show_me(visitor: Visitor) -> Result<dto::Me> {
    view(&visitor, visitor.known()?).await
}

/// Describes the signed-in user or the token. The caller passes `actor`, because the one in
/// `visitor` was loaded before the request signed the user in or changed the profile.
pub async fn view(visitor: &Visitor, actor: &Actor) -> Result<dto::Me> {
    let projects = projects::list(&visitor.app).await?;
    let roles = projects
        .iter()
        .filter_map(|project| Some(project_role(project, actor.role_in(&project.id)?)));
    let person = actor.signed_in.as_deref();
    let token = actor.token.as_ref().map(ToString::to_string).unwrap_or_default();
    Ok(dto::Me {
        kind: if person.is_some() { "user" } else { "token" }.into(),
        id: person.map_or(token, |person| person.user.id.to_string()),
        name: person.map_or_else(
            || actor.name.trim_start_matches("token:").into(),
            |person| person.user.name.clone(),
        ),
        email: person.map(|person| person.user.email.clone()),
        administrator: actor.administrator,
        roles: roles.collect(),
        preferences: person.map(|person| person.user.preferences.clone()).unwrap_or_default(),
        session: person.map(|person| sessions::view(&person.session, person)),
        address: visitor.peer.to_string(),
        server_time: visitor.app.now(),
        version: env!("CARGO_PKG_VERSION").into(),
    })
}

/// Describes a user who has accepted a one-time link, such as an invitation, and has no rights
/// before signing in with a second factor.
pub fn view_without_session(visitor: &Visitor, user: User) -> dto::Me {
    dto::Me {
        kind: "user".into(),
        id: user.id.to_string(),
        name: user.name,
        email: Some(user.email),
        administrator: false,
        roles: vec![],
        preferences: Default::default(),
        session: None,
        address: visitor.peer.to_string(),
        server_time: visitor.app.now(),
        version: env!("CARGO_PKG_VERSION").into(),
    }
}

/// Changing the e-mail address needs the password, so that an unattended browser is not enough to
/// take over the account.
pub async fn set_profile(visitor: &Visitor, request: dto::PatchMe) -> Result<dto::Me> {
    let app = &visitor.app;
    let id = visitor.person()?.user_id();
    let before = store::users::get(&mut *app.store.read().await?, id).await?;
    let email = request.email.as_deref().map(user::parse_email).transpose()?;
    let email = email.unwrap_or_else(|| before.email.clone());
    if email != before.email {
        let needed =
            || Error::invalid("password", "enter your password to change the e-mail address");
        passwords::require_password(app, id, request.password.as_deref().ok_or_else(needed)?)
            .await?;
    }
    let mut tx = app.store.begin_write().await?;
    let mut user = User { email, ..store::users::get(&mut tx, id).await? };
    if let Some(name) = &request.name {
        user.name = user::parse_name(name)?;
    }
    if let Some(preferences) = request.preferences {
        user.preferences = user::check_preferences(preferences)?;
    }
    store::users::update(&mut tx, &user).await?;
    store::commit(tx).await?;
    // The actor was loaded before the change, so the response needs the changed user in it.
    let mut actor = visitor.known()?.clone();
    if let Some(person) = &mut actor.signed_in {
        person.user = user;
    }
    view(visitor, &actor).await
}

/// Changes the user's password. It ends all other sessions, as someone with the old password may be
/// using one.
pub async fn set_password(
    app: &App,
    person: &SignedInUser,
    request: &dto::ChangePassword,
) -> Result<dto::SessionsEnded> {
    let id = person.user_id();
    passwords::require_password(app, id, &request.current).await?;
    let user = store::users::get(&mut *app.store.read().await?, id).await?;
    passwords::validate_new(&request.new, &user.name, &user.email)
        .await
        .map_err(|e| if e.field.is_some() { e.with_field("new") } else { e })?;
    let hash = passwords::hash(&request.new).await?;
    let mut tx = app.store.begin_write().await?;
    store::users::set_password(&mut tx, id, &hash).await?;
    let ended = store::sessions::end_of_user(&mut tx, id, Some(person.session_id())).await?;
    store::commit(tx).await?;
    Ok(dto::SessionsEnded { ended })
}
