//! Lists, creates and revokes the API tokens of a project.

use crate::{
    requests::{
        call::Call,
        clusters::{self, copy_tokens},
        people::{
            lookup, projects,
            tokens::{self, NewToken},
        },
    },
    services::people::{administrator_tokens, credentials},
};
use mainstay_api_types as dto;
use mainstay_model::{
    ActionKind, Error, ErrorCode, ErrorKind, Project, Result, Role, TokenId,
    amount::format_duration, user::User,
};
use mainstay_store::{self as store, tokens::TokenRow};

pub async fn list_tokens(call: Call) -> Result<dto::List<dto::Token>> {
    let projects = projects::list(&call.app).await?;
    let users = lookup::all_users(&call.app).await?;
    let now = call.app.now();
    let mut conn = call.app.store.read().await?;
    let mut rows = store::tokens::list(&mut conn).await?;
    rows.retain(|token| can_see(&call, token));
    let mut items = Vec::new();
    for row in rows {
        let works = credentials::token_works(&mut conn, &row, now).await?;
        let suspended = row.is_valid(now) && !works;
        items.push(view(row, suspended, &projects, &users));
    }
    call.query.page(items, |token| &token.id)
}

/// Creates a token that has either a role in the project, or limits within which it manages copies
/// of one cluster. The second kind is stored with the role admin, and its scope restricts it.
pub async fn create_token(call: Call, request: dto::CreateToken) -> Result<dto::TokenCreated> {
    let Call { app, actor, .. } = &call;
    let project = match &request.project {
        Some(name) => {
            lookup::visible_project(app, actor, name).await.map_err(|e| e.with_field("project"))?
        }
        None => call.project.clone(),
    };
    // The role in the project of the request does not apply to another project.
    if !actor.role_in(&project.id).is_some_and(|role| role.covers(Role::Owner)) {
        let why = format!("this requires the role owner in project {}", project.name);
        return Err(Error::forbidden(why));
    }
    let made_by = credentials::creator(&mut *app.store.read().await?, actor).await?;
    let (role, scope) = match (request.role, request.copies) {
        (Some(role), None) => (role, None),
        (None, Some(limits)) => {
            let source = clusters::lookup::resolve(app, &project.id, &limits.cluster).await?;
            (Role::Admin, Some(copy_tokens::new_scope(app, &request.name, &source, limits).await?))
        }
        _ => {
            let why = "a token needs either a role or a cluster to copy, but not both";
            return Err(Error::invalid("role", why));
        }
    };
    let copies_left_behind = match &scope {
        Some(scope) => copy_tokens::copies_left_behind(app, scope).await?,
        None => vec![],
    };
    let new = NewToken {
        name: request.name,
        role,
        project: Some(project.id),
        expires_days: request.expires,
        made_by,
    };
    let (row, secret) = tokens::create_with_scope(app, new, scope).await?;
    call.on("token", row.id.as_str(), &row.name);
    Ok(dto::TokenCreated {
        id: row.id.to_string(),
        token: secret.reveal().into(),
        copies_left_behind,
    })
}

pub async fn revoke_token(call: Call, id: String) -> Result<()> {
    // The error does not quote `id`, as the user may have passed the secret token by mistake.
    let missing = || {
        let list = ActionKind::ShowTokens.action().short();
        let message = format!("there is no API token with this ID; {list} shows all tokens");
        Error::new(ErrorKind::NotFound, ErrorCode::NotFound, message).with_action(list)
    };
    let id = TokenId::parse(&id).ok_or_else(missing)?;
    let all = store::tokens::list(&mut *call.app.store.read().await?).await?;
    let row = all.iter().find(|token| token.id == id && can_see(&call, token));
    let row = row.ok_or_else(missing)?;
    call.on("token", row.id.as_str(), &row.name);
    // The command line on the hosts needs that token.
    let current = administrator_tokens::current(&mut *call.app.store.read().await?).await?;
    if current.as_ref() == Some(&id) {
        return Err(Error::conflict(
            ErrorCode::LastAdmin,
            "this is the administrator's current token; delete the file admin.token, restart \
             `mainstay up` to get a new one, and then revoke this one",
        ));
    }
    tokens::revoke(&call.app, &id).await
}

/// An owner sees and revokes the tokens of the own project, an administrator all tokens.
fn can_see(call: &Call, row: &TokenRow) -> bool {
    call.actor.administrator
        || (!row.is_administrator && row.project.as_ref() == Some(&call.project.id))
}

fn view(row: TokenRow, suspended: bool, projects: &[Project], users: &[User]) -> dto::Token {
    let project = projects.iter().find(|project| Some(&project.id) == row.project.as_ref());
    let made_by = row.made_by.map(|id| {
        let user = users.iter().find(|user| user.id == id);
        format!("user:{}", user.map_or(id.as_str(), |user| user.name.as_str()))
    });
    dto::Token {
        id: row.id.to_string(),
        name: row.name,
        role: row.role.into(),
        copies: row.copies.map(|scope| dto::CopyLimits {
            cluster: scope.source_name,
            script: scope.script,
            allow_no_changes: scope.allow_no_changes,
            prefix: Some(scope.prefix),
            plan: scope.plan,
            latest: scope.latest,
            max_expires: Some(format_duration(scope.lifetime_seconds.unsigned_abs() * 1000)),
            max_copies: Some(scope.max_copies),
        }),
        project_name: project.map(|project| project.name.to_string()),
        project: row.project.map(|id| id.to_string()),
        administrator: row.is_administrator,
        created_at: row.created_at,
        expires_at: row.expires_at,
        last_used_at: row.last_used_at,
        revoked_at: row.revoked_at,
        made_by,
        suspended,
    }
}
