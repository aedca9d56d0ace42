//! API tokens: shown once, kept as a hash.

use crate::{
    Actor, App,
    services::people::{administrator_tokens, credentials},
};
use mainstay_model::{
    Error, ErrorCode, ErrorKind, Name, ProjectId, Result, Secret, TokenId, UserId,
    cluster_copy::CopyScope, role::Role,
};
use mainstay_store as store;
use mainstay_store::tokens::TokenRow;
use sha2::{Digest, Sha256};
use std::net::IpAddr;

/// Lets users and scanners for leaked secrets recognize a token.
const PREFIX: &str = "mst_";
/// The prefix of a limited token, which may only work with copies of clusters.
const LIMITED_PREFIX: &str = "mst_copies_";
/// The name of the token in the data directory's file.
pub(crate) const ADMINISTRATOR_TOKEN_NAME: &str = "administrator";

pub fn hash(token: &str) -> String {
    hex::encode(Sha256::digest(token.as_bytes()))
}

/// Returns the hash under which a token is stored. That of a limited token has a prefix, so that an
/// older control plane on the same store does not find the token, whose limits it would ignore.
fn stored_hash(token: &str) -> String {
    if token.starts_with(LIMITED_PREFIX) { format!("copies:{}", hash(token)) } else { hash(token) }
}

#[derive(Debug, Clone)]
pub struct NewToken {
    pub name: String,
    pub role: Role,
    pub project: Option<ProjectId>,
    pub expires_days: Option<i64>,
    /// The user who created it, directly or through a token.
    pub made_by: Option<UserId>,
}

pub async fn create(app: &App, new: NewToken) -> Result<(TokenRow, Secret)> {
    create_with_scope(app, new, None).await
}

/// Creates a token, and returns its row and its secret. With `copies`, it is a limited token.
pub async fn create_with_scope(
    app: &App,
    new: NewToken,
    copies: Option<CopyScope>,
) -> Result<(TokenRow, Secret)> {
    let name = Name::parse(&new.name)?;
    if name.as_str() == ADMINISTRATOR_TOKEN_NAME {
        let why = "this name belongs to the token in the file admin.token; choose another name";
        return Err(Error::invalid("name", why));
    }
    if new.expires_days.is_some_and(|d| !(1..=3650).contains(&d)) {
        return Err(Error::invalid("expires", "a token can expire after 1 to 3650 days"));
    }
    let secret = generate_secret(if copies.is_some() { LIMITED_PREFIX } else { PREFIX });
    let row = TokenRow {
        id: TokenId::new(),
        name: name.as_str().into(),
        project: new.project,
        role: new.role,
        is_administrator: false,
        hash: stored_hash(secret.reveal()),
        created_at: app.now(),
        expires_at: new.expires_days.map(|d| app.now().plus_days(d)),
        last_used_at: None,
        revoked_at: None,
        made_by: new.made_by,
        copies,
    };
    let mut tx = app.store.begin_write().await?;
    store::tokens::insert(&mut tx, &row).await?;
    store::commit(tx).await?;
    Ok((row, secret))
}

/// Returns the prefix followed by 43 random characters, which are about 250 bits.
pub(crate) fn generate_secret(prefix: &str) -> Secret {
    Secret::new(format!("{prefix}{}", Secret::generate(43, rand::random::<u8>).reveal()))
}

/// Creates the administrator's token and returns it, or returns `None` if `existing`, the content
/// of its file, is a valid one. The file may have been lost, or belong to another installation.
pub async fn ensure_administrator(app: &App, existing: Option<&str>) -> Result<Option<Secret>> {
    if let Some(token) = existing
        && let Ok(Actor { administrator: true, token: Some(id), .. }) =
            authenticate(app, token, None).await
    {
        let recorded = administrator_tokens::current(&mut *app.store.read().await?).await?;
        if recorded.as_ref() != Some(&id) {
            let mut tx = app.store.begin_write().await?;
            administrator_tokens::set_current(&mut tx, &id).await?;
            store::commit(tx).await?;
        }
        return Ok(None);
    }
    let secret = generate_secret(PREFIX);
    let row = TokenRow {
        id: TokenId::new(),
        name: ADMINISTRATOR_TOKEN_NAME.into(),
        project: None,
        role: Role::Owner,
        is_administrator: true,
        hash: hash(secret.reveal()),
        created_at: app.now(),
        expires_at: None,
        last_used_at: None,
        revoked_at: None,
        made_by: None,
        copies: None,
    };
    let mut tx = app.store.begin_write().await?;
    store::tokens::insert(&mut tx, &row).await?;
    administrator_tokens::set_current(&mut tx, &row.id).await?;
    store::commit(tx).await?;
    Ok(Some(secret))
}

/// Returns the actor for a valid token. The token is looked up by its hash, so that the time does
/// not depend on how much of it is right.
pub async fn authenticate(app: &App, token: &str, client_ip: Option<IpAddr>) -> Result<Actor> {
    let refused = || {
        Error::new(
            ErrorKind::Unauthenticated,
            ErrorCode::Unauthenticated,
            "the token is unknown, revoked or expired",
        )
    };
    let mut conn = app.store.read().await?;
    let row = store::tokens::by_hash(&mut conn, &stored_hash(token)).await?.ok_or_else(refused)?;
    if row.revoked_at.is_some() || row.expires_at.is_some_and(|t| t <= app.now()) {
        return Err(refused());
    }
    if !credentials::token_works(&mut conn, &row, app.now()).await? {
        let why = "the token is suspended: its creator no longer has its role, or must sign in at \
                   the identity provider again";
        return Err(Error::new(ErrorKind::Unauthenticated, ErrorCode::Unauthenticated, why));
    }
    Ok(Actor {
        name: format!("token:{}", row.name),
        token: Some(row.id),
        administrator: row.is_administrator,
        project: row.project,
        // For a limited token, the stored role is only what its creator must have. The token itself
        // does not get that role.
        role: if row.copies.is_some() { Role::Viewer } else { row.role },
        client_ip,
        signed_in: None,
        copy_scope: row.copies.map(Box::new),
        allows_data_loss: false,
    })
}

/// Revokes the token, and the one-time links (such as invitations) that were created with it. The
/// tokens that it has created stay with their creator, so that a token can create its own
/// replacement.
pub async fn revoke(app: &App, id: &TokenId) -> Result<()> {
    let mut tx = app.store.begin_write().await?;
    store::tokens::revoke(&mut tx, id, app.now()).await?;
    for link in store::links::list(&mut tx, app.now()).await? {
        if link.token.as_ref() == Some(id) {
            store::links::remove(&mut tx, &link.id).await?;
        }
    }
    store::commit(tx).await
}
