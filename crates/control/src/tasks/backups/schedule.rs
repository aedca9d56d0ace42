//! Starts scheduled backups.
//!
//! One transaction marks the run as used and submits its backup, so that a crash never causes two
//! backups or none. Only schedules that are due are read.

use crate::{
    App,
    plan::backups::schedule,
    requests::backups::{self, groups, schedules},
    tasks::supervisor::run_supervised,
};
use mainstay_model::{
    Error, ErrorKind, Message, OptionalExtension, Result, ScheduleId, Time,
    backup::BackupStatus,
    cluster::{Cluster, DesiredState},
    schedule::{OverlapPolicy, RunStatus, Schedule, ScheduleOwner, ScheduleRun},
};
use mainstay_operations::Tx;
use mainstay_store as store;
use std::{collections::HashSet, sync::Arc, time::Duration};
use tokio_util::sync::CancellationToken;

pub(crate) const NAME: &str = "schedule";
/// The longest pause between two checks, so that a changed clock is noticed.
const PERIOD: Duration = Duration::from_secs(30);
/// The shortest pause.
const MIN_PAUSE: Duration = Duration::from_millis(200);
/// How long a run that cannot start yet waits for the next attempt.
const RETRY_SECONDS: i64 = 30;
/// How many schedules are read at once.
const SCHEDULES_PER_READ: i64 = 200;
/// How many runs start in one transaction. Each transaction has to be written to disk, and at 3
/// a.m. there may be thousands of runs.
const RUNS_PER_TRANSACTION: usize = 50;

pub async fn run(app: Arc<App>, shutdown: CancellationToken) {
    loop {
        let wait = run_supervised(&app, NAME, tick(&app))
            .await
            .map_or(PERIOD, |next| pause_until(app.now(), next));
        tokio::select! {
            () = shutdown.cancelled() => return,
            () = tokio::time::sleep(wait) => {}
            // The change may not be committed yet.
            () = app.signals.schedules_changed.notified() => tokio::time::sleep(MIN_PAUSE).await,
        }
    }
}

fn pause_until(now: Time, next: Option<Time>) -> Duration {
    let seconds = next.map_or(PERIOD.as_secs_f64(), |at| at.seconds_since(now));
    Duration::from_secs_f64(seconds.clamp(MIN_PAUSE.as_secs_f64(), PERIOD.as_secs_f64()))
}

/// Starts everything that is due, and returns when the next run is due. An error in one schedule
/// does not affect the others. It also returns after a round that found only schedules which it had
/// handled before, so that one which stays due cannot keep the task from pausing or shutting down.
pub async fn tick(app: &App) -> Result<Option<Time>> {
    let mut handled: HashSet<ScheduleId> = HashSet::new();
    loop {
        let due_ids = {
            let mut conn = app.store.read().await?;
            store::schedules::due(&mut conn, app.now(), SCHEDULES_PER_READ).await?
        };
        for batch in due_ids.chunks(RUNS_PER_TRANSACTION) {
            let is_batch_started = run_together(app, batch).await.unwrap_or(false);
            if is_batch_started {
                continue;
            }
            for id in batch {
                if let Err(e) = run_alone(app, id).await {
                    tracing::warn!(
                        inside = e.internal_detail,
                        "schedule {id} could not run, retrying: {e}"
                    );
                    postpone(app, id, e.into()).await?;
                }
            }
        }
        if !due_ids.is_empty() {
            app.runner.wake();
        }
        let handled_before = handled.len();
        handled.extend(due_ids);
        if handled.len() == handled_before {
            return store::schedules::next_at(&mut *app.store.read().await?).await;
        }
    }
}

/// Starts several runs in one transaction. `false` if one of them has to wait or failed: then
/// nothing was written, and each has to be started alone.
async fn run_together(app: &App, ids: &[ScheduleId]) -> Result<bool> {
    let mut tx = app.store.begin_write().await?;
    for id in ids {
        match run_schedule(app, &mut tx, id).await? {
            ScheduleOutcome::Done => {}
            ScheduleOutcome::Blocked(_) => return Ok(false),
        }
    }
    store::commit(tx).await?;
    Ok(true)
}

/// The result for one schedule.
enum ScheduleOutcome {
    Done,
    /// The cluster is in use, or the previous backup is still running. Nothing was written.
    Blocked(Message),
}

async fn run_alone(app: &App, id: &ScheduleId) -> Result<()> {
    let mut tx = app.store.begin_write().await?;
    match run_schedule(app, &mut tx, id).await? {
        ScheduleOutcome::Done => store::commit(tx).await,
        ScheduleOutcome::Blocked(reason) => {
            drop(tx);
            postpone(app, id, reason).await
        }
    }
}

/// Records the schedule's missed runs, starts the one that is due, and sets its next time. After
/// `Blocked`, the caller must roll the transaction back.
async fn run_schedule(app: &App, tx: &mut Tx, id: &ScheduleId) -> Result<ScheduleOutcome> {
    let Some(mut schedule) = store::schedules::get(tx, id).await.optional()? else {
        return Ok(ScheduleOutcome::Done);
    };
    let now = app.now();
    let decision = schedule::decide(now, &schedule, schedules::timing_rules(app))?;
    for (scheduled_at, why) in decision.missed {
        tracing::warn!(
            "schedule {} of {} missed its run of {scheduled_at}: {why}",
            schedule.name,
            schedule.owner
        );
        store::schedules::claim(
            tx,
            &run_record(&schedule, scheduled_at, RunStatus::Missed, Some(why), now),
        )
        .await?;
    }
    if let Some(scheduled_at) = decision.run
        && let Some(reason) = start_run(app, tx, &schedule, scheduled_at).await?
    {
        return Ok(ScheduleOutcome::Blocked(reason));
    }
    schedule.done_until = decision.done_until;
    schedule.next_at = decision.next_at;
    schedule.waiting = None;
    store::schedules::update(tx, &schedule).await?;
    Ok(ScheduleOutcome::Done)
}

fn run_record(
    schedule: &Schedule,
    scheduled_at: Time,
    status: RunStatus,
    reason: Option<String>,
    now: Time,
) -> ScheduleRun {
    ScheduleRun {
        schedule: schedule.id.clone(),
        scheduled_at,
        status,
        reason,
        backup: None,
        group_backup: None,
        recorded_at: now,
    }
}

/// Why a run cannot start.
enum Obstacle {
    Skip(String),
    Wait(String),
}

/// Starts the backup, or records why the run is skipped. Returns a reason if the run has to wait;
/// the transaction must be rolled back then.
async fn start_run(
    app: &App,
    tx: &mut Tx,
    schedule: &Schedule,
    scheduled_at: Time,
) -> Result<Option<Message>> {
    let obstacle = match find_obstacle(app, tx, schedule).await? {
        Some(Obstacle::Wait(why)) => return Ok(Some(why.into())),
        Some(Obstacle::Skip(why)) => Some(why),
        None => None,
    };
    let status = if obstacle.is_some() { RunStatus::Skipped } else { RunStatus::Started };
    let mut run = run_record(schedule, scheduled_at, status, obstacle, app.now());
    // `claim` records the run, and returns `false` if this time was used already.
    if !store::schedules::claim(tx, &run).await? || status == RunStatus::Skipped {
        return Ok(None);
    }
    match start_backup(app, tx, schedule, &mut run).await {
        Ok(()) => {}
        Err(e) if e.kind == ErrorKind::Conflict => return Ok(Some(e.into())),
        Err(e) => return Err(e),
    }
    store::schedules::set_run(tx, &run).await?;
    Ok(None)
}

/// Starts the backup of a cluster, or those of all members of a group.
async fn start_backup(
    app: &App,
    tx: &mut Tx,
    schedule: &Schedule,
    run: &mut ScheduleRun,
) -> Result<()> {
    match &schedule.owner {
        ScheduleOwner::Cluster { cluster, .. } => {
            let cluster = store::clusters::get(tx, cluster).await?;
            run.backup = Some(backups::begin_scheduled(app, tx, &cluster, schedule).await?);
        }
        ScheduleOwner::Group { group, .. } => {
            run.group_backup = Some(groups::begin_scheduled(app, tx, group, schedule).await?)
        }
    }
    Ok(())
}

/// Starts the schedule's last run again if its backup has failed. Returns `false` if the caller has
/// to try again later. A schedule that stops nodes is never repeated outside its times.
pub(super) async fn repeat_failed_run(app: &App, id: &ScheduleId) -> Result<bool> {
    let mut tx = app.store.begin_write().await?;
    let schedule = store::schedules::get(&mut tx, id).await.optional()?;
    let Some(schedule) = schedule.filter(|schedule| schedule.enabled && !schedule.stop_nodes)
    else {
        return Ok(true);
    };
    let Some(mut run) = store::schedules::last_started(&mut tx, id).await? else { return Ok(true) };
    if schedules::backup_status(&mut tx, &run).await? != Some(BackupStatus::Failed)
        || find_obstacle(app, &mut tx, &schedule).await?.is_some()
    {
        return Ok(true);
    }
    match start_backup(app, &mut tx, &schedule, &mut run).await {
        Err(e) if e.kind == ErrorKind::Conflict => return Ok(false),
        begun => begun?,
    }
    store::schedules::set_run(&mut tx, &run).await?;
    store::commit(tx).await?;
    app.runner.wake();
    Ok(true)
}

/// Returns why a run is skipped or has to wait.
async fn find_obstacle(app: &App, tx: &mut Tx, schedule: &Schedule) -> Result<Option<Obstacle>> {
    if let Some(why) = unavailable_owner(app, tx, &schedule.owner).await? {
        return Ok(Some(Obstacle::Skip(why)));
    }
    for id in &schedule.storages {
        match store::storages::get(tx, id).await {
            Err(e) if e.kind == ErrorKind::NotFound => {
                return Ok(Some(Obstacle::Skip(format!(
                    "storage {id} was removed; change the storages of the schedule"
                ))));
            }
            result => result.map(drop)?,
        }
    }
    let Some(last_run) = store::schedules::last_started(tx, &schedule.id).await? else {
        return Ok(None);
    };
    let is_running = schedules::backup_status(tx, &last_run).await? == Some(BackupStatus::Running);
    let id = last_run
        .backup
        .map(|b| b.to_string())
        .or(last_run.group_backup.map(|b| b.to_string()))
        .unwrap_or_default();
    let why = format!("its previous backup {id} was still running");
    let obstacle = match schedule.overlap {
        OverlapPolicy::Skip => Obstacle::Skip(why),
        OverlapPolicy::Queue => Obstacle::Wait(why),
    };
    Ok(is_running.then_some(obstacle))
}

/// Returns why no backup is possible if the cluster, or a member of the group, is not supposed to
/// run or has no data yet.
async fn unavailable_owner(
    app: &App,
    tx: &mut Tx,
    owner: &ScheduleOwner,
) -> Result<Option<String>> {
    let unavailability = |cluster: &Cluster| match cluster.desired_state {
        DesiredState::Running => cluster
            .primary
            .as_ref()
            .filter(|node| app.observed(node).missing)
            .map(|_| "has no data until a backup is restored"),
        DesiredState::Stopped => Some("is stopped"),
        DesiredState::Deleted => Some("is deleted"),
    };
    match owner {
        ScheduleOwner::Cluster { cluster, .. } => {
            Ok(unavailability(&store::clusters::get(tx, cluster).await?)
                .map(|state| format!("the cluster {state}")))
        }
        ScheduleOwner::Group { group, .. } => {
            for member in store::groups::get(tx, group).await?.members {
                let cluster = store::clusters::get(tx, &member).await?;
                if let Some(state) = unavailability(&cluster) {
                    return Ok(Some(format!(
                        "member {} {state}; start it, or remove it from the group",
                        cluster.name
                    )));
                }
            }
            Ok(None)
        }
    }
}

/// Keeps the run due, and tries it again soon.
async fn postpone(app: &App, id: &ScheduleId, why: Message) -> Result<()> {
    let mut tx = app.store.begin_write().await?;
    match store::schedules::get(&mut tx, id).await {
        Ok(mut schedule) if schedule.enabled => {
            schedule.next_at = Some(app.now().plus_seconds(RETRY_SECONDS));
            schedule.waiting = Some(why.text);
            schedule.waiting_actions = why.actions;
            // `done_until` may be in the future after the clock was set back.
            schedule.done_until = schedule.done_until.min(app.now());
            store::schedules::update(&mut tx, &schedule).await?;
            store::commit(tx).await
        }
        Ok(_) => Ok(()),
        Err(Error { kind: ErrorKind::NotFound, .. }) => Ok(()),
        Err(e) => Err(e),
    }
}
