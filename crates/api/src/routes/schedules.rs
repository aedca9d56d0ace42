//! The handlers for schedules.

use crate::{
    auth::Caller,
    body::{Json as Body, Query},
    problem::Answer,
    routes::{
        answers::{etag, page, still, warned, with_etag},
        groups,
        on_cluster::find,
    },
    shared::ApiState,
};
use axum::{
    Extension, Json,
    extract::{Path, State},
    http::{HeaderMap, StatusCode},
    response::IntoResponse,
};
use mainstay_api_types as dto;
use mainstay_control::{
    plan::backups::{count_forecast, schedule},
    requests::backups::schedules::{self, ScheduleTimes, ScheduleView, SetSchedule},
    services::backups::cold,
};
use mainstay_model::{
    Error, Result, Time,
    backup::BackupStatus,
    schedule::{Schedule, ScheduleOwner, Timing},
};

/// Default number of runs in a preview.
const PREVIEW: u64 = 5;

pub(crate) fn view(schedule_view: ScheduleView) -> dto::Schedule {
    let run = |(run, status): (mainstay_model::schedule::ScheduleRun, Option<BackupStatus>)| {
        dto::ScheduleRun {
            at: run.scheduled_at,
            status: run.status.into(),
            reason: run.reason,
            backup: run.backup.map(|id| id.to_string()),
            group_backup: run.group_backup.map(|id| id.to_string()),
            backup_status: status.map(Into::into),
        }
    };
    let timing = &schedule_view.schedule.timing;
    let (cluster, group) = owner_names(&schedule_view.schedule);
    let (waiting, waiting_actions, waiting_times) = crate::views::stored_text(
        schedule_view.schedule.waiting.as_deref(),
        &schedule_view.schedule.waiting_actions,
    );
    dto::Schedule {
        id: schedule_view.schedule.id.to_string(),
        name: schedule_view.schedule.name.to_string(),
        cluster,
        group,
        enabled: schedule_view.schedule.enabled,
        days: timing.days.iter().copied().map(Into::into).collect(),
        hours: timing.hours.iter().copied().collect(),
        times: timing.times().into_iter().collect(),
        every_day: timing.is_every_day(),
        every_hour: timing.is_every_hour(),
        time_zone: timing.time_zone.clone(),
        retention: schedule_view.schedule.retention,
        storages: schedule_view.storages,
        copy_retention: schedule_view.copy_retention,
        overlap: schedule_view.schedule.overlap.into(),
        stop_nodes: schedule_view.schedule.stop_nodes,
        next_runs: schedule_view.next_runs,
        last_runs: schedule_view.last_runs.into_iter().map(run).collect(),
        waiting,
        waiting_actions,
        waiting_times,
        created_at: schedule_view.schedule.created_at,
    }
}

/// Names of the cluster and the group. One of them is set.
fn owner_names(schedule: &Schedule) -> (Option<String>, Option<String>) {
    let name = Some(schedule.owner.name().to_string());
    if schedule.owner.group().is_some() { (None, name) } else { (name, None) }
}

/// ETag of a schedule: changes with its settings, not with its runs.
fn tag(schedule: &Schedule) -> String {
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

fn respond_with(schedule_view: ScheduleView) -> axum::response::Response {
    with_etag(&tag(&schedule_view.schedule), Json(view(schedule_view)))
}

async fn find_schedule(shared: &ApiState, caller: &Caller, id: &str) -> Result<Schedule> {
    let schedule = schedules::resolve(&shared.app, &caller.project.id, id).await?;
    let name = format!("{} of {}", schedule.name, schedule.owner.name());
    match &schedule.owner {
        ScheduleOwner::Cluster { cluster, .. } => {
            caller.on_part(cluster, "schedule", schedule.id.as_str(), &name)
        }
        ScheduleOwner::Group { .. } => caller.on("schedule", schedule.id.as_str(), &name),
    }
    Ok(schedule)
}

pub(crate) async fn list(
    State(shared): State<ApiState>,
    Extension(caller): Extension<Caller>,
    query: Query,
) -> Answer {
    let owner = match (query.get("cluster"), query.get("group")) {
        (Some(_), Some(_)) => {
            return Err(Error::invalid("group", "cluster and group cannot be combined").into());
        }
        (Some(name), None) => Some(ScheduleOwner::from(&find(&shared, &caller, name).await?)),
        (None, Some(name)) => {
            Some(ScheduleOwner::from(&groups::get(&shared, &caller, name).await?))
        }
        (None, None) => None,
    };
    Ok(page(
        schedules::list(&shared.app, &caller.project.id, owner.as_ref(), &query.paging()?).await?,
        view,
    )
    .into_response())
}

pub(crate) async fn of_cluster(
    State(shared): State<ApiState>,
    Extension(caller): Extension<Caller>,
    Path(id): Path<String>,
    query: Query,
) -> Answer {
    let owner = ScheduleOwner::from(&find(&shared, &caller, &id).await?);
    Ok(page(
        schedules::list(&shared.app, &caller.project.id, Some(&owner), &query.paging()?).await?,
        view,
    )
    .into_response())
}

pub(crate) async fn of_group(
    State(shared): State<ApiState>,
    Extension(caller): Extension<Caller>,
    Path(id): Path<String>,
    query: Query,
) -> Answer {
    let owner = ScheduleOwner::from(&groups::get(&shared, &caller, &id).await?);
    Ok(page(
        schedules::list(&shared.app, &caller.project.id, Some(&owner), &query.paging()?).await?,
        view,
    )
    .into_response())
}

/// Converts the request. Options that are not given stay `None`.
pub(crate) fn wish(body: dto::SetSchedule) -> Result<SetSchedule> {
    let days = match (body.days, body.every_day) {
        (Some(_), true) => {
            return Err(Error::invalid("every_day", "choose either some days or every day"));
        }
        (None, true) => Some(Timing::every_day()),
        (days, false) => days.map(|days| days.into_iter().collect()),
    };
    let times = match (body.hours, body.times, body.every_hour) {
        (Some(_), Some(_), _) => {
            return Err(Error::invalid("times", "hours and times cannot be combined"));
        }
        (Some(_), _, true) | (_, Some(_), true) => {
            return Err(Error::invalid(
                "every_hour",
                "every_hour cannot be combined with hours or times",
            ));
        }
        (None, None, true) => Some(ScheduleTimes::Hours(Timing::every_hour())),
        (None, times, false) => times.map(|times| ScheduleTimes::All(times.into_iter().collect())),
        (hours, None, false) => {
            hours.map(|hours| ScheduleTimes::Hours(hours.into_iter().collect()))
        }
    };
    if body.retention.is_some() && (body.retention_days.is_some() || body.keep_last.is_some()) {
        return Err(Error::invalid(
            "retention",
            "retention rules cannot be combined with a number of days or of backups to keep",
        ));
    }
    let retention = body.retention;
    let retention_days = body.retention_days;
    let keep_last = body.keep_last;
    let name = body.name;
    let time_zone = body.time_zone;
    let storages = body.storages;
    let copy_retention = body.copy_retention;
    let overlap = body.overlap;
    let stop_nodes = body.stop_nodes;
    Ok(SetSchedule {
        name,
        days,
        times,
        time_zone,
        retention,
        retention_days,
        keep_last,
        storages,
        copy_retention,
        overlap,
        stop_nodes,
    })
}

pub(crate) async fn set(
    State(shared): State<ApiState>,
    Extension(caller): Extension<Caller>,
    Path(id): Path<String>,
    Body(body): Body<dto::SetSchedule>,
) -> Answer {
    let cluster = find(&shared, &caller, &id).await?;
    let saved = schedules::set(&shared.app, &cluster, wish(body)?).await?;
    let stop = stop_note(&shared, &saved.schedule).await;
    Ok(warned(respond_with(saved), stop))
}

/// Returns a note on how long each backup stops the nodes, or `None` if it does not stop them. If
/// such a backup would fail now, the note says so, as that must not prevent saving the schedule.
async fn stop_note(shared: &ApiState, schedule: &Schedule) -> Option<String> {
    let cluster = schedule.owner.cluster().filter(|_| schedule.stop_nodes)?;
    Some(match cold::expected_stop(&shared.app, cluster).await {
        Ok(stop) => format!("for each backup, {}", stop.sentence),
        Err(e) => format!("each backup stops all nodes, and would fail now: {}", e.message),
    })
}

pub(crate) async fn set_of_group(
    State(shared): State<ApiState>,
    Extension(caller): Extension<Caller>,
    Path(id): Path<String>,
    Body(body): Body<dto::SetSchedule>,
) -> Answer {
    let group = groups::get(&shared, &caller, &id).await?;
    Ok(respond_with(schedules::set(&shared.app, &group, wish(body)?).await?))
}

pub(crate) async fn preview(
    State(shared): State<ApiState>,
    Extension(caller): Extension<Caller>,
    Path(id): Path<String>,
    query: Query,
    Body(body): Body<dto::SetSchedule>,
) -> Answer {
    preview_for(&shared, ScheduleOwner::from(&find(&shared, &caller, &id).await?), &query, body)
        .await
}

pub(crate) async fn preview_of_group(
    State(shared): State<ApiState>,
    Extension(caller): Extension<Caller>,
    Path(id): Path<String>,
    query: Query,
    Body(body): Body<dto::SetSchedule>,
) -> Answer {
    preview_for(
        &shared,
        ScheduleOwner::from(&groups::get(&shared, &caller, &id).await?),
        &query,
        body,
    )
    .await
}

/// Shows the next runs of a schedule, and how many backups it keeps after a year. Nothing is saved.
async fn preview_for(
    shared: &ApiState,
    owner: ScheduleOwner,
    query: &Query,
    body: dto::SetSchedule,
) -> Answer {
    let count = usize::try_from(query.number("count")?.unwrap_or(PREVIEW)).unwrap_or(usize::MAX);
    let (schedule, next_runs) = schedules::preview(&shared.app, owner, wish(body)?, count).await?;
    let forecast =
        count_forecast::in_a_year(&schedule.timing, &schedule.retention, shared.app.now())?;
    let days = |since: Time| (forecast.at.micros() - since.micros()) / 86_400_000_000;
    let (cluster, group) = owner_names(&schedule);
    let stop = stop_note(shared, &schedule).await;
    let preview = dto::SchedulePreview {
        in_a_year: Some(dto::YearForecast {
            backups: forecast.backups,
            oldest_days: forecast.oldest.map_or(0, days),
        }),
        name: schedule.name.to_string(),
        cluster,
        group,
        sentence: schedule.timing.to_string(),
        on_the_wall: next_runs
            .iter()
            .map(|t| schedule::format_local_time(&schedule.timing, *t))
            .collect::<Result<_>>()?,
        time_zone: schedule.timing.time_zone,
        next_runs,
        stop,
    };
    Ok(Json(preview).into_response())
}

pub(crate) async fn show(
    State(shared): State<ApiState>,
    Extension(caller): Extension<Caller>,
    Path(id): Path<String>,
) -> Answer {
    let schedule = find_schedule(&shared, &caller, &id).await?;
    Ok(respond_with(schedules::view(&shared.app, schedule).await?))
}

pub(crate) async fn remove(
    State(shared): State<ApiState>,
    Extension(caller): Extension<Caller>,
    Path(id): Path<String>,
    headers: HeaderMap,
) -> Answer {
    let schedule = find_schedule(&shared, &caller, &id).await?;
    still(&headers, &[&tag(&schedule)])?;
    schedules::remove(&shared.app, &schedule).await?;
    Ok(StatusCode::NO_CONTENT.into_response())
}

pub(crate) async fn pause(
    State(shared): State<ApiState>,
    Extension(caller): Extension<Caller>,
    Path(id): Path<String>,
    headers: HeaderMap,
) -> Answer {
    set_enabled(&shared, &caller, &id, &headers, false).await
}

pub(crate) async fn resume(
    State(shared): State<ApiState>,
    Extension(caller): Extension<Caller>,
    Path(id): Path<String>,
    headers: HeaderMap,
) -> Answer {
    set_enabled(&shared, &caller, &id, &headers, true).await
}

async fn set_enabled(
    shared: &ApiState,
    caller: &Caller,
    id: &str,
    headers: &HeaderMap,
    enabled: bool,
) -> Answer {
    let schedule = find_schedule(shared, caller, id).await?;
    still(headers, &[&tag(&schedule)])?;
    Ok(respond_with(schedules::set_enabled(&shared.app, &schedule, enabled).await?))
}
