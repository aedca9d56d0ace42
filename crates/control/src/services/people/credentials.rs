//! API tokens, links and host tokens work only while their creator has the right that they need.
//!
//! The creator is the user who made one, directly or through any number of tokens. Each use checks
//! the creator's rights, because those from an identity provider also end by themselves. Whoever
//! takes a right away in Mainstay calls [`end`], so that nothing works again if the right returns.

use crate::{
    Actor,
    services::{hosts::host_tokens, people::sso},
};
use mainstay_model::{
    AuditEntry, OptionalExtension, ProjectId, Result, Role, Time, TokenId, UserId,
    sso::UserRights,
    user::{OneTimeLink, User, lookup_key},
};
use mainstay_operations::Tx;
use mainstay_store as store;
use mainstay_store::tokens::TokenRow;
use serde_json::json;

/// The rights that a user loses.
#[derive(Debug, Clone)]
pub enum Loss {
    /// The roles in the project that are higher than `kept`, or all of them.
    Role { project: ProjectId, kept: Option<Role> },
    /// The rights of an administrator. The roles in projects stay.
    Administrator,
    /// The user is disabled or deleted.
    Everything,
}

/// What ends with a [`Loss`].
#[derive(Debug)]
pub(crate) struct Ending {
    pub tokens: Vec<TokenRow>,
    /// The links that the user has created, and those with which the user could return.
    pub links: Vec<OneTimeLink>,
    /// Whether the user's host tokens end.
    pub has_host_tokens: bool,
}

/// Returns the creator of all that this actor creates. It is `None` for the administrator's token,
/// and for the tokens that come from it.
pub async fn creator(conn: &mut Tx, actor: &Actor) -> Result<Option<UserId>> {
    if let Some(person) = &actor.signed_in {
        return Ok(Some(person.user_id().clone()));
    }
    let Some(id) = &actor.token else { return Ok(None) };
    Ok(find_token(conn, id).await?.and_then(|token| token.made_by))
}

pub(crate) async fn find_token(conn: &mut Tx, id: &TokenId) -> Result<Option<TokenRow>> {
    Ok(store::tokens::list(conn).await?.into_iter().find(|token| &token.id == id))
}

/// Returns the creator's current rights. What no user has created depends on nobody's rights.
pub(crate) async fn creator_rights(
    conn: &mut Tx,
    creator: Option<&UserId>,
    now: Time,
) -> Result<UserRights> {
    let Some(id) = creator else {
        return Ok(UserRights { administrator: true, ..UserRights::default() });
    };
    let user = store::users::get(conn, id).await.optional()?;
    let Some(user) = user.filter(|user| user.disabled_at.is_none()) else {
        return Ok(UserRights::default());
    };
    Ok(sso::current_rights(conn, &user, now).await?.unwrap_or_default())
}

/// Whether the token can be used now.
pub async fn token_works(conn: &mut Tx, token: &TokenRow, now: Time) -> Result<bool> {
    if !token.is_valid(now) {
        return Ok(false);
    }
    let rights = creator_rights(conn, token.made_by.as_ref(), now).await?;
    Ok(covers_token(&rights, token))
}

/// Whether a link that has not expired can be used now.
pub async fn link_works(conn: &mut Tx, link: &OneTimeLink, now: Time) -> Result<bool> {
    if let Some(id) = &link.token {
        let token = find_token(conn, id).await?;
        if !token.is_some_and(|token| token.is_valid(now)) {
            return Ok(false);
        }
    }
    let rights = creator_rights(conn, link.creator.as_ref(), now).await?;
    Ok(covers_link(&rights, link))
}

/// Returns the link with this hash, if it can be used now.
pub(crate) async fn working_link(
    conn: &mut Tx,
    hash: &str,
    now: Time,
) -> Result<Option<OneTimeLink>> {
    let Some(link) = store::links::by_hash(conn, hash, now).await? else { return Ok(None) };
    let works = link_works(conn, &link, now).await?;
    Ok(works.then_some(link))
}

fn covers_token(rights: &UserRights, token: &TokenRow) -> bool {
    match &token.project {
        Some(project) if !token.is_administrator => rights.covers(project, token.role),
        _ => rights.administrator,
    }
}

/// Owners create invitations, and administrators create all other links.
fn covers_link(rights: &UserRights, link: &OneTimeLink) -> bool {
    match &link.project {
        Some(project) => rights.covers(project, Role::Owner),
        None => rights.administrator,
    }
}

impl Loss {
    /// Whether the loss applies to something of the project `owner`. `None` stands for something
    /// that belongs to no project.
    pub(crate) fn concerns(&self, owner: Option<&ProjectId>) -> bool {
        match self {
            Loss::Role { project, .. } => owner == Some(project),
            Loss::Administrator | Loss::Everything => true,
        }
    }

    /// Returns the rights that the user keeps where the loss [applies](Self::concerns).
    pub(crate) async fn kept_rights(&self, conn: &mut Tx, user: &User) -> Result<UserRights> {
        match self {
            Loss::Role { project, kept } => {
                let roles = kept.iter().map(|role| (project.clone(), *role)).collect();
                Ok(UserRights { administrator: false, roles })
            }
            Loss::Administrator => {
                let account = store::sso::account(conn, &user.id).await?;
                let user = User { administrator: false, ..user.clone() };
                sso::rights_with(conn, &user, account.as_ref()).await
            }
            Loss::Everything => Ok(UserRights::default()),
        }
    }

    /// Whether the link would give the user back what is lost, whoever has created it.
    fn is_undone_by(&self, link: &OneTimeLink, user: &User) -> bool {
        let has_address = link.email.as_deref().map(lookup_key) == Some(lookup_key(&user.email));
        match self {
            Loss::Role { kept, .. } => has_address && link.role > *kept,
            Loss::Administrator => false,
            Loss::Everything => has_address || link.user.as_ref() == Some(&user.id),
        }
    }
}

/// Returns what [`end`] would end.
pub(crate) async fn ending(conn: &mut Tx, user: &User, loss: &Loss, now: Time) -> Result<Ending> {
    let kept = loss.kept_rights(conn, user).await?;
    let id = Some(&user.id);
    let mut tokens = store::tokens::list(conn).await?;
    tokens.retain(|token| {
        let is_lost = token.made_by.as_ref() == id && !covers_token(&kept, token);
        is_lost && token.is_valid(now) && loss.concerns(token.project.as_ref())
    });
    let mut links = store::links::list(conn, now).await?;
    links.retain(|link| {
        let is_lost = link.creator.as_ref() == id && !covers_link(&kept, link);
        (is_lost || loss.is_undone_by(link, user)) && loss.concerns(link.project.as_ref())
    });
    let for_hosts = host_tokens::load_unexpired(conn, now).await?;
    let has_created_one = for_hosts.iter().any(|token| token.creator.as_ref() == id);
    let has_host_tokens = has_created_one && loss.concerns(None) && !kept.administrator;
    Ok(Ending { tokens, links, has_host_tokens })
}

/// Revokes the tokens and links that end with the loss. Call it in the transaction that takes the
/// rights away.
pub(crate) async fn end(tx: &mut Tx, user: &User, loss: &Loss, now: Time) -> Result<()> {
    let Ending { tokens, links, has_host_tokens } = ending(tx, user, loss, now).await?;
    let detail = json!({ "message": format!("user {} has lost the rights for it", user.name) });
    for token in tokens {
        store::tokens::revoke(tx, &token.id, now).await?;
        let entry = AuditEntry::new(now, "revokeToken", detail.clone());
        let entry = entry.with_object("token", token.id.as_str(), &token.name);
        store::audit::append(tx, &AuditEntry { project: token.project, ..entry }).await?;
    }
    for link in links {
        store::links::remove(tx, &link.id).await?;
        let (action, kind) = match link.project {
            Some(_) => ("withdrawInvitation", "invitation"),
            None => ("revokePasswordLink", "link"),
        };
        let entry = AuditEntry::new(now, action, detail.clone());
        let email = link.email.unwrap_or_default();
        let entry = entry.with_object(kind, link.id.as_str(), &email);
        store::audit::append(tx, &AuditEntry { project: link.project, ..entry }).await?;
    }
    if has_host_tokens {
        let mut for_hosts = host_tokens::load_unexpired(tx, now).await?;
        for_hosts.retain(|token| token.creator.as_ref() != Some(&user.id));
        host_tokens::save_all(tx, &for_hosts).await?;
    }
    Ok(())
}
