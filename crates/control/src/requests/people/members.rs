//! Members of a project. A project keeps at least one owner.

use crate::{
    App,
    requests::people::sso_accounts,
    services::people::credentials::{self, Loss},
};
use mainstay_model::{
    ActionKind, Error, ErrorCode, ErrorKind, ProjectId, Result, Role, UserId,
    project::Project,
    user::{User, lookup_key},
};
use mainstay_operations::Tx;
use mainstay_store as store;
use mainstay_store::members::Member;

pub async fn list_members(app: &App, project: &ProjectId) -> Result<Vec<Member>> {
    store::members::of_project(&mut *app.store.read().await?, project).await
}

/// Adds an existing user to the project.
pub async fn add_member(app: &App, project: &Project, user: &User, role: Role) -> Result<Member> {
    let mut tx = app.store.begin_write().await?;
    if store::members::of_project(&mut tx, &project.id).await?.iter().any(|m| m.user.id == user.id)
    {
        let change = ActionKind::ChangeMemberRole.target(&user.name).short();
        let why = format!(
            "user {} is already a member of {}; change the role with {change}",
            user.name, project.name
        );
        return Err(Error::conflict(ErrorCode::AlreadyMember, why).with_action(change));
    }
    store::members::put(&mut tx, &project.id, &user.id, role, app.now()).await?;
    store::commit(tx).await?;
    find_member(app, &project.id, user.id.as_str()).await
}

/// Finds a member of the project by ID, name or e-mail address. Other users stay hidden. Fails for
/// a user whose role comes only from a group of the identity provider, as it cannot be changed
/// here.
pub async fn find_member(app: &App, project: &ProjectId, named: &str) -> Result<Member> {
    let all = list_members(app, project).await?;
    if let Some(member) = all.into_iter().find(|m| matches_user(&m.user, named)) {
        return Ok(member);
    }
    let mapped = sso_accounts::mapped_members(app, project).await?;
    let member = mapped
        .iter()
        .find(|m| matches_user(&m.user, named))
        .ok_or_else(|| Error::not_found("member", named))?;
    let why = format!(
        "user {} has this role through a group of the identity provider; change the group or its \
         mapping",
        member.user.name
    );
    Err(Error::conflict(ErrorCode::NotAllowed, why))
}

/// Fails if `leaving` is an owner, and the project has no other owner who is enabled.
async fn require_other_owner(tx: &mut Tx, project: &Project, leaving: &Member) -> Result<()> {
    let members = store::members::of_project(tx, &project.id).await?;
    let has_other_owner = members.iter().any(|m| {
        m.role == Role::Owner && m.user.id != leaving.user.id && m.user.disabled_at.is_none()
    });
    if leaving.role != Role::Owner || has_other_owner {
        return Ok(());
    }
    let why =
        format!("project {} must have an owner; make another member an owner first", project.name);
    Err(Error::new(ErrorKind::Conflict, ErrorCode::LastOwner, why))
}

/// Changes the member's role, and revokes the tokens and invitations that need a higher one.
pub async fn set_member_role(
    app: &App,
    project: &Project,
    named: &str,
    role: Role,
) -> Result<Member> {
    let member = find_member(app, &project.id, named).await?;
    let mut tx = app.store.begin_write().await?;
    if role < Role::Owner {
        require_other_owner(&mut tx, project, &member).await?;
    }
    store::members::put(&mut tx, &project.id, &member.user.id, role, app.now()).await?;
    if role < member.role {
        let loss = Loss::Role { project: project.id.clone(), kept: Some(role) };
        credentials::end(&mut tx, &member.user, &loss, app.now()).await?;
    }
    store::commit(tx).await?;
    Ok(Member { role, ..member })
}

/// Removes the member, and revokes the user's tokens and invitations for the project. A user who is
/// left without any project is signed out, unless that user is an administrator.
pub async fn remove_member(app: &App, project: &Project, named: &str) -> Result<Member> {
    let member = find_member(app, &project.id, named).await?;
    let mut tx = app.store.begin_write().await?;
    require_other_owner(&mut tx, project, &member).await?;
    store::members::remove(&mut tx, &project.id, &member.user.id).await?;
    let loss = Loss::Role { project: project.id.clone(), kept: None };
    credentials::end(&mut tx, &member.user, &loss, app.now()).await?;
    if !member.user.administrator
        && store::members::of_user(&mut tx, &member.user.id).await?.is_empty()
    {
        store::sessions::end_of_user(&mut tx, &member.user.id, None).await?;
    }
    store::commit(tx).await?;
    Ok(member)
}

/// Fails if the user is the only owner of a project.
pub(crate) async fn require_not_sole_owner(tx: &mut Tx, user: &UserId) -> Result<()> {
    for (id, _) in store::members::of_user(tx, user).await? {
        let project = store::projects::get(tx, &id).await?;
        let members = store::members::of_project(tx, &id).await?;
        if let Some(member) = members.into_iter().find(|m| &m.user.id == user) {
            require_other_owner(tx, &project, &member).await?;
        }
    }
    Ok(())
}

/// Whether `named` is the user's ID, name or e-mail address.
pub(crate) fn matches_user(user: &User, named: &str) -> bool {
    let named = lookup_key(named);
    user.id.as_str() == named || lookup_key(&user.name) == named || lookup_key(&user.email) == named
}
