//! Asks the identity provider about each linked account, so that a changed group or a disabled
//! person counts without a new sign-in.

use crate::{App, services::people::sso};
use futures::StreamExt;
use mainstay_identity::oidc::{self, IdentityProvider};
use mainstay_model::{
    Error, Result, Secret, UserId,
    sso::{GRACE_SECONDS, LinkedAccount},
};
use mainstay_operations::Tx;
use mainstay_store as store;

/// How many accounts are checked at the same time.
const AT_ONCE: usize = 8;
const WITHDRAWN: &str = "the identity provider no longer confirms the user, who is disabled there \
    or whose session there has ended";

/// The likely cause of a failed check.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Cause {
    /// The provider works for nobody, so the last confirmation counts until it expires.
    Outage,
    /// The person may have left: Dex, for one, reports that only as a server error.
    Person,
}

/// Checks all accounts that are not suspended, and returns the first error. One account that fails
/// does not keep the others from being checked.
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
    let provider = match sso::provider(app).await {
        Ok((_, provider)) => provider,
        Err(e) => {
            for user in &users {
                note_failure(app, user, &e, Cause::Outage).await?;
            }
            return Err(e);
        }
    };
    let checks: Vec<_> = users.iter().map(|user| refresh(app, &provider, user)).collect();
    let results: Vec<Result<bool>> =
        futures::stream::iter(checks).buffered(AT_ONCE).collect().await;
    let cause = cause_of_failures(&results);
    for (user, result) in users.iter().zip(&results) {
        if let Err(e) = result {
            note_failure(app, user, e, cause).await?;
        }
    }
    results.into_iter().try_for_each(|result| result.map(drop))
}

/// Assumes an outage if no check succeeded, and several failed or the provider refused Mainstay as
/// a client. Any other single failure proves no outage, even if there is only one account.
fn cause_of_failures(results: &[Result<bool>]) -> Cause {
    let has_answered = results.iter().any(|result| matches!(result, Ok(true)));
    let failures: Vec<&Error> = results.iter().filter_map(|result| result.as_ref().err()).collect();
    let is_general = failures.len() > 1 || failures.iter().copied().any(oidc::is_client_refused);
    if is_general && !has_answered { Cause::Outage } else { Cause::Person }
}

/// Returns whether the provider was asked, which needs a refresh token.
async fn refresh(app: &App, provider: &IdentityProvider, user: &UserId) -> Result<bool> {
    let token =
        store::sso::refresh_token(&mut *app.store.read().await?, app.store.sealer(), user).await?;
    let Some(token) = token else { return Ok(false) };
    refresh_with(app, provider, user, token).await?;
    Ok(true)
}

/// Redeems the refresh token, and stores the user's current groups. Suspends the account if the
/// provider no longer confirms the user.
async fn refresh_with(
    app: &App,
    provider: &IdentityProvider,
    user: &UserId,
    token: Secret,
) -> Result<()> {
    let reply = provider.refresh(&token).await?;
    let mut tx = app.store.begin_write().await?;
    let Some(account) = account_with_token(app, &mut tx, user, &token).await? else {
        return Ok(());
    };
    let Some(reply) = reply else {
        sso::suspend(&mut tx, &account, WITHDRAWN, app.now()).await?;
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
    if let Some(identity) = identity {
        sso::confirm(&mut tx, &account, &identity, app.now()).await?;
    } else {
        sso::suspend(&mut tx, &account, WITHDRAWN, app.now()).await?;
    }
    store::commit(tx).await
}

/// Returns the user's account if `token` is still its refresh token. Otherwise the user has signed
/// in again, or was suspended or unlinked, and the provider's answer is outdated.
async fn account_with_token(
    app: &App,
    tx: &mut Tx,
    user: &UserId,
    token: &Secret,
) -> Result<Option<LinkedAccount>> {
    let stored = store::sso::refresh_token(tx, app.store.sealer(), user).await?;
    if stored.as_ref() == Some(token) { store::sso::account(tx, user).await } else { Ok(None) }
}

/// Starts the grace period of a person who may have left, and suspends the account after it.
async fn note_failure(app: &App, user: &UserId, e: &Error, cause: Cause) -> Result<()> {
    let now = app.now();
    let mut tx = app.store.begin_write().await?;
    let account = store::sso::account(&mut tx, user).await?;
    let Some(mut account) = account.filter(|account| account.confirmed_at.is_some()) else {
        return Ok(());
    };
    if cause == Cause::Person {
        let grace_until = *account.grace_until.get_or_insert(now.plus_seconds(GRACE_SECONDS));
        if grace_until <= now {
            let why = format!(
                "the checks of this user have failed for {} minutes, so the user must sign in again: {}",
                GRACE_SECONDS / 60,
                e.message
            );
            sso::suspend(&mut tx, &account, &why, now).await?;
            return store::commit(tx).await;
        }
    }
    account.problem = Some(e.message.clone());
    store::sso::put_account(&mut tx, &account).await?;
    store::commit(tx).await
}
