//! Reports the outcome of a cluster's maintenance window: its message, audit entry, notification
//! and alerts.

use crate::{
    App,
    app::cluster_cache::ClusterCache,
    plan::{
        clusters::updates::{self, AwaitingUpdates, MaintenanceWork},
        monitoring::notices::Draft,
    },
    services::{
        monitoring::{alerts, notices},
        people::projects,
    },
};
use mainstay_model::{
    ActionKind, AuditEntry, AuditResult, ErrorCode, Message, ProjectId, Result, Time,
    alert::{AlertCondition, AlertKind},
    build::plain_version,
    cluster::Cluster,
    maintenance::{BadBuild, LastMaintenance, MaintenanceResult, MaintenanceRun, MaintenanceStage},
    notification::NotificationKind,
};
use mainstay_operations::{ExecutionStatus, OperationView};
use mainstay_store as store;

pub(super) struct WindowOutcome {
    result: MaintenanceResult,
    sentence: String,
    /// Whether work was left undone that nobody has called off.
    needs_alert: bool,
    /// A build with which a node did not start. No later window tries it again.
    bad_build: Option<BadBuild>,
}

impl WindowOutcome {
    fn new(result: MaintenanceResult, sentence: String) -> WindowOutcome {
        WindowOutcome { result, sentence, needs_alert: false, bad_build: None }
    }

    fn with_alert(self) -> WindowOutcome {
        WindowOutcome { needs_alert: true, ..self }
    }

    /// The nodes were restarted. `search_problem` says why the search for new builds failed, if it
    /// did.
    pub(super) fn done(run: &MaintenanceRun, search_problem: Option<&str>) -> WindowOutcome {
        let caveat = search_problem
            .map(|why| format!(", but the search for new builds failed: {why}"))
            .unwrap_or_default();
        let done =
            WindowOutcome::new(MaintenanceResult::Done, format!("{} succeeded{caveat}", run.what));
        WindowOutcome { needs_alert: search_problem.is_some(), ..done }
    }

    /// The window had no work to do.
    pub(super) fn idle(
        cluster: &Cluster,
        pending: &AwaitingUpdates,
        search_problem: Option<&str>,
    ) -> WindowOutcome {
        match (updates::bad_build(cluster, pending), search_problem) {
            (_, Some(why)) => WindowOutcome::new(
                MaintenanceResult::Skipped,
                format!("the search for new builds failed: {why}"),
            )
            .with_alert(),
            (Some(bad), None) => {
                let work_title = updates::describe_update(&bad.from, &bad.to);
                WindowOutcome::new(
                    MaintenanceResult::Skipped,
                    format!("{work_title} was not tried again, as a node did not start with it"),
                )
            }
            (None, None) => WindowOutcome::new(
                MaintenanceResult::Idle,
                "no update or restart was known to wait for the window".into(),
            ),
        }
    }

    /// The window ended, for the reason `why`, before the nodes could be restarted.
    pub(super) fn skipped(
        cluster: &Cluster,
        work: Option<&MaintenanceWork>,
        why: &str,
    ) -> WindowOutcome {
        match work {
            Some(work) => {
                let sentence = format!(
                    "{} did not start: {why}. The next window tries again",
                    work.in_words(&cluster.version)
                );
                WindowOutcome::new(MaintenanceResult::Skipped, sentence).with_alert()
            }
            None => WindowOutcome::new(
                MaintenanceResult::Skipped,
                format!("the window passed without a check for updates: {why}"),
            ),
        }
    }

    /// A user changed the window while the work was under way.
    pub(super) fn withdrawn() -> WindowOutcome {
        WindowOutcome::new(
            MaintenanceResult::Skipped,
            "the window was changed or turned off before the nodes restarted".into(),
        )
    }

    /// The record of the window's operation no longer exists.
    pub(super) fn lost(run: &MaintenanceRun) -> WindowOutcome {
        let sentence = format!(
            "it is not known how {} ended, as operation {} is gone",
            run.what, run.operation
        );
        WindowOutcome::new(MaintenanceResult::Failed, sentence).with_alert()
    }

    /// `operation` has failed, is stuck, or was cancelled.
    pub(super) fn failed(
        cluster: &Cluster,
        run: &MaintenanceRun,
        operation: &OperationView,
    ) -> WindowOutcome {
        let work_title = &run.what;
        let id = &operation.id;
        if operation.status == ExecutionStatus::Cancelled {
            return WindowOutcome::new(
                MaintenanceResult::Skipped,
                format!("{work_title} was cancelled ({id})"),
            );
        }
        let why =
            operation.error.as_ref().map_or(operation.sentence.clone(), |e| e.message.clone());
        let sentence = match run.stage {
            MaintenanceStage::Install => {
                format!(
                    "{work_title} did not start, as the build could not be installed ({id}): {why}"
                )
            }
            MaintenanceStage::Backup => {
                format!("{work_title} did not start, as the backup before it failed ({id}): {why}")
            }
            MaintenanceStage::Restart if operation.status == ExecutionStatus::Stuck => {
                let show = ActionKind::ShowOperation.target(id);
                format!("{work_title} is stuck, and nodes may be down; see {show}: {why}")
            }
            MaintenanceStage::Restart => format!("{work_title} failed ({id}): {why}"),
        };
        let did_not_start = operation
            .error
            .as_ref()
            .is_some_and(|e| matches!(e.code, ErrorCode::StartFailed | ErrorCode::EngineHangs));
        let is_undone = operation.status == ExecutionStatus::Failed && cluster.version == run.from;
        let is_bad = run.stage == MaintenanceStage::Restart && did_not_start && is_undone;
        let bad_build = run.to.clone().filter(|_| is_bad).map(|to| BadBuild {
            from: run.from.clone(),
            to,
            why,
        });
        WindowOutcome {
            bad_build,
            ..WindowOutcome::new(MaintenanceResult::Failed, sentence).with_alert()
        }
    }
}

/// Stores the outcome with its audit entry and notification. Windows that end by `done_until`, or
/// have ended already, count as handled from then on.
pub(super) async fn record(
    app: &App,
    cluster: &Cluster,
    outcome: WindowOutcome,
    done_until: Time,
) -> Result<()> {
    let now = app.now();
    let project = shown_project(app, cluster).await?;
    let mut tx = app.store.begin_write().await?;
    let mut row = store::clusters::get(&mut tx, &cluster.id).await?;
    // A window that a user has changed in the meantime is not marked as handled.
    if row.setup.maintenance_window == cluster.setup.maintenance_window
        && let Some(window) = &mut row.setup.maintenance_window
    {
        window.done_until = done_until.max(now);
    }
    let WindowOutcome { result, sentence, needs_alert, bad_build } = outcome;
    let alert_for = needs_alert.then(|| row.version.clone());
    let log = row.setup.maintenance_log.get_or_insert_default();
    let run = log.run.take();
    if result == MaintenanceResult::Done {
        log.restarted_in = run.as_ref().map(|run| run.begins);
    }
    log.bad_build = bad_build.or(log.bad_build.take());
    log.last = Some(LastMaintenance { at: now, result, sentence: sentence.clone(), alert_for });
    store::clusters::update(&mut tx, &row).await?;
    row.project = project;
    if result != MaintenanceResult::Idle {
        store::audit::append(&mut tx, &audit_entry(&row, result, &sentence, run.as_ref(), now))
            .await?;
    }
    // The other results are reported by alerts.
    if result == MaintenanceResult::Done {
        let notice = notices::build_notification(&row.project, draft(&row, &sentence), now);
        notices::post(&mut tx, &notice).await?;
    }
    store::commit(tx).await
}

/// The system cluster is in no project that users see.
async fn shown_project(app: &App, cluster: &Cluster) -> Result<ProjectId> {
    match cluster.is_system() {
        true => Ok(projects::resolve(app, projects::DEFAULT).await?.id),
        false => Ok(cluster.project.clone()),
    }
}

fn audit_entry(
    cluster: &Cluster,
    result: MaintenanceResult,
    sentence: &str,
    run: Option<&MaintenanceRun>,
    at: Time,
) -> AuditEntry {
    let result = match result {
        MaintenanceResult::Idle | MaintenanceResult::Done => AuditResult::Done,
        MaintenanceResult::Skipped => AuditResult::Refused,
        MaintenanceResult::Failed => AuditResult::Failed,
    };
    let operation = run.map(|run| &run.operation);
    let detail = serde_json::json!({
        "outcome": sentence, "version": cluster.version, "operation": operation,
    });
    AuditEntry { result, ..AuditEntry::new(at, "runMaintenance", detail).with_cluster(cluster) }
}

fn draft(cluster: &Cluster, sentence: &str) -> Draft {
    let name = &cluster.name;
    Draft {
        kind: NotificationKind::UpgradeDone,
        cluster: Some(name.to_string()),
        object_kind: "cluster",
        object: cluster.id.to_string(),
        good: true,
        title: format!("{name}: the maintenance succeeded"),
        text: format!("In the maintenance window of cluster {name}, {sentence}."),
    }
}

pub(super) async fn settle_alerts(app: &App, cache: &ClusterCache) -> Result<()> {
    let mut active = vec![];
    for cluster in cache.not_deleting().map(|topology| &topology.cluster) {
        for condition in conditions(cluster) {
            let project = shown_project(app, cluster).await?;
            active.push(AlertCondition { project, ..condition });
        }
    }
    alerts::settle(app, &[AlertKind::MaintenanceSkipped, AlertKind::MaintenanceFailed], &active)
        .await
}

/// Returns the cluster's maintenance alerts. They end when the cluster gets another version.
fn conditions(cluster: &Cluster) -> Vec<AlertCondition> {
    let Some(log) = &cluster.setup.maintenance_log else { return vec![] };
    let name = &cluster.name;
    let last = |result: MaintenanceResult| {
        let last = log.last.as_ref().filter(|last| {
            last.result == result && last.alert_for.as_ref() == Some(&cluster.version)
        })?;
        Some(format!("in the maintenance window of cluster {name}, {}", last.sentence).into())
    };
    let bad_build = log.bad_build.as_ref().filter(|bad| bad.from == cluster.version).map(
        |BadBuild { from, to, why }| {
            let state = format!(
                "{} of cluster {name} failed, and the cluster stays on {}",
                updates::describe_update(from, to),
                plain_version(from)
            );
            if cluster.is_system() {
                return format!("{state}: {why}. A window tries the next build").into();
            }
            let upgrade = ActionKind::UpgradeCluster.on(name).target(to);
            let sentence = format!(
                "{state}: {why}. No window tries this build again; to try it now: {upgrade}"
            );
            Message::new(sentence, [upgrade])
        },
    );
    let failed = bad_build.or(last(MaintenanceResult::Failed));
    // A window that is done has an alert only if its search for new builds failed.
    let skipped = last(MaintenanceResult::Skipped).or(last(MaintenanceResult::Done));
    let both = [(AlertKind::MaintenanceFailed, failed), (AlertKind::MaintenanceSkipped, skipped)];
    both.into_iter()
        .filter_map(|(kind, sentence)| Some(AlertCondition::for_cluster(cluster, kind, sentence?)))
        .collect()
}
