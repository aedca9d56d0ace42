//! Asks the identity provider about each linked account, so that a changed group or a disabled
//! person counts without a new sign-in.

use crate::{App, services::people::sso};
use futures::StreamExt;
use mainstay_identity::oidc::IdentityProvider;
use mainstay_model::{Error, Result, Secret, UserId, sso::LinkedAccount};
use mainstay_operations::Tx;
use mainstay_store as store;

const AT_ONCE: usize = 8;

/// One account that fails does not keep the others from being checked.
pub async fn all(app: &App) -> Result<()> {
    let accounts = store::sso::accounts(&mut *app.store.read().await?).await?;
    let users: Vec<UserId> = accounts
        .into_iter()
        .filter(|account| account.confirmed_at.is_some())
        .map(|account| account.user)
        .collect();
    if users.is_empty() {
        return Ok(());
    }
    let provider = sso::provider(app).await.map(|(_, provider)| provider);
    let checks: Vec<_> = users.iter().map(|user| check(app, &provider, user)).collect();
    let results: Vec<Result<()>> =
        futures::stream::iter(checks).buffer_unordered(AT_ONCE).collect().await;
    results.into_iter().collect()
}

async fn check(app: &App, provider: &Result<IdentityProvider>, user: &UserId) -> Result<()> {
    let result = match provider {
        Ok(provider) => refresh(app, provider, user).await,
        Err(e) => Err(e.clone()),
    };
    if let Err(e) = &result {
        note_problem(app, user, e).await?;
    }
    result
}

async fn refresh(app: &App, provider: &IdentityProvider, user: &UserId) -> Result<()> {
    let token =
        store::sso::refresh_token(&mut *app.store.read().await?, app.store.sealer(), user).await?;
    let Some(token) = token else { return Ok(()) };
    let reply = provider.refresh(&token).await?;
    let mut tx = app.store.begin_write().await?;
    let Some(account) = account_with_token(app, &mut tx, user, &token).await? else {
        return Ok(());
    };
    let Some(reply) = reply else {
        let why = "the identity provider no longer confirms the user, who is disabled there or whose session there has ended";
        sso::suspend(&mut tx, &account, why, app.now()).await?;
        return store::commit(tx).await;
    };
    // The old token may be spent, so the new one is stored before anything else can fail.
    let token = reply.refresh_token().unwrap_or(token);
    store::sso::put_refresh_token(&mut tx, app.store.sealer(), user, &token).await?;
    store::commit(tx).await?;
    let identity = provider.refreshed_identity(&account.subject, &reply).await?;
    let mut tx = app.store.begin_write().await?;
    let Some(account) = account_with_token(app, &mut tx, user, &token).await? else {
        return Ok(());
    };
    sso::confirm(&mut tx, &account, identity.groups, app.now()).await?;
    store::commit(tx).await
}

/// `None` if the user has meanwhile signed in again, or was suspended or unlinked. The provider's
/// answer is outdated then.
async fn account_with_token(
    app: &App,
    tx: &mut Tx,
    user: &UserId,
    token: &Secret,
) -> Result<Option<LinkedAccount>> {
    let stored = store::sso::refresh_token(tx, app.store.sealer(), user).await?;
    if stored.as_ref() == Some(token) { store::sso::account(tx, user).await } else { Ok(None) }
}

/// The account's last confirmation counts until it expires.
async fn note_problem(app: &App, user: &UserId, e: &Error) -> Result<()> {
    let mut tx = app.store.begin_write().await?;
    let account = store::sso::account(&mut tx, user).await?;
    let Some(account) = account.filter(|account| account.confirmed_at.is_some()) else {
        return Ok(());
    };
    store::sso::put_account(
        &mut tx,
        &LinkedAccount { problem: Some(e.message.clone()), ..account },
    )
    .await?;
    store::commit(tx).await
}
