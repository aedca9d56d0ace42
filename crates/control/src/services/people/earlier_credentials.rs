//! Finds the creators of the tokens and links of earlier releases, which stored only a name for a
//! link, and no creator for a token that another token had created.

use crate::services::people::credentials::{self, Loss};
use mainstay_model::{OptionalExtension, ProjectId, Result, Role, Time, UserId, user::OneTimeLink};
use mainstay_operations::Tx;
use mainstay_store as store;
use mainstay_store::{
    Paging,
    audit::{AuditFilter, ObjectFilter},
    tokens::TokenRow,
};

const INFERRED_FLAG_KEY: &str = "credential_creators_inferred";

/// Stores the creators. It also revokes the tokens and links for which their creator no longer has
/// the rights, because that user was deleted or disabled, or is not an administrator.
pub async fn infer_once(tx: &mut Tx, now: Time) -> Result<()> {
    if store::kv::get(tx, INFERRED_FLAG_KEY).await?.is_some() {
        return Ok(());
    }
    // The oldest come first, so a token has its creator before those that it has created.
    for token in store::tokens::list(tx).await? {
        if token.made_by.is_none() {
            infer_for_token(tx, &token, now).await?;
        }
    }
    for link in store::links::list(tx, now).await? {
        if link.creator.is_none() {
            infer_for_link(tx, link).await?;
        }
    }
    for user in store::users::list(tx).await? {
        // The tokens of a linked account are only suspended while its groups give no role.
        let is_linked = store::sso::account(tx, &user.id).await?.is_some();
        if user.disabled_at.is_some() {
            credentials::end(tx, &user, &Loss::Everything, now).await?;
        } else if !user.administrator && !is_linked {
            credentials::end(tx, &user, &Loss::Administrator, now).await?;
        }
    }
    store::kv::put(tx, INFERRED_FLAG_KEY, "yes").await
}

/// The audit log has the name of the token that created this one. If its creator is not certain,
/// this token keeps working, as a script may depend on it.
async fn infer_for_token(tx: &mut Tx, token: &TokenRow, now: Time) -> Result<()> {
    let filter = AuditFilter {
        action: Some("createToken".into()),
        object: Some(ObjectFilter::Id(token.id.to_string())),
        ..AuditFilter::default()
    };
    let entries = store::audit::list(tx, &filter, &Paging::default()).await?.items;
    let Some(entry) = entries.first() else { return Ok(()) };
    let creators =
        token_creators(tx, &entry.actor, token.project.as_ref(), token.created_at).await?;
    let [Some(creator)] = creators.as_slice() else { return Ok(()) };
    store::tokens::set_made_by(tx, &token.id, creator).await?;
    if store::users::get(tx, creator).await.optional()?.is_none() {
        store::tokens::revoke(tx, &token.id, now).await?;
    }
    Ok(())
}

/// A link whose creator is not certain is deleted, as a new one is easy to send.
async fn infer_for_link(tx: &mut Tx, link: OneTimeLink) -> Result<()> {
    let creators = if let Some(name) = link.made_by.strip_prefix("user:") {
        let user = store::users::named(tx, name).await?;
        user.into_iter().map(|(user, _)| Some(user.id)).collect()
    } else if link.made_by.starts_with("token:") {
        token_creators(tx, &link.made_by, link.project.as_ref(), link.created_at).await?
    } else {
        return Ok(());
    };
    match creators.as_slice() {
        [creator] => {
            store::links::update(tx, &OneTimeLink { creator: creator.clone(), ..link }).await
        }
        _ => store::links::remove(tx, &link.id).await.map(drop),
    }
}

/// Returns the different creators of the tokens that could have acted under this name, as an owner
/// of the project at that time.
async fn token_creators(
    tx: &mut Tx,
    actor: &str,
    project: Option<&ProjectId>,
    at: Time,
) -> Result<Vec<Option<UserId>>> {
    let could_act = |token: &TokenRow| {
        let is_owner = token.role == Role::Owner && token.project.as_ref() == project;
        let mut ends = [token.revoked_at, token.expires_at].into_iter().flatten();
        actor.strip_prefix("token:") == Some(token.name.as_str())
            && (is_owner || token.is_administrator)
            && token.created_at < at
            && ends.all(|end| at <= end)
    };
    let tokens = store::tokens::list(tx).await?;
    let mut creators: Vec<Option<UserId>> =
        tokens.into_iter().filter(could_act).map(|token| token.made_by).collect();
    creators.sort();
    creators.dedup();
    Ok(creators)
}
