//! Members of a project. A project keeps at least one owner.

use crate::{
    App,
    requests::{
        call::{Call, Plan},
        people::{
            departures,
            lookup::{self, matches_user},
            sso_accounts,
        },
    },
    services::people::credentials::{self, Loss},
};
use mainstay_api_types as dto;
use mainstay_model::{
    ActionKind, Error, ErrorCode, ErrorKind, ProjectId, Result, Role, UserId, project::Project,
};
use mainstay_operations::Tx;
use mainstay_store as store;
use mainstay_store::members::Member;

pub async fn list_members(call: Call, _project: String) -> Result<dto::List<dto::Member>> {
    let project = lookup::project_in_path(&call);
    call.query.page(all_members(&call.app, &project.id).await?, |member| &member.id)
}

/// Adds an existing user to the project.
pub async fn add_member(
    call: Call,
    _project: String,
    request: dto::AddMember,
) -> Result<dto::Member> {
    let Call { app, project, .. } = &call;
    let user =
        lookup::audited_user(&call, &request.user).await.map_err(|e| e.with_field("user"))?;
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
    store::members::put(&mut tx, &project.id, &user.id, request.role, app.now()).await?;
    store::commit(tx).await?;
    view_by_id(app, &project.id, user.id.as_str()).await
}

/// Changes the member's role, and revokes the tokens and invitations that need a higher one.
pub async fn set_member_role(
    call: Call,
    _project: String,
    user: String,
    request: dto::SetRole,
) -> Result<Plan> {
    let member = find_member(&call, &user).await?;
    let role = request.role;
    let loss = (role < member.role)
        .then(|| Loss::Role { project: call.project.id.clone(), kept: Some(role) });
    let change = format!("user {} will have the role {}", member.user.name, role.as_str());
    let preview =
        call.preview(departures::preview(&call.app, change, &member.user, loss.as_ref())).await?;
    let Call { app, project, .. } = call;
    Ok(Plan::new(preview, async move {
        let mut tx = app.store.begin_write().await?;
        if role < Role::Owner {
            require_other_owner(&mut tx, &project, &member).await?;
        }
        store::members::put(&mut tx, &project.id, &member.user.id, role, app.now()).await?;
        if let Some(loss) = &loss {
            credentials::end(&mut tx, &member.user, loss, app.now()).await?;
        }
        store::commit(tx).await?;
        view_by_id(&app, &project.id, member.user.id.as_str()).await
    }))
}

/// Removes the member, and revokes the user's tokens and invitations for the project. A user who is
/// left without any project is signed out, unless that user is an administrator.
pub async fn remove_member(call: Call, _project: String, user: String) -> Result<Plan> {
    let member = find_member(&call, &user).await?;
    let loss = Loss::Role { project: call.project.id.clone(), kept: None };
    let change = format!("user {} will be removed from the project", member.user.name);
    let preview =
        call.preview(departures::preview(&call.app, change, &member.user, Some(&loss))).await?;
    let Call { app, project, .. } = call;
    Ok(Plan::new(preview, async move {
        let mut tx = app.store.begin_write().await?;
        require_other_owner(&mut tx, &project, &member).await?;
        store::members::remove(&mut tx, &project.id, &member.user.id).await?;
        credentials::end(&mut tx, &member.user, &loss, app.now()).await?;
        if !member.user.administrator
            && store::members::of_user(&mut tx, &member.user.id).await?.is_empty()
        {
            store::sessions::end_of_user(&mut tx, &member.user.id, None).await?;
        }
        store::commit(tx).await
    }))
}

/// Finds a member of the project by ID, name or e-mail address, and sets it as the object for the
/// audit log. Other users stay hidden. Fails for a user whose role comes only from a group of the
/// identity provider, as it cannot be changed here.
async fn find_member(call: &Call, named: &str) -> Result<Member> {
    let all = direct_members(&call.app, &call.project.id).await?;
    if let Some(member) = all.into_iter().find(|m| matches_user(&m.user, named)) {
        call.on("user", member.user.id.as_str(), &member.user.name);
        return Ok(member);
    }
    let mapped = sso_accounts::mapped_members(&call.app, &call.project.id).await?;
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

async fn direct_members(app: &App, project: &ProjectId) -> Result<Vec<Member>> {
    store::members::of_project(&mut *app.store.read().await?, project).await
}

fn view(member: Member) -> dto::Member {
    dto::Member {
        id: member.user.id.to_string(),
        name: member.user.name,
        email: member.user.email,
        role: member.role.into(),
        direct_role: Some(member.role.into()),
        sso_role: None,
        administrator: member.user.administrator,
        disabled: member.user.disabled_at.is_some(),
        added_at: member.added_at,
        last_seen_at: member.user.last_seen_at,
    }
}

/// The members who were added by hand, and then those who are members only through a group. Such a
/// group belongs to the identity provider of single sign-on. A user who is a member in both ways
/// has the higher role.
async fn all_members(app: &App, project: &ProjectId) -> Result<Vec<dto::Member>> {
    let mut members: Vec<dto::Member> =
        direct_members(app, project).await?.into_iter().map(view).collect();
    for mapped in sso_accounts::mapped_members(app, project).await? {
        let sso_role = Some(mapped.role.into());
        match members.iter_mut().find(|member| member.id == mapped.user.id.as_str()) {
            Some(member) => {
                member.role = member.role.max(mapped.role.into());
                member.administrator = mapped.user.administrator;
                member.sso_role = sso_role;
            }
            None => members.push(dto::Member { direct_role: None, sso_role, ..view(mapped) }),
        }
    }
    Ok(members)
}

pub async fn view_by_id(app: &App, project: &ProjectId, id: &str) -> Result<dto::Member> {
    let member = all_members(app, project).await?.into_iter().find(|member| member.id == id);
    member.ok_or_else(|| Error::not_found("member", id))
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
