//! Every run of a background task goes through here, so that a panic ends that run only, and does
//! not go unnoticed.

use crate::{
    App,
    app::task_results::TaskResult,
    services::{monitoring::alerts, people::projects},
};
use futures::{FutureExt, future::BoxFuture};
use mainstay_model::{
    Error, Result, Time,
    alert::{AlertCondition, AlertKind},
};
use std::{panic::AssertUnwindSafe, time::Duration};
use tokio::{
    sync::Notify,
    time::{MissedTickBehavior, interval, sleep},
};
use tokio_util::sync::CancellationToken;

/// How long an alert lasts at least, so that somebody sees it although the next run succeeds.
const ALERT_SECONDS: f64 = 3600.0;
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
    let result = catch_panic(app, task, run).await;
    app.task_results.record_run(task, app.now(), result.is_ok());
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
