//! Schedules.

use mainstay_model::{
    Action, Time,
    backup::BackupStatus,
    open_enum::OpenEnum,
    retention::Retention,
    schedule::{OverlapPolicy, RunStatus, TimeOfDay, Weekday},
    timing,
};
use serde::{Deserialize, Deserializer, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use utoipa::ToSchema;

/// A backup schedule of a cluster or a group.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct Schedule {
    /// ID of the schedule.
    pub id: String,
    /// Name of the schedule.
    pub name: String,
    /// Name of the cluster that is backed up. `null` if the schedule belongs to a group.
    pub cluster: Option<String>,
    /// Name of the group that is backed up. `null` if the schedule belongs to a cluster.
    pub group: Option<String>,
    /// Whether the schedule is active. `false` if it is paused.
    pub enabled: bool,
    /// Days of the week on which backups run.
    #[schema(value_type = Vec<Weekday>)]
    pub days: Vec<OpenEnum<Weekday>>,
    /// Hours (0 to 23) of the backups that start exactly on the hour. For all start times,
    /// including 02:30 and the like, see `times`.
    pub hours: Vec<u8>,
    /// Times of day at which backups run, in the schedule's time zone.
    #[serde(default)]
    #[schema(value_type = Vec<String>, example = json!(["03:30", "15:00"]))]
    pub times: Vec<TimeOfDay>,
    /// Whether backups run on all days of the week.
    pub every_day: bool,
    /// Whether backups run every hour.
    pub every_hour: bool,
    /// Time zone, as in the IANA database, such as `Europe/Berlin`.
    pub time_zone: String,
    /// How long backups of this schedule are kept.
    pub retention: Retention,
    /// Names of the backup storages that get a copy.
    pub storages: Vec<String>,
    /// Days to keep the copies in individual storages, by storage name. Other copies are kept as
    /// long as their backup.
    #[serde(default)]
    pub copy_retention: BTreeMap<String, i64>,
    /// What happens if the previous backup is still running: `skip` or `queue` the run.
    #[schema(value_type = OverlapPolicy)]
    pub overlap: OpenEnum<OverlapPolicy>,
    /// Whether each backup stops all nodes for a short time, so that it has RabbitMQ's messages.
    #[serde(default)]
    pub stop_nodes: bool,
    /// Times of the next five runs. Empty if the schedule is paused.
    #[schema(value_type = Vec<String>, format = DateTime)]
    pub next_runs: Vec<Time>,
    /// Last ten runs, newest first, including missed and skipped ones.
    pub last_runs: Vec<ScheduleRun>,
    /// Why a run that is due has not started. `null` if no run is waiting.
    pub waiting: Option<String>,
    /// What `waiting` advises. Absent if it advises nothing.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub waiting_actions: Vec<Action>,
    /// The RFC 3339 times in `waiting`, exactly as written there.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub waiting_times: Vec<String>,
    /// When the schedule was created.
    #[schema(value_type = String, format = DateTime)]
    pub created_at: Time,
}

/// A run of a schedule.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct ScheduleRun {
    /// When the run was due.
    #[schema(value_type = String, format = DateTime)]
    pub at: Time,
    /// `started`, `missed` or `skipped`. See `backup_status` for the result of a started run.
    #[schema(value_type = RunStatus)]
    pub status: OpenEnum<RunStatus>,
    /// Why the run was missed or skipped. `null` if it was started.
    pub reason: Option<String>,
    /// ID of the backup. `null` if none was started.
    pub backup: Option<String>,
    /// ID of the group backup. `null` if none was started.
    pub group_backup: Option<String>,
    /// Status of the backup. `null` if there is none or it was deleted.
    #[schema(value_type = Option<BackupStatus>)]
    pub backup_status: Option<OpenEnum<BackupStatus>>,
}

/// A new schedule, or changes to the schedule of that name. Options that are not given keep their
/// value. Defaults for a new schedule: every day at 03:00, backups kept for 7 days, in the
/// cluster's storages.
#[derive(Debug, Clone, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct SetSchedule {
    /// Name of the schedule. Default: `default`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub name: Option<String>,
    /// Days of the week on which backups run. Cannot be combined with `every_day`. An item can also
    /// name several days, such as `mon-fri` or `weekdays`.
    #[serde(default, deserialize_with = "read_days", skip_serializing_if = "Option::is_none")]
    pub days: Option<Vec<Weekday>>,
    /// Run on all days of the week.
    #[serde(default)]
    pub every_day: bool,
    /// Hours of the day at which backups run on the hour, 0 to 23. Cannot be combined with `times`
    /// or `every_hour`. If the hours are the same as in the existing schedule, the schedule's
    /// `times` do not change.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub hours: Option<Vec<u8>>,
    /// Times of day at which backups run. Cannot be combined with `hours` or `every_hour`. An item
    /// can also name several times, such as `9-17`.
    #[serde(default, deserialize_with = "read_times", skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<Vec<String>>, example = json!(["03:30", "15:00"]))]
    pub times: Option<Vec<TimeOfDay>>,
    /// Run every hour. Cannot be combined with `hours` or `times`.
    #[serde(default)]
    pub every_hour: bool,
    /// Time zone, as in the IANA database, such as `Europe/Berlin`. Default for a new schedule:
    /// time zone of the server.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub time_zone: Option<String>,
    /// How long to keep backups. Cannot be combined with `retention_days` or `keep_last`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub retention: Option<Retention>,
    /// Days to keep backups. Other retention rules of the schedule do not change.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub retention_days: Option<i64>,
    /// Number of most recent backups to keep, regardless of age. Other retention rules of the
    /// schedule do not change.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub keep_last: Option<u32>,
    /// Names or IDs of the backup storages that get a copy.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub storages: Option<Vec<String>>,
    /// Days to keep the copies in individual storages, by storage name or ID, such as
    /// `{"local": 7}`. Replaces the existing values. Copies are never kept longer than their
    /// backup, and at least one storage must keep them as long as the backup.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub copy_retention: Option<BTreeMap<String, i64>>,
    /// What to do if the previous backup is still running: `skip` or `queue` the run. Default for a
    /// new schedule: `skip`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub overlap: Option<OverlapPolicy>,
    /// Stop all nodes for a short time for each backup, so that it has RabbitMQ's messages. Only
    /// for a cluster whose engine has the capability `stopped_backups`. Default for a new schedule:
    /// `false`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub stop_nodes: Option<bool>,
}

/// One item of `days`, in any format that the command line accepts.
#[derive(Deserialize)]
#[serde(try_from = "String")]
struct Days(BTreeSet<Weekday>);

impl TryFrom<String> for Days {
    type Error = &'static str;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        timing::parse_days(&text).map(Days).map_err(|_| "expected days such as mon or mon-fri")
    }
}

fn read_days<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<Vec<Weekday>>, D::Error> {
    let items = Option::<Vec<Days>>::deserialize(deserializer)?;
    Ok(items.map(|items| items.into_iter().flat_map(|item| item.0).collect()))
}

/// One item of `times`, in any format that the command line accepts.
#[derive(Deserialize)]
#[serde(try_from = "String")]
struct Times(BTreeSet<TimeOfDay>);

impl TryFrom<String> for Times {
    type Error = &'static str;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        timing::parse_times(&text)
            .map(Times)
            .map_err(|_| "expected a time of day from 00:00 to 23:59, or hours such as 9-17")
    }
}

fn read_times<'de, D: Deserializer<'de>>(
    deserializer: D,
) -> Result<Option<Vec<TimeOfDay>>, D::Error> {
    let items = Option::<Vec<Times>>::deserialize(deserializer)?;
    Ok(items.map(|items| items.into_iter().flat_map(|item| item.0).collect()))
}

/// When a schedule would run. Nothing is saved.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct SchedulePreview {
    /// Name of the schedule.
    pub name: String,
    /// Name of the cluster. `null` if the schedule belongs to a group.
    pub cluster: Option<String>,
    /// Name of the group. `null` if the schedule belongs to a cluster.
    pub group: Option<String>,
    /// Description of the schedule, as text.
    pub sentence: String,
    /// Time zone, as in the IANA database.
    pub time_zone: String,
    /// Times of the next runs.
    #[schema(value_type = Vec<String>, format = DateTime)]
    pub next_runs: Vec<Time>,
    /// Times of the next runs as local time in the schedule's time zone.
    pub on_the_wall: Vec<String>,
    /// Estimate of the backups that are kept after the schedule has run for a year.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub in_a_year: Option<YearForecast>,
    /// How long each backup stops the nodes, as text. Absent without `stop_nodes`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub stop: Option<String>,
}

/// Estimate of the backups that are kept after a schedule has run for a year.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
#[schema(as = InAYear)]
pub struct YearForecast {
    /// Number of backups, if every run succeeds.
    pub backups: u64,
    /// Age of the oldest backup in days.
    pub oldest_days: i64,
}

#[cfg(test)]
mod tests {
    use super::SetSchedule;
    use serde_json::json;

    #[test]
    fn days_and_times_take_the_formats_of_the_command_line() {
        let read: SetSchedule = serde_json::from_value(
            json!({ "days": ["weekdays", "Sunday"], "times": ["9-10", "3:30 PM"] }),
        )
        .unwrap();
        assert_eq!(json!(read.days), json!(["mon", "tue", "wed", "thu", "fri", "sun"]));
        assert_eq!(json!(read.times), json!(["09:00", "10:00", "15:30"]));
    }
}
