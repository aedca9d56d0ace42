//! Starts a trial for the check of a migration, and collects its result. A *trial* loads the
//! source's definitions into a scratch server, to find obstacles early.

use crate::{
    App,
    app::migration_trials::{PassedTrial, RunningTrial, TrialKey},
    plan::clusters::migration,
};
use futures::FutureExt;
use mainstay_model::{
    Error, Result,
    migration::{MigrationCheck, TRIAL_CHECK},
    node::Node,
};
use mainstay_rpc::verbs::TryDefinitions;
use std::time::Duration;
use tokio::time::Instant;

/// How long one request waits for a trial. Reverse proxies usually give up after a minute.
const MAX_WAIT: Duration = Duration::from_secs(40);
/// A result that nobody has collected for this long is outdated.
const MAX_AGE: Duration = Duration::from_secs(600);
/// A migration that starts later than this after a trial repeats it, as the source may have changed.
const MAX_AGE_AT_START: Duration = Duration::from_secs(10);

/// Returns the checks of the trial, or `None` if it is still running. A result is returned to
/// those that wait for it, and the next check starts a new trial.
pub(super) async fn result(
    app: &App,
    primary: &Node,
    verb: TryDefinitions,
) -> Result<Option<Vec<MigrationCheck>>> {
    let key = key(&verb);
    app.passed_trials.remove(&key.0);
    let is_current = |trial: &RunningTrial| match trial.clone().now_or_never() {
        Some((_, ended_at)) => ended_at.elapsed() < MAX_AGE,
        None => true,
    };
    let trial = match app.migration_trials.get(&key).filter(is_current) {
        Some(trial) => trial,
        None => {
            let trial = start(app, primary, verb)?;
            app.migration_trials.set(key.clone(), trial.clone());
            trial
        }
    };
    let Ok((outcome, ended_at)) = tokio::time::timeout(MAX_WAIT, trial).await else {
        return Ok(None);
    };
    app.migration_trials.remove(&key);
    if outcome.as_deref().is_ok_and(is_passed) {
        let (cluster, input) = key;
        app.passed_trials.set(cluster, (input, ended_at));
    }
    Ok(Some(outcome.unwrap_or_else(|e| {
        let detail = format!("the definitions could not be tried: {}", e.message);
        vec![MigrationCheck::stop(TRIAL_CHECK, detail, "remove the cause, and check again")]
    })))
}

/// Whether a check has just tried the same source with success, so that the migration need not try
/// it again. Each trial counts only once.
pub(super) fn take_passed(app: &App, verb: &TryDefinitions) -> bool {
    let (cluster, input) = key(verb);
    let passed = app.passed_trials.get(&cluster);
    app.passed_trials.remove(&cluster);
    let is_current =
        |(tried, ended_at): PassedTrial| tried == input && ended_at.elapsed() < MAX_AGE_AT_START;
    // The key does not tell one dump from another.
    verb.source.is_some() && passed.is_some_and(is_current)
}

fn key(verb: &TryDefinitions) -> TrialKey {
    let source = verb.source.as_ref().map(|s| (&s.host, s.port, &s.database, &s.user, &s.options));
    let input = format!("{source:?} {:?} {:?}", verb.options, verb.plan.settings);
    (verb.plan.cluster.clone(), migration::hash(&[&input], &[]))
}

/// Whether the trial ran and found no blocker. A check named `TRIAL_CHECK` means that it could not
/// run.
fn is_passed(checks: &[MigrationCheck]) -> bool {
    migration::require_no_blockers(checks).is_ok()
        && checks.iter().all(|check| check.name != TRIAL_CHECK)
}

fn start(app: &App, primary: &Node, verb: TryDefinitions) -> Result<RunningTrial> {
    let agent = app.agent.client(primary.host.as_ref())?;
    let task = tokio::spawn(async move { (agent.call(&verb).await, Instant::now()) });
    let ended =
        task.map(|ended| ended.unwrap_or_else(|e| (Err(Error::internal(e)), Instant::now())));
    Ok(ended.boxed().shared())
}

/// The check for a trial that has not ended. It stops clients that do not repeat the request.
pub(super) fn pending_check() -> MigrationCheck {
    MigrationCheck::stop(
        TRIAL_CHECK,
        "the definitions are still being tried in a scratch server",
        "repeat the check to get the result",
    )
}
