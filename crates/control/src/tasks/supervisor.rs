//! Every run of a background task goes through here, so that a panic ends that run only, and an
//! alert reports a task that panics, keeps failing or hangs.

use crate::{
    App,
    app::task_results::TaskResult,
    plan::monitoring::{
        alert_delays::{Delays, PendingAlerts},
        stalled_tasks::describe_stall,
    },
    services::{monitoring::alerts, people::projects},
};
use futures::{FutureExt, future::BoxFuture};
use mainstay_model::{
    Error, ErrorCode, Result, Time,
    alert::{AlertCondition, AlertKind},
};
use std::{collections::BTreeSet, panic::AssertUnwindSafe, time::Duration};
use tokio::{
    sync::Notify,
    time::{MissedTickBehavior, interval, sleep},
};
use tokio_util::sync::CancellationToken;

/// How long an alert lasts at least, so that somebody sees it although the next run succeeds.
const ALERT_SECONDS: f64 = 3600.0;
/// A stall has to show in two checks, as a jump of the clock makes every running task look stalled
/// for a moment. The alert outlasts a restart, until the task has had time to run.
const STALL_DELAYS: Delays = Delays { raise: 20.0, pause: 0.0, clear: 90.0 };
/// These tasks fail while a storage is unhealthy, which one of `STORAGE_ALERTS` reports already.
const STORAGE_TASKS: [&str; 5] = ["compare_storages", "expire", "expire_wal", "prune", "scrub"];
const STORAGE_ALERTS: [AlertKind; 2] = [AlertKind::StorageUnwell, AlertKind::BackupPartial];
/// Several operations often end together, and the transaction that woke a task has to be committed
/// first.
const WAKE_DELAY: Duration = Duration::from_secs(2);

type Run = for<'a> fn(&'a App) -> BoxFuture<'a, Result<()>>;

/// Runs `task` once, records its result, and logs an error. Returns `None` after an error or a
/// panic.
pub async fn run_supervised<T>(
    app: &App,
    task: &'static str,
    run: impl Future<Output = Result<T>>,
) -> Option<T> {
    let run = Box::pin(catch_panic(app, task, run));
    let result = app.task_results.record_run(task, || app.now(), run).await;
    result
        .inspect_err(|e| {
            tracing::warn!(
                inside = e.internal_detail,
                "the background task {task} failed and will be retried: {e}"
            )
        })
        .ok()
}

/// Runs `task` after each period, and soon after `signal`.
pub(super) async fn repeat(
    app: &App,
    task: &'static str,
    period: Duration,
    signal: &Notify,
    shutdown: CancellationToken,
    run: Run,
) {
    let mut tick = interval(period);
    tick.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        tokio::select! {
            () = shutdown.cancelled() => return,
            _ = tick.tick() => {}
            () = signal.notified() => if shutdown.run_until_cancelled(sleep(WAKE_DELAY)).await.is_none() {
                return;
            },
        }
        run_supervised(app, task, run(app)).await;
    }
}

/// Runs `work` for `task`, and turns a panic into an error. It raises the alert itself, as the task
/// that settles these alerts may be the one that panics.
pub async fn catch_panic<T>(
    app: &App,
    task: &'static str,
    work: impl Future<Output = Result<T>>,
) -> Result<T> {
    if let Ok(result) = AssertUnwindSafe(work).catch_unwind().await {
        return result;
    }
    app.task_results.record_panic(task, app.now());
    if let Ok(Err(e)) = AssertUnwindSafe(settle_alerts(app)).catch_unwind().await {
        tracing::warn!(
            inside = e.internal_detail,
            "the alert about the background task {task} is raised later: {e}"
        );
    }
    Err(Error::internal(format!("the background task {task} panicked")))
}

/// Raises and clears all alerts about background tasks.
pub(super) async fn check_tasks(app: &App, pending: &mut PendingAlerts) -> Result<()> {
    settle_alerts(app).await?;
    settle_stalls(app, pending).await
}

/// Keeps an alert open for each stalled task.
async fn settle_stalls(app: &App, pending: &mut PendingAlerts) -> Result<()> {
    let kind = AlertKind::TaskStalled;
    let project = projects::resolve(app, projects::DEFAULT).await?.id;
    let mut open = app.active_alerts().await?;
    let has_storage_alert = open.iter().any(|alert| STORAGE_ALERTS.contains(&alert.condition.kind));
    open.retain(|alert| alert.condition.kind == kind);
    let results = app.task_results.all();
    let mut tasks: BTreeSet<&str> = results.keys().copied().collect();
    tasks.extend(open.iter().map(|alert| alert.condition.object.as_str()));
    let now = app.now();
    let mut conditions = vec![];
    for task in tasks {
        let alert = open.iter().find(|alert| alert.condition.object == task);
        let result = results.get(task).cloned().unwrap_or_default();
        let is_reported =
            has_storage_alert && STORAGE_TASKS.contains(&task) || has_other_alert(app, &result);
        let failed = result.failed_runs.as_ref().filter(|_| !is_reported);
        let stall = describe_stall(task, result.progress.as_ref(), failed, now);
        // A task that has not succeeded yet may be stalled as it was before a restart.
        let has_succeeded = result.last_run.is_some_and(|(_, succeeded)| succeeded);
        let is_unknown = stall.is_none() && results.contains_key(task) && !has_succeeded;
        let is_stalled = (!is_unknown).then_some(stall.is_some());
        let raised_at = alert.map(|alert| alert.raised_at);
        if pending.alerting_since((kind, task), is_stalled, STALL_DELAYS, raised_at, now).is_some()
        {
            let object = ("task", task, task);
            let new = stall.map(|text| AlertCondition::for_object(&project, kind, object, text));
            conditions.extend(new.or(alert.map(|alert| alert.condition.clone())));
        }
    }
    alerts::settle(app, &[kind], &conditions).await
}

/// Whether the task's failures are reported as a panic, or as a host that does not answer.
fn has_other_alert(app: &App, result: &TaskResult) -> bool {
    let Some(failed) = &result.failed_runs else { return false };
    let is_host_silent =
        || app.agent.joined_hosts().iter().any(|entry| entry.last_seen.health_error.is_some());
    is_alarming(result, app.now())
        || failed.last_error.code == ErrorCode::AgentUnreachable && is_host_silent()
}

/// Keeps an alert open for each task that has panicked recently, or has not succeeded since.
pub async fn settle_alerts(app: &App) -> Result<()> {
    let project = projects::resolve(app, projects::DEFAULT).await?.id;
    let now = app.now();
    let condition = |task: &str| {
        let message = format!(
            "the background task {task} crashed and was started again; some of its work may not be done. This is a bug in Mainstay: \
             search its log for \"panicked\", and report it"
        );
        AlertCondition::for_object(&project, AlertKind::TaskCrashed, ("task", task, task), message)
    };
    let crashed = app.task_results.all().into_iter().filter(|(_, result)| is_alarming(result, now));
    alerts::settle(
        app,
        &[AlertKind::TaskCrashed],
        &crashed.map(|(task, _)| condition(task)).collect::<Vec<_>>(),
    )
    .await
}

fn is_alarming(result: &TaskResult, now: Time) -> bool {
    let has_recovered =
        |panic: Time| result.last_run.is_some_and(|(at, succeeded)| succeeded && at > panic);
    result
        .last_panic
        .is_some_and(|panic| now.seconds_since(panic) < ALERT_SECONDS || !has_recovered(panic))
}
