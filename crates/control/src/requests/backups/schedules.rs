//! Schedules: create, change, preview, pause, delete and list them, and give a new or restored
//! cluster its first ones. A task starts the backups.
//!
//! After a change of the times, runs that were due by the old times are not made up for. Existing
//! backups are not affected.

use crate::{
    App,
    plan::backups::{count_forecast, schedule},
    requests::{
        backups::groups,
        call::{Call, Reply, etag},
        text_fields::stored_text,
    },
    services::{
        backups::{cluster_storages, cold, copies, group_backups},
        clusters,
    },
};
use jiff::tz::TimeZone;
use mainstay_api_types::{self as dto, SetSchedule};
use mainstay_model::{
    BackupId, ClusterId, Error, ErrorCode, Name, OptionalExtension, ProjectId, Result, ScheduleId,
    StorageId, Time,
    backup::BackupStatus,
    cluster::Cluster,
    retention::{Gfs, Retention},
    schedule::{OverlapPolicy, Schedule, ScheduleOwner, ScheduleRun, Timing},
};
use mainstay_operations::Tx;
use mainstay_store as store;
use std::collections::{BTreeMap, BTreeSet};

/// The default name, also that of a new cluster's schedule.
pub const DEFAULT_NAME: &str = "default";
/// The default time and retention of backups.
pub const DEFAULT_HOUR: u8 = 3;
pub const DEFAULT_DAYS_KEPT: i64 = 7;
/// The most schedules of a cluster.
const MAX_SCHEDULES: usize = 20;
/// How many upcoming and past runs are shown.
const NEXT_RUNS_SHOWN: usize = 5;
const LAST_RUNS_SHOWN: i64 = 10;

pub(crate) fn timing_rules(app: &App) -> schedule::Rules {
    schedule::Rules {
        catch_up_seconds: app.options.schedule_catch_up_seconds,
        jitter_seconds: app.options.schedule_jitter_seconds,
    }
}

/// The time zone of the server's machine; UTC if it has none.
pub fn machine_zone() -> String {
    let zone = TimeZone::try_system().ok();
    let name =
        zone.as_ref().and_then(TimeZone::iana_name).filter(|n| schedule::find_time_zone(n).is_ok());
    // Debian's name for UTC.
    name.filter(|n| *n != "Etc/UTC").unwrap_or("UTC").into()
}

/// The schedule of a new cluster.
pub fn default_timing() -> Timing {
    Timing {
        days: Timing::every_day(),
        hours: [DEFAULT_HOUR].into(),
        off_hour_times: BTreeSet::new(),
        time_zone: machine_zone(),
    }
}

/// Returns the schedule that a new cluster would get, and the names of its storages. Nothing is
/// saved.
pub(crate) async fn plan_first_schedule(
    app: &App,
    cluster: &Cluster,
    request: SetSchedule,
) -> Result<(Schedule, Vec<String>)> {
    // This transaction is never committed.
    let mut tx = app.store.begin_write().await?;
    let usual = cluster_storages::load_ids(&mut tx, cluster)
        .await?
        .iter()
        .map(ToString::to_string)
        .collect();
    let request = SetSchedule { storages: request.storages.or(Some(usual)), ..request };
    let (schedule, _) =
        apply_request(app, &mut tx, &cluster.project, cluster.into(), request).await?;
    drop(tx);
    let storages = view(app, &schedule).await?.storages;
    Ok((schedule, storages))
}

/// Inserts the schedule of a new cluster, in the transaction that creates the cluster. It also
/// gives the cluster its list of storages.
pub(crate) async fn insert_first(
    app: &App,
    tx: &mut Tx,
    cluster: &Cluster,
    request: SetSchedule,
) -> Result<()> {
    assign_storages(tx, cluster, request.storages.as_deref()).await?;
    let (schedule, _) = apply_request(app, tx, &cluster.project, cluster.into(), request).await?;
    store::schedules::insert(tx, &schedule).await
}

/// Gives a new cluster the default list of storages, unless it has one. `of_schedule` are the
/// storages that the request names for its schedule. The data of a copy comes from its source, so a
/// copy gets no list and uses `local`.
async fn assign_storages(
    tx: &mut Tx,
    cluster: &Cluster,
    of_schedule: Option<&[String]>,
) -> Result<()> {
    let mut row = store::clusters::get(tx, &cluster.id).await?;
    if row.setup.copy.is_some() {
        row.setup.storages.clear();
    } else if row.setup.storages.is_empty() {
        row.setup.storages =
            cluster_storages::defaults_for_new_cluster(tx, &row.project, of_schedule).await?;
    }
    store::clusters::update(tx, &row).await
}

/// Copies the schedules and assertions to a restored cluster. The schedules of a staging copy are
/// paused, so that it does not fill the storages. Any other cluster must get backups: if all
/// schedules of the source are paused, as is common after an accident, they run in the new cluster,
/// and if the source has none, it gets the default one. If the source was deleted, even a staging
/// copy gets only the default schedule.
pub(crate) async fn copy_to_restored_cluster(
    app: &App,
    tx: &mut Tx,
    from: &ClusterId,
    cluster: &Cluster,
) -> Result<()> {
    let is_gone = store::clusters::get(tx, from)
        .await
        .optional()?
        .is_none_or(|source| source.deleted_at.is_some());
    if is_gone {
        return insert_first(app, tx, cluster, SetSchedule::default()).await;
    }
    assign_storages(tx, cluster, None).await?;
    let schedules = store::schedules::of_cluster(tx, from).await?;
    let is_copy = cluster.setup.copy.is_some();
    let are_all_paused = schedules.iter().all(|schedule| !schedule.enabled);
    if schedules.is_empty() && !is_copy {
        insert_first(app, tx, cluster, SetSchedule::default()).await?;
    }
    for source in schedules {
        let mut copy =
            new_schedule(app, &cluster.project, cluster.into(), source.name, source.storages);
        copy.enabled = !is_copy && (source.enabled || are_all_paused);
        copy.timing = source.timing;
        copy.retention = source.retention;
        copy.overlap = source.overlap;
        copy.copy_retention = source.copy_retention;
        copy.stop_nodes = source.stop_nodes;
        store::schedules::insert(tx, &copy).await?;
    }
    let assertions = store::assertions::of_cluster(tx, from).await?;
    if assertions.is_empty() {
        return Ok(());
    }
    store::assertions::put(tx, &cluster.id, &assertions).await
}

fn new_schedule(
    app: &App,
    project: &ProjectId,
    owner: ScheduleOwner,
    name: Name,
    storages: Vec<StorageId>,
) -> Schedule {
    Schedule {
        id: ScheduleId::new(),
        project: project.clone(),
        owner,
        name,
        enabled: true,
        timing: default_timing(),
        retention: Retention::from_days(DEFAULT_DAYS_KEPT),
        storages,
        copy_retention: BTreeMap::new(),
        overlap: OverlapPolicy::default(),
        stop_nodes: false,
        done_until: app.now(),
        next_at: None,
        waiting: None,
        created_at: app.now(),
        waiting_actions: vec![],
    }
}

// ---- changes ----

/// Fails if the request has options that cannot be combined.
pub fn validate(request: &SetSchedule) -> Result<()> {
    if request.days.is_some() && request.every_day {
        return Err(Error::invalid("every_day", "choose either some days or every day"));
    }
    if request.hours.is_some() && request.times.is_some() {
        return Err(Error::invalid("times", "hours and times cannot be combined"));
    }
    if request.every_hour && (request.hours.is_some() || request.times.is_some()) {
        return Err(Error::invalid(
            "every_hour",
            "every_hour cannot be combined with hours or times",
        ));
    }
    let has_number = request.retention_days.is_some() || request.keep_last.is_some();
    if request.retention.is_some() && has_number {
        return Err(Error::invalid(
            "retention",
            "retention rules cannot be combined with a number of days or of backups to keep",
        ));
    }
    Ok(())
}

pub async fn set_schedule(call: Call, id: String, request: SetSchedule) -> Result<Reply> {
    let schedule = set(&call.app, &call.cluster(&id).await?, request).await?;
    let stop = stop_note(&call.app, &schedule).await;
    Ok(reply(&call.app, &schedule).await?.warn(stop))
}

pub async fn set_group_schedule(call: Call, id: String, request: SetSchedule) -> Result<Reply> {
    let schedule = set(&call.app, &groups::find(&call, &id).await?, request).await?;
    reply(&call.app, &schedule).await
}

/// Returns a note on how long each backup stops the nodes, or `None` if it does not stop them. If
/// such a backup would fail now, the note says so, as that must not prevent saving the schedule.
async fn stop_note(app: &App, schedule: &Schedule) -> Option<String> {
    let cluster = schedule.owner.cluster().filter(|_| schedule.stop_nodes)?;
    Some(match cold::expected_stop(app, cluster).await {
        Ok(stop) => format!("for each backup, {}", stop.sentence),
        Err(e) => format!("each backup stops all nodes, and would fail now: {}", e.message),
    })
}

/// Creates or changes the schedule with this name.
pub async fn set(
    app: &App,
    owner: impl Into<ScheduleOwner>,
    request: SetSchedule,
) -> Result<Schedule> {
    validate(&request)?;
    let owner = owner.into();
    let mut tx = app.store.begin_write().await?;
    let project = project_of(&mut tx, &owner).await?;
    let (schedule, is_new) = apply_request(app, &mut tx, &project, owner, request).await?;
    match is_new {
        true => store::schedules::insert(&mut tx, &schedule).await?,
        false => store::schedules::update(&mut tx, &schedule).await?,
    }
    store::commit(tx).await?;
    app.signals.schedules_changed.notify_one();
    Ok(schedule)
}

/// Returns the owner's project. Fails if the owner does not exist.
async fn project_of(tx: &mut Tx, owner: &ScheduleOwner) -> Result<ProjectId> {
    match owner {
        ScheduleOwner::Cluster { cluster, .. } => {
            let cluster = store::clusters::get(tx, cluster).await?;
            clusters::require_not_deleted(&cluster)?;
            Ok(cluster.project)
        }
        ScheduleOwner::Group { group, .. } => Ok(store::groups::get(tx, group).await?.project),
    }
}

pub async fn preview_schedule(
    call: Call,
    id: String,
    request: SetSchedule,
) -> Result<dto::SchedulePreview> {
    let owner = ScheduleOwner::from(&call.cluster(&id).await?);
    preview(&call, owner, request).await
}

pub async fn preview_group_schedule(
    call: Call,
    id: String,
    request: SetSchedule,
) -> Result<dto::SchedulePreview> {
    let owner = ScheduleOwner::from(&groups::find(&call, &id).await?);
    preview(&call, owner, request).await
}

/// Shows the next runs of a schedule, and how many backups it keeps after a year. Nothing is saved.
async fn preview(
    call: &Call,
    owner: ScheduleOwner,
    request: SetSchedule,
) -> Result<dto::SchedulePreview> {
    let app = &call.app;
    let count = call.query.number("count")?.unwrap_or(NEXT_RUNS_SHOWN as u64);
    validate(&request)?;
    if !(1..=100).contains(&count) {
        return Err(Error::invalid("count", "a preview can show 1 to 100 runs"));
    }
    // This transaction is never committed.
    let mut tx = app.store.begin_write().await?;
    let project = project_of(&mut tx, &owner).await?;
    let (schedule, _) = apply_request(app, &mut tx, &project, owner, request).await?;
    drop(tx);
    let timing = &schedule.timing;
    let next_runs = schedule::upcoming(timing, app.now(), count as usize)?;
    let forecast = count_forecast::in_a_year(timing, &schedule.retention, app.now())?;
    let (cluster, group) = owner_names(&schedule);
    let stop = stop_note(app, &schedule).await;
    let days = |since: Time| (forecast.at.micros() - since.micros()) / 86_400_000_000;
    let local_times = next_runs.iter().map(|at| schedule::format_local_time(timing, *at));
    let on_the_wall = local_times.collect::<Result<_>>()?;
    Ok(dto::SchedulePreview {
        in_a_year: Some(dto::YearForecast {
            backups: forecast.backups,
            oldest_days: forecast.oldest.map_or(0, days),
        }),
        name: schedule.name.to_string(),
        cluster,
        group,
        sentence: timing.to_string(),
        on_the_wall,
        time_zone: timing.time_zone.clone(),
        next_runs,
        stop,
    })
}

async fn require_cold_backup_support(app: &App, tx: &mut Tx, owner: &ScheduleOwner) -> Result<()> {
    let ScheduleOwner::Cluster { cluster, .. } = owner else {
        return Err(Error::invalid("stop_nodes", cold::GROUP_REFUSAL));
    };
    // A cluster whose creation is only being planned has no row yet.
    let Some(cluster) = store::clusters::get(tx, cluster).await.optional()? else { return Ok(()) };
    cold::require_support(app, &cluster).await
}

/// Returns the schedule with the request applied, and whether it is new.
async fn apply_request(
    app: &App,
    tx: &mut Tx,
    project: &ProjectId,
    owner: ScheduleOwner,
    request: SetSchedule,
) -> Result<(Schedule, bool)> {
    let name = Name::parse(request.name.as_deref().unwrap_or(DEFAULT_NAME))?;
    let existing = store::schedules::of_owner(tx, owner.id()).await?;
    let old = existing.iter().find(|s| s.name == name).cloned();
    if old.is_none() && existing.len() >= MAX_SCHEDULES {
        return Err(Error::conflict(
            ErrorCode::TooManySchedules,
            format!("{owner} already has {MAX_SCHEDULES} schedules"),
        ));
    }
    let storages = match (&request.storages, &old) {
        (Some(named), _) => cluster_storages::resolve(tx, project, named).await?,
        (None, Some(old)) => old.storages.clone(),
        (None, None) => usual_storages(tx, project, &owner).await?,
    };
    let is_new = old.is_none();
    let mut schedule = Schedule {
        storages,
        ..old.unwrap_or_else(|| new_schedule(app, project, owner, name, vec![]))
    };
    let before = schedule.timing.clone();
    schedule.timing = changed_timing(&before, &request)?;
    schedule.overlap = request.overlap.unwrap_or(schedule.overlap);
    schedule.stop_nodes = request.stop_nodes.unwrap_or(schedule.stop_nodes);
    if request.stop_nodes == Some(true) {
        require_cold_backup_support(app, tx, &schedule.owner).await?;
    }
    if let Some(retention) = request.retention {
        schedule.retention = retention;
    }
    schedule.retention.days = request.retention_days.or(schedule.retention.days);
    schedule.retention.keep_last = request.keep_last.or(schedule.retention.keep_last);
    validate_retention(&schedule.retention)?;
    schedule.copy_retention = shorter_copy_retention(tx, &schedule, request.copy_retention).await?;
    // This is checked also if it has not changed, as it may have left the time zone database.
    schedule::find_time_zone(&schedule.timing.time_zone)?;
    if is_new || schedule.timing != before {
        schedule::reset_due_times(&mut schedule, app.now(), timing_rules(app))?;
    }
    Ok((schedule, is_new))
}

/// Returns the timing with the days, times and time zone that the request gives.
fn changed_timing(before: &Timing, request: &SetSchedule) -> Result<Timing> {
    let days: BTreeSet<_> = match &request.days {
        Some(days) => days.iter().copied().collect(),
        None if request.every_day => Timing::every_day(),
        None => before.days.clone(),
    };
    let hours: BTreeSet<u8> = match &request.hours {
        Some(hours) => hours.iter().copied().collect(),
        None if request.every_hour => Timing::every_hour(),
        None => before.hours.clone(),
    };
    let zone = request.time_zone.as_deref().unwrap_or(&before.time_zone);
    match &request.times {
        Some(times) => {
            Timing::from_times(days, times.iter().copied().collect::<BTreeSet<_>>(), zone)
        }
        None if hours != before.hours => Timing::new(days, hours, zone),
        // A client that sends back the hours that it has read does not mean to remove the minutes.
        None => Timing::from_times(days, before.times(), zone),
    }
}

/// Returns the retention of copies, where it is shorter than that of the backups.
async fn shorter_copy_retention(
    tx: &mut Tx,
    schedule: &Schedule,
    request: Option<BTreeMap<String, i64>>,
) -> Result<BTreeMap<StorageId, i64>> {
    let mut storages = vec![];
    for id in &schedule.storages {
        storages.extend(store::storages::get(tx, id).await.optional()?);
    }
    let named = request.unwrap_or_else(|| {
        // Values that no longer apply after a change of storages or retention are dropped.
        let still_applies = |(id, days): &(&StorageId, &i64)| {
            schedule.storages.contains(id)
                && copies::max_retention_days(&schedule.retention).is_none_or(|most| **days < most)
        };
        schedule
            .copy_retention
            .iter()
            .filter(still_applies)
            .map(|(id, days)| (id.to_string(), *days))
            .collect()
    });
    copies::shorter_retentions(
        &storages.iter().collect::<Vec<_>>(),
        &named,
        Some(&schedule.retention),
    )
}

/// The storages of a new schedule that names none: those of its cluster, or those that all members
/// of its group use.
async fn usual_storages(
    tx: &mut Tx,
    project: &ProjectId,
    owner: &ScheduleOwner,
) -> Result<Vec<StorageId>> {
    match owner {
        ScheduleOwner::Cluster { cluster, .. } => {
            let cluster = store::clusters::get(tx, cluster).await?;
            cluster_storages::load_ids(tx, &cluster).await
        }
        ScheduleOwner::Group { group, .. } => {
            let group = store::groups::get(tx, group).await?;
            let members = cluster_storages::existing_group_members(tx, &group).await?;
            cluster_storages::shared_by(tx, project, &members).await
        }
    }
}

fn validate_retention(retention: &Retention) -> Result<()> {
    if retention.days.is_some_and(|d| !(1..=36_500).contains(&d)) {
        return Err(Error::invalid("retention_days", "the retention must be 1 to 36500 days"));
    }
    if retention.keep_last.is_some_and(|n| !(1..=100_000).contains(&n)) {
        return Err(Error::invalid("keep_last", "the number to keep must be 1 to 100000 backups"));
    }
    if retention.gfs.is_some_and(|g| {
        g == Gfs::default()
            || [g.hourly, g.daily, g.weekly, g.monthly, g.yearly].iter().any(|n| *n > 10_000)
    }) {
        return Err(Error::invalid(
            "retention.gfs",
            "at least one of hourly, daily, weekly, monthly and yearly must be 1 or more, and none above 10000",
        ));
    }
    if retention.max_bytes.is_some_and(|n| n < 1 << 20) {
        return Err(Error::invalid("retention.max_bytes", "the size limit must be 1 MiB or more"));
    }
    Ok(())
}

pub async fn pause_schedule(call: Call, id: String) -> Result<Reply> {
    let schedule = find_unchanged(&call, &id).await?;
    reply(&call.app, &set_enabled(&call.app, &schedule, false).await?).await
}

pub async fn resume_schedule(call: Call, id: String) -> Result<Reply> {
    let schedule = find_unchanged(&call, &id).await?;
    reply(&call.app, &set_enabled(&call.app, &schedule, true).await?).await
}

/// Pauses or resumes the schedule. Runs during a pause are not made up for.
pub async fn set_enabled(app: &App, schedule: &Schedule, enabled: bool) -> Result<Schedule> {
    let mut tx = app.store.begin_write().await?;
    let mut schedule = store::schedules::get(&mut tx, &schedule.id).await?;
    // This fails if the owner was deleted.
    project_of(&mut tx, &schedule.owner).await?;
    if schedule.enabled != enabled {
        schedule.enabled = enabled;
        schedule::reset_due_times(&mut schedule, app.now(), timing_rules(app))?;
        store::schedules::update(&mut tx, &schedule).await?;
    }
    store::commit(tx).await?;
    app.signals.schedules_changed.notify_one();
    Ok(schedule)
}

/// Deletes the schedule. Its backups stay, with their retention.
pub async fn remove_schedule(call: Call, id: String) -> Result<()> {
    let schedule = find_unchanged(&call, &id).await?;
    let mut tx = call.app.store.begin_write().await?;
    store::schedules::delete(&mut tx, &schedule.id).await?;
    store::commit(tx).await
}

// ---- reads ----

/// Finds a schedule of the project by ID.
pub async fn resolve(app: &App, project: &ProjectId, id: &str) -> Result<Schedule> {
    let missing = || Error::not_found("schedule", id);
    let id = ScheduleId::parse(id).ok_or_else(missing)?;
    let schedule = store::schedules::get(&mut *app.store.read().await?, &id).await?;
    if &schedule.project == project { Ok(schedule) } else { Err(missing()) }
}

/// Finds a schedule by ID, and sets it as the object for the audit log.
async fn find(call: &Call, id: &str) -> Result<Schedule> {
    let schedule = resolve(&call.app, &call.project.id, id).await?;
    let name = format!("{} of {}", schedule.name, schedule.owner.name());
    match schedule.owner.cluster() {
        Some(cluster) => call.on_part(cluster, "schedule", schedule.id.as_str(), &name),
        None => call.on("schedule", schedule.id.as_str(), &name),
    }
    Ok(schedule)
}

async fn find_unchanged(call: &Call, id: &str) -> Result<Schedule> {
    let schedule = find(call, id).await?;
    call.require_unchanged(&[&schedule_etag(&schedule)])?;
    Ok(schedule)
}

/// ETag of a schedule: changes with its settings, not with its runs.
fn schedule_etag(schedule: &Schedule) -> String {
    let switches = (schedule.overlap, schedule.enabled, schedule.stop_nodes);
    etag(&(
        &schedule.id,
        &schedule.timing,
        &schedule.retention,
        &schedule.storages,
        &schedule.copy_retention,
        switches,
    ))
}

async fn reply(app: &App, schedule: &Schedule) -> Result<Reply> {
    Reply::tagged(schedule_etag(schedule), view(app, schedule).await?)
}

pub async fn show_schedule(call: Call, id: String) -> Result<Reply> {
    reply(&call.app, &find(&call, &id).await?).await
}

pub async fn list_schedules(call: Call) -> Result<dto::List<dto::Schedule>> {
    match (call.query.get("cluster"), call.query.get("group")) {
        (Some(_), Some(_)) => Err(Error::invalid("group", "cluster and group cannot be combined")),
        (Some(name), None) => list_cluster_schedules(call.clone(), name.into()).await,
        (None, Some(name)) => list_group_schedules(call.clone(), name.into()).await,
        (None, None) => list(&call, None).await,
    }
}

pub async fn list_cluster_schedules(call: Call, id: String) -> Result<dto::List<dto::Schedule>> {
    list(&call, Some(call.cluster(&id).await?.id.as_str())).await
}

pub async fn list_group_schedules(call: Call, id: String) -> Result<dto::List<dto::Schedule>> {
    list(&call, Some(groups::find(&call, &id).await?.id.as_str())).await
}

/// The schedules of the project, or of the cluster or group with the ID `owner`.
async fn list(call: &Call, owner: Option<&str>) -> Result<dto::List<dto::Schedule>> {
    let app = &call.app;
    let paging = call.query.paging()?;
    let project = &call.project.id;
    let page =
        store::schedules::list(&mut *app.store.read().await?, project, owner, &paging).await?;
    let mut items = vec![];
    for schedule in &page.items {
        items.push(view(app, schedule).await?);
    }
    Ok(dto::List { items, next: page.next })
}

/// The schedule with its next and last runs. A deleted storage is shown by its ID.
pub async fn view(app: &App, schedule: &Schedule) -> Result<dto::Schedule> {
    let mut conn = app.store.read().await?;
    let mut names = Vec::new();
    let mut copy_retention = BTreeMap::new();
    for id in &schedule.storages {
        let name = store::storages::get(&mut conn, id)
            .await
            .optional()?
            .map_or(id.to_string(), |row| row.name.to_string());
        copy_retention.extend(schedule.copy_retention.get(id).map(|days| (name.clone(), *days)));
        names.push(name);
    }
    let mut last_runs = Vec::new();
    for run in store::schedules::runs(&mut conn, &schedule.id, LAST_RUNS_SHOWN).await? {
        let status = backup_status(&mut conn, &run).await?;
        last_runs.push(dto::ScheduleRun {
            at: run.scheduled_at,
            status: run.status.into(),
            reason: run.reason,
            backup: run.backup.map(|id| id.to_string()),
            group_backup: run.group_backup.map(|id| id.to_string()),
            backup_status: status.map(Into::into),
        });
    }
    let next_runs = match schedule.enabled {
        // An invalid time zone is reported by the run, not by the list.
        true => {
            schedule::upcoming(&schedule.timing, app.now(), NEXT_RUNS_SHOWN).unwrap_or_default()
        }
        false => vec![],
    };
    let timing = &schedule.timing;
    let (cluster, group) = owner_names(schedule);
    let (waiting, waiting_actions, waiting_times) =
        stored_text(schedule.waiting.as_deref(), &schedule.waiting_actions);
    Ok(dto::Schedule {
        id: schedule.id.to_string(),
        name: schedule.name.to_string(),
        cluster,
        group,
        enabled: schedule.enabled,
        days: timing.days.iter().copied().map(Into::into).collect(),
        hours: timing.hours.iter().copied().collect(),
        times: timing.times().into_iter().collect(),
        every_day: timing.is_every_day(),
        every_hour: timing.is_every_hour(),
        time_zone: timing.time_zone.clone(),
        retention: schedule.retention.clone(),
        storages: names,
        copy_retention,
        overlap: schedule.overlap.into(),
        stop_nodes: schedule.stop_nodes,
        next_runs,
        last_runs,
        waiting,
        waiting_actions,
        waiting_times,
        created_at: schedule.created_at,
    })
}

/// Names of the cluster and the group. One of them is set.
fn owner_names(schedule: &Schedule) -> (Option<String>, Option<String>) {
    let name = Some(schedule.owner.name().to_string());
    if schedule.owner.group().is_some() { (None, name) } else { (name, None) }
}

/// The status of the backup that the run started, if it still exists.
pub(crate) async fn backup_status(
    conn: &mut sqlx::AnyConnection,
    run: &ScheduleRun,
) -> Result<Option<BackupStatus>> {
    match (&run.backup, &run.group_backup) {
        (Some(id), _) => status_of(conn, id).await,
        (None, Some(id)) => Ok(group_backups::find_backup(conn, id).await?.map(|v| v.as_backup())),
        (None, None) => Ok(None),
    }
}

async fn status_of(conn: &mut sqlx::AnyConnection, id: &BackupId) -> Result<Option<BackupStatus>> {
    Ok(store::backups::get(conn, id).await.optional()?.map(|backup| backup.status))
}
