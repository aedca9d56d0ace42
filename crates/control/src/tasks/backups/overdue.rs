//! Checks the backups of all clusters and raises alerts.
//!
//! It only reads the rows that schedules and operations leave, so it also notices when they have
//! stopped working. It runs every minute, and soon after an operation has ended.

use crate::{
    App,
    plan::{
        backups::{
            overdue::{self, BackupSummary, WatchedCluster, WatchedGroup, WatchedStorage},
            pitr, replay,
        },
        monitoring::damaged_nodes,
    },
    requests::backups::groups,
    services::{
        backups::wal_catalogue,
        monitoring::alerts,
        storages::{self, local, read_budget},
    },
    tasks::{backups::self_backup, supervisor::repeat},
};
use mainstay_model::{
    ClusterId, Result, ScheduleId, Time,
    alert::{AlertCondition, AlertKind},
    backup::Backup,
    cluster::{Cluster, DesiredState},
    restore_test::RestoreTestOutcome,
    schedule::{Schedule, ScheduleRun},
};
use mainstay_store::{self as store, Paging, storages::StorageRow};
use sqlx::AnyConnection;
use std::{collections::HashMap, sync::Arc, time::Duration};
use tokio_util::sync::CancellationToken;

pub(crate) const NAME: &str = "overdue";
const PERIOD: Duration = Duration::from_secs(60);

pub async fn run(app: Arc<App>, shutdown: CancellationToken) {
    repeat(&app, NAME, PERIOD, &app.signals.backup_alerts_due, shutdown, |app| Box::pin(all(app)))
        .await;
}

pub async fn all(app: &App) -> Result<()> {
    let mut watched = watched_clusters(&mut *app.store.read().await?).await?;
    let gaps = add_wal_problems(app, &mut watched).await?;
    let storages = watched_storages(app).await?;
    let mut conditions = read_budget::without_postponed_tests(
        app,
        overdue::conditions(&watched, &storages, app.now()),
    )
    .await?;
    conditions.extend(gaps);
    add_unchecked_replays(app, &watched, &mut conditions).await?;
    conditions.extend(overdue::conditions_of_groups(
        &watched_groups(&mut *app.store.read().await?).await?,
        app.now(),
    ));
    conditions.extend(alerts_of_unknown_clusters(app, &watched).await?);
    conditions.extend(self_backup::overdue_conditions(app).await?);
    conditions.extend(self_backup::unsaved_key_condition(app).await?);
    let active_alerts = app.active_alerts().await?;
    let is_open = |c: &AlertCondition| {
        active_alerts.iter().any(|a| c.is_about(a.condition.kind, &a.condition.object))
    };
    // Alerts about damaged nodes share a kind with this task's, but the task `health` clears them.
    let is_decided =
        |c: &AlertCondition| overdue::KINDS.contains(&c.kind) && !damaged_nodes::owns_alert(c);
    alerts::settle_where(app, is_decided, &overdue::merge_storage_conditions(conditions, is_open))
        .await
}

/// Leaves out a storage that is on another host and has no backups, as nothing depends on it.
async fn watched_storages(app: &App) -> Result<Vec<WatchedStorage>> {
    let mut watched = vec![];
    for row in app.all_storages().await? {
        if local::other_host(app, &row).is_none()
            || storages::holds_backups(&mut *app.store.read().await?, &row.id).await?
        {
            watched.push(watched_storage(row));
        }
    }
    Ok(watched)
}

fn watched_storage(row: StorageRow) -> WatchedStorage {
    WatchedStorage {
        project: row.project,
        id: row.id,
        name: row.name.to_string(),
        last_check: row.last_check,
    }
}

/// Reads the state of all clusters with a few queries, however many backups there are. A transient
/// error ends the check, which is repeated later. A backup that cannot be read makes the state of
/// its cluster unknown.
async fn watched_clusters(conn: &mut AnyConnection) -> Result<Vec<WatchedCluster>> {
    let clusters = store::clusters::all_alive(conn).await?;
    let mut missed_runs: HashMap<ScheduleId, ScheduleRun> = HashMap::new();
    missed_runs.extend(
        store::schedules::newest_missed(conn)
            .await?
            .into_iter()
            .map(|run| (run.schedule.clone(), run)),
    );
    let mut schedules: HashMap<ClusterId, Vec<(Schedule, Option<ScheduleRun>)>> = HashMap::new();
    for schedule in store::schedules::of_all(conn).await? {
        let run = missed_runs.remove(&schedule.id);
        let Some(cluster) = schedule.owner.cluster().cloned() else { continue };
        schedules.entry(cluster).or_default().push((schedule, run));
    }
    let mut latest = LatestBackups {
        good: store::backups::last_good_of_all(conn).await?.into_iter().collect(),
        bad: store::backups::newest_bad_of_all(conn).await?.into_iter().collect(),
        doubtful: store::backups::newest_doubtful_of_all(conn).await?.into_iter().collect(),
        test_passed_at: store::restore_test_results::newest_of_all(
            conn,
            RestoreTestOutcome::Passed,
        )
        .await?
        .into_iter()
        .collect(),
        test_failed_at: store::restore_test_results::newest_of_all(
            conn,
            RestoreTestOutcome::Failed,
        )
        .await?
        .into_iter()
        .collect(),
        complete_at: store::backups::last_complete_of_schedules(conn).await?.into_iter().collect(),
    };
    let to_watched = |cluster: Cluster| {
        let schedules = schedules.remove(&cluster.id).unwrap_or_default();
        WatchedCluster {
            backups: latest.take_summary(&cluster.id, &schedules),
            schedules,
            log: None,
            cluster,
        }
    };
    Ok(clusters
        .into_iter()
        .filter(|c| c.desired_state != DesiredState::Deleted)
        .map(to_watched)
        .collect())
}

/// Reads the groups that have a schedule, with their latest backups.
async fn watched_groups(conn: &mut AnyConnection) -> Result<Vec<WatchedGroup>> {
    let schedules = store::schedules::of_groups(conn).await?;
    if schedules.is_empty() {
        return Ok(vec![]);
    }
    let mut missed_runs: HashMap<ScheduleId, ScheduleRun> = HashMap::new();
    missed_runs.extend(
        store::schedules::newest_missed(conn)
            .await?
            .into_iter()
            .map(|run| (run.schedule.clone(), run)),
    );
    let mut watched: Vec<WatchedGroup> = vec![];
    for schedule in schedules {
        let run = missed_runs.remove(&schedule.id);
        let Some(id) = schedule.owner.group() else { continue };
        match watched.iter_mut().find(|w| &w.group.id == id) {
            Some(watched_group) => watched_group.schedules.push((schedule, run)),
            None => {
                let group = store::groups::get(conn, id).await?;
                let backups = groups::summarize_backups(conn, &group).await;
                watched.push(WatchedGroup { group, schedules: vec![(schedule, run)], backups });
            }
        }
    }
    Ok(watched)
}

/// Adds the problems of each cluster's WAL archive, and returns the alerts about WAL that cannot be
/// replayed.
async fn add_wal_problems(
    app: &App,
    watched: &mut [WatchedCluster],
) -> Result<Vec<AlertCondition>> {
    let mut gaps = vec![];
    let mut conn = app.store.read().await?;
    for watched in watched.iter_mut().filter(|w| w.cluster.pitr.is_some()) {
        let catalogue = wal_catalogue::WalCatalogue::load(&mut conn, &watched.cluster.id).await?;
        watched.log = pitr::describe_archive_problem(
            &watched.cluster,
            &catalogue.bases,
            &catalogue.parts,
            catalogue.archive.as_ref(),
            app.now(),
        );
        let cluster = &watched.cluster;
        let gap =
            replay::describe_gap(&cluster.name, &catalogue.bases, &catalogue.parts, app.now());
        gaps.extend(
            gap.map(|gap| AlertCondition::for_cluster(cluster, AlertKind::ReplayFailed, gap)),
        );
    }
    Ok(gaps)
}

/// Adds an alert for each cluster whose WAL keeps being left unreplayed, unless all its restore
/// tests are overdue anyway.
async fn add_unchecked_replays(
    app: &App,
    watched: &[WatchedCluster],
    conditions: &mut Vec<AlertCondition>,
) -> Result<()> {
    let kind = AlertKind::DrillOverdue;
    let mut conn = app.store.read().await?;
    for WatchedCluster { cluster, backups, .. } in watched {
        let has_alert =
            conditions.iter().any(|c| c.kind == kind && c.cluster.as_ref() == Some(&cluster.id));
        // A cluster whose backups are unknown keeps the alerts that it has.
        if cluster.pitr.is_none() || has_alert || backups.is_err() {
            continue;
        }
        let tests =
            store::restore_test_results::list(&mut conn, &cluster.id, &Paging::default()).await?;
        if let Some(message) = replay::describe_unchecked(&cluster.name, app.now(), &tests.items) {
            conditions.push(AlertCondition::for_cluster(cluster, kind, message));
        }
    }
    Ok(())
}

/// The latest backups and restore tests of all clusters, read with one query each.
struct LatestBackups {
    good: HashMap<ClusterId, Result<Backup>>,
    bad: HashMap<ClusterId, Result<Backup>>,
    doubtful: HashMap<ClusterId, Result<Backup>>,
    test_passed_at: HashMap<ClusterId, Time>,
    test_failed_at: HashMap<ClusterId, Time>,
    /// The time of the last backup of each schedule that reached all of its storages.
    complete_at: HashMap<ScheduleId, Time>,
}

impl LatestBackups {
    /// Removes the entries of one cluster, and returns them as a summary.
    fn take_summary(
        &mut self,
        cluster: &ClusterId,
        schedules: &[(Schedule, Option<ScheduleRun>)],
    ) -> Result<BackupSummary> {
        let passed_at = self.test_passed_at.get(cluster).copied();
        let failed_at = self.test_failed_at.get(cluster).copied();
        // A failed restore test counts only until a later one passes.
        let failed_at = failed_at.filter(|f| passed_at.is_none_or(|p| p < *f));
        let newest = self.good.remove(cluster).transpose()?;
        // A manual backup counts for a schedule if it is in all the schedule's storages. Backups of
        // other schedules do not: they have another retention.
        let counts_for = |backup: &&Backup, schedule: &Schedule| {
            backup.schedule.is_none()
                && schedule.storages.iter().all(|storage| {
                    backup.copies.iter().any(|c| c.storage == *storage && c.is_good())
                })
        };
        let mut last_complete = |schedule: &Schedule| {
            let manual_at = newest
                .as_ref()
                .filter(|backup| counts_for(backup, schedule))
                .map(|backup| backup.created_at);
            Some((schedule.id.clone(), self.complete_at.remove(&schedule.id).max(manual_at)?))
        };
        Ok(BackupSummary {
            last_complete: schedules
                .iter()
                .filter_map(|(schedule, _)| last_complete(schedule))
                .collect(),
            last_good: newest.as_ref().map(|backup| backup.created_at),
            last_finished: newest
                .as_ref()
                .and_then(|backup| Some((backup.id.clone(), backup.finished_at?))),
            newest: self.bad.remove(cluster).transpose()?,
            doubtful: self.doubtful.remove(cluster).transpose()?,
            last_failed_drill: failed_at,
            last_passed_drill: passed_at,
        })
    }
}

/// Returns the active alerts of clusters whose state is unknown, so that they stay open.
async fn alerts_of_unknown_clusters(
    app: &App,
    watched: &[WatchedCluster],
) -> Result<Vec<AlertCondition>> {
    let unreadable_clusters: Vec<&Cluster> =
        watched.iter().filter(|w| w.backups.is_err()).map(|w| &w.cluster).collect();
    if unreadable_clusters.is_empty() {
        return Ok(vec![]);
    }
    let active_alerts = app.active_alerts().await?;
    let stays_open = |condition: &AlertCondition| match condition.kind {
        AlertKind::BackupFailed
        | AlertKind::DrillFailed
        | AlertKind::DrillOverdue
        | AlertKind::DataDamaged
        | AlertKind::ClockBehind => unreadable_clusters
            .iter()
            .any(|cluster| condition.cluster.as_ref() == Some(&cluster.id)),
        // The alert for the whole cluster already says that the state is unknown.
        AlertKind::BackupOverdue => {
            condition.object_kind == "schedule"
                && unreadable_clusters
                    .iter()
                    .any(|cluster| condition.cluster.as_ref() == Some(&cluster.id))
        }
        AlertKind::BackupPartial => {
            unreadable_clusters.iter().any(|cluster| cluster.project == condition.project)
        }
        _ => false,
    };
    Ok(active_alerts.into_iter().map(|a| a.condition).filter(stays_open).collect())
}
