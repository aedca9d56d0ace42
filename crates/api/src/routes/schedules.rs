//! Schedules.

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

pub(crate) fn view(v: ScheduleView) -> dto::Schedule {
    let run = |(run, status): (mainstay_model::schedule::ScheduleRun, Option<BackupStatus>)| {
        dto::ScheduleRun {
            at: run.scheduled_at,
            status: run.status.into(),
            reason: run.reason,
            backup: run.backup.map(|b| b.to_string()),
            group_backup: run.group_backup.map(|b| b.to_string()),
            backup_status: status.map(Into::into),
        }
    };
    let timing = &v.schedule.timing;
    let (cluster, group) = owner_names(&v.schedule);
    let (waiting, waiting_actions, waiting_times) =
        crate::views::stored_text(v.schedule.waiting.as_deref(), &v.schedule.waiting_actions);
    dto::Schedule {
        id: v.schedule.id.to_string(),
        name: v.schedule.name.to_string(),
        cluster,
        group,
        enabled: v.schedule.enabled,
        days: timing.days.iter().copied().map(Into::into).collect(),
        hours: timing.hours.iter().copied().collect(),
        times: timing.times().into_iter().collect(),
        every_day: timing.is_every_day(),
        every_hour: timing.is_every_hour(),
        time_zone: timing.time_zone.clone(),
        retention: v.schedule.retention,
        storages: v.storages,
        copy_retention: v.copy_retention,
        overlap: v.schedule.overlap.into(),
        stop_nodes: v.schedule.stop_nodes,
        next_runs: v.next_runs,
        last_runs: v.last_runs.into_iter().map(run).collect(),
        waiting,
        waiting_actions,
        waiting_times,
        created_at: v.schedule.created_at,
    }
}

/// Names of the cluster and the group. One of them is set.
fn owner_names(s: &Schedule) -> (Option<String>, Option<String>) {
    let name = Some(s.owner.name().to_string());
    if s.owner.group().is_some() { (None, name) } else { (name, None) }
}

/// ETag of a schedule: changes with its settings, not with its runs.
fn tag(s: &Schedule) -> String {
    let switches = (s.overlap, s.enabled, s.stop_nodes);
    etag(&(&s.id, &s.timing, &s.retention, &s.storages, &s.copy_retention, switches))
}

fn respond_with(v: ScheduleView) -> axum::response::Response {
    with_etag(&tag(&v.schedule), Json(view(v)))
}

async fn get(s: &ApiState, c: &Caller, id: &str) -> Result<Schedule> {
    let schedule = schedules::resolve(&s.app, &c.project.id, id).await?;
    let name = format!("{} of {}", schedule.name, schedule.owner.name());
    match &schedule.owner {
        ScheduleOwner::Cluster { cluster, .. } => {
            c.on_part(cluster, "schedule", schedule.id.as_str(), &name)
        }
        ScheduleOwner::Group { .. } => c.on("schedule", schedule.id.as_str(), &name),
    }
    Ok(schedule)
}

pub(crate) async fn list(
    State(s): State<ApiState>,
    Extension(c): Extension<Caller>,
    q: Query,
) -> Answer {
    let owner = match (q.get("cluster"), q.get("group")) {
        (Some(_), Some(_)) => {
            return Err(Error::invalid("group", "cluster and group cannot be combined").into());
        }
        (Some(name), None) => Some(ScheduleOwner::from(&find(&s, &c, name).await?)),
        (None, Some(name)) => Some(ScheduleOwner::from(&groups::get(&s, &c, name).await?)),
        (None, None) => None,
    };
    Ok(page(schedules::list(&s.app, &c.project.id, owner.as_ref(), &q.paging()?).await?, view)
        .into_response())
}

pub(crate) async fn of_cluster(
    State(s): State<ApiState>,
    Extension(c): Extension<Caller>,
    Path(id): Path<String>,
    q: Query,
) -> Answer {
    let owner = ScheduleOwner::from(&find(&s, &c, &id).await?);
    Ok(page(schedules::list(&s.app, &c.project.id, Some(&owner), &q.paging()?).await?, view)
        .into_response())
}

pub(crate) async fn of_group(
    State(s): State<ApiState>,
    Extension(c): Extension<Caller>,
    Path(id): Path<String>,
    q: Query,
) -> Answer {
    let owner = ScheduleOwner::from(&groups::get(&s, &c, &id).await?);
    Ok(page(schedules::list(&s.app, &c.project.id, Some(&owner), &q.paging()?).await?, view)
        .into_response())
}

/// Converts the request. Options that are not given stay `None`.
pub(crate) fn wish(b: dto::SetSchedule) -> Result<SetSchedule> {
    let days = match (b.days, b.every_day) {
        (Some(_), true) => {
            return Err(Error::invalid("every_day", "choose either some days or every day"));
        }
        (None, true) => Some(Timing::every_day()),
        (days, false) => days.map(|days| days.into_iter().collect()),
    };
    let times = match (b.hours, b.times, b.every_hour) {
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
    if b.retention.is_some() && (b.retention_days.is_some() || b.keep_last.is_some()) {
        return Err(Error::invalid(
            "retention",
            "retention rules cannot be combined with a number of days or of backups to keep",
        ));
    }
    let retention = b.retention;
    let retention_days = b.retention_days;
    let keep_last = b.keep_last;
    let name = b.name;
    let time_zone = b.time_zone;
    let storages = b.storages;
    let copy_retention = b.copy_retention;
    let overlap = b.overlap;
    let stop_nodes = b.stop_nodes;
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
    State(s): State<ApiState>,
    Extension(c): Extension<Caller>,
    Path(id): Path<String>,
    Body(b): Body<dto::SetSchedule>,
) -> Answer {
    let cluster = find(&s, &c, &id).await?;
    let saved = schedules::set(&s.app, &cluster, wish(b)?).await?;
    let stop = stop_note(&s, &saved.schedule).await;
    Ok(warned(respond_with(saved), stop))
}

/// How long each backup stops the nodes, if it does. A schedule is also saved while its backup
/// could not be made.
async fn stop_note(s: &ApiState, schedule: &Schedule) -> Option<String> {
    let cluster = schedule.owner.cluster().filter(|_| schedule.stop_nodes)?;
    Some(match cold::expected_stop(&s.app, cluster).await {
        Ok(stop) => format!("for each backup, {}", stop.sentence),
        Err(e) => format!("each backup stops all nodes, and would fail now: {}", e.message),
    })
}

pub(crate) async fn set_of_group(
    State(s): State<ApiState>,
    Extension(c): Extension<Caller>,
    Path(id): Path<String>,
    Body(b): Body<dto::SetSchedule>,
) -> Answer {
    let group = groups::get(&s, &c, &id).await?;
    Ok(respond_with(schedules::set(&s.app, &group, wish(b)?).await?))
}

pub(crate) async fn preview(
    State(s): State<ApiState>,
    Extension(c): Extension<Caller>,
    Path(id): Path<String>,
    q: Query,
    Body(b): Body<dto::SetSchedule>,
) -> Answer {
    previewed(&s, ScheduleOwner::from(&find(&s, &c, &id).await?), &q, b).await
}

pub(crate) async fn preview_of_group(
    State(s): State<ApiState>,
    Extension(c): Extension<Caller>,
    Path(id): Path<String>,
    q: Query,
    Body(b): Body<dto::SetSchedule>,
) -> Answer {
    previewed(&s, ScheduleOwner::from(&groups::get(&s, &c, &id).await?), &q, b).await
}

async fn previewed(s: &ApiState, owner: ScheduleOwner, q: &Query, b: dto::SetSchedule) -> Answer {
    let count = usize::try_from(q.number("count")?.unwrap_or(PREVIEW)).unwrap_or(usize::MAX);
    let (schedule, next_runs) = schedules::preview(&s.app, owner, wish(b)?, count).await?;
    let outlook = count_forecast::in_a_year(&schedule.timing, &schedule.retention, s.app.now())?;
    let days = |since: Time| (outlook.at.micros() - since.micros()) / 86_400_000_000;
    let (cluster, group) = owner_names(&schedule);
    let stop = stop_note(s, &schedule).await;
    let preview = dto::SchedulePreview {
        in_a_year: Some(dto::YearForecast {
            backups: outlook.backups,
            oldest_days: outlook.oldest.map_or(0, days),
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
    State(s): State<ApiState>,
    Extension(c): Extension<Caller>,
    Path(id): Path<String>,
) -> Answer {
    let schedule = get(&s, &c, &id).await?;
    Ok(respond_with(schedules::view(&s.app, schedule).await?))
}

pub(crate) async fn remove(
    State(s): State<ApiState>,
    Extension(c): Extension<Caller>,
    Path(id): Path<String>,
    headers: HeaderMap,
) -> Answer {
    let schedule = get(&s, &c, &id).await?;
    still(&headers, &[&tag(&schedule)])?;
    schedules::remove(&s.app, &schedule).await?;
    Ok(StatusCode::NO_CONTENT.into_response())
}

pub(crate) async fn pause(
    State(s): State<ApiState>,
    Extension(c): Extension<Caller>,
    Path(id): Path<String>,
    headers: HeaderMap,
) -> Answer {
    switched(&s, &c, &id, &headers, false).await
}

pub(crate) async fn resume(
    State(s): State<ApiState>,
    Extension(c): Extension<Caller>,
    Path(id): Path<String>,
    headers: HeaderMap,
) -> Answer {
    switched(&s, &c, &id, &headers, true).await
}

async fn switched(
    s: &ApiState,
    c: &Caller,
    id: &str,
    headers: &HeaderMap,
    enabled: bool,
) -> Answer {
    let schedule = get(s, c, id).await?;
    still(headers, &[&tag(&schedule)])?;
    Ok(respond_with(schedules::set_enabled(&s.app, &schedule, enabled).await?))
}
