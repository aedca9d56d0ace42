//! The handlers for API tokens.

use crate::{
    auth::{self, Caller},
    body::{Json as Body, Query},
    problem::Answer,
    routes::answers::part,
    shared::ApiState,
};
use axum::{
    Extension, Json,
    extract::{Path, State},
    http::StatusCode,
    response::IntoResponse,
};
use mainstay_api_types as dto;
use mainstay_control::{
    requests::{
        clusters::{
            self,
            copy_tokens::{self, NewScope},
        },
        people::{
            self, projects,
            tokens::{self, NewToken},
        },
    },
    services::people::credentials,
};
use mainstay_model::{
    ActionKind, Error, ErrorCode, ErrorKind, Project, Role, TokenId, amount::format_duration,
    user::User,
};
use mainstay_store::tokens::TokenRow;

/// An owner sees and revokes the tokens of the own project, an administrator all tokens.
fn can_see(caller: &Caller, row: &TokenRow) -> bool {
    caller.actor.administrator
        || (!row.is_administrator && row.project.as_ref() == Some(&caller.project.id))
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

pub(crate) async fn list(
    State(shared): State<ApiState>,
    Extension(caller): Extension<Caller>,
    query: Query,
) -> Answer {
    let mut rows = tokens::list(&shared.app).await?;
    rows.retain(|token| can_see(&caller, token));
    let projects = projects::list(&shared.app).await?;
    let users = people::list_users(&shared.app).await?;
    let now = shared.app.now();
    let mut conn = shared.app.store.read().await?;
    let mut items = Vec::new();
    for row in rows {
        let works = credentials::token_works(&mut conn, &row, now).await?;
        let suspended = row.is_valid(now) && !works;
        items.push(view(row, suspended, &projects, &users));
    }
    Ok(part(&query, items, |t: &dto::Token| &t.id)?.into_response())
}

/// Creates a token that has either a role in the project, or limits within which it manages copies
/// of one cluster. The second kind is stored with the role admin, and its scope restricts it.
pub(crate) async fn create(
    State(shared): State<ApiState>,
    Extension(caller): Extension<Caller>,
    Body(body): Body<dto::CreateToken>,
) -> Answer {
    let project = match &body.project {
        Some(name) => auth::seen(&shared.app, &caller.actor, name)
            .await
            .map_err(|e| e.with_field("project"))?,
        None => caller.project.clone(),
    };
    // The role in the project of the request does not apply to another project.
    if !caller.actor.role_in(&project.id).is_some_and(|role| role.covers(Role::Owner)) {
        return Err(Error::forbidden(format!(
            "this requires the role owner in project {}",
            project.name
        ))
        .into());
    }
    let made_by = credentials::creator(&mut *shared.app.store.read().await?, &caller.actor).await?;
    let (role, scope) = match (body.role, body.copies) {
        (Some(role), None) => (role, None),
        (
            None,
            Some(dto::CopyLimits {
                cluster,
                script,
                allow_no_changes,
                prefix,
                plan,
                latest,
                max_expires,
                max_copies,
            }),
        ) => {
            let source = clusters::resolve(&shared.app, &project.id, &cluster).await?;
            let limits = NewScope {
                script,
                allow_no_changes,
                prefix,
                plan,
                latest,
                max_expires,
                max_copies,
            };
            (
                Role::Admin,
                Some(copy_tokens::new_scope(&shared.app, &body.name, &source, limits).await?),
            )
        }
        _ => {
            return Err(Error::invalid(
                "role",
                "a token needs either a role or a cluster to copy, but not both",
            )
            .into());
        }
    };
    let copies_left_behind = match &scope {
        Some(scope) => copy_tokens::copies_left_behind(&shared.app, scope).await?,
        None => vec![],
    };
    let new = NewToken {
        name: body.name,
        role,
        project: Some(project.id),
        expires_days: body.expires,
        made_by,
    };
    let (row, secret) = tokens::create_with_scope(&shared.app, new, scope).await?;
    caller.on("token", row.id.as_str(), &row.name);
    let created = dto::TokenCreated {
        id: row.id.to_string(),
        token: secret.reveal().into(),
        copies_left_behind,
    };
    Ok((StatusCode::CREATED, Json(created)).into_response())
}

pub(crate) async fn revoke(
    State(shared): State<ApiState>,
    Extension(caller): Extension<Caller>,
    Path(id): Path<String>,
) -> Answer {
    // The text is not repeated: it may be a token instead of an ID.
    let missing = || {
        let list = ActionKind::ShowTokens.action().short();
        let message = format!("there is no API token with this ID; {list} shows all tokens");
        Error::new(ErrorKind::NotFound, ErrorCode::NotFound, message).with_action(list)
    };
    let id = TokenId::parse(&id).ok_or_else(missing)?;
    let all = tokens::list(&shared.app).await?;
    let row = all.iter().find(|token| token.id == id && can_see(&caller, token));
    let row = row.ok_or_else(missing)?;
    caller.on("token", row.id.as_str(), &row.name);
    // The newest one is in the file `admin.token`, which the command line on the first host needs.
    let newest = all.iter().rfind(|token| token.is_administrator && token.revoked_at.is_none());
    if newest.is_some_and(|token| token.id == id) {
        return Err(Error::conflict(
            ErrorCode::LastAdmin,
            "this is the administrator's current token; delete the file admin.token, restart \
             `mainstay up` to get a new one, and then revoke this one",
        )
        .into());
    }
    tokens::revoke(&shared.app, &id).await?;
    Ok(StatusCode::NO_CONTENT.into_response())
}
