//! `mainstay token …`

use crate::{
    args::{copy::TokenLimits, token::TokenVerb},
    exit::{Failure, Outcome},
    input,
    output::{Row, Show, card, local_time, note, or_dash, yes_no},
    session::Session,
};
use mainstay_api_types::{CopyLimits, CreateToken, Token, TokenCreated, routes};
use mainstay_model::role::Role;

pub(crate) async fn run(session: &Session, verb: TokenVerb) -> Outcome<()> {
    match verb {
        TokenVerb::Create { name, role, expires, limits } => {
            create(session, name, role.as_deref().and_then(Role::parse), expires.flatten(), *limits)
                .await
        }
        TokenVerb::List => session.show(&list(session).await?),
        TokenVerb::Revoke { id } => revoke(session, &find_id(session, id).await?).await,
    }
}

async fn create(
    session: &Session,
    name: String,
    role: Option<Role>,
    expires: Option<i64>,
    limits: TokenLimits,
) -> Outcome<()> {
    let action = match role {
        Some(role) => format!("create token {name} with the role {}", role.as_str()),
        None => format!(
            "create token {name} for masked copies of {}",
            limits.copies_of.as_deref().unwrap_or_default()
        ),
    };
    let script = input::read_optional(limits.script)?.unwrap_or_default();
    let copies = limits.copies_of.map(|cluster| CopyLimits {
        cluster,
        script,
        allow_no_changes: limits.allow_no_changes,
        prefix: limits.prefix,
        plan: limits.plan,
        latest: limits.latest,
        max_expires: limits.max_expires,
        max_copies: limits.max_copies,
    });
    let body = CreateToken { name, role, copies, project: session.common.project.clone(), expires };
    let created = session.send_or_plan(routes::create_token(&body), &action).await?;
    session.show(&created)?;
    note("the token is shown only once; use it with MAINSTAY_TOKEN or --token");
    if !created.copies_left_behind.is_empty() {
        note(format!(
            "warning: the new token cannot see, replace or delete the copies that were masked with another script: {}; \
                 delete each with `mainstay cluster delete NAME`, or let them expire",
            created.copies_left_behind.join(", ")
        ));
    }
    Ok(())
}

/// Lists the tokens. The server sends an administrator those of all projects, so `--project` is
/// applied here.
async fn list(session: &Session) -> Outcome<Vec<Token>> {
    let mut tokens = session.list(routes::list_tokens()).await?;
    if session.common.project.is_some() {
        tokens.retain(|token| {
            token.project == session.common.project || token.project_name == session.common.project
        });
    }
    Ok(tokens)
}

/// Returns the ID of the token with this name, among those in `--project` that are not revoked. Any
/// other text is returned unchanged, for the server to check.
async fn find_id(session: &Session, id_or_name: String) -> Outcome<String> {
    // Only IDs have an underscore.
    if id_or_name.contains('_') {
        return Ok(id_or_name);
    }
    let mut tokens = list(session).await?;
    tokens.retain(|token| token.name == id_or_name && token.revoked_at.is_none());
    if tokens.len() > 1 {
        let ids: Vec<&str> = tokens.iter().map(|token| token.id.as_str()).collect();
        return Err(Failure::usage(format!(
            "several tokens are named {id_or_name}; use one of their IDs: {}",
            ids.join(", ")
        )));
    }
    Ok(tokens.pop().map_or(id_or_name, |token| token.id))
}

async fn revoke(session: &Session, id: &str) -> Outcome<()> {
    let request = routes::revoke_token(id);
    session.send_or_plan(request, &format!("revoke token {id}")).await?;
    if let Some(token) =
        session.list(routes::list_tokens()).await?.into_iter().find(|token| token.id == id)
    {
        session.show(&token)?;
    }
    note(format!("token {id} revoked"));
    Ok(())
}

/// Names the token's role, or the cluster whose copies it is limited to.
fn rights(token: &Token) -> String {
    token.copies.as_ref().map_or_else(
        || token.role.text(Role::as_str).into(),
        |limits| format!("copies of {}", limits.cluster),
    )
}

fn project(token: &Token) -> String {
    token.project_name.as_deref().unwrap_or("all").into()
}

fn creator(token: &Token) -> String {
    token.made_by.as_deref().unwrap_or("-").into()
}

impl Row for Token {
    const EMPTY_MESSAGE: &'static str = "no tokens";
    const HEADER: &'static [&'static str] = &[
        "id",
        "name",
        "role",
        "project",
        "created",
        "created by",
        "expires",
        "last used",
        "revoked",
    ];
    fn cells(&self) -> Vec<String> {
        vec![
            self.id.clone(),
            self.name.clone(),
            if self.administrator { "administrator".into() } else { rights(self) },
            project(self),
            local_time(self.created_at),
            creator(self),
            or_dash(self.expires_at, local_time),
            or_dash(self.last_used_at, local_time),
            if self.suspended { "suspended".into() } else { or_dash(self.revoked_at, local_time) },
        ]
    }
}

impl Show for Token {
    fn to_text(&self) -> String {
        card(&[
            ("id", self.id.clone()),
            ("name", self.name.clone()),
            ("role", rights(self)),
            ("project", project(self)),
            ("administrator", yes_no(self.administrator)),
            ("created by", creator(self)),
            ("expires", or_dash(self.expires_at, local_time)),
            ("revoked", or_dash(self.revoked_at, local_time)),
        ])
    }
}

impl Show for TokenCreated {
    fn to_text(&self) -> String {
        card(&[("id", self.id.clone()), ("token", self.token.clone())])
    }
}
