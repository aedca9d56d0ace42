//! Checks the backups of all clusters and raises alerts.
//!
//! It only reads the rows that schedules and operations leave, so it also works if those do not. It
//! runs every minute, and soon after an operation has ended.

use crate::{
    App,
    plan::{
        backups::{
            overdue::{self, BackupSummary, WatchedCluster, WatchedGroup, WatchedStorage},
            pitr,
        },
        monitoring::damaged_nodes,
    },
    requests::backups::groups,
    services::{backups::wal_catalogue, monitoring::alerts, storages::read_budget},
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
use mainstay_store::{self as store, storages::StorageRow};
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
    add_wal_problems(app, &mut watched).await?;
    let places = app.all_storages().await?.into_iter().map(place).collect::<Vec<_>>();
    let mut holding = read_budget::without_postponed_tests(
        app,
        overdue::conditions(&watched, &places, app.now()),
    )
    .await?;
    holding.extend(overdue::of_groups(
        &watched_groups(&mut *app.store.read().await?).await?,
        app.now(),
    ));
    holding.extend(undecided(app, &watched).await?);
    holding.extend(self_backup::late(app).await?);
    holding.extend(self_backup::unsaved_key(app).await?);
    let open = app.active_alerts().await?;
    let is_open =
        |c: &AlertCondition| open.iter().any(|a| c.is_about(a.condition.kind, &a.condition.object));
    let is_decided =
        |c: &AlertCondition| overdue::KINDS.contains(&c.kind) && !damaged_nodes::decides(c);
    alerts::settle_where(app, is_decided, &overdue::one_matter_each(holding, is_open)).await
}

fn place(row: StorageRow) -> WatchedStorage {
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
    let mut missed: HashMap<ScheduleId, ScheduleRun> = HashMap::new();
    missed.extend(
        store::schedules::newest_missed(conn)
            .await?
            .into_iter()
            .map(|run| (run.schedule.clone(), run)),
    );
    let mut schedules: HashMap<ClusterId, Vec<(Schedule, Option<ScheduleRun>)>> = HashMap::new();
    for schedule in store::schedules::of_all(conn).await? {
        let run = missed.remove(&schedule.id);
        let Some(cluster) = schedule.owner.cluster().cloned() else { continue };
        schedules.entry(cluster).or_default().push((schedule, run));
    }
    let mut known = LatestBackups {
        good: store::backups::last_good_of_all(conn).await?.into_iter().collect(),
        bad: store::backups::newest_bad_of_all(conn).await?.into_iter().collect(),
        doubtful: store::backups::newest_doubtful_of_all(conn).await?.into_iter().collect(),
        passed: store::restore_test_results::newest_of_all(conn, RestoreTestOutcome::Passed)
            .await?
            .into_iter()
            .collect(),
        failed: store::restore_test_results::newest_of_all(conn, RestoreTestOutcome::Failed)
            .await?
            .into_iter()
            .collect(),
        whole: store::backups::last_whole_of_schedules(conn).await?.into_iter().collect(),
    };
    let of = |cluster: Cluster| {
        let schedules = schedules.remove(&cluster.id).unwrap_or_default();
        WatchedCluster {
            backups: known.found(&cluster.id, &schedules),
            schedules,
            log: None,
            cluster,
        }
    };
    Ok(clusters.into_iter().filter(|c| c.desired_state != DesiredState::Deleted).map(of).collect())
}

/// Groups with a schedule.
async fn watched_groups(conn: &mut AnyConnection) -> Result<Vec<WatchedGroup>> {
    let all = store::schedules::of_groups(conn).await?;
    if all.is_empty() {
        return Ok(vec![]);
    }
    let mut missed: HashMap<ScheduleId, ScheduleRun> = HashMap::new();
    missed.extend(
        store::schedules::newest_missed(conn)
            .await?
            .into_iter()
            .map(|run| (run.schedule.clone(), run)),
    );
    let mut watched: Vec<WatchedGroup> = vec![];
    for schedule in all {
        let run = missed.remove(&schedule.id);
        let Some(id) = schedule.owner.group() else { continue };
        match watched.iter_mut().find(|w| &w.group.id == id) {
            Some(known) => known.schedules.push((schedule, run)),
            None => {
                let group = store::groups::get(conn, id).await?;
                let backups = groups::found(conn, &group).await;
                watched.push(WatchedGroup { group, schedules: vec![(schedule, run)], backups });
            }
        }
    }
    Ok(watched)
}

/// Adds what is wrong with the WAL archives.
async fn add_wal_problems(app: &App, watched: &mut [WatchedCluster]) -> Result<()> {
    let mut conn = app.store.read().await?;
    for watched in watched.iter_mut().filter(|w| w.cluster.pitr.is_some()) {
        let kept = wal_catalogue::WalCatalogue::load(&mut conn, &watched.cluster.id).await?;
        watched.log = pitr::behind(
            &watched.cluster,
            &kept.bases,
            &kept.parts,
            kept.archive.as_ref(),
            app.now(),
        );
    }
    Ok(())
}

/// What was read, by cluster.
struct LatestBackups {
    good: HashMap<ClusterId, Result<Backup>>,
    bad: HashMap<ClusterId, Result<Backup>>,
    doubtful: HashMap<ClusterId, Result<Backup>>,
    passed: HashMap<ClusterId, Time>,
    failed: HashMap<ClusterId, Time>,
    whole: HashMap<ScheduleId, Time>,
}

impl LatestBackups {
    fn found(
        &mut self,
        cluster: &ClusterId,
        schedules: &[(Schedule, Option<ScheduleRun>)],
    ) -> Result<BackupSummary> {
        let passed = self.passed.get(cluster).copied();
        let failed = self.failed.get(cluster).copied();
        let failed = failed.filter(|f| passed.is_none_or(|p| p < *f));
        let newest = self.good.remove(cluster).transpose()?;
        // A manual backup counts for a schedule if it is in all the schedule's storages. Backups of
        // other schedules do not: they have another retention.
        let covers = |b: &&Backup, s: &Schedule| {
            b.schedule.is_none()
                && s.storages
                    .iter()
                    .all(|at| b.copies.iter().any(|c| c.storage == *at && c.is_good()))
        };
        let mut whole = |s: &Schedule| {
            let other = newest.as_ref().filter(|b| covers(b, s)).map(|b| b.created_at);
            Some((s.id.clone(), self.whole.remove(&s.id).max(other)?))
        };
        Ok(BackupSummary {
            last_whole: schedules.iter().filter_map(|(s, _)| whole(s)).collect(),
            last_good: newest.as_ref().map(|b| b.created_at),
            last_finished: newest.as_ref().and_then(|b| Some((b.id.clone(), b.finished_at?))),
            newest: self.bad.remove(cluster).transpose()?,
            doubtful: self.doubtful.remove(cluster).transpose()?,
            last_failed_drill: failed,
            last_passed_drill: passed,
        })
    }
}

/// Alerts of clusters whose state is unknown stay open.
async fn undecided(app: &App, watched: &[WatchedCluster]) -> Result<Vec<AlertCondition>> {
    let unknown: Vec<&Cluster> =
        watched.iter().filter(|w| w.backups.is_err()).map(|w| &w.cluster).collect();
    if unknown.is_empty() {
        return Ok(vec![]);
    }
    let open = app.active_alerts().await?;
    let is_open = |c: &AlertCondition| match c.kind {
        AlertKind::BackupFailed
        | AlertKind::DrillFailed
        | AlertKind::DrillOverdue
        | AlertKind::DataDamaged
        | AlertKind::ClockBehind => unknown.iter().any(|u| c.cluster.as_ref() == Some(&u.id)),
        // The alert for the whole cluster already says that the state is unknown.
        AlertKind::BackupOverdue => {
            c.object_kind == "schedule" && unknown.iter().any(|u| c.cluster.as_ref() == Some(&u.id))
        }
        AlertKind::BackupPartial => unknown.iter().any(|u| u.project == c.project),
        _ => false,
    };
    Ok(open.into_iter().map(|a| a.condition).filter(is_open).collect())
}
