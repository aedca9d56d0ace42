//! Lists who can use Mainstay for a rehearsal's report: people, API tokens and open links.

use crate::{
    requests::people::{passwords, second_factors},
    services::people::{credentials, sso},
};
use mainstay_model::{
    ProjectId, Result, Role, Time, markdown,
    project::Project,
    sso::{GroupGrant, SsoSettings},
    user::{LinkKind, User},
};
use mainstay_operations::Tx;
use mainstay_store::{self as store, Sealer, Store};

const ADMINISTRATOR: &str = "administrator";
const SUSPENDED: &str = "suspended: its creator lacks the rights";

pub(super) async fn describe(database: &Store, as_of: Time) -> Result<String> {
    let mut conn = database.read().await?;
    let projects = store::projects::list(&mut conn).await?;
    let users = store::users::list(&mut conn).await?;
    let settings = store::sso::settings(&mut conn).await?;
    let needs_second_factor = second_factors::is_required(&mut conn).await?;
    let rule = match &settings {
        Some(settings) if settings.required => "Single sign-on is required; passwords are refused.",
        _ if needs_second_factor => "A sign-in with a password requires a second factor.",
        _ => "A sign-in with a password does not require a second factor.",
    };
    let people = list_people(&mut conn, database.sealer(), &projects, &users, as_of).await?;
    let tokens = list_tokens(&mut conn, &projects, &users, as_of).await?;
    let links = list_links(&mut conn, &projects, as_of).await?;
    let mut parts = vec![format!("### People\n\n{rule}\n\n{people}")];
    parts.extend(settings.map(|settings| describe_groups(&settings, &projects)));
    parts.push(format!("### API tokens\n\nRevoked and expired tokens are left out.\n\n{tokens}"));
    parts.push(format!("### Pending invitations and password links\n\n{links}"));
    Ok(parts.join("\n\n"))
}

/// Names a role with its project. `None` stands for all projects.
fn describe_role(projects: &[Project], project: Option<&ProjectId>, role: Role) -> String {
    let Some(id) = project else { return format!("{} in all projects", role.as_str()) };
    let known = projects.iter().find(|project| &project.id == id);
    let name = known.map_or_else(|| id.to_string(), |project| project.name.to_string());
    format!("{} in {name}", role.as_str())
}

fn time_or(time: Option<Time>, missing: &str) -> String {
    time.map_or_else(|| missing.into(), Time::format_utc)
}

async fn list_people(
    conn: &mut Tx,
    sealer: &Sealer,
    projects: &[Project],
    users: &[User],
    as_of: Time,
) -> Result<String> {
    let mut rows = vec![];
    for user in users {
        let account = store::sso::account(conn, &user.id).await?;
        let rights = sso::rights_with(conn, user, account.as_ref()).await?;
        let has_password = passwords::is_set(&store::users::password(conn, &user.id).await?);
        let second_factor = match second_factors::is_enabled(sealer, conn, &user.id).await {
            _ if account.is_some() && !has_password => "up to the identity provider",
            Ok(true) => "yes",
            Ok(false) => "no",
            Err(_) => "unknown",
        };
        let mut roles = Vec::from_iter(rights.administrator.then(|| ADMINISTRATOR.to_string()));
        for (project, role) in &rights.roles {
            roles.push(describe_role(projects, Some(project), *role));
        }
        let is_suspended = account.as_ref().is_some_and(|account| !account.is_confirmed(as_of));
        let state = match user.disabled_at {
            Some(at) => format!("disabled since {}", at.format_utc()),
            None if is_suspended => "suspended until the identity provider confirms it".into(),
            None => "enabled".into(),
        };
        let signed_in_at = user.signed_in_at.max(account.map(|account| account.signed_in_at));
        rows.push([
            user.name.clone(),
            user.email.clone(),
            if roles.is_empty() { "none".into() } else { roles.join(", ") },
            state,
            second_factor.to_string(),
            time_or(signed_in_at, "not recorded"),
            time_or(user.last_seen_at.max(signed_in_at), "not recorded"),
        ]);
    }
    let header =
        ["name", "e-mail", "roles", "state", "second factor", "last sign-in", "last active"];
    Ok(markdown::table(header, &rows))
}

/// Lists the groups whose members get a role, as Mainstay knows only those who have signed in.
fn describe_groups(settings: &SsoSettings, projects: &[Project]) -> String {
    let mut rows = vec![];
    for mapping in &settings.mappings {
        let role = match &mapping.grant {
            GroupGrant::Administrator => ADMINISTRATOR.to_string(),
            GroupGrant::Member { project, role } => describe_role(projects, Some(project), *role),
        };
        rows.push([mapping.group.clone(), role]);
    }
    format!(
        "### Groups of single sign-on\n\nEvery member of these groups at {} can sign in, and is \
         listed above only after the first time.\n\n{}",
        markdown::escape(&settings.name),
        markdown::table(["group", "role"], &rows)
    )
}

async fn list_tokens(
    conn: &mut Tx,
    projects: &[Project],
    users: &[User],
    as_of: Time,
) -> Result<String> {
    let mut tokens = store::tokens::list(conn).await?;
    tokens.retain(|token| token.is_valid(as_of));
    let mut rows = vec![];
    for token in &tokens {
        let works = credentials::token_works(conn, token, as_of).await?;
        let rights = match &token.copies {
            Some(scope) => format!("masked copies of cluster {}", scope.source_name),
            None if token.is_administrator => ADMINISTRATOR.to_string(),
            None => describe_role(projects, token.project.as_ref(), token.role),
        };
        let creator = users.iter().find(|user| Some(&user.id) == token.made_by.as_ref());
        rows.push([
            format!("{} ({})", token.name, token.id),
            rights,
            String::from(if works { "valid" } else { SUSPENDED }),
            creator.map_or_else(|| "-".into(), |user| user.name.clone()),
            token.created_at.format_utc(),
            time_or(token.expires_at, "never"),
            time_or(token.last_used_at, "never"),
        ]);
    }
    let header = ["token", "rights", "state", "created by", "created", "expires", "last used"];
    Ok(markdown::table(header, &rows))
}

async fn list_links(conn: &mut Tx, projects: &[Project], as_of: Time) -> Result<String> {
    let mut rows = vec![];
    for link in store::links::list(conn, as_of).await? {
        let works = credentials::link_works(conn, &link, as_of).await?;
        let gives = match (link.kind, link.role) {
            (LinkKind::First, _) => ADMINISTRATOR.to_string(),
            (LinkKind::Invitation, Some(role)) => {
                describe_role(projects, link.project.as_ref(), role)
            }
            (LinkKind::Invitation, None) => "no role".into(),
            (LinkKind::Password, _) => "a new password".into(),
        };
        rows.push([
            link.email.unwrap_or_else(|| "whoever has the link".into()),
            gives,
            String::from(if works { "valid" } else { SUSPENDED }),
            link.made_by,
            link.expires_at.format_utc(),
        ]);
    }
    Ok(markdown::table(["for", "gives", "state", "created by", "expires"], &rows))
}
