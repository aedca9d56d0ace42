//! Starts planned restarts and resizes in their window.

use crate::{
    Actor, App,
    plan::backups::schedule,
    requests::clusters::{self, resize},
    services::{clusters::topology::cached_clusters, monitoring::alerts},
};
use mainstay_model::{
    ActionKind, ErrorCode, Message, Result,
    alert::{AlertCondition, AlertKind},
    cluster::{Cluster, PlannedMaintenance},
};

/// No work begins if less than this time is left of the window.
const EXPECTED_SECONDS: f64 = 300.0;

/// Starts the planned work whose window is open. If it cannot start, the reason is stored with the
/// plan, and the next run raises an alert for it.
pub async fn all(app: &App) -> Result<()> {
    let cache = cached_clusters(app).await?;
    alerts::settle(
        app,
        &[AlertKind::MaintenanceRefused],
        &Vec::from_iter(
            cache.not_deleting().filter_map(|topology| refusal_condition(&topology.cluster)),
        ),
    )
    .await?;
    for cluster in cache.expected_running().map(|topology| &topology.cluster) {
        let Some(planned) = &cluster.setup.maintenance else { continue };
        if !schedule::fits_in_window(&planned.window, app.now(), EXPECTED_SECONDS)?
            || app.runner.lock_holder(cluster.id.as_str()).await?.is_some()
        {
            continue;
        }
        match start_planned(app, cluster, planned).await {
            Ok(()) => resize::set_maintenance(app, cluster, None).await?,
            Err(e)
                if e.code == ErrorCode::OperationInProgress
                    || planned.problem.as_ref() == Some(&e.message) => {}
            Err(e) => {
                resize::set_maintenance(
                    app,
                    cluster,
                    Some(PlannedMaintenance { problem: Some(e.message), ..planned.clone() }),
                )
                .await?
            }
        }
    }
    Ok(())
}

/// Submits the resize, or the restart if no size is planned, in the name of the user who planned
/// it. A resize is checked again, as the data may have grown.
async fn start_planned(app: &App, cluster: &Cluster, planned: &PlannedMaintenance) -> Result<()> {
    let by = Actor { name: planned.requested_by.clone(), ..Actor::mainstay() };
    match planned.size.clone() {
        Some(size) => resize::resize(app, &by, cluster, resize::plan(app, cluster, size).await?)
            .await
            .map(drop),
        None => clusters::restart(app, &by, cluster).await.map(drop),
    }
}

fn refusal_condition(cluster: &Cluster) -> Option<AlertCondition> {
    let planned = cluster.setup.maintenance.as_ref()?;
    let (verb, cancel) = match planned.size {
        Some(_) => ("resize", ActionKind::CancelResize),
        None => ("restart", ActionKind::CancelRestart),
    };
    let name = &cluster.name;
    let problem = planned.problem.as_ref()?;
    let cancel = cancel.on(name);
    let message = format!(
        "the planned {verb} of cluster {name} could not start: {problem}. If it is no longer wanted: {cancel}"
    );
    let message = Message::new(message, [cancel]);
    Some(AlertCondition::for_cluster(cluster, AlertKind::MaintenanceRefused, message))
}
