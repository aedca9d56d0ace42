//! Resizes a cluster now, or schedules a restart or a resize for a maintenance window.

use crate::{
    auth::Caller,
    body::Json as Body,
    problem::Answer,
    routes::{
        answers::{DryRunPlan, accepted},
        on_cluster::{OnCluster, find},
        upgrades::read_window,
    },
    shared::ApiState,
};
use axum::{
    Extension,
    extract::{Path, State},
    http::StatusCode,
    response::IntoResponse,
};
use mainstay_api_types as dto;
use mainstay_control::{
    ops::clusters::{resize::Resize, start_stop::restart::RestartCluster},
    plan::clusters::resize::{SizeRequest, describe_size},
    requests::clusters::resize::{self, PlannedResize},
};
use mainstay_model::{Result, Role, cluster::Cluster};

/// Converts the size that a request asks for.
pub(crate) fn wish(
    dto::NodeSize { plan, cpus, memory_bytes, storage_bytes }: dto::NodeSize,
) -> SizeRequest {
    SizeRequest { plan, cpus, memory_bytes, storage_bytes }
}

async fn plan_resize(
    shared: &ApiState,
    cluster: &Cluster,
    size: dto::NodeSize,
) -> Result<PlannedResize> {
    resize::plan(
        &shared.app,
        cluster,
        resize::choose_size(&shared.app, cluster, &wish(size)).await?,
    )
    .await
}

fn resize_dry_run(cluster: &Cluster, planned: PlannedResize) -> DryRunPlan<'static> {
    let dry_run = DryRunPlan::of::<Resize>(format!(
        "the nodes of {} will get {}",
        cluster.name,
        describe_size(&planned.size)
    ))
    .hiding(&planned.hidden_steps())
    .warning(planned.warnings);
    let dry_run = if planned.changes.is_empty() {
        dry_run
    } else {
        dry_run.also(format!("settings will follow the size: {}", planned.changes))
    };
    match planned.needs_restart {
        true if planned.is_single => dry_run.also("the only node will restart; clients will be disconnected until it is back"),
        true => dry_run.also("the nodes will restart one by one; where a replica can take over, clients will wait only for its promotion"),
        false => dry_run.also("no node will restart"),
    }
}

pub(crate) async fn resize_now(on: OnCluster, Body(size): Body<dto::NodeSize>) -> Answer {
    let shared = &on.shared;
    let cluster = on.cluster().await?;
    let planned = plan_resize(shared, &cluster, size).await?;
    if on.is_dry_run() {
        let replaced = has_scheduled_resize(&cluster)
            .then_some("this cancels the resize that waits for its maintenance window");
        return resize_dry_run(&cluster, planned)
            .warning(Vec::from_iter(replaced))
            .locking(cluster.id.as_str())
            .planned(shared)
            .await;
    }
    accepted(shared, &resize::resize(&shared.app, &on.caller.actor, &cluster, planned).await?, None)
        .await
}

fn has_scheduled_resize(cluster: &Cluster) -> bool {
    cluster.setup.maintenance.as_ref().is_some_and(|maintenance| maintenance.size.is_some())
}

/// Requires the role admin if the request plans a resize (`is_resize`), or if it replaces or
/// cancels a planned one. An operator may plan and cancel restarts only.
fn require_admin_for_resize(caller: &Caller, cluster: &Cluster, is_resize: bool) -> Answer<()> {
    if is_resize || has_scheduled_resize(cluster) { caller.require(Role::Admin) } else { Ok(()) }
}

/// Schedules a resize, or a restart if no size is given, for the next maintenance window.
pub(crate) async fn plan(on: OnCluster, Body(body): Body<dto::PlanMaintenance>) -> Answer {
    let shared = &on.shared;
    let cluster = on.cluster().await?;
    require_admin_for_resize(&on.caller, &cluster, body.size.is_some())?;
    let window = read_window(&body.window, body.time_zone.as_deref())?;
    let planned = match body.size {
        Some(size) => Some(plan_resize(shared, &cluster, size).await?),
        None => None,
    };
    if on.is_dry_run() {
        let restart = || {
            DryRunPlan::of::<RestartCluster>(format!(
                "the nodes of {} will restart, one after the other",
                cluster.name
            ))
        };
        let dry_run = planned.map_or_else(restart, |planned| resize_dry_run(&cluster, planned));
        let replaced = cluster
            .setup
            .maintenance
            .is_some()
            .then_some("this replaces the restart or resize that is planned now");
        return dry_run
            .also(format!("it will wait for {}, for {} minutes", window.begins, window.minutes))
            .warning(Vec::from_iter(replaced))
            .on_cluster(cluster.id.as_str())
            .planned(shared)
            .await;
    }
    resize::plan_maintenance(
        &shared.app,
        &on.caller.actor,
        &cluster,
        window,
        planned.map(|planned| planned.size),
    )
    .await?;
    Ok(StatusCode::NO_CONTENT.into_response())
}

pub(crate) async fn cancel(
    State(shared): State<ApiState>,
    Extension(caller): Extension<Caller>,
    Path(id): Path<String>,
) -> Answer {
    let cluster = find(&shared, &caller, &id).await?;
    require_admin_for_resize(&caller, &cluster, false)?;
    resize::cancel_maintenance(&shared.app, &cluster).await?;
    Ok(StatusCode::NO_CONTENT.into_response())
}
