//! A test of single sign-on: a sign-in that creates no user and no session, and reports what the
//! provider says about the person.
//!
//! The test starts on the command line and ends in any browser, so the store keeps it, not a
//! cookie. There is one test at a time.

use crate::{
    App,
    requests::{
        call::Call,
        people::{sso_settings::redirect_uri, sso_sign_in::PENDING_SECONDS},
    },
    services::people::sso,
};
use mainstay_api_types as dto;
use mainstay_identity::oidc::{self, Authorization, Identity, IdentityProvider};
use mainstay_model::{
    ActionKind, Error, ErrorCode, ErrorKind, Result, Secret, Time,
    sso::{CHECK_SECONDS, CONFIRMATION_HOURS, SsoSettings},
};
use mainstay_operations::Tx;
use mainstay_store as store;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The dashboard tells a test from a sign-in by this start of the parameter `state`. A random state
/// has no dot.
const STATE_PREFIX: &str = "test.";

/// A test sign-in, from its start to its outcome.
#[derive(Debug, Serialize, Deserialize)]
struct Trial {
    id: String,
    /// Where the person signs in.
    url: String,
    expires_at: Time,
    /// `None` until the browser has come back.
    outcome: Option<Result<dto::SsoTestReport>>,
    authorization: Authorization,
    issuer: String,
}

/// Starts a test, which replaces the last one.
pub async fn start_sso_test(call: Call) -> Result<dto::SsoTest> {
    let app = &call.app;
    let (settings, provider) = sso::provider(app).await?;
    let (url, authorization) = provider.authorize(&redirect_uri(&call.base_url), STATE_PREFIX)?;
    let trial = Trial {
        id: Secret::generate(16, rand::random::<u8>).reveal().to_string(),
        url,
        expires_at: app.now().plus_seconds(PENDING_SECONDS),
        outcome: None,
        authorization,
        issuer: settings.issuer,
    };
    let mut tx = app.store.begin_write().await?;
    save(app, &mut tx, &trial).await?;
    store::commit(tx).await?;
    Ok(view(trial))
}

/// Returns the test with this ID. One that nobody has finished in time is returned as failed.
pub async fn show_sso_test(call: Call, id: String) -> Result<dto::SsoTest> {
    let app = &call.app;
    let last = load(app, &mut *app.store.read().await?).await?;
    let mut trial = last.filter(|trial| trial.id == id).ok_or_else(|| {
        let why = "there is no such test of single sign-on; a later one may have replaced it";
        Error::new(ErrorKind::NotFound, ErrorCode::NotFound, why)
    })?;
    if trial.outcome.is_none() && trial.expires_at <= app.now() {
        trial.outcome = Some(Err(Error::timed_out(format!(
            "no browser came back within {} minutes; check the redirect URI at the provider",
            PENDING_SECONDS / 60
        ))));
    }
    Ok(view(trial))
}

fn view(trial: Trial) -> dto::SsoTest {
    let (report, error) = match trial.outcome {
        None => (None, None),
        Some(Ok(report)) => (Some(report), None),
        Some(Err(e)) => (None, Some(e.message)),
    };
    dto::SsoTest { id: trial.id, url: trial.url, expires_at: trial.expires_at, report, error }
}

/// Ends the test when the browser comes back, and stores the outcome, also if the sign-in fails.
/// The browser learns nothing about the person.
pub async fn finish(app: &App, request: &dto::FinishSso) -> Result<()> {
    let dto::FinishSso { state, code, error } = request;
    let trial = open_trial(app, &mut *app.store.read().await?, state).await?;
    let outcome = match code {
        Some(code) => sign_in(app, &trial, code).await,
        None => Err(oidc::refused_by_provider(error.as_deref().unwrap_or("it sent no code"))),
    };
    let failure = outcome.as_ref().err().cloned();
    let mut tx = app.store.begin_write().await?;
    // Another test may have started while the provider was asked.
    let trial = open_trial(app, &mut tx, state).await?;
    save(app, &mut tx, &Trial { outcome: Some(outcome), ..trial }).await?;
    store::commit(tx).await?;
    failure.map_or(Ok(()), Err)
}

/// Exchanges the code for the person's identity, tries the refresh token, and reports on both.
async fn sign_in(app: &App, trial: &Trial, code: &Secret) -> Result<dto::SsoTestReport> {
    let (settings, provider) = sso::provider(app).await?;
    // The code of one provider is never sent to another one.
    if settings.issuer != trial.issuer {
        return Err(not_open());
    }
    let (identity, mut token) = provider.sign_in(&trial.authorization, code).await?;
    let refreshed = match &mut token {
        Some(token) => Some(refresh(&provider, &identity.subject, token).await),
        None => None,
    };
    let mut tx = app.store.begin_write().await?;
    let mut report = new_report(&mut tx, &settings, &identity).await?;
    if let Some(account) = sso::account_of_person(&mut tx, &settings.issuer, &identity).await? {
        report.user = Some(store::users::get(&mut tx, &account.user).await?.name);
        // The identity provider Dex revokes the user's stored refresh token at this sign-in, so the
        // new one replaces it.
        if let Some(token) = token.as_ref().filter(|_| account.confirmed_at.is_some()) {
            store::sso::put_refresh_token(&mut tx, app.store.sealer(), &account.user, token)
                .await?;
        }
    }
    store::commit(tx).await?;
    note_refresh(&mut report, &settings, refreshed);
    Ok(report)
}

/// Checks the person as the background task would. `token` becomes the newest refresh token.
async fn refresh(
    provider: &IdentityProvider,
    subject: &str,
    token: &mut Secret,
) -> Result<Identity> {
    let refused = || oidc::refused_by_provider("it does not accept its own new token");
    let reply = provider.refresh(token).await?.ok_or_else(refused)?;
    if let Some(newer) = reply.refresh_token() {
        *token = newer;
    }
    provider.refreshed_identity(subject, &reply).await?.ok_or_else(refused)
}

/// The report of the sign-in alone.
async fn new_report(
    tx: &mut Tx,
    settings: &SsoSettings,
    identity: &Identity,
) -> Result<dto::SsoTestReport> {
    let rights = settings.rights_of_groups(&identity.groups);
    let mut problems = Vec::new();
    if identity.omits_groups {
        problems.push(sso::GROUPS_OMITTED.to_string());
    } else if identity.groups.is_empty() {
        problems.push(format!(
            "the claim \"{}\" names no groups; have the provider send it, or choose another with \
             `mainstay sso set --groups-claim`",
            settings.groups_claim
        ));
    } else if rights.is_empty() {
        let map = ActionKind::MapSsoGroup.action();
        problems.push(format!("none of the groups has a role; give one with {map}"));
    }
    let mut roles = BTreeMap::new();
    for (project, role) in &rights.roles {
        let project = store::projects::get(tx, project).await?;
        roles.insert(project.name.to_string(), (*role).into());
    }
    Ok(dto::SsoTestReport {
        user: None,
        claims: identity.claims.clone(),
        groups: identity.groups.clone(),
        administrator: rights.administrator,
        roles,
        withdrawal_seconds: CONFIRMATION_HOURS * 3600,
        problems,
    })
}

/// Adds the result of the refresh to the report. `refreshed` is `None` if the provider issued no
/// refresh token.
fn note_refresh(
    report: &mut dto::SsoTestReport,
    settings: &SsoSettings,
    refreshed: Option<Result<Identity>>,
) {
    match refreshed {
        None => report.problems.push(format!(
            "the provider issued no refresh token, so access ends only {CONFIRMATION_HOURS} hours after each sign-in; allow the scope offline_access there, and request it with `mainstay sso set --scopes`"
        )),
        Some(Err(e)) => report.problems.push(format!(
            "the check with the refresh token failed, so the person would be signed out: {}",
            e.message
        )),
        Some(Ok(identity)) => {
            report.withdrawal_seconds = CHECK_SECONDS;
            let before = settings.rights_of_groups(&report.groups);
            if settings.rights_of_groups(&identity.groups) != before {
                let why = "the roles would change at the first check; have the provider send the same groups after a refresh";
                report.problems.push(why.into());
            }
        }
    }
}

/// The test that waits for the browser with this state.
async fn open_trial(app: &App, conn: &mut Tx, state: &str) -> Result<Trial> {
    let last = load(app, conn).await?;
    last.filter(|trial| trial.authorization.state == state)
        .filter(|trial| trial.outcome.is_none() && app.now() < trial.expires_at)
        .ok_or_else(not_open)
}

fn not_open() -> Error {
    let why = "this test has ended or was replaced; start another with `mainstay sso test`";
    Error::new(ErrorKind::Unauthenticated, ErrorCode::SsoStateInvalid, why)
}

/// Returns the last test. One that another release stored in an unreadable form counts as none.
async fn load(app: &App, conn: &mut Tx) -> Result<Option<Trial>> {
    let stored = store::sso::last_test(conn, app.store.sealer()).await?;
    Ok(stored.and_then(|stored| serde_json::from_str(stored.reveal()).ok()))
}

async fn save(app: &App, tx: &mut Tx, trial: &Trial) -> Result<()> {
    let stored = Secret::new(serde_json::to_string(trial).map_err(Error::internal)?);
    store::sso::put_test(tx, app.store.sealer(), &stored).await
}
