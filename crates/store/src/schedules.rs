//! Schedules and their runs.
//!
//! [`claim`] takes each scheduled time only once. The key of the run's row prevents a second run,
//! whether by another control plane or by the same one after a crash. A time that was only recorded
//! as missed can still be claimed, if the clock is set back to it.
//!
//! The column `cluster` holds the id of the cluster or group that a schedule backs up. Ids of
//! different kinds never collide. The column `nominal` holds the time for which a run was
//! scheduled, and `done_until` the time up to which all due runs were started, missed or skipped.

use crate::{
    Page, Paging, doc,
    error::{error, map_unique_violation},
    query::Query,
    select::Select,
};
use mainstay_model::{
    ClusterId, Error, ErrorCode, GroupId, ProjectId, Result, ScheduleId, StorageId, Time,
    schedule::{RunStatus, Schedule, ScheduleRun},
};
use sqlx::{AnyConnection, Row};

const LIST: &str = "schedules";
/// How many runs are kept for each schedule.
const MAX_RUNS: i64 = 500;

pub async fn insert(conn: &mut AnyConnection, schedule: &Schedule) -> Result<()> {
    let sql = "INSERT INTO schedules (id, project, cluster, name, done_until, next_at, doc) \
        VALUES ($1, $2, $3, $4, $5, $6, $7)";
    Query::new(sql)
        .bind(schedule.id.as_str())
        .bind(schedule.project.as_str())
        .bind(schedule.owner.id())
        .bind(schedule.name.as_str())
        .bind(schedule.done_until.micros())
        .bind(schedule.next_at.map(Time::micros))
        .bind(doc::write(schedule)?)
        .execute_raw(conn)
        .await
        .map(drop)
        .map_err(|e| {
            map_unique_violation(e, ErrorCode::NameTaken, || {
                format!("{} already has a schedule \"{}\"", schedule.owner, schedule.name)
            })
        })
}

pub async fn get(conn: &mut AnyConnection, id: &ScheduleId) -> Result<Schedule> {
    let row = Query::new("SELECT doc FROM schedules WHERE id = $1")
        .bind(id.as_str())
        .fetch_optional(conn)
        .await?;
    doc::read(&row.ok_or_else(|| Error::not_found("schedule", id.as_str()))?)
}

/// `owner` is the id of a cluster or of a group.
pub async fn by_name(conn: &mut AnyConnection, owner: &str, name: &str) -> Result<Schedule> {
    let select = Query::new("SELECT doc FROM schedules WHERE cluster = $1 AND name = $2")
        .bind(owner)
        .bind(name);
    doc::read(
        &select.fetch_optional(conn).await?.ok_or_else(|| Error::not_found("schedule", name))?,
    )
}

/// Updates the schedule. Its owner and name cannot change.
pub async fn update(conn: &mut AnyConnection, schedule: &Schedule) -> Result<()> {
    let affected_rows =
        Query::new("UPDATE schedules SET done_until = $2, next_at = $3, doc = $4 WHERE id = $1")
            .bind(schedule.id.as_str())
            .bind(schedule.done_until.micros())
            .bind(schedule.next_at.map(Time::micros))
            .bind(doc::write(schedule)?)
            .execute_counted(conn)
            .await?;
    if affected_rows == 0 {
        Err(Error::not_found("schedule", schedule.id.as_str()))
    } else {
        Ok(())
    }
}

/// Deletes the schedule and its runs. Succeeds even if it does not exist.
pub async fn delete(conn: &mut AnyConnection, id: &ScheduleId) -> Result<()> {
    Query::new("DELETE FROM schedules WHERE id = $1").bind(id.as_str()).execute(conn).await
}

/// Deletes the schedules of a cluster that is being deleted.
pub async fn delete_of_cluster(conn: &mut AnyConnection, cluster: &ClusterId) -> Result<()> {
    delete_of(conn, cluster.as_str()).await
}

/// Deletes the schedules of a group that is being deleted.
pub async fn delete_of_group(conn: &mut AnyConnection, group: &GroupId) -> Result<()> {
    delete_of(conn, group.as_str()).await
}

async fn delete_of(conn: &mut AnyConnection, owner: &str) -> Result<()> {
    Query::new("DELETE FROM schedules WHERE cluster = $1").bind(owner).execute(conn).await
}

/// Returns the cluster's schedules, oldest first, without those of its groups.
pub async fn of_cluster(conn: &mut AnyConnection, cluster: &ClusterId) -> Result<Vec<Schedule>> {
    of_owner(conn, cluster.as_str()).await
}

/// Returns the schedules of the cluster or group with this ID, oldest first.
pub async fn of_owner(conn: &mut AnyConnection, owner: &str) -> Result<Vec<Schedule>> {
    let sql = "SELECT doc FROM schedules WHERE cluster = $1 ORDER BY id";
    doc::read_all(&Query::new(sql).bind(owner).fetch_all(conn).await?)
}

/// Returns the schedules of all groups, oldest first.
pub async fn of_groups(conn: &mut AnyConnection) -> Result<Vec<Schedule>> {
    let sql =
        "SELECT s.doc FROM backup_groups g JOIN schedules s ON s.cluster = g.id ORDER BY s.id";
    doc::read_all(&Query::new(sql).fetch_all(conn).await?)
}

/// Returns the schedules of all clusters that are not deleted, oldest first.
pub async fn of_all(conn: &mut AnyConnection) -> Result<Vec<Schedule>> {
    let sql = "SELECT s.doc FROM clusters c JOIN schedules s ON s.cluster = c.id \
        WHERE c.deleted_at IS NULL ORDER BY s.id";
    doc::read_all(&Query::new(sql).fetch_all(conn).await?)
}

/// Returns the latest run of each schedule, if that run was missed.
pub async fn newest_missed(conn: &mut AnyConnection) -> Result<Vec<ScheduleRun>> {
    let sql = "SELECT r.doc FROM schedules s \
        JOIN schedule_runs r ON r.schedule = s.id AND r.nominal = (SELECT MAX(n.nominal) FROM \
        schedule_runs n \
        WHERE n.schedule = s.id) WHERE r.status = $1";
    doc::read_all(
        &Query::new(sql).bind(doc::variant_name(&RunStatus::Missed)?).fetch_all(conn).await?,
    )
}

/// Returns the schedules that write to the storage, except those of deleted clusters.
pub async fn of_storage(
    conn: &mut AnyConnection,
    project: &ProjectId,
    storage: &StorageId,
) -> Result<Vec<Schedule>> {
    let sql = "SELECT s.doc FROM schedules s \
        WHERE s.project = $1 AND (s.cluster IN (SELECT id FROM backup_groups) OR s.cluster IN \
        (SELECT id FROM clusters \
        WHERE deleted_at IS NULL))";
    let mut schedules: Vec<Schedule> =
        doc::read_all(&Query::new(sql).bind(project.as_str()).fetch_all(conn).await?)?;
    schedules.retain(|s| s.storages.contains(storage));
    Ok(schedules)
}

/// Returns a page of the project's schedules, oldest first. `owner` limits it to one cluster or
/// group.
pub async fn list(
    conn: &mut AnyConnection,
    project: &ProjectId,
    owner: Option<&str>,
    paging: &Paging,
) -> Result<Page<Schedule>> {
    // A cursor's key is a number and an ID. This list is sorted by ID alone, so the number is 0.
    let select = Select::new("SELECT doc FROM schedules")
        .and_if("project = ?", Some(project.to_string()))?
        .and_if("cluster = ?", owner.map(ToString::to_string))?
        .after("(0, id) > (?, ?)", paging.after(LIST)?)?;
    let items = select.docs(conn, " ORDER BY id", paging.rows()?).await?;
    Ok(Page::from_rows(items, paging, LIST, |s: &Schedule| (0i64, s.id.to_string())))
}

/// Returns the schedules to check now: up to `limit` that are due, and up to `limit` whose last run
/// is in the future because the clock was set back.
pub async fn due(conn: &mut AnyConnection, now: Time, limit: i64) -> Result<Vec<ScheduleId>> {
    let reached = "SELECT id FROM schedules WHERE next_at IS NOT NULL AND next_at <= $1 \
        ORDER BY next_at, id LIMIT $2";
    let clock_set_back = "SELECT id FROM schedules WHERE next_at IS NOT NULL AND done_until > $1 \
        ORDER BY done_until, id LIMIT $2";
    let mut ids = Vec::new();
    for sql in [reached, clock_set_back] {
        let rows = Query::new(sql).bind(now.micros()).bind(limit).fetch_all(conn).await?;
        for row in rows {
            let id = ScheduleId::try_from(row.try_get::<String, _>(0).map_err(error)?)?;
            if !ids.contains(&id) {
                ids.push(id);
            }
        }
    }
    Ok(ids)
}

/// Returns the earliest time at which any schedule is due.
pub async fn next_at(conn: &mut AnyConnection) -> Result<Option<Time>> {
    let sql =
        "SELECT next_at FROM schedules WHERE next_at IS NOT NULL ORDER BY next_at, id LIMIT 1";
    let first: Option<i64> = Query::new(sql).fetch_optional_number(conn).await?;
    Ok(first.map(Time::from_micros))
}

/// Records the run of a scheduled time. Returns `false`, and changes nothing, if that time was
/// already used. A time that was only missed can still be claimed. It also deletes the schedule's
/// oldest runs beyond the limit.
pub async fn claim(conn: &mut AnyConnection, run: &ScheduleRun) -> Result<bool> {
    let sql = "INSERT INTO schedule_runs (schedule, nominal, status, doc) VALUES ($1, $2, $3, $4)
        ON CONFLICT (schedule, nominal) DO UPDATE SET status = excluded.status, doc = excluded.doc
        WHERE schedule_runs.status = 'missed' AND excluded.status <> 'missed'";
    let affected_rows = write_run(sql, conn, run).await?;
    let delete_oldest = "DELETE FROM schedule_runs WHERE schedule = $1 AND nominal <
        (SELECT nominal FROM schedule_runs WHERE schedule = $1 ORDER BY nominal DESC LIMIT 1 OFFSET $2)";
    Query::new(delete_oldest).bind(run.schedule.as_str()).bind(MAX_RUNS - 1).execute(conn).await?;
    Ok(affected_rows > 0)
}

/// Updates a run that [`claim`] has recorded.
pub async fn set_run(conn: &mut AnyConnection, run: &ScheduleRun) -> Result<()> {
    let sql = "UPDATE schedule_runs SET status = $3, doc = $4 WHERE schedule = $1 AND nominal = $2";
    write_run(sql, conn, run).await.map(drop)
}

async fn write_run(sql: &'static str, conn: &mut AnyConnection, run: &ScheduleRun) -> Result<u64> {
    let query = Query::new(sql)
        .bind(run.schedule.as_str())
        .bind(run.scheduled_at.micros())
        .bind(doc::variant_name(&run.status)?);
    query.bind(doc::write(run)?).execute_counted(conn).await
}

/// Returns up to `limit` runs of the schedule, newest first.
pub async fn runs(
    conn: &mut AnyConnection,
    schedule: &ScheduleId,
    limit: i64,
) -> Result<Vec<ScheduleRun>> {
    let sql = "SELECT doc FROM schedule_runs WHERE schedule = $1 ORDER BY nominal DESC LIMIT $2";
    doc::read_all(&Query::new(sql).bind(schedule.as_str()).bind(limit).fetch_all(conn).await?)
}

/// Returns the schedule's latest run that began a backup.
pub async fn last_started(
    conn: &mut AnyConnection,
    schedule: &ScheduleId,
) -> Result<Option<ScheduleRun>> {
    let sql = "SELECT doc FROM schedule_runs WHERE schedule = $1 AND status = $2 \
        ORDER BY nominal DESC LIMIT 1";
    let row = Query::new(sql)
        .bind(schedule.as_str())
        .bind(doc::variant_name(&RunStatus::Started)?)
        .fetch_optional(conn)
        .await?;
    row.as_ref().map(doc::read).transpose()
}

impl doc::Document for Schedule {
    fn from_json(json: &str) -> serde_json::Result<Self> {
        serde_json::from_str(json)
    }
}

impl doc::Document for ScheduleRun {
    fn from_json(json: &str) -> serde_json::Result<Self> {
        serde_json::from_str(json)
    }
}
