//! Disaster recovery rehearsals while Mainstay is running: their schedule and reports. The process
//! that hosts the control plane runs them.
//!
//! A report's *appendix* lists the object locks and who has access. It is stored under its own key.

pub mod appendix;
mod cluster_access;
mod locks;
mod people;

use crate::{
    Actor, App,
    ops::backups::restore_test::Scope,
    plan::{backups::offsite::FIRST_BACKUP_SECONDS, storages::location},
    requests::{
        backups::start_restore_test_with, call::Call, restores::disaster, storages::contents,
    },
    services::{
        backups::{self, offsite, restore_tests::new_test_record, self_backup},
        monitoring::alerts,
        people::projects,
    },
};
use mainstay_api_types as dto;
use mainstay_model::{
    ActionKind, BackupId, Error, ErrorCode, Message, OptionalExtension, Result, Time,
    alert::{AlertCondition, AlertKind},
    rehearsal::{Rehearsal, RehearsalResult, Rehearsals, RehearsedCluster},
    restore_test::{REPLAY_CHECK, RestoreTestOutcome, RestoreTestRecord},
    time_input,
};
use mainstay_operations::Tx;
use mainstay_store::{self as store, Paging};

const STORE_KEY: &str = "rehearsals";
/// With the ID of a rehearsal, the key of its appendix.
const APPENDIX_PREFIX: &str = "rehearsal_appendix/";
/// Has the `requested_at` of the last rehearsal that was repeated after an interruption.
const REPEATED_KEY: &str = "rehearsal_repeated";
const REPORTS_KEPT: usize = 24;
const MAX_DAYS: u32 = 366;

async fn read(conn: &mut Tx) -> Result<Rehearsals> {
    store::kv::get(conn, STORE_KEY).await?.map_or(Ok(Rehearsals::default()), |json| {
        serde_json::from_str(&json).map_err(Error::internal)
    })
}

/// Changes the stored rehearsals in one transaction, and returns them. Nothing is saved if `change`
/// fails.
async fn change(
    app: &App,
    change: impl FnOnce(&mut Rehearsals) -> Result<()>,
) -> Result<Rehearsals> {
    let mut tx = app.store.begin_write().await?;
    let mut rehearsals = read(&mut tx).await?;
    change(&mut rehearsals)?;
    store::kv::put(
        &mut tx,
        STORE_KEY,
        &serde_json::to_string(&rehearsals).map_err(Error::internal)?,
    )
    .await?;
    store::commit(tx).await.map(|()| rehearsals)
}

pub async fn list(app: &App) -> Result<Rehearsals> {
    read(&mut *app.store.read().await?).await
}

pub async fn list_rehearsals(call: Call) -> Result<Rehearsals> {
    list(&call.app).await
}

pub async fn show_rehearsal_report(call: Call, id: String) -> Result<dto::RehearsalReport> {
    let report = get(&call.app, &id).await?;
    let started_at = report.started_at.format_utc();
    let day = started_at.split(' ').next().unwrap_or_default();
    Ok(dto::RehearsalReport {
        file_name: format!("rehearsal-{day}.md"),
        markdown: report.to_markdown(),
    })
}

/// Returns the report with this ID, or the newest one for `latest`, with its appendix.
pub async fn get(app: &App, id: &str) -> Result<Rehearsal> {
    let is_meant =
        |report: &Rehearsal| mainstay_model::restore::is_latest(id) || report.id.as_str() == id;
    let report =
        list(app).await?.items.into_iter().find(is_meant).ok_or_else(|| {
            Error::no_such_id("rehearsal", id, ActionKind::ShowRehearsals.action())
        })?;
    let appendix = app.stored_value(&appendix_key(&report)).await?;
    Ok(Rehearsal { appendix, ..report })
}

fn appendix_key(report: &Rehearsal) -> String {
    format!("{APPENDIX_PREFIX}{}", report.id)
}

/// Stores the locks and the access as they are now, which is newer than the backup that the
/// rehearsal has seen. Deletes the appendices of reports that are no longer kept.
async fn save_appendix(app: &App, report: &Rehearsal) -> Result<()> {
    let text = appendix::render(&app.store, appendix::Source::Live(app), app.now()).await;
    let mut tx = app.store.begin_write().await?;
    let kept: Vec<String> = read(&mut tx).await?.items.iter().map(appendix_key).collect();
    for key in store::kv::keys(&mut tx, APPENDIX_PREFIX).await? {
        if !kept.contains(&key) {
            store::kv::delete(&mut tx, &key).await?;
        }
    }
    store::kv::put(&mut tx, &appendix_key(report), &text).await?;
    store::commit(tx).await
}

async fn require_offsite_storage(app: &App) -> Result<()> {
    if self_backup::all_storages(app).await?.iter().any(location::is_offsite) {
        return Ok(());
    }
    let add = ActionKind::AddStorage.action();
    let why = format!(
        "a rehearsal recovers from off-site storages, and the project default has none; add one \
         with {add}"
    );
    Err(Error::conflict(ErrorCode::NoBackups, why).with_action(add))
}

/// Requests a rehearsal, which begins within seconds, or after the first backups of new clusters.
/// Fails if one is requested or running already.
pub async fn start_rehearsal(call: Call) -> Result<Rehearsals> {
    let app = &call.app;
    require_offsite_storage(app).await?;
    change(app, |rehearsals| match rehearsals.requested_at.replace(app.now()) {
        Some(at) => {
            let list = ActionKind::ShowRehearsals.action();
            let why = format!("a rehearsal has been running since {at}; see {list}");
            Err(Error::conflict(ErrorCode::Locked, why).with_action(list))
        }
        None => Ok(()),
    })
    .await
}

/// Schedules a rehearsal every `every_days` days; `None` ends the schedule. Without `first_at`, the
/// first rehearsal begins at once.
pub async fn schedule_rehearsals(
    call: Call,
    request: dto::SetRehearsalSchedule,
) -> Result<Rehearsals> {
    let app = &call.app;
    let every_days = request.every_days;
    let parsed = request.first_at.map(|text| time_input::parse(&text, app.now(), None));
    let parsed = parsed.transpose().map_err(|e| e.with_field("first_at"))?;
    let first_at = parsed.map(|at| Time::from(at.timestamp()));
    if every_days.is_some_and(|days| !(1..=MAX_DAYS).contains(&days)) {
        return Err(Error::invalid(
            "every_days",
            format!("a rehearsal can be repeated every 1 to {MAX_DAYS} days"),
        ));
    }
    // A minute of tolerance lets a client send its current time.
    if first_at.is_some_and(|at| at < app.now().plus_seconds(-60)) {
        return Err(Error::invalid("first_at", "the time of the first rehearsal is in the past"));
    }
    if every_days.is_some() {
        require_offsite_storage(app).await?;
    }
    change(app, |rehearsals| {
        rehearsals.every_days = every_days;
        rehearsals.next_at = every_days.map(|_| first_at.unwrap_or(app.now()));
        Ok(())
    })
    .await
}

/// Whether a cluster's first off-site backup is still to come, without which a rehearsal fails.
async fn expects_first_backups(app: &App) -> Result<bool> {
    let clusters = store::clusters::all_alive(&mut *app.store.read().await?).await?;
    let assessments = offsite::assess(app, &Vec::from_iter(&clusters)).await?;
    Ok(clusters.iter().any(|cluster| {
        let assessment = assessments.get(&cluster.id);
        assessment.is_some_and(|assessment| assessment.expects_first_backup(cluster, app.now()))
    }))
}

/// Returns whether a rehearsal is requested or due. If so, it records that rehearsal as running,
/// and moves the schedule on.
pub async fn begin_if_due(app: &App) -> Result<bool> {
    let current = list(app).await?;
    let now = app.now();
    let scheduled_at = current.next_at.filter(|at| *at <= now);
    let Some(due_at) = current.requested_at.or(scheduled_at) else { return Ok(false) };
    // New clusters must not delay a rehearsal without limit.
    let may_wait = now.seconds_since(due_at).abs() < FIRST_BACKUP_SECONDS;
    if may_wait && expects_first_backups(app).await? {
        return Ok(false);
    }
    change(app, |rehearsals| {
        rehearsals.next_at = rehearsals
            .next_at
            .zip(rehearsals.every_days)
            .map(|(at, days)| next_after(at, days, now));
        rehearsals.requested_at = rehearsals.requested_at.or(Some(now));
        rehearsals.started_at = Some(now);
        Ok(())
    })
    .await
    .map(|_| true)
}

/// Lets an interrupted rehearsal begin again, and returns whether it does. It does so only once, as
/// it may be what has stopped Mainstay.
pub async fn repeat_interrupted(app: &App) -> Result<bool> {
    let mut tx = app.store.begin_write().await?;
    let rehearsals = Rehearsals { started_at: None, ..read(&mut tx).await? };
    if store::kv::get_json(&mut tx, REPEATED_KEY).await? == rehearsals.requested_at {
        return Ok(false);
    }
    store::kv::put_json(&mut tx, REPEATED_KEY, &rehearsals.requested_at).await?;
    store::kv::put_json(&mut tx, STORE_KEY, &rehearsals).await?;
    store::commit(tx).await.map(|()| true)
}

/// Returns the first time of the schedule after `now`. Rehearsals keep their time of day, and
/// missed ones are not made up for.
fn next_after(planned: Time, days: u32, now: Time) -> Time {
    let mut times =
        std::iter::successors(Some(planned), |at| Some(at.plus_days(days.max(1).into())));
    times.find(|at| *at > now).unwrap_or(planned)
}

/// Fails the report if no saved kit is current, and adds a failure for each cluster that Mainstay's
/// own backup lacks. The rehearsal cannot know either: it saw only that backup, with a kit that was
/// made for it.
async fn add_what_is_missing(app: &App, report: &mut Rehearsal) -> Result<()> {
    if !offsite::is_kit_current(app).await? {
        let save = ActionKind::SaveControlPlaneKit.action().with_args("FILE");
        report.error = Some(format!(
            "no saved kit has the key and the login that this rehearsal used; run {save}"
        ));
        report.error_actions = vec![save];
    }
    let mut conn = app.store.read().await?;
    for cluster in store::clusters::all_alive(&mut conn).await? {
        let project = store::projects::get(&mut conn, &cluster.project).await?.name.to_string();
        let is_listed = report
            .clusters
            .iter()
            .any(|listed| listed.project == project && listed.cluster == cluster.name.as_str());
        if !is_listed
            && cluster.created_at < report.started_at
            && cluster.setup.copy.is_none()
            && !cluster.setup.attached
            && !cluster.is_system()
        {
            let back_up = ActionKind::BackUpControlPlane.action();
            let why = format!("Mainstay's own off-site backup does not know it yet; run {back_up}");
            report.clusters.push(RehearsedCluster {
                reason: Some(why),
                reason_actions: vec![back_up],
                ..disaster::rehearse::failed_result(project, &cluster)
            });
        }
    }
    report.passed = report.failure().is_none();
    Ok(())
}

/// Compares the off-site storages with the records, so that the off-site restore points do not
/// promise what the rehearsal could not find.
async fn compare_offsite_storages(app: &App) -> Result<()> {
    let mut rows = app.all_storages().await?;
    rows.retain(|row| location::is_offsite(row) && contents::is_comparable(row));
    for row in &rows {
        contents::compare(app, row).await?;
    }
    Ok(())
}

/// Records a restore test for each cluster that has passed and has none yet. Later rehearsals record
/// none, so that they neither overrule a failed test nor put off the next one.
async fn record_first_restore_tests(app: &App, report: &Rehearsal) -> Result<()> {
    let one_row = Paging { limit: 1, ..Paging::default() };
    let mut tx = app.store.begin_write().await?;
    for row in report.clusters.iter().filter(|row| row.result == RehearsalResult::Passed) {
        let Some(id) = row.backup.as_deref().and_then(BackupId::parse) else { continue };
        let Some(backup) = store::backups::get(&mut tx, &id).await.optional()? else { continue };
        let earlier = store::restore_test_results::list(&mut tx, &backup.cluster, &one_row).await?;
        if earlier.items.is_empty() {
            let test = new_test_record(app, &backup, RestoreTestOutcome::Passed, row.seconds, None);
            let test = RestoreTestRecord { checks: row.checks.clone(), ..test };
            store::restore_test_results::insert(&mut tx, &test).await?;
        }
    }
    store::commit(tx).await
}

/// Repeats each replay that has failed, to record its gap. A rehearsal changes only its own copy of
/// the records.
async fn repeat_failed_replays(app: &App, report: &Rehearsal) -> Result<()> {
    for row in &report.clusters {
        let has_failed =
            row.checks.iter().any(|check| check.name == REPLAY_CHECK && check.failed());
        let id = row.backup.as_deref().and_then(BackupId::parse);
        let Some(id) = id.filter(|_| has_failed) else { continue };
        let backup = backups::get(app, &id).await?;
        start_restore_test_with(app, &Actor::mainstay(), &backup, Scope::Wal, None).await?;
    }
    Ok(())
}

/// Stores the report, and raises or clears the alert.
pub async fn record(app: &App, mut report: Rehearsal) -> Result<()> {
    if let Err(e) = compare_offsite_storages(app).await {
        tracing::warn!(
            inside = e.internal_detail,
            "the storages could not be compared after the rehearsal: {e}"
        );
    }
    if report.error.is_none() {
        add_what_is_missing(app, &mut report).await?;
    }
    // Errors of the next two calls are only logged. If they kept the report from being stored, the
    // rehearsal would stay requested and run again.
    if let Err(e) = record_first_restore_tests(app, &report).await {
        tracing::warn!(
            inside = e.internal_detail,
            "the rehearsal could not be recorded as a restore test: {e}"
        );
    }
    if let Err(e) = repeat_failed_replays(app, &report).await {
        tracing::warn!(inside = e.internal_detail, "the rehearsal's replay was not repeated: {e}");
    }
    let project = projects::resolve(app, projects::DEFAULT).await?.id;
    let condition = report.failure().map(|why| {
        let show = ActionKind::ShowRehearsal.target(&report.id);
        let sentence = format!(
            "the rehearsal of the disaster recovery failed: {why}. See {show}. This alert ends when \
             `mainstay rehearsal run` passes"
        );
        let sentence = Message::quoting(sentence, &report.error_actions).with_action(show);
        AlertCondition::for_object(
            &project,
            AlertKind::RehearsalFailed,
            ("control_plane", "rehearsal", "Mainstay"),
            sentence,
        )
    });
    save_appendix(app, &report).await?;
    change(app, |rehearsals| {
        rehearsals.requested_at = None;
        rehearsals.started_at = None;
        rehearsals.items.insert(0, report);
        rehearsals.items.truncate(REPORTS_KEPT);
        Ok(())
    })
    .await?;
    alerts::settle(app, &[AlertKind::RehearsalFailed], &Vec::from_iter(condition)).await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_next_rehearsal_keeps_the_time_of_day() {
        let planned = Time(0).plus_seconds(3600);
        assert_eq!(next_after(planned, 7, planned), planned.plus_days(7));
        assert_eq!(next_after(planned, 7, planned.plus_days(15)), planned.plus_days(21));
        assert_eq!(
            next_after(planned, 7, Time(0)),
            planned,
            "a rehearsal by request leaves the schedule alone"
        );
    }
}
