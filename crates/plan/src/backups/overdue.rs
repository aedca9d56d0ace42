//! Alerts about missing and failed backups of clusters and groups.
//!
//! They are derived from the backups that exist, not from what was tried. A schedule that silently
//! stopped, a job that reported success without a backup and a Mainstay that was off for a week all
//! look the same: there is no good backup. If the state is unknown, the alert says so.
//!
//! A *condition* is a problem that holds now, with the text of its alert (`sentence`). In stored
//! names, a *drill* is a restore test, and the *log* is the WAL archive.

#[cfg(test)]
mod tests;

use crate::backups::{damage, preflight, schedule::slots};
use mainstay_model::{
    ActionKind, BackupId, Error, GroupBackupId, Message, ProjectId, Result, ScheduleId, StorageId,
    Time,
    alert::{AlertCondition, AlertKind},
    backup::{Backup, BackupStatus, LastHealthCheck},
    cluster::Cluster,
    group::Group,
    retention::Retention,
    schedule::{RunStatus, Schedule, ScheduleRun, Timing},
};
use std::collections::{BTreeMap, HashMap};

/// The alerts that [`conditions`] decides about.
pub const KINDS: [AlertKind; 13] = [
    AlertKind::BackupOverdue,
    AlertKind::BackupFailed,
    AlertKind::BackupPartial,
    AlertKind::DrillFailed,
    AlertKind::DrillOverdue,
    AlertKind::RunMissed,
    AlertKind::StorageUnwell,
    AlertKind::ControlPlaneLate,
    AlertKind::ControlPlaneKeyUnsaved,
    AlertKind::LogBehind,
    AlertKind::ReplayFailed,
    AlertKind::DataDamaged,
    AlertKind::ClockBehind,
];

/// A good backup is overdue after this many intervals of the schedule.
const OVERDUE_AFTER_INTERVALS: f64 = 2.0;
/// Restore tests are weekly. One more day is not late.
const RESTORE_TEST_OVERDUE_DAYS: i64 = 8;
/// Intervals are computed over this many days, so that every weekday follows every other one.
const WINDOW_DAYS: i64 = 15;

/// A cluster with all that its backup alerts are derived from.
pub struct WatchedCluster {
    pub cluster: Cluster,
    /// Each schedule, with its latest run if that was missed.
    pub schedules: Vec<(Schedule, Option<ScheduleRun>)>,
    /// An error if the backups are unknown.
    pub backups: Result<BackupSummary>,
    /// What is wrong with the WAL archive, if there is one.
    pub log: Option<String>,
}

/// A group that has schedules.
pub struct WatchedGroup {
    pub group: Group,
    /// Each schedule, with its latest run if that was missed.
    pub schedules: Vec<(Schedule, Option<ScheduleRun>)>,
    /// An error if the backups are unknown.
    pub backups: Result<GroupSummary>,
}

#[derive(Debug, Clone, Default)]
pub struct GroupSummary {
    /// The latest group backup that can be restored completely.
    pub last_good: Option<Time>,
    /// The latest finished group backup if it failed, and the reason.
    pub failed: Option<(GroupBackupId, String)>,
}

#[derive(Debug, Clone, Default)]
pub struct BackupSummary {
    /// When the last good backup was begun.
    pub last_good: Option<Time>,
    /// The ID of the last good backup, and when it was finished.
    pub last_finished: Option<(BackupId, Time)>,
    /// For each schedule, the last backup with a good copy in all its storages. Manual backups
    /// count too.
    pub last_complete: HashMap<ScheduleId, Time>,
    /// The latest finished backup, if it is not a complete one.
    pub newest: Option<Backup>,
    /// The latest backup that can be restored, if it is suspicious.
    pub doubtful: Option<Backup>,
    /// When the latest restore test failed, unless one has passed since.
    pub last_failed_drill: Option<Time>,
    pub last_passed_drill: Option<Time>,
}

/// A storage with its latest check.
pub struct WatchedStorage {
    pub project: ProjectId,
    pub id: StorageId,
    pub name: String,
    pub last_check: Option<LastHealthCheck>,
}

/// The longest time between two runs in seconds; `None` without runs.
pub fn longest_interval_seconds(timings: &[&Timing], now: Time) -> Result<Option<f64>> {
    let mut run_times = Vec::new();
    for timing in timings {
        run_times
            .extend(slots(timing, now)?.take_while(|slot| *slot <= now.plus_days(WINDOW_DAYS)));
    }
    run_times.sort();
    let gaps = run_times.windows(2).map(|pair| pair[1].seconds_since(pair[0]));
    Ok(gaps.reduce(f64::max))
}

/// All conditions that hold now.
pub fn conditions(
    clusters: &[WatchedCluster],
    storages: &[WatchedStorage],
    now: Time,
) -> Vec<AlertCondition> {
    let mut intervals = Intervals::default();
    let mut all: Vec<AlertCondition> = clusters
        .iter()
        .flat_map(|watched| cluster_conditions(watched, &mut intervals, now))
        .collect();
    all.extend(missing_copy_conditions(clusters));
    all.extend(storages.iter().filter_map(unhealthy_storage_condition));
    all
}

/// Caches the results of [`longest_interval_seconds`], as many clusters have the same schedules.
/// The key is the text of the timings without `now`, so a cache serves only one evaluation.
#[derive(Default)]
pub struct Intervals(HashMap<String, Result<Option<f64>>>);

impl Intervals {
    pub fn longest_seconds(&mut self, timings: &[&Timing], now: Time) -> Result<Option<f64>> {
        self.0
            .entry(format!("{timings:?}"))
            .or_insert_with(|| longest_interval_seconds(timings, now))
            .clone()
    }
}

/// The conditions of one cluster, followed by those of its schedules.
fn cluster_conditions(
    watched: &WatchedCluster,
    intervals: &mut Intervals,
    now: Time,
) -> Vec<AlertCondition> {
    let cluster = &watched.cluster;
    let condition = |kind, sentence: String| AlertCondition::for_cluster(cluster, kind, sentence);
    let summary = watched.backups.as_ref().ok();
    let overdue = cluster_overdue_message(watched, intervals, now);
    let mut problems = vec![(AlertKind::BackupOverdue, overdue.map(Message::from))];
    if let Some(summary) = summary {
        let failed = failed_backup_message(cluster, summary)
            .or_else(|| incomplete_backup_message(cluster, summary));
        problems.extend([
            (AlertKind::BackupFailed, failed),
            (AlertKind::DrillFailed, failed_restore_test_message(cluster, summary)),
            (AlertKind::DrillOverdue, overdue_restore_test_message(cluster, summary, now)),
            (AlertKind::DataDamaged, damaged_data_message(cluster, summary).map(Message::from)),
            (AlertKind::ClockBehind, clock_behind_message(cluster, summary, now)),
        ]);
    }
    let mut all = vec![];
    for (kind, message) in problems {
        all.extend(message.map(|message| AlertCondition::for_cluster(cluster, kind, message)));
    }
    all.extend(watched.log.clone().map(|s| condition(AlertKind::LogBehind, s)));
    let schedule_condition = |schedule: &Schedule, kind, sentence| AlertCondition {
        object_kind: "schedule".into(),
        object: schedule.id.to_string(),
        object_name: format!("{} {}", cluster.name, schedule.name),
        ..condition(kind, sentence)
    };
    // The alert about the whole cluster replaces those about its single schedules.
    let is_cluster_overdue = all.iter().any(|found| found.kind == AlertKind::BackupOverdue);
    if !is_cluster_overdue && let Some(summary) = summary {
        for (schedule, _) in &watched.schedules {
            if let Some(sentence) = schedule_overdue_message(schedule, summary, intervals, now) {
                all.push(schedule_condition(schedule, AlertKind::BackupOverdue, sentence));
            }
        }
    }
    all.extend(missed_run_conditions(&watched.schedules, condition));
    all
}

/// All conditions that hold for groups now. Their members have alerts of their own.
pub fn conditions_of_groups(groups: &[WatchedGroup], now: Time) -> Vec<AlertCondition> {
    let mut intervals = Intervals::default();
    groups.iter().flat_map(|watched| group_conditions(watched, &mut intervals, now)).collect()
}

fn group_conditions(
    watched: &WatchedGroup,
    intervals: &mut Intervals,
    now: Time,
) -> Vec<AlertCondition> {
    let group = &watched.group;
    let condition = |kind, sentence| AlertCondition {
        project: group.project.clone(),
        kind,
        object_kind: "group".into(),
        object: group.id.to_string(),
        object_name: group.name.to_string(),
        cluster: None,
        cluster_name: None,
        clusters: vec![],
        sentence,
        actions: vec![],
    };
    let subject = format!("group {}", group.name);
    let last_good = watched.backups.as_ref().map(|summary| summary.last_good);
    let failed = watched.backups.as_ref().ok().and_then(|summary| summary.failed.as_ref());
    let mut all = vec![];
    all.extend(
        overdue_message(&subject, &watched.schedules, last_good, intervals, now)
            .map(|s| condition(AlertKind::BackupOverdue, s)),
    );
    all.extend(failed.map(|(id, why)| {
        condition(
            AlertKind::BackupFailed,
            format!("the newest backup of {subject} ({id}) failed: {why}"),
        )
    }));
    all.extend(missed_run_conditions(&watched.schedules, condition));
    all
}

/// One condition for each schedule whose latest run was missed.
fn missed_run_conditions(
    schedules: &[(Schedule, Option<ScheduleRun>)],
    condition: impl Fn(AlertKind, String) -> AlertCondition,
) -> Vec<AlertCondition> {
    let to_condition = |(schedule, run): &(Schedule, Option<ScheduleRun>)| {
        let owner_condition =
            condition(AlertKind::RunMissed, missed_run_message(schedule, run.as_ref())?);
        let object_name = format!("{} {}", owner_condition.object_name, schedule.name);
        Some(AlertCondition {
            object_kind: "schedule".into(),
            object: schedule.id.to_string(),
            object_name,
            ..owner_condition
        })
    };
    schedules.iter().filter_map(to_condition).collect()
}

fn cluster_overdue_message(
    watched: &WatchedCluster,
    intervals: &mut Intervals,
    now: Time,
) -> Option<String> {
    let last_good = watched.backups.as_ref().map(|summary| summary.last_good);
    overdue_message(
        &format!("cluster {}", watched.cluster.name),
        &watched.schedules,
        last_good,
        intervals,
        now,
    )
}

/// A sentence if the last good backup is older than the schedules allow.
fn overdue_message(
    subject: &str,
    schedules: &[(Schedule, Option<ScheduleRun>)],
    last_good: Result<Option<Time>, &Error>,
    intervals: &mut Intervals,
    now: Time,
) -> Option<String> {
    let enabled: Vec<&Schedule> = schedules.iter().map(|(s, _)| s).filter(|s| s.enabled).collect();
    let since = enabled.iter().map(|s| s.created_at).min()?;
    let timings: Vec<&Timing> = enabled.iter().map(|s| &s.timing).collect();
    let unknown =
        |e: &Error| Some(format!("it is unknown whether {subject} has a good backup: {e}"));
    let (last_good, interval) = match (last_good, intervals.longest_seconds(&timings, now)) {
        (Err(e), _) => return unknown(e),
        (_, Err(e)) => return unknown(&e),
        (Ok(last_good), Ok(interval)) => (last_good, interval?),
    };
    // The time before the oldest enabled schedule was created does not count.
    let reference = last_good.map_or(since, |t| t.max(since));
    if now.seconds_since(reference) <= OVERDUE_AFTER_INTERVALS * interval {
        return None;
    }
    let last = match last_good {
        Some(t) => format!("the last good one is from {t}"),
        None => "there is none".into(),
    };
    Some(format!(
        "{subject} should have a good backup every {}, but {last}",
        format_interval(interval)
    ))
}

/// A sentence if this schedule's storages lack a recent backup, which the backups of another
/// schedule, in other storages, would hide. Not called if the whole cluster is overdue.
fn schedule_overdue_message(
    schedule: &Schedule,
    summary: &BackupSummary,
    intervals: &mut Intervals,
    now: Time,
) -> Option<String> {
    // An invalid schedule is already part of the cluster's alert.
    let interval = intervals.longest_seconds(&[&schedule.timing], now).ok().flatten()?;
    let max_age = OVERDUE_AFTER_INTERVALS * interval;
    if !schedule.enabled || !keeps_latest_for(&schedule.retention, max_age) {
        return None;
    }
    let last = summary.last_complete.get(&schedule.id).copied();
    let reference = last.map_or(schedule.created_at, |t| t.max(schedule.created_at));
    if now.seconds_since(reference) <= max_age {
        return None;
    }
    let last = last.map_or("there is none".into(), |t| format!("the last one is from {t}"));
    let name = &schedule.name;
    let owner = &schedule.owner;
    Some(format!(
        "schedule {name} of {owner} should make a good backup in all its storages every {}, but {last}",
        format_interval(interval)
    ))
}

/// Whether the latest backup is kept at least this long. Otherwise it is no surprise that it is
/// gone.
fn keeps_latest_for(retention: &Retention, seconds: f64) -> bool {
    let by_rank = retention.keep_last.is_some_and(|n| n > 0)
        || retention.gfs.is_some()
        || retention.max_bytes.is_some();
    by_rank || retention.days.is_none_or(|days| (days * 86_400) as f64 >= seconds)
}

fn format_interval(seconds: f64) -> String {
    let hours = (seconds / 3600.0).ceil() as i64;
    match hours {
        1 => "hour".into(),
        h if h % 24 == 0 && h > 24 => format!("{} days", h / 24),
        h => format!("{h} hours"),
    }
}

/// Returns a message if the newest backup failed. A cancelled backup does not count as failed.
fn failed_backup_message(cluster: &Cluster, summary: &BackupSummary) -> Option<Message> {
    let backup = summary.newest.as_ref().filter(|backup| backup.status == BackupStatus::Failed)?;
    let why = backup.error.as_deref().unwrap_or("no copy was stored");
    let sentence =
        format!("the newest backup of cluster {} ({}) failed: {why}", cluster.name, backup.id);
    (!matches!(why, "cancelled" | "abandoned"))
        .then(|| Message::quoting(sentence, &backup.error_actions))
}

/// Returns a message if the newest backup that can be restored lacks a part of the data.
fn incomplete_backup_message(cluster: &Cluster, summary: &BackupSummary) -> Option<Message> {
    let backup = summary.doubtful.as_ref()?;
    let why = damage::describe_missing(backup.metadata.as_ref()?)?;
    let back_up = ActionKind::BackUp.on(&cluster.name);
    let sentence = format!(
        "the newest backup of cluster {} ({}) is incomplete: {why}. Start the nodes that are \
         down, or delete what is lost, and run {back_up}",
        cluster.name, backup.id
    );
    Some(Message::new(sentence, [back_up]))
}

/// Returns a message if the clock is earlier than the end of the last good backup, as no backup is
/// made then.
fn clock_behind_message(cluster: &Cluster, summary: &BackupSummary, now: Time) -> Option<Message> {
    let (backup, finished) = summary
        .last_finished
        .as_ref()
        .filter(|(_, finished)| preflight::is_in_future(*finished, now))?;
    let delete = ActionKind::DeleteBackup.target(backup);
    let sentence = format!(
        "no backup of cluster {} can be made: its latest backup, {backup}, was finished at \
         {finished}, which is in the future for this host's clock. Check the clock with \
         `timedatectl`. If it is behind, set it with NTP. If it was ahead when the backup was \
         made, delete that backup: {delete}",
        cluster.name
    );
    Some(Message::new(sentence, [delete]))
}

/// Describes damaged pages. They are on the node's disk, not only in the backup.
fn damaged_data_message(cluster: &Cluster, summary: &BackupSummary) -> Option<String> {
    let backup = summary.doubtful.as_ref()?;
    let damage = damage::describe_damage(backup.metadata.as_ref()?)?;
    let advice = match summary.last_good {
        Some(at) => format!(
            "restore the last good backup, from {at}, as a new cluster and copy the damaged tables from there"
        ),
        None => "there is no good backup to restore the damaged tables from".into(),
    };
    Some(format!(
        "the data of cluster {} is damaged: {damage}. New backups contain the damage and are not \
         considered good (the latest: {}). Promote a replica if there is one, or {advice}; repair a \
         damaged index with REINDEX. Then check the disk and the memory of the host",
        cluster.name, backup.id
    ))
}

fn failed_restore_test_message(cluster: &Cluster, summary: &BackupSummary) -> Option<Message> {
    let at = summary.last_failed_drill?;
    let list = ActionKind::ShowBackups.on(&cluster.name).without_program();
    let sentence = format!(
        "a restore or restore test of cluster {} found at {at} that a backup cannot be \
         restored; see {list}",
        cluster.name
    );
    Some(Message::new(sentence, [list]))
}

/// Returns a message if the cluster has a good backup, but no restore test has passed for
/// `RESTORE_TEST_OVERDUE_DAYS`.
fn overdue_restore_test_message(
    cluster: &Cluster,
    summary: &BackupSummary,
    now: Time,
) -> Option<Message> {
    // An attached cluster is only backed up: Mainstay cannot start a copy of it for a test.
    if cluster.setup.attached {
        return None;
    }
    let last_good = summary.last_good?;
    let limit = now.plus_days(-RESTORE_TEST_OVERDUE_DAYS);
    let problem = match summary.last_passed_drill {
        Some(at) if at < limit => {
            format!("no restore test of cluster {} has passed since {at}", cluster.name)
        }
        None if cluster.created_at < limit && last_good.max(cluster.created_at) <= now => {
            format!("no backup of cluster {} has passed a restore test yet", cluster.name)
        }
        _ => return None,
    };
    let test = ActionKind::TestRestore.on(&cluster.name);
    Some(Message::new(format!("{problem}; run one with {test}"), [test]))
}

fn missed_run_message(schedule: &Schedule, run: Option<&ScheduleRun>) -> Option<String> {
    let run = run.filter(|r| schedule.enabled && r.status == RunStatus::Missed)?;
    let why = run.reason.as_deref().unwrap_or("it could not start in time");
    Some(format!(
        "schedule {} of {} made no backup at {}: {why}",
        schedule.name, schedule.owner, run.scheduled_at
    ))
}

/// One condition for each storage that is missing copies, however many clusters are affected.
fn missing_copy_conditions(clusters: &[WatchedCluster]) -> Vec<AlertCondition> {
    let mut storages: BTreeMap<String, (AlertCondition, Vec<String>)> = BTreeMap::new();
    for watched in clusters {
        let newest = watched
            .backups
            .as_ref()
            .ok()
            .and_then(|f| f.newest.as_ref())
            .filter(|b| b.status == BackupStatus::Partial);
        let Some(backup) = newest else { continue };
        for copy in backup.copies.iter().filter(|c| c.status == BackupStatus::Failed) {
            let (_, cluster_names) = storages
                .entry(copy.storage.to_string())
                .or_insert_with(|| (missing_copy_condition(watched, copy), vec![]));
            cluster_names.push(watched.cluster.name.to_string());
        }
    }
    let with_cluster_names = |(mut condition, cluster_names): (AlertCondition, Vec<String>)| {
        let why = std::mem::take(&mut condition.sentence);
        condition.sentence = format!(
            "storage {} is missing the latest backup of {}: {why}",
            condition.object_name,
            cluster_names.join(", ")
        );
        condition
    };
    storages.into_values().map(with_cluster_names).collect()
}

/// Returns a condition if the latest check failed. A new storage is checked within minutes.
fn unhealthy_storage_condition(storage: &WatchedStorage) -> Option<AlertCondition> {
    let last = storage.last_check.as_ref().filter(|l| !l.ok)?;
    let failures: Vec<_> = last
        .rows
        .iter()
        .filter(|r| r.failed())
        .map(|r| format!("{}: {}", r.name, r.detail))
        .collect();
    let why =
        if failures.is_empty() { "the storage check failed".into() } else { failures.join("; ") };
    Some(AlertCondition {
        project: storage.project.clone(),
        kind: AlertKind::StorageUnwell,
        object_kind: "storage".into(),
        object: storage.id.to_string(),
        object_name: storage.name.clone(),
        cluster: None,
        cluster_name: None,
        clusters: vec![],
        sentence: format!("storage {} is unhealthy: {why}", storage.name),
        actions: last.rows.iter().filter(|r| r.failed()).flat_map(|r| r.actions.clone()).collect(),
    })
}

/// Merges the two conditions of a storage that fails its check and is missing copies, so that there
/// is one alert. The result has the kind `StorageUnwell` if only that alert is open already
/// (`is_open`), and otherwise `BackupPartial`.
pub fn merge_storage_conditions(
    active: Vec<AlertCondition>,
    is_open: impl Fn(&AlertCondition) -> bool,
) -> Vec<AlertCondition> {
    let (mut unhealthy, mut rest): (Vec<_>, Vec<_>) =
        active.into_iter().partition(|c| c.kind == AlertKind::StorageUnwell);
    for lacking in rest.iter_mut().filter(|c| c.kind == AlertKind::BackupPartial) {
        let Some(index) = unhealthy.iter().position(|c| c.object == lacking.object) else {
            continue;
        };
        let (first, second) = if is_open(&unhealthy[index]) && !is_open(lacking) {
            (unhealthy.swap_remove(index), lacking.message())
        } else {
            (lacking.clone(), unhealthy.swap_remove(index).message())
        };
        let both = Message::join(&[first.message(), second], "; ");
        *lacking = AlertCondition { sentence: both.text, actions: both.actions, ..first };
    }
    rest.extend(unhealthy);
    rest
}

/// The condition for a failed copy. Its sentence is only the reason, which
/// `missing_copy_conditions` completes with the names of the clusters.
fn missing_copy_condition(
    watched: &WatchedCluster,
    copy: &mainstay_model::backup::StoredCopy,
) -> AlertCondition {
    let why = copy.error.as_deref().unwrap_or("its copy was not stored");
    let Message { text: sentence, actions, .. } = Message::quoting(why, &copy.error_actions);
    AlertCondition {
        project: watched.cluster.project.clone(),
        kind: AlertKind::BackupPartial,
        object_kind: "storage".into(),
        object: copy.storage.to_string(),
        object_name: copy.storage_name.clone(),
        cluster: None,
        cluster_name: None,
        clusters: vec![],
        sentence,
        actions,
    }
}
