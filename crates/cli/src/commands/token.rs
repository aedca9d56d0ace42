//! `mainstay token …`

use crate::{
    args::{copy::TokenLimits, token::TokenVerb},
    exit::{Exit, Failure, Outcome},
    input,
    output::{Row, Show, card, local, note, or_dash, yes_no},
    session::Session,
};
use mainstay_api_types::{CopyLimits, CreateToken, Token, TokenCreated, routes};
use mainstay_model::role::Role;

pub(crate) async fn run(s: &Session, verb: TokenVerb) -> Outcome {
    match verb {
        TokenVerb::Create { name, role, expires, limits } => {
            create(s, name, role.as_deref().and_then(Role::parse), expires.flatten(), *limits)
                .await?
        }
        TokenVerb::List => s.show(&list(s).await?)?,
        TokenVerb::Revoke { id } => revoke(s, &find_id(s, id).await?).await?,
    }
    Ok(Exit::Done)
}

async fn create(
    s: &Session,
    name: String,
    role: Option<Role>,
    expires: Option<i64>,
    limits: TokenLimits,
) -> Outcome<()> {
    let TokenLimits {
        copies_of,
        script,
        allow_no_changes,
        prefix,
        plan,
        latest,
        max_expires,
        max_copies,
    } = limits;
    let would = match role {
        Some(role) => format!("create token {name} with the role {}", role.as_str()),
        None => format!(
            "create token {name} for masked copies of {}",
            copies_of.as_deref().unwrap_or_default()
        ),
    };
    let script = input::optional(script)?.unwrap_or_default();
    let copies = copies_of.map(|cluster| CopyLimits {
        cluster,
        script,
        allow_no_changes,
        prefix,
        plan,
        latest,
        max_expires,
        max_copies,
    });
    let body = CreateToken { name, role, copies, project: s.common.project.clone(), expires };
    if let Some(created) = s.at_once(routes::create_token(&body), &would).await? {
        s.show(&created)?;
        note("the token is shown only once; use it with MAINSTAY_TOKEN or --token");
        if !created.copies_left_behind.is_empty() {
            note(format!(
                "warning: the new token cannot see, replace or delete the copies that were masked with another script: {}; \
                 delete each with `mainstay cluster delete NAME`, or let them expire",
                created.copies_left_behind.join(", ")
            ));
        }
    }
    Ok(())
}

/// The server sends an administrator the tokens of all projects, so `--project` is applied here.
async fn list(s: &Session) -> Outcome<Vec<Token>> {
    let mut tokens = s.list(routes::list_tokens()).await?;
    if s.common.project.is_some() {
        tokens.retain(|token| {
            token.project == s.common.project || token.project_name == s.common.project
        });
    }
    Ok(tokens)
}

/// Revoked tokens do not count, nor do those outside `--project`. What is no token's name is left
/// for the server to judge.
async fn find_id(s: &Session, id_or_name: String) -> Outcome<String> {
    // Only IDs have an underscore.
    if id_or_name.contains('_') {
        return Ok(id_or_name);
    }
    let mut tokens = list(s).await?;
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

async fn revoke(s: &Session, id: &str) -> Outcome<()> {
    let ask = routes::revoke_token(id);
    if s.at_once(ask, &format!("revoke token {id}")).await?.is_none() {
        return Ok(());
    }
    if let Some(token) = s.list(routes::list_tokens()).await?.into_iter().find(|t| t.id == id) {
        s.show(&token)?;
    }
    note(format!("token {id} revoked"));
    Ok(())
}

fn rights(token: &Token) -> String {
    token.copies.as_ref().map_or_else(
        || token.role.as_str().into(),
        |limits| format!("copies of {}", limits.cluster),
    )
}

/// Older servers send only the ID.
fn project(token: &Token) -> String {
    token.project_name.as_deref().or(token.project.as_deref()).unwrap_or("all").into()
}

impl Row for Token {
    const NONE: &'static str = "no tokens";
    const HEADER: &'static [&'static str] =
        &["id", "name", "role", "project", "created", "expires", "last used", "revoked"];
    fn cells(&self) -> Vec<String> {
        vec![
            self.id.clone(),
            self.name.clone(),
            if self.administrator { "administrator".into() } else { rights(self) },
            project(self),
            local(self.created_at),
            or_dash(self.expires_at, local),
            or_dash(self.last_used_at, local),
            or_dash(self.revoked_at, local),
        ]
    }
}

impl Show for Token {
    fn people(&self) -> String {
        card(&[
            ("id", self.id.clone()),
            ("name", self.name.clone()),
            ("role", rights(self)),
            ("project", project(self)),
            ("administrator", yes_no(self.administrator)),
            ("expires", or_dash(self.expires_at, local)),
            ("revoked", or_dash(self.revoked_at, local)),
        ])
    }
}

impl Show for TokenCreated {
    fn people(&self) -> String {
        card(&[("id", self.id.clone()), ("token", self.token.clone())])
    }
}
