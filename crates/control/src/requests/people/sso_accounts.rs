//! The accounts at the identity provider that are linked to users, and their rights, for the lists
//! of users and members.

use crate::{
    App,
    requests::call::{Call, Visitor},
    services::people::sso,
};
use mainstay_api_types as dto;
use mainstay_model::{
    Project, ProjectId, Result, Role,
    sso::{LinkedAccount, UserRights},
    user::User,
};
use mainstay_store as store;
use mainstay_store::members::Member;

pub async fn list_sso_accounts(call: Call) -> Result<dto::List<dto::SsoAccount>> {
    let view = |(user, account): (User, LinkedAccount)| dto::SsoAccount {
        access_until: account
            .confirmed_until()
            .filter(|until| call.app.now() < *until && user.disabled_at.is_none()),
        id: user.id.to_string(),
        name: user.name,
        issuer: account.issuer,
        subject: account.subject,
        groups: account.groups,
        confirmed_at: account.confirmed_at,
        problem: account.problem,
    };
    let items: Vec<_> = list(&call.app).await?.into_iter().map(view).collect();
    call.query.page(items, |account| &account.id)
}

async fn list(app: &App) -> Result<Vec<(User, LinkedAccount)>> {
    let mut conn = app.store.read().await?;
    let mut all = Vec::new();
    for account in store::sso::accounts(&mut conn).await? {
        all.push((store::users::get(&mut conn, &account.user).await?, account));
    }
    Ok(all)
}

pub async fn show_sso_link(visitor: Visitor) -> Result<dto::SsoLink> {
    let user = visitor.person()?.user_id();
    let account = store::sso::account(&mut *visitor.app.store.read().await?, user).await?;
    Ok(dto::SsoLink { linked: account.is_some() })
}

/// Whether the user is an administrator, and the user's roles: those given by hand and those of the
/// last known groups.
pub async fn all_rights(app: &App, user: &User) -> Result<(bool, Vec<dto::ProjectRole>)> {
    let mut conn = app.store.read().await?;
    let account = store::sso::account(&mut conn, &user.id).await?;
    let UserRights { administrator, roles } =
        sso::rights_with(&mut conn, user, account.as_ref()).await?;
    let mut named = Vec::new();
    for (project, role) in roles {
        named.push(project_role(&store::projects::get(&mut conn, &project).await?, role));
    }
    Ok((administrator, named))
}

pub(super) fn project_role(project: &Project, role: Role) -> dto::ProjectRole {
    dto::ProjectRole {
        project_id: project.id.to_string(),
        project: project.name.to_string(),
        role: role.into(),
    }
}

/// The users whose last known groups give them a role in the project.
pub async fn mapped_members(app: &App, project: &ProjectId) -> Result<Vec<Member>> {
    let settings = store::sso::settings(&mut *app.store.read().await?).await?;
    let Some(settings) = settings else { return Ok(vec![]) };
    let member = |(user, account): (User, LinkedAccount)| {
        let rights = settings.mapped_rights(&account);
        let role = *rights.roles.get(project)?;
        let added_at = user.created_at;
        Some(Member {
            user: User { administrator: user.administrator || rights.administrator, ..user },
            role,
            added_at,
        })
    };
    let accounts = list(app).await?;
    Ok(accounts.into_iter().filter_map(member).collect())
}
