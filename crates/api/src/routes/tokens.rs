//! API tokens.

use crate::{
    auth::{self, Caller},
    body::{Json as Body, Query},
    problem::Answer,
    routes::answers::part,
    shared::ApiState,
    views,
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
            projects,
            tokens::{self, NewToken},
        },
    },
    services::people::sso,
};
use mainstay_model::{ActionKind, Error, ErrorCode, ErrorKind, Role, TokenId};
use mainstay_store::tokens::TokenRow;

/// An owner sees and revokes the tokens of the own project, an administrator all tokens.
fn sees(c: &Caller, row: &TokenRow) -> bool {
    c.actor.administrator || (!row.is_administrator && row.project.as_ref() == Some(&c.project.id))
}

pub(crate) async fn list(
    State(s): State<ApiState>,
    Extension(c): Extension<Caller>,
    q: Query,
) -> Answer {
    let rows = tokens::list(&s.app).await?;
    let projects = projects::list(&s.app).await?;
    let items =
        rows.into_iter().filter(|r| sees(&c, r)).map(|row| views::token(row, &projects)).collect();
    Ok(part(&q, items, |t: &dto::Token| &t.id)?.into_response())
}

pub(crate) async fn create(
    State(s): State<ApiState>,
    Extension(c): Extension<Caller>,
    Body(b): Body<dto::CreateToken>,
) -> Answer {
    let project = match &b.project {
        Some(name) => {
            auth::seen(&s.app, &c.actor, name).await.map_err(|e| e.with_field("project"))?
        }
        None => c.project.clone(),
    };
    // The role in the project of the request does not apply to another project.
    if !c.actor.role_in(&project.id).is_some_and(|role| role.covers(Role::Owner)) {
        return Err(Error::forbidden(format!(
            "this requires the role owner in project {}",
            project.name
        ))
        .into());
    }
    let made_by = sso::token_creator(&s.app, &c.actor).await?;
    let (role, scope) = match (b.role, b.copies) {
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
            let source = clusters::resolve(&s.app, &project.id, &cluster).await?;
            let limits = NewScope {
                script,
                allow_no_changes,
                prefix,
                plan,
                latest,
                max_expires,
                max_copies,
            };
            (Role::Admin, Some(copy_tokens::new_scope(&s.app, &b.name, &source, limits).await?))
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
        Some(scope) => copy_tokens::copies_left_behind(&s.app, scope).await?,
        None => vec![],
    };
    let new = NewToken {
        name: b.name,
        role,
        project: Some(project.id),
        expires_days: b.expires,
        made_by,
    };
    let (row, secret) = tokens::create_with_scope(&s.app, new, scope).await?;
    c.on("token", row.id.as_str(), &row.name);
    let created = dto::TokenCreated {
        id: row.id.to_string(),
        token: secret.reveal().into(),
        copies_left_behind,
    };
    Ok((StatusCode::CREATED, Json(created)).into_response())
}

pub(crate) async fn revoke(
    State(s): State<ApiState>,
    Extension(c): Extension<Caller>,
    Path(id): Path<String>,
) -> Answer {
    // The text is not repeated: it may be a token instead of an ID.
    let missing = || {
        let list = ActionKind::ShowTokens.action().short();
        let why = format!("there is no API token with this ID; {list} shows all tokens");
        Error::new(ErrorKind::NotFound, ErrorCode::NotFound, why).with_action(list)
    };
    let id = TokenId::parse(&id).ok_or_else(missing)?;
    let row = tokens::list(&s.app)
        .await?
        .into_iter()
        .find(|r| r.id == id && sees(&c, r))
        .ok_or_else(missing)?;
    c.on("token", row.id.as_str(), &row.name);
    if row.is_administrator {
        return Err(Error::conflict(
            ErrorCode::LastAdmin,
            "to revoke the administrator's token, delete the file admin.token and restart `mainstay up`",
        )
        .into());
    }
    tokens::revoke(&s.app, &id).await?;
    Ok(StatusCode::NO_CONTENT.into_response())
}
