//! `GET /metrics`: metrics for monitoring, in the text format of Prometheus, or in OpenMetrics if
//! the request accepts it.
//!
//! A token sees its own projects. Requests from this machine need no token, unless they may come
//! through a proxy.
//!
//! A released series keeps its name and its labels: another label would start a new series, and
//! break the joins in users' queries.

mod databases;
mod families;
mod objects;

use crate::{auth, problem::Answer, shared::ApiState, tls::Peer};
use axum::{
    extract::{ConnectInfo, State},
    http::{HeaderMap, Method, header},
    response::IntoResponse,
};
use families::{Families, Labels};
use mainstay_control::requests::{
    clusters::{self, ClusterView},
    hosts,
    people::projects,
};
use mainstay_model::{
    Result, alert::Alert, cluster::ClusterStatus, node::NodeRole, project::Project,
};
use mainstay_operations::{ExecutionStatus, OperationFilter};
use mainstay_store::{self as store, Paging, alerts::AlertFilter};

const MEDIA: &str = "application/openmetrics-text; version=1.0.0; charset=utf-8";
const PLAIN_MEDIA: &str = "text/plain; version=0.0.4; charset=utf-8";
const PAGE_SIZE: u32 = 500;
/// Beyond this number, stuck operations of a project are not counted.
const MAX_STUCK_OPERATIONS: usize = 500;

pub(crate) async fn show(
    State(shared): State<ApiState>,
    ConnectInfo(Peer(peer)): ConnectInfo<Peer>,
    method: Method,
    headers: HeaderMap,
) -> Answer<impl IntoResponse> {
    let mut visible_projects = projects::list(&shared.app).await?;
    let must_authenticate = headers.contains_key(header::AUTHORIZATION)
        || !peer.ip().to_canonical().is_loopback()
        || shared.hosts.may_be_forwarded(&headers);
    if must_authenticate {
        let actor = auth::authenticated(&shared, &method, &headers, peer.ip()).await?;
        if let Some(scope) = &actor.copy_scope {
            return Err(scope.out_of_scope_error().into());
        }
        visible_projects.retain(|project| actor.can_see(&project.id));
    }
    let mut families = Families::default();
    families.set(
        "info",
        "Version of Mainstay",
        &vec![("version", env!("CARGO_PKG_VERSION").to_string())],
        1.0,
    );
    add_tasks(&shared, &mut families);
    for project in &visible_projects {
        add_project(&shared, project, &mut families).await?;
    }
    let mut accepted =
        headers.get_all(header::ACCEPT).iter().filter_map(|value| value.to_str().ok());
    let is_openmetrics = accepted.any(|media| media.contains("application/openmetrics-text"));
    let media = if is_openmetrics { MEDIA } else { PLAIN_MEDIA };
    Ok(([(header::CONTENT_TYPE, media)], families.encode(is_openmetrics)?))
}

/// Adds the series of the background tasks. Crashes are reported as a gauge and as a counter.
fn add_tasks(shared: &ApiState, families: &mut Families) {
    for (task, result) in shared.app.task_results.all() {
        let labels = vec![("task", task.to_string())];
        families.set(
            "task_crashes",
            "How often the background task crashed since Mainstay started",
            &labels,
            result.panics as f64,
        );
        families.set_counter(
            "task_panics",
            "Crashes of the background task",
            &labels,
            result.panics,
        );
        if let Some((at, succeeded)) = result.last_run {
            families.set(
                "task_last_run_successful",
                "Whether the last run of the background task succeeded",
                &labels,
                f64::from(succeeded),
            );
            let help = "When the last run of the background task ended, as a Unix timestamp";
            families.set(
                "task_last_run_timestamp_seconds",
                help,
                &labels,
                at.micros() as f64 / 1e6,
            );
        }
    }
}

/// Adds the series of a project's clusters, storages, open alerts and stuck operations.
async fn add_project(shared: &ApiState, project: &Project, families: &mut Families) -> Result<()> {
    let project_labels = || vec![("project", project.name.to_string())];
    let hosts = hosts::all(&shared.app).await?;
    let mut paging = Paging { limit: PAGE_SIZE, cursor: None };
    loop {
        let page = clusters::list(&shared.app, &project.id, false, &paging).await?;
        for view in page.items {
            add_cluster(shared, &project_labels(), &view, families);
            databases::add_cluster(shared, &view, &hosts, families).await?;
        }
        let Some(next) = page.next else { break };
        paging.cursor = Some(next);
    }
    let storages = store::storages::list(&mut *shared.app.store.read().await?, &project.id).await?;
    for storage in
        mainstay_control::requests::storages::health::with_uploads(&shared.app, storages).await?
    {
        let labels =
            [project_labels(), vec![("storage", storage.name.to_string()), ("kind", storage.kind)]]
                .concat();
        if let Some(check) = storage.last_check {
            families.set(
                "storage_healthy",
                "Whether the backup storage passed its last health check and its uploads work",
                &labels,
                f64::from(check.ok),
            );
        }
    }
    for alert in open_alerts(shared, project).await? {
        let condition = alert.condition;
        let labels = [
            project_labels(),
            vec![("kind", condition.kind.as_str().to_string()), ("object", condition.object_name)],
        ]
        .concat();
        families.set("alert", "Open alerts", &labels, 1.0);
        let labels = [
            labels,
            vec![
                ("cluster", condition.cluster_name.unwrap_or_default()),
                ("id", alert.id.to_string()),
            ],
        ]
        .concat();
        let help = "When the open alert was raised, as a Unix timestamp";
        families.set(
            "alert_raised_timestamp_seconds",
            help,
            &labels,
            alert.raised_at.micros() as f64 / 1e6,
        );
    }
    let stuck = OperationFilter {
        project: Some(project.id.to_string()),
        status: Some(ExecutionStatus::Stuck),
        ..OperationFilter::default()
    };
    let stuck = shared.app.runner.list(stuck, None, MAX_STUCK_OPERATIONS).await?.items.len();
    families.set(
        "operations_stuck",
        "Stuck operations that need a decision",
        &project_labels(),
        stuck as f64,
    );
    Ok(())
}

async fn open_alerts(shared: &ApiState, project: &Project) -> Result<Vec<Alert>> {
    let mut conn = shared.app.store.read().await?;
    let open = AlertFilter {
        project: Some(project.id.clone()),
        open: Some(true),
        ..AlertFilter::default()
    };
    let mut paging = Paging { limit: PAGE_SIZE, cursor: None };
    let mut alerts = vec![];
    loop {
        let page = store::alerts::list(&mut conn, &open, &paging).await?;
        alerts.extend(page.items);
        let Some(next) = page.next else { return Ok(alerts) };
        paging.cursor = Some(next);
    }
}

/// Adds the availability, restore points and resource use of a cluster and its nodes. The series
/// with the label `engine` are in the module `databases`.
fn add_cluster(
    shared: &ApiState,
    project_labels: &Labels,
    view: &ClusterView,
    families: &mut Families,
) {
    let cluster =
        [project_labels.clone(), vec![("cluster", view.cluster.name.to_string())]].concat();
    let is_serving = matches!(view.status, ClusterStatus::Running | ClusterStatus::Degraded);
    families.set(
        "cluster_up",
        "Whether the cluster accepts client connections",
        &cluster,
        f64::from(is_serving),
    );
    let recoverable_to = view.recoverability.to.map_or(0.0, |to| to.micros() as f64 / 1e6);
    let help = "Latest point in time that the cluster can be restored to, as a Unix timestamp; 0 if there is none";
    families.set("cluster_recoverable_to_timestamp_seconds", help, &cluster, recoverable_to);
    let offsite_to = view.offsite.as_ref().map_or(0.0, |point| point.at.micros() as f64 / 1e6);
    let help = "Restore point of the cluster that survives the loss of this machine, as a Unix timestamp; 0 if there is none";
    families.set("cluster_offsite_restore_point_timestamp_seconds", help, &cluster, offsite_to);
    for node in &view.nodes {
        let role = if node.role == NodeRole::Primary { "primary" } else { "replica" };
        let labels =
            [cluster.clone(), vec![("node", node.node.name.clone()), ("role", role.into())]]
                .concat();
        families.set(
            "node_up",
            "Whether the database server of the node accepts connections",
            &labels,
            f64::from(node.observed.is_serving()),
        );
        for gauge in crate::limit_gauges::node_gauges(node) {
            families.set(
                gauge.name,
                gauge.help,
                &[cluster.clone(), gauge.labels].concat(),
                gauge.value,
            );
        }
        for (series, value) in shared.app.metrics.current_values(&node.node.id, shared.app.now()) {
            let (name, value) = match series.strip_suffix("_percent") {
                Some(part) => (format!("node_{part}_ratio"), value / 100.0),
                None => (format!("node_{series}"), value),
            };
            families.set(
                &name,
                "Last measured value; ratios of CPU, memory and disk refer to the whole machine",
                &labels,
                value,
            );
        }
    }
}
